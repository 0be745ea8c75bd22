//! Reads the JSONB values that contain no others.

use diwan_wire_hessian::{
    BigDecimal, BigInteger, Builder, Instant, LocalDate, LocalDateTime, LocalTime, Value,
};

use super::{Error, tag, times};

/// Maximum size of a big integer, whose conversion to decimal digits takes quadratic time.
const BIG_INTEGER_BYTES_MAX: usize = 4096;

/// A position in a body.
pub(super) struct Cursor<'a> {
    pub(super) input: &'a [u8],
    pub(super) position: usize,
}

impl<'a> Cursor<'a> {
    pub(super) fn invalid_error(&self, expected: &'static str) -> Error {
        let offset = self.position;
        Error::Invalid { offset, expected }
    }

    pub(super) fn peek(&self) -> Result<u8, Error> {
        let byte = self.input.get(self.position).copied();
        byte.ok_or(Error::Truncated(self.position))
    }

    /// Consumes the next byte if it is `tag`.
    pub(super) fn consume_tag(&mut self, tag: u8) -> Result<bool, Error> {
        let is_next = self.peek()? == tag;
        self.position += usize::from(is_next);
        Ok(is_next)
    }

    pub(super) fn read_byte(&mut self) -> Result<u8, Error> {
        self.read_byte_array().map(|[byte]| byte)
    }

    fn read_byte_array<const N: usize>(&mut self) -> Result<[u8; N], Error> {
        let bytes = self.input[self.position..]
            .first_chunk()
            .copied()
            .ok_or(Error::Truncated(self.position))?;
        self.position += N;
        Ok(bytes)
    }

