//! Typed decoding and encoding of column values. Source: mariadb.com/kb/en/result-set-packets (the
//! binary protocol's lengths and byte order)

use super::decimal::Decimal;
use super::{Column, Format};

/// The `MYSQL_TYPE_*` column type codes.
pub(crate) mod kind {
    pub const TINY: u8 = 1;
    pub const SHORT: u8 = 2;
    pub const LONG: u8 = 3;
    pub const FLOAT: u8 = 4;
    pub const DOUBLE: u8 = 5;
    pub const TIMESTAMP: u8 = 7;
    pub const LONGLONG: u8 = 8;
    pub const INT24: u8 = 9;
    pub const DATE: u8 = 10;
    pub const TIME: u8 = 11;
    pub const DATETIME: u8 = 12;
    pub const YEAR: u8 = 13;
    pub const BIT: u8 = 16;
    pub const JSON: u8 = 245;
    pub const DECIMAL: u8 = 0;
    pub const NEWDECIMAL: u8 = 246;
}

pub(crate) const UNSIGNED: u16 = 32;
pub(crate) const ENUM: u16 = 256;
pub(crate) const SET: u16 = 2048;
pub(crate) const BINARY_COLLATION: u16 = 63;

/// A value with a total order, in which NULL sorts first.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum SortableValue {
    Null,
    Integer(i128),
    Decimal(Decimal),
    Double(Double),
    Bytes(Vec<u8>),
}

/// A totally ordered float. Servers never return NaN, and negative zero equals zero.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Double(pub f64);

impl Ord for Double {
    fn cmp(&self, other: &Self) -> std::cmp::Ordering {
        (self.0 + 0.0).total_cmp(&(other.0 + 0.0))
    }
}

impl PartialOrd for Double {
    fn partial_cmp(&self, other: &Self) -> Option<std::cmp::Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for Double {
    fn eq(&self, other: &Self) -> bool {
        self.cmp(other).is_eq()
    }
}

impl Eq for Double {}

impl Column {
    pub(crate) fn is_integer(&self) -> bool {
        use kind::*;
        matches!(self.kind, TINY | SHORT | LONG | LONGLONG | INT24 | YEAR)
    }

    pub(crate) fn is_decimal(&self) -> bool {
        matches!(self.kind, kind::DECIMAL | kind::NEWDECIMAL)
    }

    pub(crate) fn is_double(&self) -> bool {
        matches!(self.kind, kind::FLOAT | kind::DOUBLE)
    }

    fn is_time(&self) -> bool {
        use kind::*;
        matches!(self.kind, DATE | DATETIME | TIMESTAMP | TIME)
    }

    pub(crate) fn is_number(&self) -> bool {
        self.is_integer() && self.kind != kind::YEAR || self.is_decimal() || self.is_double()
    }

    pub(crate) fn is_string(&self) -> bool {
        !self.is_integer()
            && !self.is_decimal()
            && !self.is_double()
            && !self.is_time()
            && self.kind != kind::BIT
    }

    /// Returns whether the column sorts by its bytes or numeric value, and not by a collation or an
    /// ENUM, SET or JSON order.
    pub(crate) fn has_plain_order(&self) -> bool {
        let has_special_order = self.flags & (ENUM | SET) != 0 || self.kind == kind::JSON;
        !has_special_order && (!self.is_string() || self.collation == BINARY_COLLATION)
    }

    /// Decodes a value for comparison, or returns `None` if it is malformed.
    pub(crate) fn decode_value(
        &self,
        value: Option<&[u8]>,
        format: Format,
    ) -> Option<SortableValue> {
        let Some(value) = value else {
            return Some(SortableValue::Null);
        };

        Some(match format {
            // A decimal is sent as text in both formats.
            _ if self.is_decimal() => SortableValue::Decimal(Decimal::read(value)?),
            Format::Text if self.is_integer() => {
                SortableValue::Integer(std::str::from_utf8(value).ok()?.parse().ok()?)
            }
            Format::Text if self.is_double() => {
                SortableValue::Double(Double(std::str::from_utf8(value).ok()?.parse().ok()?))
            }
            Format::Text if self.kind == kind::TIME => {
                SortableValue::Integer(parse_time_micros(value)?)
            }
            Format::Binary if self.is_integer() => {
                SortableValue::Integer(self.decode_binary_integer(value)?)
            }
            Format::Binary if self.kind == kind::FLOAT => SortableValue::Double(Double(f64::from(
                f32::from_le_bytes(value.try_into().ok()?),
            ))),
            Format::Binary if self.kind == kind::DOUBLE => {
                SortableValue::Double(Double(f64::from_le_bytes(value.try_into().ok()?)))
            }
            Format::Binary if self.kind == kind::TIME => {
                SortableValue::Integer(decode_binary_time_micros(value)?)
            }
            Format::Binary if self.is_time() => {
                // The full form has 11 bytes: year (2), month, day, hour, minute, second and
                // microseconds (4). The server omits trailing fields that are zero.
                let mut bytes = [0; 11];
                bytes.get_mut(..value.len())?.copy_from_slice(value);
                // The year and microseconds are little-endian. Reverse them so that byte order
                // equals time order.
                bytes[..2].reverse();
                bytes[7..].reverse();
                SortableValue::Bytes(bytes.to_vec())
            }
            _ => SortableValue::Bytes(value.to_vec()),
        })
    }

