//! Dates and the `java.time` types, which are encoded as handle objects with numeric fields.

use std::borrow::Cow;

use super::decimal::{begin_handle_object, class_for_dialect};
use crate::class::{Typed, typed};
use crate::decode::{Decode, Decoder};
use crate::dialect::Dialect;
use crate::encode::{Encode, Encoder};
use crate::error::{Error, Result};
use crate::java_type::JavaType;

/// A `java.util.Date`, in milliseconds since the Unix epoch. Null decodes as the epoch.
///
/// It also decodes JDBC's subclasses `java.sql.Timestamp`, `Date` and `Time`, which are encoded as
/// objects.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Date(pub i64);

impl Encode for Date {
    #[inline]
    fn encode(&self, e: &mut Encoder<'_>) {
        e.date_ms(self.0);
    }
}

impl<'de> Decode<'de> for Date {
    #[inline]
    fn decode(d: &mut Decoder<'de>) -> Result<Self> {
        if d.is_schemaless() {
            return d.read_adapted_time("java.util.Date");
        }

        let start = d.position();
        match d.date_ms() {
            Err(error @ Error::Tag { .. }) => {
                d.rewind(start);
                decode_sql_date(d, error)
            }
            result => result.map(Date),
        }
    }

    fn absent() -> Option<Self> {
        Some(Date(0))
    }
}

/// Decodes an object whose `value` field is a date
/// (sofastack/sofa-hessian:src/main/java/com/caucho/hessian/io/SqlDateSerializer.java). Returns
/// `error` if the value is not an object.
#[cold]
fn decode_sql_date(d: &mut Decoder<'_>, error: Error) -> Result<Date> {
    let offset = d.position();
    if let Some(text) = d.read_plain_text()? {
        let convert_text = |_| d.convert_text(offset, "java.util.Date", &text);
        return text.parse().map(Date).or_else(convert_text);
    }

    let head = match d.object_begin() {
        Ok(Some(head)) => head,
        Ok(None) | Err(Error::Tag { .. }) => return Err(error),
        Err(inner_error) => return Err(inner_error),
    };

    let mut date = None;
    for index in 0..d.field_count(head) {
        match d.field_bytes(head, index) {
            b"value" => date = Some(d.date_ms()?),
            _ => d.skip()?,
        }
    }

    let found_class = d.class_name(head);
    d.object_end(head)?;
    date.map(Date).ok_or_else(|| Error::Class {
        offset,
        expected: "java.util.Date",
        found: found_class.into(),
    })
}

impl JavaType for Date {
    fn java_type() -> Cow<'static, str> {
        Cow::Borrowed("java.util.Date")
    }
}

