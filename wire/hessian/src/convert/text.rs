//! `FromStr`, `Display` and serde for decimals and times.
//!
//! A decimal is a string, because a JSON parser would round a number. A `java.time` value is an
//! ISO 8601 string, and a `Date` is its milliseconds, as in Jackson.

use std::fmt;
use std::marker::PhantomData;
use std::str::FromStr;

use serde::de::{self, Deserialize, Deserializer, Visitor};
use serde::ser::{Serialize, Serializer};

use super::ConvertError;
use crate::time_text::{from_handle, to_handle};
use crate::types::*;
use crate::{JavaType, Value};

/// Parses a string or an integer. A floating-point number has already lost digits.
struct TextVisitor<T>(PhantomData<T>);

impl<T: FromStr + JavaType> Visitor<'_> for TextVisitor<T> {
    type Value = T;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "a {} as a string", T::java_type())
    }

    fn visit_str<E: de::Error>(self, text: &str) -> Result<T, E> {
        text.parse()
            .map_err(|_| E::invalid_value(de::Unexpected::Str(text), &self))
    }

    fn visit_i64<E: de::Error>(self, number: i64) -> Result<T, E> {
        self.visit_str(&number.to_string())
    }

    fn visit_u64<E: de::Error>(self, number: u64) -> Result<T, E> {
        self.visit_str(&number.to_string())
    }
}

macro_rules! serde_as_text {
    ($($rust:ident)*) => {$(
        impl Serialize for $rust {
            fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
                serializer.collect_str(self)
            }
        }

        impl<'de> Deserialize<'de> for $rust {
            fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
                if deserializer.is_human_readable() {
                    deserializer.deserialize_any(TextVisitor(PhantomData))
                } else {
                    deserializer.deserialize_str(TextVisitor(PhantomData))
                }
            }
        }
    )*};
}

macro_rules! iso_8601 {
    ($($rust:ident)*) => {$(
        impl fmt::Display for $rust {
            fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
                let handle = Value::from_typed(self).map_err(|_| fmt::Error)?;
                let class = handle.class_name().unwrap_or_default();
                formatter.write_str(&from_handle(class, handle.root()).ok_or(fmt::Error)?.1)
            }
        }

        impl FromStr for $rust {
            type Err = ConvertError;

            fn from_str(text: &str) -> Result<Self, ConvertError> {
                to_handle(&Self::java_type(), text)
                    .and_then(|handle| handle.to_typed().ok())
                    .ok_or_else(|| ConvertError::new::<Self>(&text))
            }
        }

        serde_as_text!($rust);
    )*};
}

macro_rules! serde_as_milliseconds {
    ($($rust:ident)*) => {$(
        impl Serialize for $rust {
            fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
                self.0.serialize(serializer)
            }
        }

        impl<'de> Deserialize<'de> for $rust {
            fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
                i64::deserialize(deserializer).map(Self)
            }
        }
    )*};
}

serde_as_text!(BigDecimal BigInteger);
serde_as_milliseconds!(Date SqlDate SqlTime);
iso_8601!(
    LocalDate LocalTime LocalDateTime Instant Duration Period Year YearMonth MonthDay ZoneId
    ZoneOffset OffsetTime OffsetDateTime ZonedDateTime
);

impl FromStr for BigDecimal {
    type Err = ConvertError;

    fn from_str(text: &str) -> Result<Self, ConvertError> {
        Self::new(text).ok_or_else(|| ConvertError::new::<Self>(&text))
    }
}

impl From<SqlTimestamp> for Instant {
    fn from(timestamp: SqlTimestamp) -> Self {
        let milliseconds = timestamp.unix_ms.rem_euclid(1_000) as i32;
        Self {
            seconds: timestamp.unix_ms.div_euclid(1_000),
            nanos: (milliseconds * 1_000_000).saturating_add(timestamp.nanos),
        }
    }
}

impl TryFrom<Instant> for SqlTimestamp {
    type Error = ConvertError;

    fn try_from(instant: Instant) -> Result<Self, ConvertError> {
        let unix_ms = i128::from(instant.seconds) * 1_000 + i128::from(instant.nanos / 1_000_000);
        Ok(Self {
            unix_ms: i64::try_from(unix_ms).map_err(|_| ConvertError::new::<Self>(&instant))?,
            nanos: instant.nanos % 1_000_000,
        })
    }
}

/// Serializes as an instant, which keeps the nanoseconds.
impl Serialize for SqlTimestamp {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        Instant::from(*self).serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for SqlTimestamp {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Self::try_from(Instant::deserialize(deserializer)?).map_err(de::Error::custom)
    }
}
