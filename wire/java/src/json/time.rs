//! Dates and times as strings.

pub(crate) use diwan_hessian::time_text::{class_of, from_handle, is_known, to_handle};
use diwan_hessian::time_text::{has_offset, instant_ms};

/// Parses a `java.util.Date` into milliseconds since the Unix epoch. A time without an offset is in
/// this process's time zone, as it is for Dubbo
/// (`apache/dubbo:dubbo-common/src/main/java/org/apache/dubbo/common/utils/CompatibleTypeUtils.java`).
pub(crate) fn date_ms(text: &str) -> Option<i64> {
    if has_offset(text) {
        return instant_ms(text);
    }

    let local: jiff::civil::DateTime = text.parse().ok()?;
    let timestamp = jiff::tz::TimeZone::system().to_timestamp(local).ok()?;
    Some(timestamp.as_millisecond())
}
