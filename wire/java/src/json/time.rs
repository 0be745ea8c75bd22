//! Dates and times as strings.

pub(crate) use diwan_wire_hessian::time_text::{class_of, from_handle, is_known, to_handle};
use diwan_wire_hessian::time_text::{has_offset, instant_ms};
use jiff::Timestamp;
use jiff::civil::{DateTime, date};
use jiff::tz::TimeZone;

/// The start of 1900, before which `java.util.TimeZone` has no history.
const JAVA_ZONES_START: Timestamp = Timestamp::constant(-2_208_988_800, 0);
/// January and July 2025. A zone's standard time is the lower of their offsets.
const WINTER: Timestamp = Timestamp::constant(1_736_899_200, 0);
const SUMMER: Timestamp = Timestamp::constant(1_752_537_600, 0);

/// Parses a `java.util.Date` into milliseconds since the Unix epoch. A time without an offset is in
/// this process's time zone, as it is for Dubbo
/// (`apache/dubbo:dubbo-common/src/main/java/org/apache/dubbo/common/utils/CompatibleTypeUtils.java`).
pub(crate) fn parse_date_ms(text: &str) -> Option<i64> {
    if has_offset(text) {
        return instant_ms(text);
    }

    let local: DateTime = text.parse().ok()?;
    let zone = TimeZone::system();
    if local
        >= zone
            .to_offset(JAVA_ZONES_START)
            .to_datetime(JAVA_ZONES_START)
    {
        return Some(zone.to_timestamp(local).ok()?.as_millisecond());
    }

    historic_date_ms(local, &zone)
}

/// Converts a date before 1900 as `java.util.Calendar` does, with today's standard time and with the
/// Julian calendar before 15 October 1582.
fn historic_date_ms(local: DateTime, zone: &TimeZone) -> Option<i64> {
    let offsets = [WINTER, SUMMER].map(|instant| zone.to_offset(instant));
    let standard_offset = offsets.into_iter().min()?;
    let gregorian_ms = standard_offset.to_timestamp(local).ok()?.as_millisecond();
    if local.date() >= date(1582, 10, 15) {
        return Some(gregorian_ms);
    }

    let century = (i64::from(local.year()) - i64::from(local.month() < 3)).div_euclid(100);
    let days_behind = century - century.div_euclid(4) - 2;
    Some(gregorian_ms + days_behind * 86_400_000)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dates_before_1900_match_java() {
        let shanghai = TimeZone::fixed(jiff::tz::offset(8));
        for (text, expected) in [
            ("1900-01-01 00:00:00", -2_209_017_600_000),
            ("0001-01-01", -62_135_798_400_000),
        ] {
            assert_eq!(
                historic_date_ms(text.parse().unwrap(), &shanghai),
                Some(expected)
            );
        }
    }
}
