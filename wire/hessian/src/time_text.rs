//! Conversion between ISO 8601 strings and `java.time` values, which Hessian encodes as handle
//! objects (`sofastack/sofa-hessian:src/main/java/com/caucho/hessian/io/java8`).

use std::fmt::Write;

use diwan_wire_calendar::Date;

use crate::{Value, ValueRef};

/// JSON marker key, Java class and Hessian handle class of each `java.time` type.
const CLASSES: [(&str, &str, &str); 14] = [
    ("$localDate", "java.time.LocalDate", "LocalDateHandle"),
    ("$localTime", "java.time.LocalTime", "LocalTimeHandle"),
    (
        "$localDateTime",
        "java.time.LocalDateTime",
        "LocalDateTimeHandle",
    ),
    ("$instant", "java.time.Instant", "InstantHandle"),
    (
        "$offsetDateTime",
        "java.time.OffsetDateTime",
        "OffsetDateTimeHandle",
    ),
    ("$offsetTime", "java.time.OffsetTime", "OffsetTimeHandle"),
    (
        "$zonedDateTime",
        "java.time.ZonedDateTime",
        "ZonedDateTimeHandle",
    ),
    ("$duration", "java.time.Duration", "DurationHandle"),
    ("$period", "java.time.Period", "PeriodHandle"),
    ("$year", "java.time.Year", "YearHandle"),
    ("$yearMonth", "java.time.YearMonth", "YearMonthHandle"),
    ("$monthDay", "java.time.MonthDay", "MonthDayHandle"),
    ("$zoneId", "java.time.ZoneId", "ZoneIdHandle"),
    ("$zoneOffset", "java.time.ZoneOffset", "ZoneOffsetHandle"),
];
const SECOND_NS: i128 = 1_000_000_000;
const PACKAGE: &str = "com.caucho.hessian.io.java8.";

/// Returns the Java class of a marker key such as `$localDate`.
pub fn class_of(key: &str) -> Option<&'static str> {
    let entry = CLASSES.iter().find(|(marker_key, ..)| *marker_key == key);
    entry.map(|(_, class, _)| *class)
}

/// Converts a handle to its marker key and ISO 8601 string.
pub fn from_handle(class: &str, value: ValueRef<'_>) -> Option<(&'static str, String)> {
    // Dubbo has the same classes in its own package.
    let class = class.strip_prefix("com.alibaba.").unwrap_or(class);
    let handle = class.strip_prefix(PACKAGE)?;
    let (key, ..) = CLASSES
        .iter()
        .find(|(_, _, handle_class)| *handle_class == handle)?;
    Some((key, format_handle(handle, value)?))
}

/// Formats one of Hessian's `java.time` wrapper objects as ISO 8601 text. `handle` is the simple
/// name of its class. Returns `None` for another class or a missing field.
fn format_handle(handle: &str, value: ValueRef<'_>) -> Option<String> {
    let number = |name: &str| value.get(name)?.as_i64();
    let format_field = |name: &str, handle: &str| format_handle(handle, value.get(name)?);

    Some(match handle {
        "LocalDateHandle" => {
            let month = number("month")?;
            let day = number("day")?;
            format!("{:04}-{month:02}-{day:02}", number("year")?)
        }
        "LocalTimeHandle" => {
            let second = number("second")?;
            let nano = number("nano")?;
            let mut text = format!("{:02}:{:02}", number("hour")?, number("minute")?);
            if second != 0 || nano != 0 {
                let _ = write!(text, ":{second:02}{}", format_fraction(nano));
            }
            text
        }
        "LocalDateTimeHandle" => {
            let time = format_field("time", "LocalTimeHandle")?;
            format_field("date", "LocalDateHandle")? + "T" + &time
        }
        "InstantHandle" => {
            let seconds = number("seconds")?;
            let date = Date::from_unix_days(seconds.div_euclid(86_400));
            let second_of_day = seconds.rem_euclid(86_400);

            let hour = second_of_day / 3_600;
            let minute = second_of_day / 60 % 60;
            let second = second_of_day % 60;
            let fraction = format_fraction(number("nanos")?);
            format!("{date}T{hour:02}:{minute:02}:{second:02}{fraction}Z")
        }
        "OffsetDateTimeHandle" | "ZonedDateTimeHandle" => {
            let mut text = format_field("dateTime", "LocalDateTimeHandle")?;
            text += &format_field("offset", "ZoneOffsetHandle")?;
            if let Some(zone) = value.get("zoneId").and_then(ValueRef::as_str)
                && !text.ends_with(zone)
            {
                let _ = write!(text, "[{zone}]");
            }
            text
        }
        "OffsetTimeHandle" => {
            let offset = format_field("zoneOffset", "ZoneOffsetHandle")
                .or_else(|| format_field("offset", "ZoneOffsetHandle"))?;
            format_field("localTime", "LocalTimeHandle")
                .or_else(|| format_field("time", "LocalTimeHandle"))?
                + &offset
        }
        "DurationHandle" => {
            // The nanoseconds of a negative duration count upwards from its seconds.
            let total_ns =
                i128::from(number("seconds")?) * SECOND_NS + i128::from(number("nanos")?);
            let sign = if total_ns < 0 { "-" } else { "" };
            let fraction = format_fraction((total_ns.abs() % SECOND_NS) as i64);
            format!("PT{sign}{}{fraction}S", total_ns.abs() / SECOND_NS)
        }
        "PeriodHandle" => {
            let months = number("months")?;
            let days = number("days")?;
            format!("P{}Y{months}M{days}D", number("years")?)
        }
        "YearHandle" => format!("{:04}", number("year")?),
        "YearMonthHandle" => format!("{:04}-{:02}", number("year")?, number("month")?),
        "MonthDayHandle" => format!("--{:02}-{:02}", number("month")?, number("day")?),
        "ZoneIdHandle" => value.get("zoneId")?.as_str()?.to_owned(),
        "ZoneOffsetHandle" => match number("seconds")? {
            0 => "Z".to_owned(),
            seconds => {
                let sign = if seconds < 0 { '-' } else { '+' };
                let seconds = seconds.unsigned_abs();
                let mut text = format!("{sign}{:02}:{:02}", seconds / 3_600, seconds / 60 % 60);
                if seconds % 60 != 0 {
                    let _ = write!(text, ":{:02}", seconds % 60);
                }
                text
            }
        },
        _ => return None,
    })
}

