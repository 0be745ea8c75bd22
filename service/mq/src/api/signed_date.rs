//! Checks that the date in a gRPC signature is recent.
//!
//! Clients sign the header `x-mq-date-time` again for every call. A stream is checked when it opens.
//! The Java, Go, Python and C# clients format their *local* time with a literal `Z`. The C++ and
//! Node.js clients use UTC, and the Rust client uses RFC 3339. Sources:
//! apache/rocketmq-clients:java/client/src/main/java/org/apache/rocketmq/client/java/rpc/Signature.java,
//! apache/rocketmq-clients:golang/client.go, apache/rocketmq-clients:rust/src/session.rs

use jiff::Timestamp;
use jiff::civil::DateTime;
use jiff::tz::{Offset, TimeZone};

/// Maximum difference between a signed date and the node's clock, in seconds.
const TOLERANCE_S: i64 = 15 * 60;
/// Smallest UTC offset of any time zone, in seconds.
const WESTERNMOST_S: i64 = -12 * 3_600;
const EASTERNMOST_S: i64 = 14 * 3_600;

/// Returns whether a client in `zone` could have signed `date` at about `now`. If `zone` is `None`,
/// every time zone is accepted.
pub(super) fn is_recent(date: &str, now: Timestamp, zone: Option<&TimeZone>) -> bool {
    let Ok(local) = DateTime::strptime("%Y%m%dT%H%M%SZ", date) else {
        let signed = date.parse::<Timestamp>();
        return signed.is_ok_and(|time| (time.as_second() - now.as_second()).abs() <= TOLERANCE_S);
    };
    let ahead_s = local.duration_since(Offset::UTC.to_datetime(now)).as_secs();
    let is_near = |offset_s: i64| (ahead_s - offset_s).abs() <= TOLERANCE_S;
    match zone {
        Some(zone) => is_near(0) || is_near(zone.to_offset(now).seconds().into()),
        None => is_near(ahead_s.clamp(WESTERNMOST_S, EASTERNMOST_S)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn signed_dates_are_checked_for_recency_in_every_format() {
        let now = "2026-07-01T12:00:00Z".parse().unwrap();
        let berlin = TimeZone::get("Europe/Berlin").unwrap();

        for (date, in_any_zone, in_berlin) in [
            ("20260701T120000Z", true, true),
            ("20260701T114500Z", true, true),
            ("20260701T114459Z", true, false),
            ("20260701T141000Z", true, true),
            ("20260701T130000Z", true, false),
            ("20260630T234500Z", true, false),
            ("20260630T234459Z", false, false),
            ("20260702T021500Z", true, false),
            ("20260702T021501Z", false, false),
            ("2026-07-01T20:00:00.123456789+08:00", true, true),
            ("2026-07-01T11:00:00Z", false, false),
            ("99991231T235959Z", false, false),
            ("", false, false),
        ] {
            assert_eq!(is_recent(date, now, None), in_any_zone, "{date}");
            assert_eq!(is_recent(date, now, Some(&berlin)), in_berlin, "{date}");
        }
    }
}
