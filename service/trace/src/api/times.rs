//! Parsers for durations and timestamps in query parameters.

/// Error from parsing a duration or a timestamp in a query.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum TimeError {
    #[error("invalid duration {0:?}: expected a value such as 1.5s, 20ms or 1h30m")]
    Duration(String),
    #[error("invalid timestamp {text:?}: {reason}")]
    Timestamp { text: String, reason: String },
}

/// Parses a duration in Go syntax (`1h30m`, `1.5s`, `250us`) to nanoseconds.
pub(super) fn parse_duration_ns(text: &str) -> Result<u64, TimeError> {
    const UNITS: [(&str, f64); 8] = [
        ("ns", 1.0),
        ("us", 1e3),
        ("µs", 1e3),
        ("ms", 1e6),
        ("s", 1e9),
        ("m", 60e9),
        ("h", 3600e9),
        ("d", 86_400e9),
    ];

    let invalid = || TimeError::Duration(text.to_owned());
    if text == "0" {
        return Ok(0);
    }

    let mut rest = text;
    let mut ns = 0.0;
    while !rest.is_empty() {
        let digits = rest
            .find(|char: char| !char.is_ascii_digit() && char != '.')
            .ok_or_else(invalid)?;
        let (number, remainder) = rest.split_at(digits);
        let unit = remainder
            .find(|char: char| char.is_ascii_digit())
            .unwrap_or(remainder.len());
        let (name, remainder) = remainder.split_at(unit);

        let (_, unit) = UNITS
            .iter()
            .find(|(unit_name, _)| *unit_name == name)
            .ok_or_else(invalid)?;
        ns += number.parse::<f64>().map_err(|_| invalid())? * unit;
        rest = remainder;
    }

    if text.is_empty() {
        Err(invalid())
    } else {
        Ok(ns as u64)
    }
}

/// Parses an RFC 3339 timestamp to nanoseconds since the Unix epoch.
pub(super) fn parse_timestamp_ns(text: &str) -> Result<u64, TimeError> {
    let time: jiff::Timestamp =
        text.parse()
            .map_err(|error: jiff::Error| TimeError::Timestamp {
                text: text.to_owned(),
                reason: error.to_string(),
            })?;
    Ok(u64::try_from(time.as_nanosecond().max(0)).unwrap_or(u64::MAX))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_and_timestamps_are_parsed_as_in_go() {
        assert_eq!(parse_duration_ns("1h30m1.5s"), Ok(5_401_500_000_000));
        assert_eq!(parse_duration_ns("250µs"), Ok(250_000));
        for invalid in ["", "5", "s", "1x", "1.2.3s", "-1s"] {
            assert!(parse_duration_ns(invalid).is_err(), "{invalid}");
        }
        assert_eq!(
            parse_timestamp_ns("1970-01-01T00:00:01.5Z"),
            Ok(1_500_000_000)
        );
        assert_eq!(parse_timestamp_ns("2999-01-01T00:00:00Z"), Ok(u64::MAX));
        assert!(parse_timestamp_ns("yesterday").is_err());
    }
}