/// Formats fractional seconds as Java does: nothing, or three, six or nine digits.
fn format_fraction(nano: i64) -> String {
    match nano {
        0 => String::new(),
        nano if nano % 1_000_000 == 0 => format!(".{:03}", nano / 1_000_000),
        nano if nano % 1_000 == 0 => format!(".{:06}", nano / 1_000),
        nano => format!(".{nano:09}"),
    }
}

/// Parses `text` into the handle for `class`. Returns `None` if the text is invalid or the class is
/// not a `java.time` type.
pub fn to_handle(class: &str, text: &str) -> Option<Value<'static>> {
    let (_, _, handle) = CLASSES
        .iter()
        .find(|(_, java_class, _)| *java_class == class)?;
    parse_handle(handle, text)
}

/// Returns whether `class` is a supported `java.time` type.
pub fn is_known(class: &str) -> bool {
    CLASSES
        .iter()
        .any(|(_, java_class, _)| *java_class == class)
}

/// Parses ISO 8601 text into one of Hessian's `java.time` wrapper objects. `handle` is the simple
/// name of its class. Returns `None` for another class or invalid text.
fn parse_handle(handle: &str, text: &str) -> Option<Value<'static>> {
    let object = |fields: Vec<(&'static str, Value<'static>)>| {
        Some(Value::object(&format!("{PACKAGE}{handle}"), fields))
    };
    let int = |number: i64| i32::try_from(number).ok().map(Value::int);

    match handle {
        "LocalDateHandle" => {
            let Date { year, month, day } = parse_date(text)?;
            object(vec![
                ("year", int(year)?),
                ("month", int(month.into())?),
                ("day", int(day.into())?),
            ])
        }
        "LocalTimeHandle" => {
            let (second, nano) = parse_time(text)?;
            object(vec![
                ("hour", int(second / 3_600)?),
                ("minute", int(second / 60 % 60)?),
                ("second", int(second % 60)?),
                ("nano", int(nano)?),
            ])
        }
        "LocalDateTimeHandle" => {
            let (date, time) = text.split_once(['T', ' '])?;
            object(vec![
                ("date", parse_handle("LocalDateHandle", date)?),
                ("time", parse_handle("LocalTimeHandle", time)?),
            ])
        }
        "InstantHandle" => {
            let (seconds, nano) = parse_instant(text)?;
            object(vec![
                ("seconds", Value::long(seconds)),
                ("nanos", int(nano)?),
            ])
        }
        "OffsetDateTimeHandle" => {
            let (date_time, offset) = text.split_at(find_utc_offset(text)?);
            object(vec![
                ("dateTime", parse_handle("LocalDateTimeHandle", date_time)?),
                ("offset", parse_handle("ZoneOffsetHandle", offset)?),
            ])
        }
        "OffsetTimeHandle" => {
            let (time, offset) = text.split_at(text.find(['Z', '+', '-'])?);
            object(vec![
                ("localTime", parse_handle("LocalTimeHandle", time)?),
                ("zoneOffset", parse_handle("ZoneOffsetHandle", offset)?),
            ])
        }
        "ZonedDateTimeHandle" => {
            // Without a zone in brackets, the offset serves as the zone.
            let (text, zone) = match text
                .strip_suffix(']')
                .and_then(|without_bracket| without_bracket.split_once('['))
            {
                Some((text, zone)) => (text, zone),
                None => (text, &text[find_utc_offset(text)?..]),
            };
            let (date_time, offset) = text.split_at(find_utc_offset(text)?);
            object(vec![
                ("dateTime", parse_handle("LocalDateTimeHandle", date_time)?),
                ("offset", parse_handle("ZoneOffsetHandle", offset)?),
                ("zoneId", Value::str(zone.to_owned())),
            ])
        }
        "DurationHandle" => {
            let (seconds, nano) = parse_duration(text)?;
            object(vec![
                ("seconds", Value::long(seconds)),
                ("nanos", int(nano)?),
            ])
        }
        "PeriodHandle" => {
            let [years, months, days] = parse_period(text)?;
            object(vec![
                ("years", int(years)?),
                ("months", int(months)?),
                ("days", int(days)?),
            ])
        }
        "YearHandle" => object(vec![("year", int(text.parse().ok()?)?)]),
        "YearMonthHandle" => {
            let Date { year, month, .. } = parse_date(&format!("{text}-01"))?;
            object(vec![("year", int(year)?), ("month", int(month.into())?)])
        }
        "MonthDayHandle" => {
            // 2000 is a leap year, so February 29 is valid.
            let Date { month, day, .. } =
                parse_date(&format!("2000-{}", text.strip_prefix("--")?))?;
            object(vec![
                ("month", int(month.into())?),
                ("day", int(day.into())?),
            ])
        }
        "ZoneIdHandle" => object(vec![("zoneId", Value::str(text.to_owned()))]),
        "ZoneOffsetHandle" => object(vec![("seconds", int(parse_offset(text)?)?)]),
        _ => None,
    }
}

