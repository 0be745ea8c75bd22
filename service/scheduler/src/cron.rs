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

use std::ops::RangeInclusive;

use jiff::civil::{Date, DateTime, Weekday};
use jiff::tz::{AmbiguousOffset, Offset, TimeZone};
use jiff::{SignedDuration, Timestamp, ToSpan as _};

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
type Set = u64;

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
    OfWeek(Set),
    LastOfWeek(u8),
    NthOfWeek(u8, u8),
}

/// A parsed cron expression.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Cron {
    seconds: Set,
    minutes: Set,
    hours: Set,
    days: Days,
    months: Set,
    /// Matching years, or `None` for all years.
    years: Option<Vec<RangeInclusive<i16>>>,
    follows_clock: bool,
}

struct Field {
    name: &'static str,
    min: u32,
    max: u32,
    names: &'static [&'static str],
}

const SECOND: Field = field("second", 0, 59, &[]);
const MINUTE: Field = field("minute", 0, 59, &[]);
const HOUR: Field = field("hour", 0, 23, &[]);
const DAY: Field = field("day", 1, 31, &[]);
const MONTH: Field = field(
    "month",
    1,
    12,
    &[
        "JAN", "FEB", "MAR", "APR", "MAY", "JUN", "JUL", "AUG", "SEP", "OCT", "NOV", "DEC",
    ],
);
const WEEKDAY: Field = field(
    "weekday",
    1,
    7,
    &["SUN", "MON", "TUE", "WED", "THU", "FRI", "SAT"],
);

const fn field(name: &'static str, min: u32, max: u32, names: &'static [&'static str]) -> Field {
    Field {
        name,
        min,
        max,
        names,
    }
}

impl Field {
    fn error(&self, text: &str, why: &'static str) -> CronError {
        CronError::Field {
            field: self.name,
            text: text.to_owned(),
            why,
        }
    }

    /// Parses a number or a name. Also returns whether it was a name.
    fn value(&self, text: &str) -> Result<(u32, bool), CronError> {
        if let Some(name) = text.get(..3)
            && let Some(place) = self.names.iter().position(|known| *known == name)
            && text.bytes().all(|byte| byte.is_ascii_alphabetic())
        {
            return Ok((place as u32 + 1, true));
        }
        let value =
            number(text).ok_or_else(|| self.error(text, "is not a valid number or name"))?;
        if (self.min..=self.max).contains(&value) {
            Ok((value, false))
        } else {
            Err(self.error(text, "is out of range"))
        }
    }

    /// Parses one list item, such as `5`, `1-7` or `*`, with an optional step.
    fn part(&self, text: &str) -> Result<Set, CronError> {
        let (range, step) = match text.split_once('/') {
            None => (text, None),
            Some((range, step)) => {
                let step_max = if range.contains('-') { 99 } else { self.max };
                let step = number(step).filter(|step| (1..=step_max).contains(step));
                let step = step.ok_or_else(|| self.error(text, "has an invalid step"))?;
                (range, Some(step))
            }
        };
        let (from, mut to, has_names) = match range.split_once('-') {
            _ if range == "*" || range.is_empty() && step.is_some() => (self.min, self.max, false),
            None => {
                let (from, is_name) = self.value(range)?;
                (from, if step.is_some() { self.max } else { from }, is_name)
            }
            Some((from, to)) => {
                let ((from, name), (to, also)) = (self.value(from)?, self.value(to)?);
                if name != also {
                    return Err(self.error(text, "mixes a name and a number"));
                }
                (from, to, name)
            }
        };
        if has_names && step.is_some() {
            return Err(self.error(text, "cannot combine names with a step"));
        }
        let count = self.max - self.min + 1;
        if to < from {
            to += count;
        }
        let values = (from..=to).step_by(step.unwrap_or(1) as usize);
        Ok(values.fold(0, |set, value| {
            set | 1 << ((value - self.min) % count + self.min)
        }))
    }

    fn list(&self, text: &str) -> Result<Set, CronError> {
        text.split(',')
            .try_fold(0, |set, part| Ok(set | self.part(part)?))
    }
}

fn number(text: &str) -> Option<u32> {
    let is_number = !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit());
    text.parse().ok().filter(|_| is_number)
}

fn has(set: Set, value: i8) -> bool {
    set >> value & 1 == 1
}

