//! Parses cron expressions as leniently as XXL-JOB does.
//!
//! XXL-JOB ignores whatever follows the part of a list item that it understands. It reads `1;2` as
//! `1`, and `MON-FRI/2` as `MON-FRI`. Such expressions exist in real databases, and their jobs must
//! keep their times. The tests compare this parser with the recorded results of Quartz.

use std::collections::BTreeSet;

use super::{BitSet, Cron, CronError, Day, Days, YEAR_MAX};

/// XXL-JOB represents `*` and `?` by these numbers, and therefore also accepts the numbers.
const ALL: u32 = 99;
const UNSPECIFIED: u32 = 98;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Field {
    Second,
    Minute,
    Hour,
    Day,
    Month,
    Weekday,
    Year,
}

const MONTHS: [&str; 12] = [
    "JAN", "FEB", "MAR", "APR", "MAY", "JUN", "JUL", "AUG", "SEP", "OCT", "NOV", "DEC",
];
const WEEKDAYS: [&str; 7] = ["SUN", "MON", "TUE", "WED", "THU", "FRI", "SAT"];
const NOT_A_VALUE: &str = "is not a valid number or name";
const OUT_OF_RANGE: &str = "is out of range";
const INVALID_STEP: &str = "has an invalid step";

impl Field {
    /// Returns the field's name, and its smallest and largest value.
    fn name_and_range(self) -> (&'static str, u32, u32) {
        match self {
            Self::Second => ("second", 0, 59),
            Self::Minute => ("minute", 0, 59),
            Self::Hour => ("hour", 0, 23),
            Self::Day => ("day", 1, 31),
            Self::Month => ("month", 1, 12),
            Self::Weekday => ("weekday", 1, 7),
            Self::Year => ("year", 1970, YEAR_MAX.unsigned_abs().into()),
        }
    }

    fn error(self, text: &str, reason: &'static str) -> CronError {
        CronError::Field {
            field: self.name_and_range().0,
            text: text.to_owned(),
            why: reason,
        }
    }

    /// Reads the three letters of a name. Returns its value and the remaining text.
    fn parse_name(self, text: &str) -> Result<(u32, &str), &'static str> {
        let names: &[&str] = match self {
            Self::Month => &MONTHS,
            Self::Weekday => &WEEKDAYS,
            _ => &[],
        };
        let mut values = (1..).zip(names);
        let found = values.find_map(|(value, name)| Some((value, text.strip_prefix(name)?)));
        found.ok_or(NOT_A_VALUE)
    }
}

/// Reads a number. Returns it and the remaining text.
fn parse_leading_number(text: &str) -> Option<(u32, &str)> {
    let rest = text.trim_start_matches(|character: char| character.is_ascii_digit());
    let number = text[..text.len() - rest.len()].parse::<i32>().ok()?;
    Some((number.unsigned_abs(), rest))
}

/// The contents of one field.
struct FieldValues {
    field: Field,
    numbers: BTreeSet<u32>,
    /// The days of the month with `L` or `W`.
    relative_days: Vec<Day>,
    is_unspecified: bool,
    is_last_weekday: bool,
    nth_weekday: Option<u8>,
}

impl FieldValues {
    fn parse(field: Field, text: &str) -> Result<Self, CronError> {
        let mut values = Self {
            field,
            numbers: BTreeSet::new(),
            relative_days: Vec::new(),
            is_unspecified: false,
            is_last_weekday: false,
            nth_weekday: None,
        };

        let has_several = text.contains('L') && text.contains(',') || text.matches('#').count() > 1;
        if field == Field::Weekday && has_several {
            return Err(field.error(text, "can name only one day with `L` or `#`"));
        }

        for item in text.split(',').filter(|item| !item.is_empty()) {
            values
                .add_item(item)
                .map_err(|reason| field.error(item, reason))?;
        }

        // Without days or years, the expression is valid but never due.
        let may_be_empty = matches!(field, Field::Day | Field::Year) || values.is_unspecified;
        if values.numbers.is_empty() && !may_be_empty {
            return Err(field.error(text, NOT_A_VALUE));
        }
        Ok(values)
    }

