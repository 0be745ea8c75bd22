//! Converts between Unix time and dates of the proleptic Gregorian calendar, in UTC.
//!
//! `jiff` does the conversion, but it supports only the years -9999 to 9999, and Java's dates have
//! years of nine digits. The calendar repeats every 400 years, so this crate moves each date into
//! jiff's range and back.

use jiff::SignedDuration;
use jiff::civil::{self, date};

const CYCLE_YEARS: i64 = 400;
const CYCLE_DAYS: i64 = 146_097;
const DAY_MS: i64 = 86_400_000;
const EPOCH: civil::Date = date(1970, 1, 1);

/// A calendar date. Months and days start at 1.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Date {
    pub year: i64,
    pub month: i8,
    pub day: i8,
}

impl Date {
    /// Returns the date that is `days` days after 1970-01-01.
    pub fn from_unix_days(days: i64) -> Self {
        let offset = SignedDuration::from_hours(days.rem_euclid(CYCLE_DAYS) * 24);
        let date = EPOCH.saturating_add(offset);
        Self {
            year: i64::from(date.year()) + days.div_euclid(CYCLE_DAYS) * CYCLE_YEARS,
            month: date.month(),
            day: date.day(),
        }
    }

    /// Returns the days since 1970-01-01, or `None` if the calendar has no such date.
    pub fn unix_days(self) -> Option<i64> {
        let year = i16::try_from(self.year.rem_euclid(CYCLE_YEARS)).ok()?;
        let date = civil::Date::new(year, self.month, self.day).ok()?;
        let cycles = self.year.div_euclid(CYCLE_YEARS);
        let days = date.duration_since(EPOCH).as_hours() / 24;
        cycles.checked_mul(CYCLE_DAYS)?.checked_add(days)
    }
}

/// Formats the date as `2020-09-13`.
impl std::fmt::Display for Date {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{:04}-{:02}-{:02}", self.year, self.month, self.day)
    }
}

/// A date with a time of day.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DateTime {
    pub date: Date,
    /// Milliseconds since midnight.
    pub ms_of_day: i64,
}

impl DateTime {
    /// Returns the date and time that are `ms` milliseconds after the Unix epoch.
    pub fn from_unix_ms(ms: i64) -> Self {
        Self {
            date: Date::from_unix_days(ms.div_euclid(DAY_MS)),
            ms_of_day: ms.rem_euclid(DAY_MS),
        }
    }

    /// Formats the time of day as `12:26:40.123`.
    pub fn time(self) -> impl std::fmt::Display {
        let seconds = self.ms_of_day / 1_000;
        let ms = self.ms_of_day % 1_000;
        let hour = seconds / 3_600;
        let minute = seconds / 60 % 60;
        let second = seconds % 60;
        std::fmt::from_fn(move |f| write!(f, "{hour:02}:{minute:02}:{second:02}.{ms:03}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dates_convert_in_both_directions() {
        for (days, text) in [
            (0, "1970-01-01"),
            (-1, "1969-12-31"),
            (11_016, "2000-02-29"),
            (-719_528, "0000-01-01"),
            (2_932_897, "10000-01-01"),
            // The limits of Java's `LocalDate`.
            (365_241_780_471, "999999999-12-31"),
            (-365_243_219_162, "-999999999-01-01"),
        ] {
            let date = Date::from_unix_days(days);
            assert_eq!((&*date.to_string(), date.unix_days()), (text, Some(days)));
        }
    }

    #[test]
    fn a_day_that_does_not_exist_is_rejected() {
        for (year, month, day) in [
            (1900, 2, 29),
            (2023, 13, 1),
            (2023, 4, 31),
            (i64::MAX, 1, 1),
        ] {
            assert_eq!(Date { year, month, day }.unix_days(), None);
        }
    }

    #[test]
    fn negative_and_extreme_timestamps_convert_to_dates() {
        for (ms, text) in [
            (-1, "1969-12-31 23:59:59.999"),
            (i64::MAX, "292278994-08-17 07:12:55.807"),
            (i64::MIN, "-292275055-05-16 16:47:04.192"),
        ] {
            let date_time = DateTime::from_unix_ms(ms);
            assert_eq!(format!("{} {}", date_time.date, date_time.time()), text);
        }
    }
}
