//! The lookup of time zones, with advice for the offsets that Java accepts in place of a name.

use std::fmt;

use jiff::tz::TimeZone;

/// A name that the time zone database does not contain.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub struct UnknownZone(pub String);

impl fmt::Display for UnknownZone {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "unknown time zone {:?}; ", self.0)?;

        // The names below `Etc/` have the opposite sign, so the obvious guess is hours off.
        match offset_hours(&self.0) {
            Some(8) => out.write_str("use Asia/Shanghai for UTC+8, because Etc/GMT+8 means UTC-8"),
            Some(hours) => write!(
                out,
                "use the name of a region, or Etc/GMT{:+}, which means UTC{hours:+}",
                -hours
            ),
            None => out.write_str("use a name such as Asia/Shanghai"),
        }
    }
}

/// Returns the time zone with an IANA name.
///
/// # Errors
/// The binary's database does not have the name.
pub fn find_zone(name: &str) -> Result<TimeZone, UnknownZone> {
    TimeZone::get(name).map_err(|_| UnknownZone(name.to_owned()))
}

/// Reads an offset of whole hours, such as `GMT+8`, `UTC+08:00` or `+0800`.
fn offset_hours(name: &str) -> Option<i8> {
    let offset = name.trim_start_matches(char::is_alphabetic);
    let hours = offset
        .strip_suffix(":00")
        .or(offset.strip_suffix("00"))
        .unwrap_or(offset)
        .parse()
        .ok()?;

    (offset.starts_with(['+', '-']) && (-12..=14).contains(&hours)).then_some(hours)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_error_for_an_offset_names_a_zone_with_that_offset() {
        for (name, advice) in [
            ("GMT+8", "use Asia/Shanghai for UTC+8"),
            ("UTC+08:00", "use Asia/Shanghai for UTC+8"),
            ("+0800", "use Asia/Shanghai for UTC+8"),
            ("GMT+10", "Etc/GMT-10, which means UTC+10"),
            ("GMT-5", "Etc/GMT+5, which means UTC-5"),
            ("GMT+5:30", "use a name such as"),
            ("GMT-128", "use a name such as"),
            ("北京", "use a name such as"),
        ] {
            let error = find_zone(name).unwrap_err().to_string();
            assert!(error.contains(advice), "{error}");
        }
    }
}
