//! Decoding of booleans, numbers and dates.

use super::Decoder;
use crate::dialect::{Dialect, draft, last, tag};
use crate::error::{Error, Result};

/// A number, or a value that Java's deserializer converts to a number.
#[derive(Clone, Copy)]
pub(crate) enum Number {
    Null,
    Bool(bool),
    Int(i32),
    Long(i64),
    Double(f64),
}

impl<'de> Decoder<'de> {
    /// Reads a boolean. Null is false, and a number is true unless it is zero
    /// (`Hessian2Input.readBoolean`).
    #[inline]
    pub fn bool(&mut self) -> Result<bool> {
        match self.read_byte()? {
            tag::TRUE => Ok(true),
            tag::FALSE => Ok(false),
            byte => match self.read_number(byte, "a boolean")? {
                Number::Null => Ok(false),
                Number::Bool(value) => Ok(value),
                Number::Int(value) => Ok(value != 0),
                Number::Long(value) => Ok(value != 0),
                Number::Double(value) => Ok(value != 0.0),
            },
        }
    }

    /// Reads an `int`. Null is zero. Longs and doubles are accepted if they convert without loss.
    #[inline]
    pub fn int(&mut self) -> Result<i32> {
        match self.read_byte()? {
            byte @ 0x80..=0xbf => Ok(i32::from(byte) - 0x90),
            byte @ 0xc0..=0xcf => {
                Ok(((i32::from(byte) - 0xc8) << 8) | i32::from(self.read_byte()?))
            }
            byte @ 0xd0..=0xd7 => {
                let low = u16::from_be_bytes(self.read_array()?);
                Ok(((i32::from(byte) - 0xd4) << 16) | i32::from(low))
            }
            byte => self.int_slow_path(byte),
        }
    }

    fn int_slow_path(&mut self, byte: u8) -> Result<i32> {
        let offset = self.position - 1;
        let range_error = Error::Range {
            offset,
            wanted: "int",
        };

        match self.read_number(byte, "an int")? {
            Number::Null => Ok(0),
            Number::Bool(value) => Ok(i32::from(value)),
            Number::Int(value) => Ok(value),
            Number::Long(value) => i32::try_from(value).map_err(|_| range_error),
            Number::Double(value) if f64::from(value as i32) == value => Ok(value as i32),
            Number::Double(_) => Err(range_error),
        }
    }

    /// Reads a `long`. Null is zero. Ints and doubles are accepted if they convert without loss.
    #[inline]
    pub fn long(&mut self) -> Result<i64> {
        match self.read_byte()? {
            byte @ 0xd8..=0xef => Ok(i64::from(byte) - 0xe0),
            tag::LONG => Ok(i64::from_be_bytes(self.read_array()?)),
            byte => self.long_slow_path(byte),
        }
    }

    fn long_slow_path(&mut self, byte: u8) -> Result<i64> {
        let offset = self.position - 1;
        match self.read_number(byte, "a long")? {
            Number::Null => Ok(0),
            Number::Bool(value) => Ok(i64::from(value)),
            Number::Int(value) => Ok(i64::from(value)),
            Number::Long(value) => Ok(value),
            // Exclude 2^63, which would saturate in the cast and still compare equal.
            Number::Double(value) if value.abs() < 9.2e18 && value as i64 as f64 == value => {
                Ok(value as i64)
            }
            Number::Double(_) => Err(Error::Range {
                offset,
                wanted: "long",
            }),
        }
    }

    /// Reads a `double`. Null is zero. Ints and longs are accepted if they convert without loss.
    #[inline]
    pub fn double(&mut self) -> Result<f64> {
        match self.read_byte()? {
            tag::DOUBLE => Ok(f64::from_be_bytes(self.read_array()?)),
            draft::DOUBLE_FLOAT if self.dialect == Some(Dialect::Draft) => {
                Ok(f64::from(f32::from_be_bytes(self.read_array()?)))
            }
            last::DOUBLE_MILLS if self.dialect == Some(Dialect::Final) => {
                Ok(0.001 * f64::from(i32::from_be_bytes(self.read_array()?)))
            }
            byte => self.double_slow_path(byte),
        }
    }

    fn double_slow_path(&mut self, byte: u8) -> Result<f64> {
        let offset = self.position - 1;
        match self.read_number(byte, "a double")? {
            Number::Null => Ok(0.0),
            Number::Bool(value) => Ok(f64::from(u8::from(value))),
            Number::Int(value) => Ok(f64::from(value)),
            Number::Long(value) if value as f64 as i128 == i128::from(value) => Ok(value as f64),
            Number::Long(_) => Err(Error::Range {
                offset,
                wanted: "double",
            }),
            Number::Double(value) => Ok(value),
        }
    }

