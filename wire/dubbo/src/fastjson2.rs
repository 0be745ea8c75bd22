//! The subset of fastjson2's binary format (JSONB) that a proxy needs to read.
//!
//! Each value of a request is prefixed with its length
//! (`apache/dubbo:dubbo-serialization/dubbo-serialization-fastjson2/.../FastJson2ObjectOutput.java`), so arguments of any type can be skipped. Tags: `alibaba/fastjson2:core/src/main/java/com/alibaba/fastjson2/JSONB.java`.

use std::borrow::Cow;

use thiserror::Error;

const ASCII_SHORT_MIN: u8 = 73;
const ASCII_SHORT_MAX: u8 = 120;
const ASCII: u8 = 121;
const UTF8: u8 = 122;
const UTF16_LE: u8 = 124;
const SYMBOL: u8 = 127;
const TYPED: u8 = 0x92;
const OBJECT_END: u8 = 0xa5;
const OBJECT: u8 = 0xa6;
const NULL: u8 = 0xaf;

/// Error from decoding a fastjson2 value.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub enum Fastjson2Error {
    /// The input ends inside a value.
    #[error("value truncated at byte {0}")]
    Truncated(usize),
    /// The value has an unexpected or unsupported type.
    #[error("byte {offset}: expected {expected}, found tag {tag:#04x}")]
    Tag {
        /// Byte offset of the tag.
        offset: usize,
        /// The tag that was found.
        tag: u8,
        /// Description of the expected type.
        expected: &'static str,
    },
}

/// Cursor over the length-prefixed values of a request.
pub(crate) struct ValueCursor<'a> {
    body: &'a [u8],
    position: usize,
}

impl<'a> ValueCursor<'a> {
    pub(crate) fn new(body: &'a [u8]) -> Self {
        Self { body, position: 0 }
    }

    /// Returns a reader for the next value, of any type.
    pub(crate) fn next_value(&mut self) -> Result<ValueReader<'a>, Fastjson2Error> {
        let truncated = Fastjson2Error::Truncated(self.position);
        let rest = &self.body[self.position..];
        let (length, rest) = rest.split_first_chunk::<4>().ok_or(truncated)?;
        let length = u32::from_be_bytes(*length) as usize;
        let value = rest.get(..length).ok_or(truncated)?;

        let offset = self.position + 4;
        self.position = offset + length;
        Ok(ValueReader {
            value,
            offset,
            position: 0,
        })
    }

    pub(crate) fn next_string(&mut self) -> Result<Option<Cow<'a, str>>, Fastjson2Error> {
        self.next_value()?.read_string()
    }

    /// Reads the next value as a map and returns the string stored under `key`. A non-string map
    /// value ends the search with an error.
    pub(crate) fn find_in_next_map(
        &mut self,
        key: &str,
    ) -> Result<Option<Cow<'a, str>>, Fastjson2Error> {
        let mut map = self.next_value()?;
        if map.peek()? == TYPED {
            map.position += 1;
            map.read_key()?;
        }

        match map.read_byte()? {
            NULL => return Ok(None),
            OBJECT => {}
            tag => return Err(map.unexpected_tag(tag, "a map")),
        }

        while map.peek()? != OBJECT_END {
            let name = map.read_key()?;
            let value = map.read_string()?;
            if name == Some(Cow::Borrowed(key)) {
                return Ok(value);
            }
        }
        Ok(None)
    }
}

/// Reader for a single value.
pub(crate) struct ValueReader<'a> {
    value: &'a [u8],
    /// Byte offset of the value in the body.
    offset: usize,
    position: usize,
}

impl<'a> ValueReader<'a> {
    fn peek(&self) -> Result<u8, Fastjson2Error> {
        let truncated = Fastjson2Error::Truncated(self.offset + self.position);
        self.value.get(self.position).copied().ok_or(truncated)
    }

    fn read_byte(&mut self) -> Result<u8, Fastjson2Error> {
        let byte = self.peek()?;
        self.position += 1;
        Ok(byte)
    }

    fn read_bytes(&mut self, length: usize) -> Result<&'a [u8], Fastjson2Error> {
        let truncated = Fastjson2Error::Truncated(self.offset + self.position);
        let bytes = self.value[self.position..].get(..length).ok_or(truncated)?;
        self.position += length;
        Ok(bytes)
    }

    fn unexpected_tag(&self, tag: u8, expected: &'static str) -> Fastjson2Error {
        Fastjson2Error::Tag {
            offset: self.offset + self.position - 1,
            tag,
            expected,
        }
    }

    fn read_int(&mut self) -> Result<i32, Fastjson2Error> {
        Ok(match self.read_byte()? {
            tag @ (0..=47 | 0xf0..=0xff) => i32::from(tag as i8),
            tag @ 48..=63 => (i32::from(tag) - 56) * 256 + i32::from(self.read_byte()?),
            tag @ 64..=71 => {
                let low = self.read_bytes(2)?;
                (i32::from(tag) - 68) * 65536 + i32::from(u16::from_be_bytes([low[0], low[1]]))
            }
            72 => {
                let bytes = self.read_bytes(4)?;
                i32::from_be_bytes([bytes[0], bytes[1], bytes[2], bytes[3]])
            }
            tag => return Err(self.unexpected_tag(tag, "an int")),
        })
    }

    fn read_length(&mut self) -> Result<usize, Fastjson2Error> {
        let truncated = Fastjson2Error::Truncated(self.offset + self.position);
        usize::try_from(self.read_int()?).map_err(|_| truncated)
    }

    /// Reads a string or null.
    pub(crate) fn read_string(&mut self) -> Result<Option<Cow<'a, str>>, Fastjson2Error> {
        let tag = self.read_byte()?;
        let length = match tag {
            NULL => return Ok(None),
            ASCII_SHORT_MIN..=ASCII_SHORT_MAX => usize::from(tag - ASCII_SHORT_MIN),
            ASCII | UTF8 | UTF16_LE => self.read_length()?,
            _ => return Err(self.unexpected_tag(tag, "a string")),
        };

        let bytes = self.read_bytes(length)?;
        Ok(Some(match tag {
            UTF8 => String::from_utf8_lossy(bytes),
            UTF16_LE => {
                let units = bytes
                    .as_chunks::<2>()
                    .0
                    .iter()
                    .map(|pair| u16::from_le_bytes([pair[0], pair[1]]));
                let text = char::decode_utf16(units).map(|unit| unit.unwrap_or('\u{fffd}'));
                Cow::Owned(text.collect())
            }
            _ => match std::str::from_utf8(bytes) {
                Ok(text) if text.is_ascii() => Cow::Borrowed(text),
                // Java's compact strings are written as ISO 8859-1.
                _ => Cow::Owned(bytes.iter().map(|&byte| char::from(byte)).collect()),
            },
        }))
    }

    /// Reads a map key, which is a string or a symbol.
    ///
    /// A symbol is a string with a number on first use, and only the number afterwards. The keys of
    /// a map are distinct, so a bare number is never the wanted key.
    fn read_key(&mut self) -> Result<Option<Cow<'a, str>>, Fastjson2Error> {
        if self.peek()? != SYMBOL {
            return self.read_string();
        }
        self.position += 1;
        let mut text = None;
        if matches!(self.peek()?, ASCII_SHORT_MIN..SYMBOL) {
            text = self.read_string()?;
        }
        self.read_int()?;
        Ok(text)
    }
}
