//! The INTERVAL algorithm, with one table per time interval, such as a month, week or day.

use std::ops::Bound;
use std::sync::Arc;

use jiff::civil::DateTime;

use super::pattern::Pattern;
use crate::key::Key;

/// Maximum number of intervals enumerated for a range. Longer ranges are routed to all targets.
const STEPS_MAX: i64 = 10_000;

#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Interval {
    pub(super) pattern: Pattern,
    pub(super) from: DateTime,
    /// Latest start of an interval, or `None` if there is no upper bound.
    pub(super) to: Option<DateTime>,
    /// Pattern that formats an interval's start as the table name suffix.
    pub(super) suffix: Pattern,
    pub(super) amount: i64,
    pub(super) unit: Unit,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Unit {
    Months(i64),
    Seconds(i64),
}

impl Interval {
    /// Returns the start of the interval with this index.
    fn step(&self, number: i64) -> Option<DateTime> {
        let amount = number.checked_mul(self.amount)?;
        match self.unit {
            Unit::Months(months) => {
                let span = jiff::Span::new()
                    .try_months(amount.checked_mul(months)?)
                    .ok()?;
                self.from.checked_add(span).ok()
            }
            Unit::Seconds(seconds) => {
                let span = jiff::Span::new()
                    .try_seconds(amount.checked_mul(seconds)?)
                    .ok()?;
                self.from.checked_add(span).ok()
            }
        }
    }

    /// Returns the index of the interval that contains `time`, or `None` if it precedes the first
    /// one.
    fn number(&self, time: DateTime) -> Option<i64> {
        if time < self.from {
            return None;
        }
        let length = match self.unit {
            // Use the shortest possible month. The loop below corrects an overestimated index.
            Unit::Months(months) => months * 28 * 86_400,
            Unit::Seconds(seconds) => seconds,
        };
        let since = time.duration_since(self.from).as_secs();
        let mut number = since / length.checked_mul(self.amount)?;
        while number > 0 && self.step(number).is_none_or(|begin| begin > time) {
            number -= 1;
        }
        Some(number)
    }

    fn target(&self, targets: &[Arc<str>], number: i64) -> Option<usize> {
        let begin = self.step(number)?;
        if self.to.is_some_and(|to| begin > to) {
            return None;
        }
        let suffix = self.suffix.format(begin);
        targets.iter().position(|target| target.ends_with(&suffix))
    }

    fn time(&self, key: &Key) -> Result<DateTime, String> {
        let time = match key {
            Key::Time(time) => Some(*time),
            key => self.pattern.parse(&key.to_string()),
        };
        time.ok_or_else(|| format!("'{key}' does not match datetime-pattern"))
    }

    pub(super) fn exact(&self, targets: &[Arc<str>], key: &Key) -> Result<Option<usize>, String> {
        let number = self.number(self.time(key)?);
        Ok(number.and_then(|number| self.target(targets, number)))
    }

    pub(super) fn range(
        &self,
        targets: &[Arc<str>],
        low: Bound<&Key>,
        high: Bound<&Key>,
    ) -> Result<Vec<bool>, String> {
        let mut found = vec![false; targets.len()];
        let first = match low {
            Bound::Included(key) | Bound::Excluded(key) => {
                self.number(self.time(key)?).unwrap_or(0)
            }
            Bound::Unbounded => 0,
        };
        let end = match high {
            Bound::Included(key) => Some((self.time(key)?, true)),
            Bound::Excluded(key) => Some((self.time(key)?, false)),
            Bound::Unbounded => None,
        };
        for number in first.. {
            let Some(begin) = self.step(number) else {
                break;
            };
            let is_after = match end {
                Some((end, is_included)) => begin > end || begin == end && !is_included,
                None => false,
            };
            if is_after || self.to.is_some_and(|to| begin > to) {
                break;
            }
            if number - first > STEPS_MAX {
                return Ok(vec![true; targets.len()]);
            }
            let suffix = self.suffix.format(begin);
            for (at, target) in targets.iter().enumerate() {
                found[at] |= target.ends_with(&suffix);
            }
        }
        Ok(found)
    }
}

/// Parses a key such as `2026-12-21 02:19:18`, which may be followed by a fraction.
pub(super) fn moment(key: &Key) -> Option<DateTime> {
    if let Key::Time(time) = key {
        return Some(*time);
    }
    let text = key.to_string();
    let pattern = Pattern::read("yyyy-MM-dd HH:mm:ss").ok()?;
    (text.len() >= 19).then(|| pattern.parse(&text)).flatten()
}
