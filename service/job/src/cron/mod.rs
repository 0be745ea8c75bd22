//! Cron expressions in the syntax of Quartz and XXL-JOB:
//! `second minute hour day month weekday [year]`.
//!
//! Quartz loses runs at daylight saving transitions. This implementation uses two rules instead:
//!
//! - An expression with `*`, `/` or `-` in its seconds, minutes or hours follows the clock. It
//!   fires whenever the clock shows a matching time, including both passes of a repeated hour.
//! - Any other expression names times of day, and each fires once a day. A repeated time fires in
//!   the second pass, and a skipped time fires at the end of the gap.
//!
//! Source: quartz-scheduler/quartz:quartz/src/main/java/org/quartz/CronExpression.java

mod parse;

use std::collections::BTreeSet;

use jiff::civil::{Date, DateTime, Weekday};
use jiff::tz::{AmbiguousOffset, Offset, TimeZone};
use jiff::{SignedDuration, Timestamp, ToSpan as _};

pub(crate) use parse::shorten_names;

/// Last year in which an expression can fire.
const YEAR_MAX: i16 = 2299;
/// Number of years to search for the next match before concluding that there is none.
const SEARCHED_YEARS: i16 = 100;
/// Upper bound on a clock transition. Samoa once skipped a whole day.
const GAP_MAX: SignedDuration = SignedDuration::from_hours(26);

/// Reason why a cron expression is invalid.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CronError {
    /// The expression has the wrong number of fields.
    #[error("found {0} fields, expected 6 or 7: `second minute hour day month weekday [year]`")]
    Fields(usize),
    /// A field is invalid.
    #[error("{field} `{text}`: {why}")]
    Field {
        /// Name of the field.
        field: &'static str,
        /// The invalid part of the field.
        text: String,
        /// Description of the error.
        why: &'static str,
    },
}

/// A bit set of numbers below 64.
type BitSet = u64;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Day {
    Is(u8),
    /// The given number of days before the last day of the month.
    BeforeLast(u8),
    /// The weekday (Monday to Friday) nearest to the given day, within the same month.
    NearestWeekday(u8),
    NearestWeekdayBeforeLast(u8),
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum Days {
    OfMonth(Vec<Day>),
    /// A set of days of the week, where Sunday is 1.
    OfWeek(BitSet),
    LastOfWeek(u8),
    NthOfWeek(u8, u8),
}

/// A parsed cron expression.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Cron {
    seconds: BitSet,
    minutes: BitSet,
    hours: BitSet,
    days: Days,
    months: BitSet,
    /// Matching years, or `None` for all years.
    years: Option<BTreeSet<i16>>,
    follows_clock: bool,
}

fn contains_bit(set: BitSet, value: i8) -> bool {
    set >> value & 1 == 1
}

/// Returns the smallest member of `set` that is at least `from`.
fn first_at_least(set: BitSet, from: i8) -> Option<i8> {
    let rest = set.checked_shr(from.unsigned_abs().into()).unwrap_or(0);
    (rest != 0).then(|| from + rest.trailing_zeros() as i8)
}

impl Day {
    fn day_in_month(self, month: Date) -> Option<i8> {
        let last = month.days_in_month();
        match self {
            Self::Is(day) => Some(day as i8),
            Self::BeforeLast(days) => Some(last - days as i8),
            Self::NearestWeekday(day) => nearest_weekday(month, day as i8),
            Self::NearestWeekdayBeforeLast(days) => nearest_weekday(month, last - days as i8),
        }
    }
}

fn nearest_weekday(month: Date, day: i8) -> Option<i8> {
    let date = Date::new(month.year(), month.month(), day).ok()?;
    Some(match date.weekday() {
        Weekday::Saturday if day == 1 => 3,
        Weekday::Saturday => day - 1,
        Weekday::Sunday if day == month.days_in_month() => day - 2,
        Weekday::Sunday => day + 1,
        _ => day,
    })
}

impl Cron {
    /// Returns the first matching time after `after` in `zone`, or `None` if there is none within a
    /// hundred years.
    pub fn next(&self, after: Timestamp, zone: &TimeZone) -> Option<Timestamp> {
        if self.follows_clock {
            self.next_following_clock(after, zone)
        } else {
            self.next_time_of_day(after, zone)
        }
    }

