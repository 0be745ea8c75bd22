//! The INTERVAL algorithm, with one table per time interval, such as a month, week or day.

use std::ops::Bound;
use std::sync::Arc;

use jiff::civil::DateTime;

use super::ShardKeyError;
use super::pattern::DateTimePattern;
use crate::key::Key;

/// Maximum number of intervals enumerated for a range. Longer ranges are routed to all targets.
const INTERVALS_MAX: i64 = 10_000;
/// Maximum number of intervals that a search for periods visits.
const PERIOD_INTERVALS_MAX: i64 = 200_000;

#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Interval {
    pub(super) pattern: DateTimePattern,
    pub(super) from: DateTime,
    /// Latest start of an interval, or `None` if there is no upper bound.
    pub(super) to: Option<DateTime>,
    /// Pattern that formats an interval's start as the table name suffix.
    pub(super) suffix: DateTimePattern,
    pub(super) amount: i64,
    pub(super) unit: Unit,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Unit {
    Months(i64),
    Seconds(i64),
}

/// The time range of one physical table.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Period {
    pub start: DateTime,
    pub suffix: String,
}

impl Interval {
    /// Returns the periods in order, from the one that contains `time`, or else from the first one.
    /// Successive intervals with the same suffix form one period.
    pub(crate) fn periods_from(&self, time: DateTime) -> impl Iterator<Item = Period> {
        let first = self.interval_index(time).unwrap_or(0);
        let mut previous_suffix = None;
        (first..first + PERIOD_INTERVALS_MAX)
            .map_while(|index| self.interval_start(index))
            .take_while(|start| self.to.is_none_or(|to| *start <= to))
            .filter_map(move |start| {
                let suffix = self.suffix.format(start);
                let is_new = previous_suffix.replace(suffix.clone()).as_ref() != Some(&suffix);
                is_new.then_some(Period { start, suffix })
            })
    }

    /// Returns the end of the last interval, if there is an upper bound.
    pub(crate) fn end(&self) -> Option<DateTime> {
        let last = self.interval_index(self.to?)?;
        self.interval_start(last + 1)
    }

    /// Returns the start of the interval with this index.
    pub(super) fn interval_start(&self, index: i64) -> Option<DateTime> {
        let amount = index.checked_mul(self.amount)?;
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
    fn interval_index(&self, time: DateTime) -> Option<i64> {
        if time < self.from {
            return None;
        }

        let length = match self.unit {
            // Use the shortest possible month. The loop below corrects an overestimated index.
            Unit::Months(months) => months * 28 * 86_400,
            Unit::Seconds(seconds) => seconds,
        };

        let elapsed_seconds = time.duration_since(self.from).as_secs();
        let mut index = elapsed_seconds / length.checked_mul(self.amount)?;
        while index > 0 && self.interval_start(index).is_none_or(|start| start > time) {
            index -= 1;
        }
        Some(index)
    }

    fn target_for_interval(&self, targets: &[Arc<str>], index: i64) -> Option<usize> {
        let start = self.interval_start(index)?;
        if self.to.is_some_and(|to| start > to) {
            return None;
        }
        let suffix = self.suffix.format(start);
        targets.iter().position(|target| target.ends_with(&suffix))
    }

    fn parse_key(&self, key: &Key) -> Result<DateTime, ShardKeyError> {
        let time = match key {
            Key::Time(time) => Some(*time),
            key => self.pattern.parse(&key.to_string()),
        };
        time.ok_or_else(|| ShardKeyError::PatternMismatch(key.clone()))
    }

    pub(super) fn target_for_key(
        &self,
        targets: &[Arc<str>],
        key: &Key,
    ) -> Result<Option<usize>, ShardKeyError> {
        let index = self.interval_index(self.parse_key(key)?);
        Ok(index.and_then(|index| self.target_for_interval(targets, index)))
    }

    /// Marks the targets whose interval overlaps the range of keys from `low` to `high`.
    pub(super) fn targets_for_range(
        &self,
        targets: &[Arc<str>],
        low: Bound<&Key>,
        high: Bound<&Key>,
    ) -> Result<Vec<bool>, ShardKeyError> {
        let mut selected = vec![false; targets.len()];

        let first_index = match low {
            Bound::Included(key) | Bound::Excluded(key) => {
                self.interval_index(self.parse_key(key)?).unwrap_or(0)
            }
            Bound::Unbounded => 0,
        };
        let end = match high {
            Bound::Included(key) => Some((self.parse_key(key)?, true)),
            Bound::Excluded(key) => Some((self.parse_key(key)?, false)),
            Bound::Unbounded => None,
        };

        // Visit the intervals in order. A target belongs to one if its name ends with that suffix.
        for index in first_index.. {
            let Some(start) = self.interval_start(index) else {
                break;
            };
            let starts_after_range = match end {
                Some((end, is_included)) => start > end || start == end && !is_included,
                None => false,
            };
            if starts_after_range || self.to.is_some_and(|to| start > to) {
                break;
            }
            // The range has too many intervals to list, so any target may match.
            if index - first_index > INTERVALS_MAX {
                return Ok(vec![true; targets.len()]);
            }

            let suffix = self.suffix.format(start);
            for (position, target) in targets.iter().enumerate() {
                selected[position] |= target.ends_with(&suffix);
            }
        }

        Ok(selected)
    }
}

/// Parses a key such as `2026-12-21 02:19:18`, which may be followed by a fraction.
pub(super) fn parse_datetime_key(key: &Key) -> Option<DateTime> {
    if let Key::Time(time) = key {
        return Some(*time);
    }
    let text = key.to_string();
    let pattern = DateTimePattern::read("yyyy-MM-dd HH:mm:ss").ok()?;
    (text.len() >= 19).then(|| pattern.parse(&text)).flatten()
}
