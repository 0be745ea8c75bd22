//! Shard key values with Java semantics, because ShardingSphere's algorithms depend on a value's
//! type, string form and hash code.

use std::fmt;

use diwan_wire_hash::java_string_hash;
use jiff::civil::DateTime;

/// A value with its Java type.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Key {
    /// A Java `Integer`.
    Int(i32),
    /// A Java `Long`.
    Long(i64),
    /// A Java `BigInteger`.
    Big(i128),
    /// A Java `Double`.
    Double(f64),
    /// A Java `BigDecimal`, as its unscaled value and scale.
    Decimal(i128, u32),
    /// A Java `String`.
    Text(String),
    /// A Java `LocalDateTime`.
    Time(DateTime),
}

impl Key {
    /// Returns an integer as the narrowest type that holds it, as ShardingSphere does for literals.
    pub(crate) fn from_integer(value: i128) -> Self {
        match (i32::try_from(value), i64::try_from(value)) {
            (Ok(value), _) => Self::Int(value),
            (_, Ok(value)) => Self::Long(value),
            _ => Self::Big(value),
        }
    }

    /// Returns the result of Java's `hashCode()`.
    pub(crate) fn java_hash_code(&self) -> i32 {
        match self {
            Self::Int(value) => *value,
            Self::Long(value) => hash_long(*value),
            Self::Big(value) => hash_big(*value),
            Self::Double(value) => hash_long(value.to_bits() as i64),
            Self::Decimal(digits, scale) => hash_big(*digits)
                .wrapping_mul(31)
                .wrapping_add(*scale as i32),
            Self::Text(text) => java_string_hash(text),
            Self::Time(time) => hash_time(*time),
        }
    }

    /// Returns the result of Java's `longValue()`, or `None` if the key is not a number.
    pub(crate) fn long_value(&self) -> Option<i64> {
        match self {
            Self::Int(value) => Some(i64::from(*value)),
            Self::Long(value) => Some(*value),
            Self::Big(value) => Some(*value as i64),
            Self::Double(value) => Some(*value as i64),
            Self::Decimal(digits, scale) => Some(integer_part(*digits, *scale) as i64),
            Self::Text(_) | Self::Time(_) => None,
        }
    }
}

/// Returns the integer part of a decimal.
pub(crate) fn integer_part(digits: i128, scale: u32) -> i128 {
    10i128
        .checked_pow(scale)
        .map_or(0, |divisor| digits / divisor)
}

fn hash_long(value: i64) -> i32 {
    (value ^ ((value as u64) >> 32) as i64) as i32
}

/// Computes `BigInteger.hashCode()`: a hash of the magnitude's 32-bit words, multiplied by the
/// sign.
fn hash_big(value: i128) -> i32 {
    let magnitude = value.unsigned_abs();
    let words = (0..4).rev().map(|word| (magnitude >> (32 * word)) as u32);
    let hash = words.fold(0i32, |hash, word| {
        hash.wrapping_mul(31).wrapping_add(word as i32)
    });
    if value < 0 { hash.wrapping_neg() } else { hash }
}

fn hash_time(time: DateTime) -> i32 {
    let year = i32::from(time.year());
    let day = (year << 11) + (i32::from(time.month()) << 6) + i32::from(time.day());
    let date = (year & !0x7ff) ^ day;
    let seconds =
        i64::from(time.hour()) * 3600 + i64::from(time.minute()) * 60 + i64::from(time.second());
    date ^ hash_long(seconds * 1_000_000_000 + i64::from(time.subsec_nanosecond()))
}

/// Formats the key like Java's `toString()`.
impl fmt::Display for Key {
    /// Formats the key like Java's `toString()`, because the text can become part of a shard's
    /// name.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Int(value) => write!(f, "{value}"),
            Self::Long(value) => write!(f, "{value}"),
            Self::Big(value) => write!(f, "{value}"),

            // Java uses scientific notation outside this range, always with a fractional digit.
            Self::Double(value) => match value.abs() {
                0.0 | 1e-3..1e7 => write!(f, "{value:?}"),
                _ => {
                    let text = format!("{value:E}");
                    match text.split_once('E') {
                        Some((digits, power)) if !digits.contains('.') => {
                            write!(f, "{digits}.0E{power}")
                        }
                        _ => f.write_str(&text),
                    }
                }
            },

            Self::Decimal(digits, scale) => {
                let scale = *scale as usize;
                // Pad with zeros, so that at least one digit precedes the decimal point.
                let text = format!("{:0>1$}", digits.unsigned_abs(), scale + 1);
                let (integer_digits, fraction_digits) = text.split_at(text.len() - scale);
                let sign = if *digits < 0 { "-" } else { "" };
                match scale {
                    0 => write!(f, "{sign}{integer_digits}"),
                    _ => write!(f, "{sign}{integer_digits}.{fraction_digits}"),
                }
            }

            Self::Text(text) => f.write_str(text),
            Self::Time(time) => {
                write!(
                    f,
                    "{:04}-{:02}-{:02}T{:02}:{:02}",
                    time.year(),
                    time.month(),
                    time.day(),
                    time.hour(),
                    time.minute()
                )?;

                // Java omits the seconds and the fraction if they are zero.
                match (time.second(), time.subsec_nanosecond()) {
                    (0, 0) => Ok(()),
                    (second, 0) => write!(f, ":{second:02}"),
                    (second, nanos) => write!(f, ":{second:02}.{nanos:09}"),
                }
            }
        }
    }
}