    /// Searches one period between zone transitions at a time, because the UTC offset is constant
    /// within it.
    fn next_following_clock(&self, after: Timestamp, zone: &TimeZone) -> Option<Timestamp> {
        let second = SignedDuration::from_secs(1);
        let mut from = Timestamp::from_second(after.as_second()).ok()? + second;

        loop {
            let offset = zone.to_offset(from);
            let until = zone.following(from).next().map(|change| change.timestamp());
            let local = self.next_local(offset.to_datetime(from))?;
            let candidate = offset.to_timestamp(local).ok()?;

            match until {
                Some(until) if candidate >= until => {
                    // Skip ahead: no offset can move the match earlier by more than this.
                    let near = candidate.checked_sub(GAP_MAX * 2).ok()?;
                    from = until.max(near);
                }
                _ => return Some(candidate),
            }
        }
    }

    fn next_time_of_day(&self, after: Timestamp, zone: &TimeZone) -> Option<Timestamp> {
        let mut local = zone.to_datetime(after).checked_sub(GAP_MAX).ok()?;
        loop {
            local = self.next_local(local)?;

            let with_offset = |offset: Offset| offset.to_timestamp(local).ok();
            let candidate = match zone.to_ambiguous_timestamp(local).offset() {
                AmbiguousOffset::Unambiguous { offset } => with_offset(offset)?,
                AmbiguousOffset::Fold { after, .. } => with_offset(after)?,
                AmbiguousOffset::Gap { before, .. } => {
                    let beyond = with_offset(before)? + SignedDuration::from_secs(1);
                    zone.preceding(beyond).next()?.timestamp()
                }
            };

            if candidate > after {
                return Some(candidate);
            }
            local = local.checked_add(1.second()).ok()?;
        }
    }

    /// Returns the first matching local time at or after `from`.
    fn next_local(&self, from: DateTime) -> Option<DateTime> {
        // Round up to a whole second.
        let from = match from.subsec_nanosecond() {
            0 => from,
            _ => from
                .with()
                .subsec_nanosecond(0)
                .build()
                .ok()?
                .checked_add(1.second())
                .ok()?,
        };

        // Try the rest of the first day.
        let mut date = from.date();
        if self.matches_day(date)
            && let Some((hour, minute, second)) =
                self.next_time(from.hour(), from.minute(), from.second())
        {
            return Some(date.at(hour, minute, second, 0));
        }

        // On any later day, the match is the day's first matching time. Search day by day, and skip
        // months that do not match.
        let last_year = YEAR_MAX.min(date.year().checked_add(SEARCHED_YEARS)?);
        let (hour, minute, second) = self.next_time(0, 0, 0)?;

        loop {
            date = date.tomorrow().ok()?;
            while !self.matches_month(date) {
                date = date.first_of_month().checked_add(1.month()).ok()?;
                if date.year() > last_year {
                    return None;
                }
            }

            if date.year() > last_year {
                return None;
            }
            if self.matches_day(date) {
                return Some(date.at(hour, minute, second, 0));
            }
        }
    }

    fn matches_month(&self, date: Date) -> bool {
        let years = self.years.as_ref();
        contains_bit(self.months, date.month())
            && years.is_none_or(|years| years.contains(&date.year()))
    }

    fn matches_day(&self, date: Date) -> bool {
        let weekday = date.weekday().to_sunday_one_offset();
        let day = date.day();
        self.matches_month(date)
            && match &self.days {
                Days::OfMonth(days) => days
                    .iter()
                    .any(|wanted| wanted.day_in_month(date) == Some(day)),
                Days::OfWeek(set) => contains_bit(*set, weekday),
                Days::LastOfWeek(wanted) => {
                    weekday == *wanted as i8 && day + 7 > date.days_in_month()
                }
                Days::NthOfWeek(wanted, nth) => {
                    weekday == *wanted as i8 && (day + 6) / 7 == *nth as i8
                }
            }
    }

    /// Returns the first matching time of day at or after the given one.
    fn next_time(&self, hour: i8, minute: i8, second: i8) -> Option<(i8, i8, i8)> {
        let first = |set: BitSet| set.trailing_zeros() as i8;
        if contains_bit(self.hours, hour) {
            if contains_bit(self.minutes, minute)
                && let Some(second) = first_at_least(self.seconds, second)
            {
                return Some((hour, minute, second));
            }
            if let Some(minute) = first_at_least(self.minutes, minute + 1) {
                return Some((hour, minute, first(self.seconds)));
            }
        }

        let hour = first_at_least(self.hours, hour + 1)?;
        Some((hour, first(self.minutes), first(self.seconds)))
    }
}
