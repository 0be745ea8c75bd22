//! Cron expressions as Quartz and XXL-JOB read them: `second minute hour day month weekday [year]`.
//! Source: quartz-scheduler/quartz:quartz/src/main/java/org/quartz/CronExpression.java
//!
//! Where clocks change Quartz loses runs. Here an expression with `*`, `/` or `-` among seconds, minutes and hours follows the clock: it
//! fires whenever the clock shows such a time, in both passes of an hour that comes twice. Any other one names times of the day, and each
//! comes once a day: in the second pass, or in the first moment after the gap that left it out.

use std::ops::RangeInclusive;

use jiff::civil::{Date, DateTime, Weekday};
use jiff::tz::{AmbiguousOffset, Offset, TimeZone};
use jiff::{SignedDuration, Timestamp, ToSpan as _};

/// No expression fires later than this.
const YEAR_MAX: i16 = 2299;
/// A time that comes less often than this never comes.
const SEARCHED_YEARS: i16 = 100;
/// Longer than any gap of a clock: Samoa left out a day.
const GAP_MAX: SignedDuration = SignedDuration::from_hours(26);

/// Why an expression cannot be used.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CronError {
    /// It has not as many fields as it needs.
    #[error("{0} fields: an expression has 6 or 7, `second minute hour day month weekday [year]`")]
    Fields(usize),
    /// A field says nothing.
    #[error("{field} `{text}`: {why}")]
    Field {
        /// Which one.
        field: &'static str,
        /// What stands there.
        text: String,
        /// What is wrong.
        why: &'static str,
    },
}

/// A set of small numbers.
type Set = u64;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Day {
    Is(u8),
    /// So many days before the last one.
    BeforeLast(u8),
    /// The weekday that is nearest to a day, in the same month.
    NearestWeekday(u8),
    NearestWeekdayBeforeLast(u8),
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum Days {
    OfMonth(Vec<Day>),
    /// Sunday is 1.
    OfWeek(Set),
    LastOfWeek(u8),
    NthOfWeek(u8, u8),
}

/// An expression.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Cron {
    seconds: Set,
    minutes: Set,
    hours: Set,
    days: Days,
    months: Set,
    /// All years if there is none.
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

    /// A number or a name, and whether it is a name.
    fn value(&self, text: &str) -> Result<(u32, bool), CronError> {
        if let Some(name) = text.get(..3)
            && let Some(place) = self.names.iter().position(|known| *known == name)
            && text.bytes().all(|byte| byte.is_ascii_alphabetic())
        {
            return Ok((place as u32 + 1, true));
        }
        let value = number(text).ok_or_else(|| self.error(text, "is no number or name"))?;
        if (self.min..=self.max).contains(&value) {
            Ok((value, false))
        } else {
            Err(self.error(text, "is out of range"))
        }
    }

    /// One of a list: `5`, `1-7`, `*`, each with a step.
    fn part(&self, text: &str) -> Result<Set, CronError> {
        let (range, step) = match text.split_once('/') {
            None => (text, None),
            Some((range, step)) => {
                let step_max = if range.contains('-') { 99 } else { self.max };
                let step = number(step).filter(|step| (1..=step_max).contains(step));
                let step = step.ok_or_else(|| self.error(text, "has a step that cannot be"))?;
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
            return Err(self.error(text, "has names and a step"));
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

/// The least value of a set that is not below `from`.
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
        // Quartz looks no further.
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
        let nth = nth.ok_or_else(|| WEEKDAY.error(text, "`#` is followed by 1 to 5"))?;
        return Ok(Days::NthOfWeek(WEEKDAY.value(day)?.0 as u8, nth as u8));
    }
    match text.strip_suffix('L') {
        Some(day) if !day.is_empty() => Ok(Days::LastOfWeek(WEEKDAY.value(day)?.0 as u8)),
        _ => Ok(Days::OfWeek(WEEKDAY.list(text)?)),
    }
}

/// The years that one of a list names.
fn year(text: &str) -> Result<Vec<RangeInclusive<i16>>, CronError> {
    let error = |why| CronError::Field {
        field: "year",
        text: text.to_owned(),
        why,
    };
    let value = |text: &str| {
        let year = number(text).and_then(|year| i16::try_from(year).ok());
        let year = year.filter(|year| (1970..=YEAR_MAX).contains(year));
        year.ok_or_else(|| error("is no year from 1970 to 2299"))
    };
    let (range, step) = match text.split_once('/') {
        None => (text, None),
        Some((range, step)) => {
            let step = number(step).filter(|step| (1..=100).contains(step));
            let step = step.ok_or_else(|| error("has a step that cannot be"))?;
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
        return Err(error("ends before it begins"));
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
    /// The first time after `after`, in a zone. None if there is none in a hundred years.
    pub fn next(&self, after: Timestamp, zone: &TimeZone) -> Option<Timestamp> {
        if self.follows_clock {
            self.next_on_clock(after, zone)
        } else {
            self.next_of_day(after, zone)
        }
    }

    /// Goes from one change of the clock to the next: between them it runs evenly.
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
                    // No clock shows such a time long before this one.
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

    /// The first time that a clock shows from `from` on.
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

    /// The first time of a day from one on.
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
