//! The kinds of columns, and the text of key values from the binary log.

use jiff::Timestamp;
use mysql_common::Value;

use super::StoredColumn;
use crate::moves::table::ValueKind;

const BINARY_TYPES: [&str; 16] = [
    "varbinary",
    "tinyblob",
    "blob",
    "mediumblob",
    "longblob",
    "vector",
    "geometry",
    "point",
    "linestring",
    "polygon",
    "multipoint",
    "multilinestring",
    "multipolygon",
    "geometrycollection",
    "geomcollection",
    "binary",
];

impl StoredColumn {
    pub(in crate::moves) fn type_name(&self) -> &str {
        self.sql_type.split(['(', ' ']).next().unwrap_or_default()
    }

    /// Returns `None` for a type that cannot be copied.
    pub(in crate::moves) fn kind(&self) -> Option<ValueKind> {
        let mut arguments = self.sql_type.split(['(', ')']).skip(1);
        let length = arguments
            .next()
            .and_then(|text| text.parse().ok())
            .unwrap_or(0);
        let integer = |bits| ValueKind::Integer {
            bits,
            is_unsigned: self.sql_type.contains("unsigned"),
        };

        Some(match self.type_name() {
            "enum" => ValueKind::Enum,
            "set" | "bit" => ValueKind::Bits,
            // The binary log has a format of its own for MariaDB's compressed columns and for the
            // times of its releases before 10.1.
            _ if self.sql_type.contains("/*") => return None,
            "tinyint" => integer(8),
            "smallint" => integer(16),
            "mediumint" => integer(24),
            "int" => integer(32),
            "bigint" => integer(64),
            "decimal" => ValueKind::Decimal,
            "year" => ValueKind::Year,
            "float" => ValueKind::Float,
            "double" => ValueKind::Double,
            "date" => ValueKind::Date,
            "datetime" => ValueKind::DateTime(length),
            "timestamp" => ValueKind::Timestamp(length),
            "char" | "varchar" | "tinytext" | "text" | "mediumtext" | "longtext" => {
                let charset = self.charset.clone();
                ValueKind::Text { charset }
            }
            "binary" => ValueKind::Binary { length },
            name if BINARY_TYPES.contains(&name) => ValueKind::Binary { length: 0 },
            "json" => ValueKind::Json,
            "time" | "uuid" | "inet4" | "inet6" => ValueKind::Parsed,
            _ => return None,
        })
    }
}

impl ValueKind {
    /// Returns whether [`Self::logged_text`] supports this kind.
    pub(in crate::moves) fn can_be_key(&self) -> bool {
        match self {
            Self::Bits | Self::Float | Self::Double | Self::Json | Self::Parsed => false,
            Self::Text { charset } => !["ucs2", "utf16", "utf16le", "utf32"].contains(&&**charset),
            _ => true,
        }
    }

    /// Returns the text that a query would return for a value other than NULL, or `None` if the
    /// value is not of this kind.
    pub(super) fn logged_text(&self, value: &Value) -> Option<Vec<u8>> {
        let text = match (self, value) {
            // The log need not state whether a column is unsigned.
            (Self::Integer { bits, is_unsigned }, Value::Int(_) | Value::UInt(_)) => {
                let raw = match *value {
                    Value::Int(number) => number as u64,
                    Value::UInt(number) => number,
                    _ => return None,
                };
                let unused_bits = 64 - bits;
                if *is_unsigned {
                    (raw << unused_bits >> unused_bits).to_string()
                } else {
                    ((raw << unused_bits) as i64 >> unused_bits).to_string()
                }
            }
            (Self::Enum, Value::Int(index)) => index.to_string(),
            // The decoder adds 1900 even to the year zero.
            (Self::Year, Value::Bytes(year)) if year == b"1900" => "0".to_owned(),
            (Self::Decimal | Self::Year | Self::Text { .. }, Value::Bytes(text)) => {
                return Some(text.clone());
            }
            (Self::Binary { length }, Value::Bytes(bytes)) => {
                let mut padded = bytes.clone();
                padded.resize(bytes.len().max(*length), 0);
                return Some(padded);
            }
            (Self::Date, Value::Date(year, month, day, ..)) => {
                format!("{year:04}-{month:02}-{day:02}")
            }
            (Self::DateTime(digits), Value::Date(year, month, day, hour, minute, second, us)) => {
                let time =
                    format!("{year:04}-{month:02}-{day:02} {hour:02}:{minute:02}:{second:02}");
                with_fraction(time, &format!("{us:06}"), *digits)?
            }
            (Self::Timestamp(digits), Value::Bytes(text)) => {
                let text = str::from_utf8(text).ok()?;
                let (seconds, fraction) = text.split_once('.').unwrap_or((text, "000000"));
                // The decoder reads MariaDB's times after 2038 as negative.
                let time = match seconds.parse::<i64>().ok()? as u32 {
                    0 => "0000-00-00 00:00:00".to_owned(),
                    seconds => {
                        let time = Timestamp::from_second(seconds.into()).ok()?;
                        time.strftime("%Y-%m-%d %H:%M:%S").to_string()
                    }
                };
                with_fraction(time, fraction, *digits)?
            }
            _ => return None,
        };
        Some(text.into_bytes())
    }
}

fn with_fraction(time: String, fraction: &str, digits: usize) -> Option<String> {
    Some(match digits {
        0 => time,
        _ => format!("{time}.{}", fraction.get(..digits)?),
    })
}
