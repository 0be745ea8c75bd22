//! Dates and times, for which JSONB has fewer types than Java.
//!
//! A `Timestamp` or a `java.sql.Time` is sent as the local time of the sender. Like a JVM, this
//! process interprets it in its own time zone.

use diwan_wire_hessian::{
    Instant, LocalDateTime, SqlTimestamp, Value, ValueRef, ZoneOffset, ZonedDateTime,
};
use jiff::tz::TimeZone;
use jiff::{Timestamp, civil};

use crate::json::time::{from_handle, parse_date_ms, to_handle};

fn to_civil(local: &LocalDateTime) -> Option<civil::DateTime> {
    local.to_string().parse().ok()
}

/// Finds the offset of a local time. JSONB has only the zone.
pub(super) fn resolve_zone_offset(
    date_time: LocalDateTime,
    zone_id: String,
) -> Option<ZonedDateTime> {
    let fixed_offset = zone_id.trim_start_matches("GMT").trim_start_matches("UTC");
    let offset = match fixed_offset.parse() {
        Ok(offset) => offset,
        Err(_) => {
            let zone = TimeZone::get(&zone_id).ok()?;
            let timestamp = zone.to_timestamp(to_civil(&date_time)?).ok()?;
            let seconds = zone.to_offset(timestamp).seconds();
            ZoneOffset { seconds }
        }
    };

    Some(ZonedDateTime {
        zone_id,
        date_time,
        offset,
    })
}

/// Returns the local time of this process at an instant.
pub(super) fn local_time_at(instant: &Instant) -> Option<LocalDateTime> {
    let timestamp = Timestamp::new(instant.seconds, instant.nanos).ok()?;
    let local = TimeZone::system().to_datetime(timestamp);
    local.to_string().parse().ok()
}

/// Converts a value to the declared class of the field or parameter that receives it.
pub(super) fn adapt_to_declared_class(class: &str, value: ValueRef<'_>) -> Option<Value<'static>> {
    let number = |name: &str| value.get(name)?.as_i64();
    let text = || match value.as_str() {
        Some(text) => Some(text.to_owned()),
        None => Some(from_handle(value.class_name()?, value)?.1),
    };
    let without_zone = || Some(text()?.split('[').next()?.to_owned());

    let text = match class {
        "java.util.Date" => {
            let text = without_zone()?;
            let date = if text.contains('-') {
                ""
            } else {
                "1970-01-01T"
            };
            return parse_date_ms(&format!("{date}{text}")).map(Value::date_ms);
        }
        "java.sql.Timestamp" => {
            let local: civil::DateTime = text()?.parse().ok()?;
            let nanos = TimeZone::system().to_timestamp(local).ok()?.as_nanosecond();
            let timestamp = SqlTimestamp {
                unix_ms: nanos.div_euclid(1_000_000).try_into().ok()?,
                nanos: nanos.rem_euclid(1_000_000) as i32,
            };
            return Value::from_typed(&timestamp).ok();
        }
        "java.time.OffsetDateTime" => without_zone()?,
        "java.time.OffsetTime" => without_zone()?.split_once('T')?.1.to_owned(),
        "java.time.Year" => number("year")?.to_string(),
        "java.time.YearMonth" => format!("{:04}-{:02}", number("year")?, number("month")?),
        "java.time.MonthDay" => format!("--{:02}-{:02}", number("month")?, number("day")?),
        _ => value.as_str()?.to_owned(),
    };
    to_handle(class, &text)
}
