//! Conversions between Java's times and those of `chrono`.

use chrono::{
    DateTime, Datelike as _, FixedOffset, NaiveDate, NaiveDateTime, NaiveTime, TimeDelta,
    Timelike as _, Utc,
};

use super::ConvertError;
use crate::types::*;

/// Implements `From<$chrono> for $java` and `TryFrom<$java> for $chrono`.
macro_rules! convert {
    ($java:ty, $chrono:ty, $to_java:expr, $to_chrono:expr) => {
        impl From<$chrono> for $java {
            fn from(value: $chrono) -> Self {
                let convert: fn($chrono) -> Self = $to_java;
                convert(value)
            }
        }

        convert!($java, $chrono, $to_chrono);
    };
    ($java:ty, $chrono:ty, $to_chrono:expr) => {
        impl TryFrom<$java> for $chrono {
            type Error = ConvertError;

            fn try_from(value: $java) -> Result<Self, ConvertError> {
                let convert: fn(&$java) -> Option<Self> = $to_chrono;
                convert(&value).ok_or_else(|| ConvertError::new::<Self>(&value))
            }
        }
    };
}

/// Converts nanoseconds within a second. Java has no leap seconds, which `chrono` adds to them.
fn java_nanos(nanos: u32) -> i32 {
    nanos.min(999_999_999).cast_signed()
}

fn with_offset(local: &LocalDateTime, offset: &ZoneOffset) -> Option<DateTime<FixedOffset>> {
    let local = NaiveDateTime::try_from(local.clone()).ok()?;
    local
        .and_local_timezone(FixedOffset::east_opt(offset.seconds)?)
        .single()
}

convert!(
    LocalDate,
    NaiveDate,
    |date| LocalDate {
        year: date.year(),
        month: date.month().cast_signed(),
        day: date.day().cast_signed(),
    },
    |date| NaiveDate::from_ymd_opt(
        date.year,
        date.month.cast_unsigned(),
        date.day.cast_unsigned()
    )
);
convert!(
    LocalTime,
    NaiveTime,
    |time| LocalTime {
        hour: time.hour().cast_signed(),
        minute: time.minute().cast_signed(),
        second: time.second().cast_signed(),
        nano: java_nanos(time.nanosecond()),
    },
    |time| NaiveTime::from_hms_nano_opt(
        time.hour.cast_unsigned(),
        time.minute.cast_unsigned(),
        time.second.cast_unsigned(),
        time.nano.cast_unsigned(),
    )
);
convert!(
    LocalDateTime,
    NaiveDateTime,
    |local| LocalDateTime {
        date: local.date().into(),
        time: local.time().into(),
    },
    |local| Some(NaiveDateTime::new(
        local.date.clone().try_into().ok()?,
        local.time.clone().try_into().ok()?,
    ))
);
convert!(
    Instant,
    DateTime<Utc>,
    |time| Instant {
        seconds: time.timestamp(),
        nanos: java_nanos(time.nanosecond()),
    },
    |instant| DateTime::from_timestamp(instant.seconds, instant.nanos.cast_unsigned())
);
convert!(
    Date,
    DateTime<Utc>,
    |time| Date(time.timestamp_millis()),
    |date| DateTime::from_timestamp_millis(date.0)
);
convert!(
    SqlTimestamp,
    DateTime<Utc>,
    |time| SqlTimestamp {
        unix_ms: time.timestamp_millis(),
        nanos: java_nanos(time.nanosecond() % 1_000_000),
    },
    |timestamp| Instant::from(*timestamp).try_into().ok()
);
convert!(
    OffsetDateTime,
    DateTime<FixedOffset>,
    |time| OffsetDateTime {
        date_time: time.naive_local().into(),
        offset: ZoneOffset {
            seconds: time.offset().local_minus_utc(),
        },
    },
    |time| with_offset(&time.date_time, &time.offset)
);
convert!(ZonedDateTime, DateTime<FixedOffset>, |time| with_offset(
    &time.date_time,
    &time.offset
));
convert!(
    Duration,
    TimeDelta,
    |delta| Duration {
        // Java's nanoseconds count upwards from the seconds, also in a negative duration.
        seconds: delta.num_seconds() - i64::from(delta.subsec_nanos() < 0),
        nanos: delta.subsec_nanos().rem_euclid(1_000_000_000),
    },
    |duration| TimeDelta::new(duration.seconds, duration.nanos.cast_unsigned())
);