/// Parses a period such as `P1Y2M3D` into years, months and days. Each part is optional.
fn parse_period(text: &str) -> Option<[i64; 3]> {
    let mut parts = [0; 3];
    let mut rest = text.strip_prefix('P')?;
    for (part, unit) in parts.iter_mut().zip(['Y', 'M', 'D']) {
        if let Some((number, after)) = rest.split_once(unit) {
            (*part, rest) = (number.parse().ok()?, after);
        }
    }
    rest.is_empty().then_some(parts)
}

/// Parses a date that exists in the calendar and is within the range of Java's `LocalDate`.
fn parse_date(text: &str) -> Option<Date> {
    let (year, rest) = text.split_at_checked(text.len().checked_sub(6)?)?;
    let (month, day) = rest.strip_prefix('-')?.split_once('-')?;
    let date = Date {
        year: year.parse().ok()?,
        month: month.parse().ok()?,
        day: day.parse().ok()?,
    };
    (date.year.unsigned_abs() <= 999_999_999 && date.unix_days().is_some()).then_some(date)
}

/// Parses a time of day into seconds since midnight and nanoseconds.
fn parse_time(text: &str) -> Option<(i64, i64)> {
    let (text, fraction) = text.split_once('.').unwrap_or((text, ""));
    let mut parts = text.splitn(3, ':').map(|part| {
        let is_number = part.len() == 2 && part.bytes().all(|byte| byte.is_ascii_digit());
        part.parse::<i64>().ok().filter(|_| is_number)
    });

    let hour = parts.next()??;
    let minute = parts.next()??;
    let second = parts.next().unwrap_or(Some(0))?;
    let is_time = hour < 24 && minute < 60 && second < 60;
    is_time.then_some((
        hour * 3_600 + minute * 60 + second,
        parse_fraction(fraction)?,
    ))
}

fn parse_fraction(fraction: &str) -> Option<i64> {
    let is_number = fraction.len() <= 9 && fraction.bytes().all(|byte| byte.is_ascii_digit());
    is_number.then(|| format!("{fraction:0<9}").parse().ok())?
}

/// Returns the position of the UTC offset, which follows the time.
fn find_utc_offset(text: &str) -> Option<usize> {
    let time_start = text.find(['T', ' '])?;
    Some(time_start + text[time_start..].find(['Z', '+', '-'])?)
}