    fn add_item(&mut self, item: &str) -> Result<(), &'static str> {
        if let Some(rest) = item.strip_prefix('?') {
            if !matches!(self.field, Field::Day | Field::Weekday) || rest.chars().count() > 1 {
                return Err(NOT_A_VALUE);
            }
            self.is_unspecified = true;
            Ok(())
        } else if let Some(step) = item.strip_prefix("*/").or(item.strip_prefix('/')) {
            let step = step.parse::<i32>().map_err(|_| INVALID_STEP)?;
            let step = self.checked_step(step.max(0).unsigned_abs())?;
            self.add_range(ALL, None, step)
        } else if item.starts_with('*') {
            self.add_range(ALL, None, 1)
        } else if let Some((value, rest)) = parse_leading_number(item) {
            self.add_number(value, rest)
        } else if let Some(rest) = item.strip_prefix('L') {
            self.add_last(rest)
        } else {
            let (value, rest) = self.field.parse_name(item)?;
            match rest.strip_prefix('-') {
                Some(end) => self.add_range(value, Some(self.field.parse_name(end)?.0), 1),
                None if self.field == Field::Weekday => self.add_weekday(value, rest),
                None => self.add_range(value, None, 0),
            }
        }
    }

    /// Adds an item that starts with `L`.
    fn add_last(&mut self, rest: &str) -> Result<(), &'static str> {
        let offset = rest.strip_suffix('W').unwrap_or(rest);
        let is_nearest = offset != rest;
        let days = match offset.strip_prefix('-') {
            None if offset.is_empty() => Some(0),
            Some("") if is_nearest || self.field != Field::Day => Some(0),
            Some(digits) if digits.bytes().all(|character| character.is_ascii_digit()) => {
                digits.parse::<u8>().ok()
            }
            _ => return Err(NOT_A_VALUE),
        };

        match self.field {
            Field::Day => {
                let days = days.filter(|days| *days <= 30).ok_or(OUT_OF_RANGE)?;
                self.relative_days.push(if is_nearest {
                    Day::NearestWeekdayBeforeLast(days)
                } else {
                    Day::BeforeLast(days)
                });
            }
            Field::Weekday => _ = self.numbers.insert(7),
            _ => {}
        }

        Ok(())
    }

    /// Adds a weekday with an optional `L` or `#`.
    fn add_weekday(&mut self, value: u32, rest: &str) -> Result<(), &'static str> {
        if let Some(nth) = rest.strip_prefix('#') {
            let nth = nth.parse().ok().filter(|nth| (1..=5).contains(nth));
            self.nth_weekday = Some(nth.ok_or("`#` must be followed by a number from 1 to 5")?);
        }
        self.is_last_weekday |= rest.starts_with('L');
        if !(1..=7).contains(&value) {
            return Err(OUT_OF_RANGE);
        }
        self.add_range(value, None, 0)
    }

    /// Adds an item that starts with a number.
    fn add_number(&mut self, value: u32, rest: &str) -> Result<(), &'static str> {
        let mut characters = rest.chars();
        match (characters.next(), characters.as_str()) {
            (Some('L' | '#'), _) if self.field == Field::Weekday => self.add_weekday(value, rest),
            (Some('W'), _) if self.field == Field::Day => {
                let day = u8::try_from(value).ok().filter(|day| *day <= 31);
                self.relative_days
                    .push(Day::NearestWeekday(day.ok_or(OUT_OF_RANGE)?));
                Ok(())
            }
            (Some('L' | '#' | 'W'), _) => Err(NOT_A_VALUE),
            (Some('-'), rest) => {
                let (end, rest) = parse_leading_number(rest).ok_or(NOT_A_VALUE)?;
                let step = match rest.strip_prefix('/') {
                    Some(step) => parse_leading_number(step).ok_or(INVALID_STEP)?.0,
                    None => 1,
                };
                self.add_range(value, Some(end), step)
            }
            (Some('/'), text) => {
                let (step, rest) = parse_leading_number(text).ok_or(INVALID_STEP)?;
                // Further text is ignored only after a step of two or more digits.
                if !rest.is_empty() && text.len() - rest.len() == 1 {
                    return Err(INVALID_STEP);
                }
                self.add_range(value, None, self.checked_step(step)?)
            }
            _ => self.add_range(value, None, 0),
        }
    }

    fn checked_step(&self, step: u32) -> Result<u32, &'static str> {
        let is_valid = self.field == Field::Year || step <= self.field.name_and_range().2;
        is_valid.then_some(step).ok_or(INVALID_STEP)
    }

    /// Adds the values from `start` to `end` or to the field's maximum. The step 0 adds only `start`.
    fn add_range(&mut self, start: u32, end: Option<u32>, step: u32) -> Result<(), &'static str> {
        let (_, min, max) = self.field.name_and_range();
        if start == UNSPECIFIED && matches!(self.field, Field::Day | Field::Weekday) {
            self.is_unspecified |= step == 0;
            return Ok(());
        }

        let is_valid = (min..=max).contains(&start) && end.is_none_or(|end| end <= max);
        if !is_valid && start != ALL && self.field != Field::Year {
            return Err(OUT_OF_RANGE);
        }

        let (start, end, step) = match (start, step) {
            (ALL, _) => (min, end.unwrap_or(max).min(max), step.max(1)),
            (_, 0) => (start, start, 1),
            _ => (start, end.unwrap_or(max), step),
        };

        if self.field == Field::Year {
            if end < start {
                return Err("is a range that ends before it starts");
            }
            self.numbers
                .extend((start..=end.min(max)).step_by(step as usize));
            return Ok(());
        }

        let count = max - min + 1;
        let end = if end < start { end + count } else { end };
        let values = (start..=end).step_by(step as usize);
        self.numbers
            .extend(values.map(|value| (value - min) % count + min));
        Ok(())
    }

    fn to_bit_set(&self) -> BitSet {
        self.numbers.iter().fold(0, |set, value| set | 1 << value)
    }

    fn days_of_month(self) -> Days {
        let days = self.numbers.iter().map(|day| Day::Is(*day as u8));
        Days::OfMonth(days.chain(self.relative_days).collect())
    }

    fn days_of_week(self) -> Days {
        // `L` and `#` apply to the earliest weekday of a list, and the other days are ignored.
        let first = self.numbers.first().map_or(0, |day| *day as u8);
        match self.nth_weekday {
            _ if self.is_last_weekday => Days::LastOfWeek(first),
            Some(nth) => Days::NthOfWeek(first, nth),
            None => Days::OfWeek(self.to_bit_set()),
        }
    }
}