    fn decode_binary_integer(&self, value: &[u8]) -> Option<i128> {
        let is_negative = self.flags & UNSIGNED == 0
            && self.kind != kind::YEAR
            && value.last().is_some_and(|last| last & 0x80 != 0);
        let mut bytes = [if is_negative { 0xff } else { 0 }; 16];
        bytes.get_mut(..value.len())?.copy_from_slice(value);
        Some(i128::from_le_bytes(bytes))
    }

    /// Returns the fixed size of a value in the binary protocol, or `None` if it is
    /// length-prefixed.
    pub(crate) fn fixed_binary_size(&self) -> Option<usize> {
        use kind::*;
        match self.kind {
            TINY => Some(1),
            SHORT | YEAR => Some(2),
            LONG | INT24 | FLOAT => Some(4),
            LONGLONG | DOUBLE => Some(8),
            _ => None,
        }
    }

    /// Returns whether a value is within the range of an integer column. Always true for other
    /// columns.
    pub(crate) fn is_in_range(&self, value: &SortableValue) -> bool {
        let (true, Some(bytes), Some(value)) = (
            self.is_integer(),
            self.fixed_binary_size(),
            value.to_decimal(),
        ) else {
            return true;
        };

        let half = 1i128 << (8 * bytes - 1);
        let range = match self.flags & UNSIGNED {
            0 => -half..half,
            _ => 0..2 * half,
        };
        value
            .to_string()
            .parse()
            .is_ok_and(|value: i128| range.contains(&value))
    }

    /// Encodes a value for this column, or returns `None` for NULL.
    pub(crate) fn encode_value(&self, value: &SortableValue, format: Format) -> Option<Vec<u8>> {
        let double = |value: f64| match (format, self.kind) {
            (Format::Text, _) => format_double(value).into_bytes(),
            (_, kind::FLOAT) => (value as f32).to_le_bytes().to_vec(),
            _ => value.to_le_bytes().to_vec(),
        };

        let bytes = match value {
            SortableValue::Null => return None,
            SortableValue::Integer(value) if self.is_double() => double(*value as f64),
            SortableValue::Integer(value) => match (format, self.fixed_binary_size()) {
                (Format::Binary, Some(width)) => value.to_le_bytes()[..width].to_vec(),
                _ => value.to_string().into_bytes(),
            },
            SortableValue::Decimal(value) if self.is_double() => double(value.to_f64()),
            SortableValue::Decimal(value) => {
                let text = value.to_string();
                match (format, self.fixed_binary_size()) {
                    (Format::Binary, Some(width)) => {
                        text.parse::<i128>().unwrap_or_default().to_le_bytes()[..width].to_vec()
                    }
                    _ => text.into_bytes(),
                }
            }
            SortableValue::Double(value) => double(value.0),
            SortableValue::Bytes(bytes) => bytes.clone(),
        };

        Some(bytes)
    }
}

/// Formats a float as the shortest string that round-trips, using an exponent where MariaDB does.
fn format_double(value: f64) -> String {
    let size = value.abs();
    if size == 0.0 || (1e-15..1e15).contains(&size) {
        format!("{value}")
    } else {
        format!("{value:e}")
    }
}

/// Parses a TIME such as `-838:59:59.000000` into microseconds.
fn parse_time_micros(text: &[u8]) -> Option<i128> {
    let text = std::str::from_utf8(text).ok()?;
    let (sign, text) = text.strip_prefix('-').map_or((1, text), |text| (-1, text));
    let (whole, fraction) = text.split_once('.').unwrap_or((text, ""));
    let mut seconds = 0i128;
    for part in whole.split(':') {
        seconds = seconds * 60 + i128::from(part.parse::<u32>().ok()?);
    }
    let micros: i128 = format!("{fraction:0<6}").get(..6)?.parse().ok()?;
    Some(sign * (seconds * 1_000_000 + micros))
}

fn decode_binary_time_micros(value: &[u8]) -> Option<i128> {
    let mut bytes = [0; 12];
    bytes.get_mut(..value.len())?.copy_from_slice(value);

    let read_u32 = |offset: usize| {
        i128::from(u32::from_le_bytes([
            bytes[offset],
            bytes[offset + 1],
            bytes[offset + 2],
            bytes[offset + 3],
        ]))
    };

    let seconds = i128::from(bytes[5]) * 3600 + i128::from(bytes[6]) * 60 + i128::from(bytes[7]);
    let micros = (read_u32(1) * 86_400 + seconds) * 1_000_000 + read_u32(8);
    Some(if bytes[0] == 1 { -micros } else { micros })
}