    /// Reads a date as milliseconds since the Unix epoch. Null is zero.
    pub fn date_ms(&mut self) -> Result<i64> {
        let byte = self.read_byte()?;
        if byte == draft::DATE && self.dialect == Some(Dialect::Draft) {
            return Ok(i64::from_be_bytes(self.read_array()?));
        }
        if byte == tag::NULL {
            return Ok(0);
        }
        match self.try_read_date(byte)? {
            Some(date) => Ok(date),
            None => Err(self.unexpected_tag("a date")),
        }
    }

    /// Reads a date if `byte` is a date tag.
    pub(crate) fn try_read_date(&mut self, byte: u8) -> Result<Option<i64>> {
        match (self.resolve_dialect(byte), byte) {
            (Dialect::Draft, draft::DATE) | (Dialect::Final, last::DATE) => {
                Ok(Some(i64::from_be_bytes(self.read_array()?)))
            }
            (Dialect::Final, last::DATE_MINUTES) => Ok(Some(
                i64::from(i32::from_be_bytes(self.read_array()?)) * 60_000,
            )),
            _ => Ok(None),
        }
    }

    /// Reads the number whose tag `byte` was just consumed.
    fn read_number(&mut self, byte: u8, expected: &'static str) -> Result<Number> {
        match self.try_read_number(byte)? {
            Some(number) => Ok(number),
            None => Err(self.unexpected_tag(expected)),
        }
    }

    /// Reads a number if `byte` is a number tag (`Hessian2Constants.java` of both dialects).
    #[inline]
    pub(crate) fn try_read_number(&mut self, byte: u8) -> Result<Option<Number>> {
        Ok(Some(match byte {
            // Compact integers of one, two and three bytes. The tag holds the high bits, plus an
            // offset.
            0x80..=0xbf => Number::Int(i32::from(byte) - 0x90),
            0xc0..=0xcf => {
                Number::Int(((i32::from(byte) - 0xc8) << 8) | i32::from(self.read_byte()?))
            }
            0xd0..=0xd7 => {
                let low = u16::from_be_bytes(self.read_array()?);
                Number::Int(((i32::from(byte) - 0xd4) << 16) | i32::from(low))
            }

            // The same three forms for longs.
            0xd8..=0xef => Number::Long(i64::from(byte) - 0xe0),
            0xf0..=0xff => {
                Number::Long(((i64::from(byte) - 0xf8) << 8) | i64::from(self.read_byte()?))
            }
            0x38..=0x3f => {
                let low = u16::from_be_bytes(self.read_array()?);
                Number::Long(((i64::from(byte) - 0x3c) << 16) | i64::from(low))
            }

            tag::NULL => Number::Null,
            tag::TRUE => Number::Bool(true),
            tag::FALSE => Number::Bool(false),
            tag::INT => Number::Int(i32::from_be_bytes(self.read_array()?)),
            tag::LONG => Number::Long(i64::from_be_bytes(self.read_array()?)),
            tag::DOUBLE => Number::Double(f64::from_be_bytes(self.read_array()?)),

            // These tags have different meanings in the two dialects.
            0x59..=0x5f | 0x67..=0x6b | draft::LONG_INT => match (self.resolve_dialect(byte), byte)
            {
                (Dialect::Draft, draft::LONG_INT) | (Dialect::Final, last::LONG_INT) => {
                    Number::Long(i64::from(i32::from_be_bytes(self.read_array()?)))
                }
                (Dialect::Draft, draft::DOUBLE_ZERO) | (Dialect::Final, last::DOUBLE_ZERO) => {
                    Number::Double(0.0)
                }
                (Dialect::Draft, draft::DOUBLE_ONE) | (Dialect::Final, last::DOUBLE_ONE) => {
                    Number::Double(1.0)
                }
                (Dialect::Draft, draft::DOUBLE_BYTE) | (Dialect::Final, last::DOUBLE_BYTE) => {
                    Number::Double(f64::from(self.read_byte()? as i8))
                }
                (Dialect::Draft, draft::DOUBLE_SHORT) | (Dialect::Final, last::DOUBLE_SHORT) => {
                    Number::Double(f64::from(i16::from_be_bytes(self.read_array()?)))
                }
                (Dialect::Draft, draft::DOUBLE_FLOAT) => {
                    Number::Double(f64::from(f32::from_be_bytes(self.read_array()?)))
                }
                // Multiply as Java does: `0.001 * mills` can differ from `mills / 1000` in the last
                // bit.
                (Dialect::Final, last::DOUBLE_MILLS) => {
                    Number::Double(0.001 * f64::from(i32::from_be_bytes(self.read_array()?)))
                }
                _ => return Ok(None),
            },
            _ => return Ok(None),
        }))
    }
}