impl std::str::FromStr for Cron {
    type Err = CronError;

    fn from_str(text: &str) -> Result<Self, CronError> {
        let text = text.to_ascii_uppercase();
        let fields: Vec<&str> = text.split_ascii_whitespace().collect();
        let (&[second, minute, hour, day, month, weekday], rest) = fields
            .split_first_chunk::<6>()
            .filter(|(_, rest)| rest.len() <= 1)
            .ok_or(CronError::Fields(fields.len()))?;

        let of_month = FieldValues::parse(Field::Day, day)?;
        let of_week = FieldValues::parse(Field::Weekday, weekday)?;
        let days = match (of_month.is_unspecified, of_week.is_unspecified) {
            (false, true) => of_month.days_of_month(),
            (true, false) => of_week.days_of_week(),
            _ => {
                let reason = "exactly one of day and weekday must be `?`";
                return Err(Field::Weekday.error(weekday, reason));
            }
        };

        let years = rest
            .first()
            .filter(|years| **years != "*")
            .map(|years| FieldValues::parse(Field::Year, years))
            .transpose()?;

        let times = [second, minute, hour];
        Ok(Self {
            seconds: FieldValues::parse(Field::Second, second)?.to_bit_set(),
            minutes: FieldValues::parse(Field::Minute, minute)?.to_bit_set(),
            hours: FieldValues::parse(Field::Hour, hour)?.to_bit_set(),
            days,
            months: FieldValues::parse(Field::Month, month)?.to_bit_set(),
            years: years.map(|years| years.numbers.iter().map(|year| *year as i16).collect()),
            follows_clock: times.iter().any(|field| field.contains(['*', '/', '-'])),
        })
    }
}

/// Abbreviates the names in an expression if that changes its meaning.
///
/// Release 4bc2629 read `MONDAY-FRIDAY` as a range, but XXL-JOB reads it as Monday. The result
/// preserves the times of a job that was created with that release.
pub(crate) fn shorten_names(text: &str) -> Option<String> {
    let upper = text.to_ascii_uppercase();
    let mut short = String::new();
    for word in upper.split_inclusive(|character: char| !character.is_ascii_alphabetic()) {
        let rest = word.trim_start_matches(|character: char| character.is_ascii_alphabetic());
        let letters = &word[..word.len() - rest.len()];
        let name = letters.get(..3).unwrap_or(letters);
        let is_last = letters.len() > 3 && letters.ends_with('L') && WEEKDAYS.contains(&name);
        short.extend([name, if is_last { "L" } else { "" }, rest]);
    }
    (short != upper && short.parse::<Cron>() != text.parse()).then_some(short)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_names_are_shortened_only_if_they_would_change_the_times() {
        for (old, new) in [
            ("0 0 9 ? * monday-friday", Some("0 0 9 ? * MON-FRI")),
            ("0 0 9 ? APRIL-JUNE FRIDAYL", Some("0 0 9 ? APR-JUN FRIL")),
            ("0 0 9 ? * MONDAY#2", Some("0 0 9 ? * MON#2")),
            ("0 0 9 ? APRIL MONDAY,FRIDAY", None),
            ("0 0 9 LW * ?", None),
        ] {
            assert_eq!(shorten_names(old).as_deref(), new);
        }
    }
}
