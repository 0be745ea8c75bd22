//! Compact storage of a job's upcoming due times.

use std::num::NonZeroU64;

use serde::{Deserialize, Serialize};

/// Maximum repeat count of one step. A larger count indicates corrupt data.
const COUNT_MAX: u64 = 10_000;

/// Strictly increasing due times, in milliseconds since the Unix epoch.
///
/// A million jobs may have 32 times each, mostly evenly spaced. The first time is stored in full,
/// and the rest as run-length encoded pairs of step and count in LEB128.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "Vec<u64>", into = "Vec<u64>")]
pub struct DueTimes {
    first_ms: Option<NonZeroU64>,
    steps: Box<[u8]>,
}

fn push_number(bytes: &mut Vec<u8>, mut number: u64) {
    while number >= 0x80 {
        bytes.push(number as u8 | 0x80);
        number >>= 7;
    }
    bytes.push(number as u8);
}

fn take_number(bytes: &mut &[u8]) -> Option<u64> {
    let mut number = 0;
    let mut shift = 0;
    loop {
        let (byte, rest) = bytes.split_first()?;
        *bytes = rest;
        number |= u64::from(byte & 0x7f) << shift;
        if *byte < 0x80 {
            return Some(number);
        }
        shift += 7;
    }
}

impl DueTimes {
    /// Returns the earliest time.
    pub fn first(&self) -> Option<u64> {
        self.first_ms.map(NonZeroU64::get)
    }

    /// Returns the latest time.
    pub fn last(&self) -> Option<u64> {
        let span_ms: u64 = self.steps().map(|(step_ms, count)| step_ms * count).sum();
        self.first().map(|first_ms| first_ms + span_ms)
    }

    /// Returns the number of times.
    pub fn len(&self) -> usize {
        let later_count: u64 = self.steps().map(|(_, count)| count).sum();
        usize::from(self.first_ms.is_some()) + later_count as usize
    }

    /// Returns whether there are no times.
    pub fn is_empty(&self) -> bool {
        self.first_ms.is_none()
    }

    /// Iterates over the times, earliest first.
    pub fn iter(&self) -> impl Iterator<Item = u64> {
        let steps = self
            .steps()
            .flat_map(|(step_ms, count)| (0..count).map(move |_| step_ms));
        let mut at_ms = self.first().unwrap_or_default();
        let later = steps.map(move |step_ms| {
            at_ms += step_ms;
            at_ms
        });
        self.first().into_iter().chain(later)
    }

    /// Removes the earliest time.
    pub(super) fn pop_first(&mut self) {
        *self = self.iter().skip(1).collect();
    }

    /// Iterates over the pairs of step and repeat count.
    fn steps(&self) -> impl Iterator<Item = (u64, u64)> {
        let mut rest = &*self.steps;
        std::iter::from_fn(move || Some((take_number(&mut rest)?, take_number(&mut rest)?)))
    }

    fn new(first_ms: Option<NonZeroU64>, steps: impl IntoIterator<Item = (u64, u64)>) -> Self {
        let mut bytes = Vec::new();
        for (step_ms, count) in steps {
            push_number(&mut bytes, step_ms);
            push_number(&mut bytes, count);
        }
        let steps = bytes.into();
        Self { first_ms, steps }
    }
}

/// Times that are not later than their predecessor are skipped.
impl FromIterator<u64> for DueTimes {
    fn from_iter<T: IntoIterator<Item = u64>>(times: T) -> Self {
        let mut first_ms = None;
        let mut last_ms = 0;
        let mut steps: Vec<(u64, u64)> = Vec::new();
        for at_ms in times {
            if at_ms <= last_ms {
                continue;
            }
            let step_ms = at_ms - last_ms;
            last_ms = at_ms;
            match steps.last_mut() {
                _ if first_ms.is_none() => first_ms = NonZeroU64::new(at_ms),
                Some((last_step_ms, count)) if *last_step_ms == step_ms => *count += 1,
                _ => steps.push((step_ms, 1)),
            }
        }

        Self::new(first_ms, steps)
    }
}

impl Extend<u64> for DueTimes {
    fn extend<T: IntoIterator<Item = u64>>(&mut self, times: T) {
        *self = self.iter().chain(times).collect();
    }
}

/// Encodes the first time, followed by pairs of step and repeat count.
impl From<DueTimes> for Vec<u64> {
    fn from(times: DueTimes) -> Self {
        let steps = times.steps().flat_map(|(step_ms, count)| [step_ms, count]);
        times.first().into_iter().chain(steps).collect()
    }
}

impl TryFrom<Vec<u64>> for DueTimes {
    type Error = &'static str;

    fn try_from(numbers: Vec<u64>) -> Result<Self, Self::Error> {
        let Some((first, steps)) = numbers.split_first() else {
            return Ok(Self::default());
        };
        let (steps, rest) = steps.as_chunks::<2>();
        let end_ms = steps.iter().try_fold(*first, |at_ms, [step_ms, count]| {
            let ahead_ms = step_ms.checked_mul(*count)?;
            at_ms
                .checked_add(ahead_ms)
                .filter(|_| (1..=COUNT_MAX).contains(count) && *step_ms > 0)
        });

        match (NonZeroU64::new(*first), end_ms) {
            (Some(first), Some(_)) if rest.is_empty() => {
                let steps = steps.iter().map(|&[step_ms, count]| (step_ms, count));
                Ok(Self::new(Some(first), steps))
            }
            _ => Err("invalid encoding of due times"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const DAY_MS: u64 = 86_400_000;

    #[test]
    fn times_round_trip_for_even_and_uneven_intervals() {
        let now_ms = 1_800_000_000_000;
        let daily: Vec<u64> = (0..32).map(|day| now_ms + day * DAY_MS).collect();
        let weekdays: Vec<u64> = { daily.iter().copied() }
            .filter(|at_ms| at_ms / DAY_MS % 7 < 5)
            .collect();
        let uneven = vec![1, 2, 4, 300, 90_000, now_ms, u64::MAX / 2];

        for times in [vec![], vec![now_ms], daily, weekdays, uneven] {
            let mut due: DueTimes = times.iter().copied().collect();
            assert!(due.steps.len() < 64, "{}", due.steps.len());

            let (first, rest) = times.split_at(times.len() / 2);
            let mut extended: DueTimes = first.iter().copied().collect();
            extended.extend(rest.iter().copied());
            assert_eq!(extended, due);

            let numbers = Vec::from(due.clone());
            assert_eq!(DueTimes::try_from(numbers), Ok(due.clone()));

            for remaining in (0..=times.len()).map(|from| &times[from..]) {
                assert_eq!(due.iter().collect::<Vec<_>>(), remaining);
                assert_eq!(
                    (due.len(), due.is_empty()),
                    (remaining.len(), remaining.is_empty())
                );
                assert_eq!(due.first(), remaining.first().copied());
                assert_eq!(due.last(), remaining.last().copied());
                due.pop_first();
            }
        }
    }

    #[test]
    fn invalid_encodings_are_rejected() {
        let steps = [
            vec![0],
            vec![5, 1],
            vec![5, 0, 1],
            vec![5, 1, 0],
            vec![5, 1, u64::MAX],
            vec![5, u64::MAX, 2],
        ];
        for numbers in steps {
            assert!(DueTimes::try_from(numbers.clone()).is_err(), "{numbers:?}");
        }

        assert_eq!([7, 7, 3, 9].into_iter().collect::<DueTimes>().len(), 2);
    }
}
