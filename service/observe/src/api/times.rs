//! Parsers for durations and timestamps in query parameters.

/// Parses a duration in Go syntax (`1h30m`, `1.5s`, `250us`) to nanoseconds.
pub(super) fn duration_ns(text: &str) -> Result<u64, String> {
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
    let wrong =
        || format!("invalid duration {text:?}: expected a value such as 1.5s, 20ms or 1h30m");
    if text == "0" {
        return Ok(0);
    }
    let (mut rest, mut ns) = (text, 0.0);
    while !rest.is_empty() {
        let digits = rest
            .find(|char: char| !char.is_ascii_digit() && char != '.')
            .ok_or_else(wrong)?;
        let (number, more) = rest.split_at(digits);
        let unit = more
            .find(|char: char| char.is_ascii_digit())
            .unwrap_or(more.len());
        let (name, more) = more.split_at(unit);
        let (_, unit) = UNITS
            .iter()
            .find(|(known, _)| *known == name)
            .ok_or_else(wrong)?;
        ns += number.parse::<f64>().map_err(|_| wrong())? * unit;
        rest = more;
    }
    if text.is_empty() {
        Err(wrong())
    } else {
        Ok(ns as u64)
    }
}

/// Parses an RFC 3339 timestamp to nanoseconds since the Unix epoch.
pub(super) fn timestamp_ns(text: &str) -> Result<u64, String> {
    let time: jiff::Timestamp = text
        .parse()
        .map_err(|error| format!("invalid timestamp {text:?}: {error}"))?;
    Ok(u64::try_from(time.as_nanosecond().max(0)).unwrap_or(u64::MAX))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_are_read_as_go_does() {
        assert_eq!(duration_ns("1h30m1.5s"), Ok(5_401_500_000_000));
        assert_eq!(duration_ns("250µs"), Ok(250_000));
        for wrong in ["", "5", "s", "1x", "1.2.3s", "-1s"] {
            assert!(duration_ns(wrong).is_err(), "{wrong}");
        }
        assert_eq!(timestamp_ns("1970-01-01T00:00:01.5Z"), Ok(1_500_000_000));
        assert_eq!(timestamp_ns("2999-01-01T00:00:00Z"), Ok(u64::MAX));
        assert!(timestamp_ns("yesterday").is_err());
    }
}