    fn read_bytes(&mut self, length: usize) -> Result<&'a [u8], Error> {
        let bytes = self.input[self.position..]
            .get(..length)
            .ok_or(Error::Truncated(self.position))?;
        self.position += length;
        Ok(bytes)
    }

    /// Reads an integer of any size.
    pub(super) fn read_integer(&mut self) -> Result<i64, Error> {
        let tag = self.read_byte()?;

        // A compact tag holds the high bits of the number, as its distance from the tag for zero.
        let tag_offset = |zero: i64| i64::from(tag) - zero;

        Ok(match tag {
            0x00..=0x2f | 0xf0..=0xff => tag.cast_signed().into(),
            0x30..=0x3f => tag_offset(0x38) << 8 | i64::from(self.read_byte()?),
            0x40..=0x47 => {
                tag_offset(0x44) << 16 | i64::from(u16::from_be_bytes(self.read_byte_array()?))
            }
            0xd8..=0xef => tag_offset(0xe0),
            0xc8..=0xd7 => tag_offset(0xd0) << 8 | i64::from(self.read_byte()?),
            0xc0..=0xc7 => {
                tag_offset(0xc4) << 16 | i64::from(u16::from_be_bytes(self.read_byte_array()?))
            }
            tag::BYTE => self.read_byte()?.cast_signed().into(),
            tag::SHORT => i16::from_be_bytes(self.read_byte_array()?).into(),
            tag::INT | tag::NARROW_LONG => i32::from_be_bytes(self.read_byte_array()?).into(),
            tag::LONG => i64::from_be_bytes(self.read_byte_array()?),
            _ => {
                self.position -= 1;
                return Err(self.invalid_error("a value of a known type"));
            }
        })
    }

    fn read_int(&mut self) -> Result<i32, Error> {
        i32::try_from(self.read_integer()?).map_err(|_| self.invalid_error("an int"))
    }

    pub(super) fn read_length(&mut self) -> Result<usize, Error> {
        usize::try_from(self.read_integer()?).map_err(|_| self.invalid_error("a length"))
    }

    fn read_length_prefixed_bytes(&mut self) -> Result<&'a [u8], Error> {
        let length = self.read_length()?;
        self.read_bytes(length)
    }

    /// Reads a string, which may have lone surrogates.
    fn read_string_value(&mut self) -> Result<Value<'a>, Error> {
        let tag = self.read_byte()?;
        let bytes = match tag {
            tag::SHORT_LATIN1..tag::LATIN1 => self.read_bytes((tag - tag::SHORT_LATIN1).into())?,
            tag::LATIN1..=tag::UTF16_BE => self.read_length_prefixed_bytes()?,
            _ => return Err(self.invalid_error("a string")),
        };

        let decode_unit = match tag {
            tag::UTF16_LE => u16::from_le_bytes,
            tag::UTF16 | tag::UTF16_BE => u16::from_be_bytes,
            _ if tag == tag::UTF8 || bytes.is_ascii() => {
                let text = str::from_utf8(bytes).map_err(|_| self.invalid_error("UTF-8"))?;
                return Ok(Value::str(text));
            }
            _ => {
                return Ok(Value::str(String::from_iter(
                    bytes.iter().map(|byte| char::from(*byte)),
                )));
            }
        };
        let (pairs, []) = bytes.as_chunks() else {
            return Err(self.invalid_error("UTF-16"));
        };

        let units: Vec<u16> = pairs.iter().copied().map(decode_unit).collect();
        let has_byte_order_mark = tag == tag::UTF16 && units.first() == Some(&0xfeff);
        Ok(utf16_value(&units[usize::from(has_byte_order_mark)..]))
    }

    pub(super) fn read_string(&mut self) -> Result<String, Error> {
        let text = self.read_string_value()?.as_str().map(str::to_owned);
        text.ok_or_else(|| self.invalid_error("a name without lone surrogates"))
    }

    fn read_big_integer(&mut self) -> Result<BigInteger, Error> {
        if !self.consume_tag(tag::BIG_INTEGER)? {
            self.consume_tag(tag::SMALL_BIG_INTEGER)?;
            return Ok(i128::from(self.read_integer()?).into());
        }

        let bytes = self.read_length_prefixed_bytes()?;
        if bytes.len() > BIG_INTEGER_BYTES_MAX {
            return Err(Error::TooLarge);
        }
        Ok(BigInteger::from_signed_bytes_be(bytes))
    }

    fn read_decimal(&mut self, scale: i32) -> Result<BigDecimal, Error> {
        let decimal = BigDecimal::from_unscaled(&self.read_big_integer()?.to_string(), scale);
        decimal.ok_or_else(|| self.invalid_error("a decimal"))
    }

    fn read_local_date(&mut self) -> Result<LocalDate, Error> {
        Ok(LocalDate {
            year: i16::from_be_bytes(self.read_byte_array()?).into(),
            month: self.read_byte()?.into(),
            day: self.read_byte()?.into(),
        })
    }

    fn read_local_time(&mut self) -> Result<LocalTime, Error> {
        Ok(LocalTime {
            hour: self.read_byte()?.into(),
            minute: self.read_byte()?.into(),
            second: self.read_byte()?.into(),
            nano: self.read_int()?,
        })
    }

    fn read_local_date_time(&mut self) -> Result<LocalDateTime, Error> {
        Ok(LocalDateTime {
            date: self.read_local_date()?,
            time: self.read_local_time()?,
        })
    }

    fn read_date(&mut self, unit_ms: i64) -> Result<Value<'a>, Error> {
        let count = i32::from_be_bytes(self.read_byte_array()?);
        Ok(Value::date_ms(i64::from(count) * unit_ms))
    }

    /// Reads a value that is neither a container nor a reference.
    pub(super) fn read_scalar(&mut self) -> Result<Value<'a>, Error> {
        let tag = self.peek()?;
        if tag::is_string(tag) {
            return self.read_string_value();
        }
        if matches!(tag, tag::SMALL_BIG_INTEGER | tag::BIG_INTEGER) {
            return Ok(Value::from_typed(&self.read_big_integer()?)?);
        }
        if tag::is_long(tag) {
            return self.read_integer().map(Value::long);
        }

        let value = self.read_other_scalar(tag)?;
        let class = match tag {
            tag::BYTE => "java.lang.Byte",
            tag::SHORT => "java.lang.Short",
            tag::FLOAT | tag::WHOLE_FLOAT => "java.lang.Float",
            tag::CHAR => "java.lang.Character",
            _ => return Ok(value),
        };
        // The class would be lost where the declared type is `Object`.
        Ok(Value::object(class, [("value", value)]))
    }

    /// Reads the scalar that starts with `tag`, which has not been consumed yet. An unlisted tag is
    /// read as an integer.
    fn read_other_scalar(&mut self, tag: u8) -> Result<Value<'a>, Error> {
        self.position += 1;
        Ok(match tag {
            tag::NULL => Value::null(),
            tag::FALSE | tag::TRUE => Value::bool(tag == tag::TRUE),
            tag::CHAR => utf16_value(&[self.read_int()? as u16]),
            tag::BINARY => Value::bytes(self.read_length_prefixed_bytes()?),

            tag::DOUBLE_ZERO => Value::double(0.0),
            tag::DOUBLE_ONE => Value::double(1.0),
            tag::WHOLE_DOUBLE | tag::WHOLE_FLOAT => Value::double(self.read_integer()? as f64),
            tag::DOUBLE => Value::double(f64::from_be_bytes(self.read_byte_array()?)),
            tag::FLOAT => Value::double(f32::from_be_bytes(self.read_byte_array()?).into()),
            tag::WHOLE_DECIMAL => Value::from_typed(&self.read_decimal(0)?)?,
            tag::DECIMAL => {
                let scale = self.read_int()?;
                Value::from_typed(&self.read_decimal(scale)?)?
            }

            tag::DATE_MILLISECONDS => Value::date_ms(i64::from_be_bytes(self.read_byte_array()?)),
            tag::DATE_SECONDS => self.read_date(1_000)?,
            tag::DATE_MINUTES => self.read_date(60_000)?,
            tag::LOCAL_DATE => Value::from_typed(&self.read_local_date()?)?,
            tag::LOCAL_TIME => Value::from_typed(&self.read_local_time()?)?,
            tag::LOCAL_DATE_TIME => Value::from_typed(&self.read_local_date_time()?)?,
            tag::ZONED_DATE_TIME => {
                let zoned =
                    times::resolve_zone_offset(self.read_local_date_time()?, self.read_string()?);
                Value::from_typed(
                    &zoned.ok_or_else(|| self.invalid_error("a time in a known zone"))?,
                )?
            }
            tag::INSTANT => Value::from_typed(&Instant {
                seconds: self.read_integer()?,
                nanos: self.read_int()?,
            })?,

            _ => {
                // An integer's tag is part of its value.
                self.position -= 1;
                Value::int(self.read_int()?)
            }
        })
    }
}

fn utf16_value<'a>(units: &[u16]) -> Value<'a> {
    let mut builder = Builder::new();
    let text = builder.str_utf16(units);
    builder.finish(text)
}