/// Returns the smallest member of `set` that is at least `from`.
fn at_least(set: Set, from: i8) -> Option<i8> {
    let rest = set.checked_shr(from.unsigned_abs().into()).unwrap_or(0);
    (rest != 0).then(|| from + rest.trailing_zeros() as i8)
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
        // Quartz ignores the character after `?`.
        let weekday = match weekday {
            "??" | "?*" => "?",
            weekday => weekday,
        };
        let days = match (day, weekday) {
            ("?", "?") | (_, "?") if day != "?" => Days::OfMonth(days_of_month(day)?),
            ("?", _) if weekday != "?" => days_of_week(weekday)?,
            _ => {
                let why = "exactly one of day and weekday must be `?`";
                return Err(WEEKDAY.error(weekday, why));
            }
        };
        let times = [second, minute, hour];
        Ok(Self {
            seconds: SECOND.list(second)?,
            minutes: MINUTE.list(minute)?,
            hours: HOUR.list(hour)?,
            days,
            months: MONTH.list(month)?,
            years: match rest.first() {
                None | Some(&"*") => None,
                Some(years) => Some(years.split(',').map(year).collect::<Result<_, _>>()?)
                    .map(|years: Vec<Vec<_>>| years.concat()),
            },
            follows_clock: times.iter().any(|field| field.contains(['*', '/', '-'])),
        })
    }
}

fn days_of_month(text: &str) -> Result<Vec<Day>, CronError> {
    let mut days = Vec::new();
    for part in text.split(',') {
        let before_last = |text: &str| match text.strip_prefix('L')? {
            "" => Some(0),
            days => number(days.strip_prefix('-')?)
                .filter(|days| *days <= 30)
                .map(|days| days as u8),
        };
        let nearest = part.strip_suffix('W');
        if let Some(days_before) = before_last(part) {
            days.push(Day::BeforeLast(days_before));
        } else if let Some(days_before) = nearest.and_then(before_last) {
            days.push(Day::NearestWeekdayBeforeLast(days_before));
        } else if let Some(day) = nearest.and_then(number).filter(|day| *day <= 31) {
            days.push(Day::NearestWeekday(day as u8));
        } else {
            let set = DAY.part(part)?;
            days.extend(
                (1..=31)
                    .filter(|day| has(set, *day))
                    .map(|day| Day::Is(day as u8)),
            );
        }
    }
    Ok(days)
}

fn days_of_week(text: &str) -> Result<Days, CronError> {
    if text == "L" {
        return Ok(Days::OfWeek(1 << 7));
    }
    if let Some((day, nth)) = text.split_once('#') {
        let nth = number(nth).filter(|nth| (1..=5).contains(nth));
        let nth =
            nth.ok_or_else(|| WEEKDAY.error(text, "`#` must be followed by a number from 1 to 5"))?;
        return Ok(Days::NthOfWeek(WEEKDAY.value(day)?.0 as u8, nth as u8));
    }
    match text.strip_suffix('L') {
        Some(day) if !day.is_empty() => Ok(Days::LastOfWeek(WEEKDAY.value(day)?.0 as u8)),
        _ => Ok(Days::OfWeek(WEEKDAY.list(text)?)),
    }
}

/// Parses one list item of the year field.
fn year(text: &str) -> Result<Vec<RangeInclusive<i16>>, CronError> {
    let error = |why| CronError::Field {
        field: "year",
        text: text.to_owned(),
        why,
    };
    let value = |text: &str| {
        let year = number(text).and_then(|year| i16::try_from(year).ok());
        let year = year.filter(|year| (1970..=YEAR_MAX).contains(year));
        year.ok_or_else(|| error("is not a year from 1970 to 2299"))
    };
    let (range, step) = match text.split_once('/') {
        None => (text, None),
        Some((range, step)) => {
            let step = number(step).filter(|step| (1..=100).contains(step));
            let step = step.ok_or_else(|| error("has an invalid step"))?;
            (range, Some(step as usize))
        }
    };
    let (from, to) = match range.split_once('-') {
        _ if range == "*" => (1970, YEAR_MAX),
        None => {
            let from = value(range)?;
            (from, if step.is_some() { YEAR_MAX } else { from })
        }
        Some((from, to)) => (value(from)?, value(to)?),
    };
    if to < from {
        return Err(error("is a range that ends before it starts"));
    }
    Ok(match step {
        None => vec![from..=to],
        Some(step) => (from..=to).step_by(step).map(|year| year..=year).collect(),
    })
}

