//! Durations and times as users write and read them.

use std::time::Duration;

use jiff::tz::TimeZone;
use jiff::{Span, SpanRelativeTo, Timestamp, ZonedDateTime, civil};

/// The reason why a duration or a time is invalid.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum TimeError {
    #[error("expected a duration such as 500ms, 5s, 10m, 2h or 7d")]
    Duration,
    #[error(
        "expected a time such as 2026-12-20T18:00:00Z, '2026-12-20 18:00' (local time), \
         1h (ago) or 'in 10m'"
    )]
    Time,
    #[error("the time is before 1970")]
    BeforeEpoch,
}

/// Parses a duration such as `5s` or `1h30m`. A bare number is a multiple of `unit`.
pub fn parse_duration(text: &str, unit: Duration) -> Result<Duration, TimeError> {
    let text = text.trim();
    if let Ok(count) = text.parse::<u64>() {
        let ms = u64::try_from(unit.as_millis() * u128::from(count));
        return ms.map(Duration::from_millis).or(Err(TimeError::Duration));
    }
    let span: Span = text.parse().or(Err(TimeError::Duration))?;
    let signed = span.to_duration(SpanRelativeTo::days_are_24_hours());
    signed
        .and_then(Duration::try_from)
        .or(Err(TimeError::Duration))
}

/// Parses a duration, rounded up to milliseconds. A bare number is in milliseconds.
pub fn parse_millis(text: &str) -> Result<u64, TimeError> {
    let duration = parse_duration(text, Duration::from_millis(1))?;
    // Rounding down could give 0, which often means "no limit".
    u64::try_from(duration.as_nanos().div_ceil(1_000_000)).or(Err(TimeError::Duration))
}

/// Parses a time into milliseconds since the Unix epoch.
///
/// The accepted forms are RFC 3339, a local date with an optional time, `now`, a duration before
/// now (`1h` or `1h ago`), a duration after now (`in 1h` or `+1h`), and milliseconds since the
/// epoch.
pub fn parse_time(text: &str) -> Result<u64, TimeError> {
    parse_time_at(text.trim(), Timestamp::now(), TimeZone::system())
}

fn parse_time_at(text: &str, now: Timestamp, zone: TimeZone) -> Result<u64, TimeError> {
    if let Ok(ms) = text.parse() {
        return Ok(ms);
    }

    let duration = |text| parse_duration(text, Duration::from_millis(1)).or(Err(TimeError::Time));
    let time = if text == "now" {
        Ok(now)
    } else if let Ok(zoned) = text.parse::<ZonedDateTime>() {
        Ok(zoned.timestamp())
    } else if let Ok(time) = text.parse::<Timestamp>() {
        Ok(time)
    } else if let Ok(local) = text.parse::<civil::DateTime>() {
        zone.to_timestamp(local)
    } else if let Some(later) = text.strip_prefix("in ").or(text.strip_prefix('+')) {
        now.checked_add(duration(later)?)
    } else {
        now.checked_sub(duration(text.strip_suffix("ago").unwrap_or(text))?)
    };

    let ms = time.or(Err(TimeError::Time))?.as_millisecond();
    u64::try_from(ms).or(Err(TimeError::BeforeEpoch))
}

/// Formats milliseconds since the Unix epoch as RFC 3339 in UTC.
pub fn format_time(ms: u64) -> String {
    let ms = i64::try_from(ms).ok();
    let time = ms.and_then(|ms| Timestamp::from_millisecond(ms).ok());
    time.map_or_else(|| "-".to_owned(), |time| time.to_string())
}

/// Formats an age approximately, as `12.3 s`, `4 min`, `5 h` or `3 d`.
pub fn format_age(ms: u64) -> String {
    let seconds = ms as f64 / 1e3;
    match ms / 1_000 {
        ..120 => format!("{seconds:.1} s"),
        120..7_200 => format!("{:.0} min", seconds / 60.0),
        7_200..172_800 => format!("{:.0} h", seconds / 3_600.0),
        _ => format!("{:.0} d", seconds / 86_400.0),
    }
}

/// Formats milliseconds exactly, in the largest unit that divides them: `1500ms`, `5s` or `2h`.
pub fn format_duration(ms: u64) -> String {
    let units = [
        (86_400_000, "d"),
        (3_600_000, "h"),
        (60_000, "m"),
        (1_000, "s"),
    ];
    match units
        .iter()
        .find(|(unit, _)| ms >= *unit && ms.is_multiple_of(*unit))
    {
        Some((unit, name)) => format!("{}{name}", ms / unit),
        None => format!("{ms}ms"),
    }
}

/// Formats microseconds as milliseconds with one decimal.
pub fn format_millis(us: Option<u64>) -> Option<String> {
    us.map(|us| format!("{:.1}", us as f64 / 1e3))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_are_parsed_with_explicit_or_default_units() {
        for (text, ms) in [
            ("5000", 5_000),
            ("500ms", 500),
            ("5s", 5_000),
            ("1.5s", 1_500),
            ("1h30m", 5_400_000),
            (" 7d ", 604_800_000),
            ("1us", 1),
        ] {
            assert_eq!(parse_millis(text), Ok(ms), "{text}");
            assert_eq!(parse_millis(&format_duration(ms)), Ok(ms));
        }

        let minute = Duration::from_secs(60);
        assert_eq!(parse_duration("2", minute), Ok(2 * minute));
        for text in ["", "-5s", "5x", "1 month", "s", "18446744073709551615"] {
            assert_eq!(
                parse_duration(text, minute),
                Err(TimeError::Duration),
                "{text}"
            );
        }
    }

    #[test]
    fn absolute_local_and_relative_times_are_parsed() {
        let now = "2026-12-20T18:00:00Z".parse().unwrap();
        let parse = |text| parse_time_at(text, now, TimeZone::get("Asia/Shanghai").unwrap());

        for (text, expected) in [
            ("now", "2026-12-20T18:00:00Z"),
            ("2026-12-01T01:02:03Z", "2026-12-01T01:02:03Z"),
            ("2026-12-01T01:02:03+01:00", "2026-12-01T00:02:03Z"),
            ("2026-12-01 09:00", "2026-12-01T01:00:00Z"),
            ("2026-12-01T09:00[Europe/Berlin]", "2026-12-01T08:00:00Z"),
            ("2026-12-01", "2026-11-30T16:00:00Z"),
            ("1h", "2026-12-20T17:00:00Z"),
            ("2d ago", "2026-12-18T18:00:00Z"),
            ("in 10m", "2026-12-20T18:10:00Z"),
            ("+1h", "2026-12-20T19:00:00Z"),
            ("1000", "1970-01-01T00:00:01Z"),
        ] {
            assert_eq!(
                parse(text).map(format_time).as_deref(),
                Ok(expected),
                "{text}"
            );
        }

        assert_eq!(parse("1969-01-01"), Err(TimeError::BeforeEpoch));
        for text in ["", "ago", "yesterday", "2026-13-01"] {
            assert_eq!(parse(text), Err(TimeError::Time), "{text}");
        }
    }
}