fn parse_offset(text: &str) -> Option<i64> {
    if text == "Z" {
        return Some(0);
    }
    let sign = match text.chars().next()? {
        '+' => 1,
        '-' => -1,
        _ => return None,
    };
    let (seconds, _) = parse_time(&text[1..])?;
    (seconds <= 18 * 3_600).then_some(sign * seconds)
}

/// Parses a date and time with an offset into seconds since the Unix epoch and nanoseconds.
fn parse_instant(text: &str) -> Option<(i64, i64)> {
    let (date_time, zone) = text.split_at(find_utc_offset(text)?);
    let (date_text, time_text) = date_time.split_once(['T', ' '])?;
    let days = parse_date(date_text)?.unix_days()?;
    let (seconds, nano) = parse_time(time_text)?;
    Some((days * 86_400 + seconds - parse_offset(zone)?, nano))
}

/// Returns whether a date and time has an offset from UTC.
pub fn has_offset(text: &str) -> bool {
    find_utc_offset(text).is_some()
}

/// Parses a date and time with an offset into milliseconds since the Unix epoch.
pub fn instant_ms(text: &str) -> Option<i64> {
    let (seconds, nano) = parse_instant(text)?;
    seconds.checked_mul(1_000)?.checked_add(nano / 1_000_000)
}

fn parse_duration(text: &str) -> Option<(i64, i64)> {
    let mut rest = text.strip_prefix("PT")?;

    let mut seconds = 0_i64;
    for (unit, unit_seconds) in [('H', 3_600), ('M', 60)] {
        if let Some((number, after)) = rest.split_once(unit) {
            seconds =
                seconds.checked_add(number.parse::<i64>().ok()?.checked_mul(unit_seconds)?)?;
            rest = after;
        }
    }

    if rest.is_empty() {
        return Some((seconds, 0));
    }
    let (whole, fraction) = rest
        .strip_suffix('S')?
        .split_once('.')
        .unwrap_or((rest.strip_suffix('S')?, ""));

    let seconds = seconds.checked_add(whole.parse().ok()?)?;
    match parse_fraction(fraction)? {
        nano @ 1.. if whole.starts_with('-') => {
            Some((seconds.checked_sub(1)?, 1_000_000_000 - nano))
        }
        nano => Some((seconds, nano)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn iso_8601_strings_round_trip_through_handles() {
        for (class, texts) in [
            ("LocalDate", &["2024-02-29", "0001-01-01"][..]),
            (
                "LocalTime",
                &["13:05", "13:05:06.007", "00:00:00.000000001"],
            ),
            ("LocalDateTime", &["2024-02-29T13:05:06"]),
            (
                "Instant",
                &["2020-09-13T12:26:40.123Z", "1969-12-31T23:59:59Z"],
            ),
            (
                "OffsetDateTime",
                &["2024-02-29T13:05:06+08:00", "2024-02-29T13:05Z"],
            ),
            (
                "ZonedDateTime",
                &["2024-02-29T13:05:06+08:00[Asia/Shanghai]"],
            ),
            ("OffsetTime", &["13:05:06-03:30"]),
            ("Duration", &["PT90S", "PT-1S", "PT1.500S", "PT-0.250S"]),
            ("Period", &["P0Y1M3D"]),
            ("Year", &["2024"]),
            ("YearMonth", &["2024-02"]),
            ("MonthDay", &["--02-29"]),
            ("ZoneId", &["Asia/Shanghai"]),
            ("ZoneOffset", &["Z", "-03:30"]),
        ] {
            for text in texts {
                let handle = to_handle(&format!("java.time.{class}"), text).unwrap();
                let formatted = from_handle(handle.class_name().unwrap(), handle.root());
                assert_eq!(formatted.unwrap().1, *text);
            }
        }

        assert_eq!(
            instant_ms("2020-09-13T20:26:40.123+08:00"),
            Some(1_600_000_000_123)
        );
        assert_eq!(parse_duration("PT-1.25S"), Some((-2, 750_000_000)));
    }

    #[test]
    fn invalid_dates_and_times_are_rejected() {
        for (class, text) in [
            ("LocalDate", "2023-02-29"),
            ("LocalDate", "2023-13-01"),
            ("LocalDate", "é-01-01"),
            ("LocalTime", "24:00"),
            ("LocalTime", "1:5"),
            ("LocalDateTime", "2023-01-01"),
            ("Instant", "2023-01-01T00:00"),
            ("ZoneOffset", "+19:00"),
            ("Duration", "90"),
            ("Period", "P1W"),
            ("Year", "now"),
        ] {
            assert!(
                to_handle(&format!("java.time.{class}"), text).is_none(),
                "{class} {text}"
            );
        }
    }
}