macro_rules! handles {
    ($($(#[$doc:meta])* $rust:ident $java:literal $handle:literal
       { $($(#[$field_doc:meta])* $field:ident $name:literal : $type:ty,)* })*) => {$(
        $(#[$doc])*
        #[derive(Clone, Debug, Default, PartialEq, Eq, Hash, PartialOrd, Ord)]
        pub struct $rust {
            $($(#[$field_doc])* pub $field: $type,)*
        }

        impl $rust {
            const CLASS: &str = $java;

            fn draft() -> &'static Typed {
                typed!(concat!("com.caucho.hessian.io.java8.", $handle), &[$($name),*])
            }

            fn last() -> &'static Typed {
                typed!(concat!("com.alibaba.com.caucho.hessian.io.java8.", $handle), &[$($name),*])
            }
        }

        impl Encode for $rust {
            fn encode(&self, e: &mut Encoder<'_>) {
                e.object_of(class_for_dialect(e.dialect(), Self::draft(), Self::last()));
                $(self.$field.encode(e);)*
            }
        }

        impl $rust {
            fn decode_handle(d: &mut Decoder<'_>) -> Result<Self> {
                let mut value = Self::default();
                let Some(head) = begin_handle_object(d, Self::draft(), Self::last())? else { return Ok(value) };
                for index in 0..d.field_count(head) {
                    match d.field_bytes(head, index) {
                        $(name if name == $name.as_bytes() => value.$field = Decode::decode(d)?,)*
                        _ => d.skip()?,
                    }
                }
                d.object_end(head)?;
                Ok(value)
            }
        }

        impl JavaType for $rust {
            fn java_type() -> Cow<'static, str> {
                Cow::Borrowed($java)
            }
        }
    )*};
}

macro_rules! decoded {
    ($($rust:ident: $decode:expr,)*) => {$(
        /// Decodes null as the default value.
        impl<'de> Decode<'de> for $rust {
            fn decode(d: &mut Decoder<'de>) -> Result<Self> {
                if d.is_schemaless() {
                    return d.read_adapted_time(Self::CLASS);
                }
                d.read_or_convert(Self::CLASS, $decode)
            }

            fn absent() -> Option<Self> {
                Some(Self::default())
            }
        }
    )*};
}

decoded! {
    LocalDate: Self::decode_handle,
    LocalTime: Self::decode_handle,
    LocalDateTime: Self::decode_handle,
    Instant: Self::decode_handle,
    Duration: Self::decode_handle,
    Period: Self::decode_handle,
    Year: Self::decode_handle,
    YearMonth: Self::decode_handle,
    MonthDay: Self::decode_handle,
    ZoneOffset: decode_zone_offset,
    ZoneId: decode_zone_id,
    OffsetTime: Self::decode_handle,
    OffsetDateTime: Self::decode_handle,
    ZonedDateTime: Self::decode_handle,
}

/// Returns whether the next value is a handle of this class.
///
/// `java.time.ZoneOffset` is a subclass of `ZoneId`, so either handle may appear: Hessian's
/// `SerializerFactory` uses the class of the value, not the declared type of the field.
fn is_next_handle(d: &mut Decoder<'_>, handle: &str) -> Result<bool> {
    let class = d.peek_class()?;
    Ok(class.is_some_and(|class| class.rsplit('.').next() == Some(handle)))
}

fn decode_zone_id(d: &mut Decoder<'_>) -> Result<ZoneId> {
    if !is_next_handle(d, "ZoneOffsetHandle")? {
        return ZoneId::decode_handle(d);
    }

    let seconds = ZoneOffset::decode_handle(d)?.seconds;
    let sign = if seconds < 0 { '-' } else { '+' };
    let minutes = seconds.unsigned_abs() / 60;
    let extra_seconds = seconds.unsigned_abs() % 60;
    let mut id = format!("{sign}{:02}:{:02}", minutes / 60, minutes % 60);
    match (seconds, extra_seconds) {
        (0, _) => id = "Z".to_owned(),
        (_, 0) => {}
        _ => id.push_str(&format!(":{extra_seconds:02}")),
    }
    Ok(ZoneId { id })
}

fn decode_zone_offset(d: &mut Decoder<'_>) -> Result<ZoneOffset> {
    if !is_next_handle(d, "ZoneIdHandle")? {
        return ZoneOffset::decode_handle(d);
    }
    let offset = d.position();
    let id = ZoneId::decode_handle(d)?.id;
    let seconds = parse_offset_seconds(&id).ok_or_else(|| Error::Invalid {
        offset,
        wanted: "java.time.ZoneOffset",
        text: id.into(),
    })?;
    Ok(ZoneOffset { seconds })
}

/// Parses an offset such as `Z`, `+08:00` or `-03:30:15`, as returned by `ZoneOffset.getId`, into
/// seconds.
fn parse_offset_seconds(id: &str) -> Option<i32> {
    if id == "Z" {
        return Some(0);
    }

    let (sign, parts) = match id.split_at_checked(1)? {
        ("+", parts) => (1, parts),
        ("-", parts) => (-1, parts),
        _ => return None,
    };

    let parts: Option<Vec<i32>> = parts
        .split(':')
        .map(|part| part.parse().ok().filter(|number| (0..60).contains(number)))
        .collect();
    match parts?[..] {
        [hours, minutes] => Some(sign * (hours * 3600 + minutes * 60)),
        [hours, minutes, seconds] => Some(sign * (hours * 3600 + minutes * 60 + seconds)),
        _ => None,
    }
}

/// Returns the name that a `java.time` handle class has in `dialect`, if `class` has the other one.
pub(crate) fn handle_class_in_dialect(dialect: Dialect, class: &str) -> Option<String> {
    const DRAFT_PACKAGE: &str = "com.caucho.hessian.io.java8.";
    const FINAL_PACKAGE: &str = "com.alibaba.com.caucho.hessian.io.java8.";

    let (other_package, package) = match dialect {
        Dialect::Draft => (FINAL_PACKAGE, DRAFT_PACKAGE),
        Dialect::Final => (DRAFT_PACKAGE, FINAL_PACKAGE),
    };
    Some(format!("{package}{}", class.strip_prefix(other_package)?))
}

// Fields of `sofastack/sofa-hessian@3.x:src/main/java/com/caucho/hessian/io/java8/*Handle.java`.
handles! {
    /// `java.time.LocalDate`.
    LocalDate "java.time.LocalDate" "LocalDateHandle" {
        /// Proleptic year.
        year "year": i32,
        /// Month of the year, from 1 to 12.
        month "month": i32,
        /// Day of the month, from 1 to 31.
        day "day": i32,
    }
    /// `java.time.LocalTime`.
    LocalTime "java.time.LocalTime" "LocalTimeHandle" {
        /// Hour of the day, from 0 to 23.
        hour "hour": i32,
        /// Minute of the hour, from 0 to 59.
        minute "minute": i32,
        /// Second of the minute, from 0 to 59.
        second "second": i32,
        /// Nanoseconds within the second.
        nano "nano": i32,
    }
    /// `java.time.LocalDateTime`.
    LocalDateTime "java.time.LocalDateTime" "LocalDateTimeHandle" {
        /// The date part.
        date "date": LocalDate,
        /// The time of day.
        time "time": LocalTime,
    }
    /// `java.time.Instant`.
    Instant "java.time.Instant" "InstantHandle" {
        /// Seconds since the Unix epoch.
        seconds "seconds": i64,
        /// Nanoseconds within the second.
        nanos "nanos": i32,
    }
    /// `java.time.Duration`.
    Duration "java.time.Duration" "DurationHandle" {
        /// Whole seconds.
        seconds "seconds": i64,
        /// Nanoseconds within the second.
        nanos "nanos": i32,
    }
    /// `java.time.Period`.
    Period "java.time.Period" "PeriodHandle" {
        /// Years.
        years "years": i32,
        /// Months.
        months "months": i32,
        /// Days.
        days "days": i32,
    }
    /// `java.time.Year`.
    Year "java.time.Year" "YearHandle" {
        /// Proleptic year.
        year "year": i32,
    }
    /// `java.time.YearMonth`.
    YearMonth "java.time.YearMonth" "YearMonthHandle" {
        /// Proleptic year.
        year "year": i32,
        /// Month of the year, from 1 to 12.
        month "month": i32,
    }
    /// `java.time.MonthDay`.
    MonthDay "java.time.MonthDay" "MonthDayHandle" {
        /// Month of the year, from 1 to 12.
        month "month": i32,
        /// Day of the month, from 1 to 31.
        day "day": i32,
    }
    /// `java.time.ZoneOffset`.
    ZoneOffset "java.time.ZoneOffset" "ZoneOffsetHandle" {
        /// Seconds east of UTC.
        seconds "seconds": i32,
    }
    /// `java.time.ZoneId` of a region.
    ZoneId "java.time.ZoneId" "ZoneIdHandle" {
        /// Time zone ID, such as `Asia/Shanghai`.
        id "zoneId": String,
    }
    /// `java.time.OffsetTime`.
    OffsetTime "java.time.OffsetTime" "OffsetTimeHandle" {
        /// The local time of day.
        time "localTime": LocalTime,
        /// The offset from UTC.
        offset "zoneOffset": ZoneOffset,
    }
    /// `java.time.OffsetDateTime`.
    OffsetDateTime "java.time.OffsetDateTime" "OffsetDateTimeHandle" {
        /// The local date and time.
        date_time "dateTime": LocalDateTime,
        /// The offset from UTC.
        offset "offset": ZoneOffset,
    }
    /// `java.time.ZonedDateTime`.
    ZonedDateTime "java.time.ZonedDateTime" "ZonedDateTimeHandle" {
        /// Time zone ID: a region, or the offset as a string.
        zone_id "zoneId": String,
        /// The local date and time.
        date_time "dateTime": LocalDateTime,
        /// The offset from UTC.
        offset "offset": ZoneOffset,
    }
}
