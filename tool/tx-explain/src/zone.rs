//! Dates in undo logs. Jackson writes them as Unix time, without the zone that the client used.

use diwan_wire_calendar::DateTime;
use jiff::Timestamp;
use jiff::tz::{Offset, TimeZone};
use percent_encoding::percent_decode_str;

use crate::error::{ExplainError, Result};

const DAY_MS: i64 = 86_400_000;
/// 1900-01-01. Before it, `java.util.TimeZone` uses the zone's present standard offset.
const FIRST_TRANSITION_MS: i64 = -2_208_988_800_000;
/// 1582-10-16. Before it, `java.util.Date` uses the Julian calendar.
pub(crate) const GREGORIAN_START_MS: i64 = -12_219_206_400_000;
/// 9999-01-01. Jiff's range ends before the last day of that year, which applications use.
const LAST_LOOKUP_MS: i64 = 253_370_764_800_000;
/// 2025-01-01 and 2025-07-01. The smaller of the two offsets is a zone's standard offset.
const WINTER_AND_SUMMER_MS: [i64; 2] = [1_735_689_600_000, 1_751_328_000_000];

/// The time zones in which an application has converted its dates.
#[derive(Clone, Default)]
pub struct Zones {
    jvm: Option<TimeZone>,
    /// The zone in which Connector/J creates a `java.sql.Timestamp`, if it is not the JVM's.
    driver: Option<TimeZone>,
}

/// The Java class of a date.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum DateClass {
    SqlDate,
    SqlTimestamp,
    LocalDateTime,
}

impl Zones {
    /// Combines the JVM's zone with the zone in the options of a JDBC URL.
    ///
    /// # Errors
    /// A zone is unknown.
    pub fn new(jvm: Option<&str>, url_options: &str) -> Result<Self> {
        let driver = url_options
            .split('&')
            .filter_map(|option| option.split_once('='))
            .find(|(name, _)| matches!(*name, "serverTimezone" | "connectionTimeZone"))
            .map(|(_, zone)| percent_decode_str(zone).decode_utf8_lossy())
            .filter(|zone| zone != "LOCAL");
        Ok(Self {
            jvm: jvm.map(parse_zone).transpose()?,
            driver: driver.as_deref().map(parse_zone).transpose()?,
        })
    }

    /// Returns the date and time that the client has read from the database.
    pub(crate) fn local_time(&self, class: DateClass, unix_ms: i64) -> Result<DateTime> {
        let driver = self.driver.as_ref();
        let zone = driver
            .filter(|_| class == DateClass::SqlTimestamp)
            .or(self.jvm.as_ref())
            .ok_or(ExplainError::MissingZone)?;

        let local_ms = |unix_ms: i64| {
            let offset_ms = if class != DateClass::LocalDateTime && unix_ms < FIRST_TRANSITION_MS {
                let [winter, summer] = WINTER_AND_SUMMER_MS;
                offset_ms(zone, winter).min(offset_ms(zone, summer))
            } else {
                offset_ms(zone, unix_ms)
            };
            unix_ms.saturating_add(offset_ms)
        };

        // A date is the first instant of its day, which is not midnight if the clocks skip that.
        let day = |unix_ms| local_ms(unix_ms).div_euclid(DAY_MS);
        if class == DateClass::SqlDate && day(unix_ms) == day(unix_ms.saturating_sub(1)) {
            return Err(ExplainError::WrongZone);
        }
        Ok(DateTime::from_unix_ms(local_ms(unix_ms)))
    }
}

fn offset_ms(zone: &TimeZone, unix_ms: i64) -> i64 {
    let time = Timestamp::from_millisecond(unix_ms.min(LAST_LOOKUP_MS)).unwrap_or(Timestamp::MIN);
    i64::from(zone.to_offset(time).seconds()) * 1_000
}

/// Parses a name of the time zone database, or an offset as Java accepts it, such as `GMT+8`.
fn parse_zone(name: &str) -> Result<TimeZone> {
    let offset = name.trim_start_matches("GMT").trim_start_matches("UTC");
    let zone = match offset.split_at_checked(1) {
        Some(("+", offset)) => fixed_zone(1, offset),
        Some(("-", offset)) => fixed_zone(-1, offset),
        _ => TimeZone::get(name).ok(),
    };
    zone.ok_or_else(|| ExplainError::UnknownZone(name.to_owned()))
}

fn fixed_zone(sign: i32, offset: &str) -> Option<TimeZone> {
    let (hours, minutes) = offset.split_once(':').unwrap_or((offset, "0"));
    let minutes =
        i32::from(hours.parse::<u8>().ok()?) * 60 + i32::from(minutes.parse::<u8>().ok()?);
    Offset::from_seconds(sign * minutes * 60)
        .ok()
        .map(TimeZone::fixed)
}