impl Day {
    fn of(self, month: Date) -> Option<i8> {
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
            self.next_on_clock(after, zone)
        } else {
            self.next_of_day(after, zone)
        }
    }

    /// Searches one period between zone transitions at a time, because the UTC offset is constant
    /// within it.
    fn next_on_clock(&self, after: Timestamp, zone: &TimeZone) -> Option<Timestamp> {
        let second = SignedDuration::from_secs(1);
        let mut from = Timestamp::from_second(after.as_second()).ok()? + second;
        loop {
            let offset = zone.to_offset(from);
            let until = zone.following(from).next().map(|change| change.timestamp());
            let local = self.next_local(offset.to_datetime(from))?;
            let found = offset.to_timestamp(local).ok()?;
            match until {
                Some(until) if found >= until => {
                    // Skip ahead: no offset can move the match earlier by more than this.
                    let near = found.checked_sub(GAP_MAX * 2).ok()?;
                    from = until.max(near);
                }
                _ => return Some(found),
            }
        }
    }

    fn next_of_day(&self, after: Timestamp, zone: &TimeZone) -> Option<Timestamp> {
        let mut local = zone.to_datetime(after).checked_sub(GAP_MAX).ok()?;
        loop {
            local = self.next_local(local)?;
            let at = |offset: Offset| offset.to_timestamp(local).ok();
            let found = match zone.to_ambiguous_timestamp(local).offset() {
                AmbiguousOffset::Unambiguous { offset } => at(offset)?,
                AmbiguousOffset::Fold { after, .. } => at(after)?,
                AmbiguousOffset::Gap { before, .. } => {
                    let beyond = at(before)? + SignedDuration::from_secs(1);
                    zone.preceding(beyond).next()?.timestamp()
                }
            };
            if found > after {
                return Some(found);
            }
            local = local.checked_add(1.second()).ok()?;
        }
    }

    /// Returns the first matching local time at or after `from`.
    fn next_local(&self, from: DateTime) -> Option<DateTime> {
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
        let mut date = from.date();
        if self.has_day(date)
            && let Some((hour, minute, second)) =
                self.next_time(from.hour(), from.minute(), from.second())
        {
            return Some(date.at(hour, minute, second, 0));
        }
        let last_year = YEAR_MAX.min(date.year().checked_add(SEARCHED_YEARS)?);
        let (hour, minute, second) = self.next_time(0, 0, 0)?;
        loop {
            date = date.tomorrow().ok()?;
            while !self.has_month(date) {
                date = date.first_of_month().checked_add(1.month()).ok()?;
                if date.year() > last_year {
                    return None;
                }
            }
            if date.year() > last_year {
                return None;
            }
            if self.has_day(date) {
                return Some(date.at(hour, minute, second, 0));
            }
        }
    }

    fn has_month(&self, date: Date) -> bool {
        let years = self.years.as_ref();
        has(self.months, date.month())
            && years.is_none_or(|years| years.iter().any(|years| years.contains(&date.year())))
    }

    fn has_day(&self, date: Date) -> bool {
        let weekday = date.weekday().to_sunday_one_offset();
        let day = date.day();
        self.has_month(date)
            && match &self.days {
                Days::OfMonth(days) => days.iter().any(|one| one.of(date) == Some(day)),
                Days::OfWeek(set) => has(*set, weekday),
                Days::LastOfWeek(one) => weekday == *one as i8 && day + 7 > date.days_in_month(),
                Days::NthOfWeek(one, nth) => weekday == *one as i8 && (day + 6) / 7 == *nth as i8,
            }
    }

    /// Returns the first matching time of day at or after the given one.
    fn next_time(&self, hour: i8, minute: i8, second: i8) -> Option<(i8, i8, i8)> {
        let first = |set: Set| set.trailing_zeros() as i8;
        if has(self.hours, hour) {
            if has(self.minutes, minute)
                && let Some(second) = at_least(self.seconds, second)
            {
                return Some((hour, minute, second));
            }
            if let Some(minute) = at_least(self.minutes, minute + 1) {
                return Some((hour, minute, first(self.seconds)));
            }
        }
        let hour = at_least(self.hours, hour + 1)?;
        Some((hour, first(self.minutes), first(self.seconds)))
    }
}
