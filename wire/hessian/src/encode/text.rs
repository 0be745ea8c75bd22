//! Encoding of strings and byte arrays, including chunking and CESU-8.

use super::Encoder;
use crate::dialect::{draft, last, tag};
use crate::words::{count_continuation_bytes, count_four_byte_leads, is_ascii};

/// Maximum UTF-16 units per string chunk in both dialects (`Hessian2Output.writeString`).
const STRING_CHUNK_UNITS: usize = 0x8000;
/// Maximum bytes per binary chunk in the draft dialect
/// (`sofa-hessian@3.x:Hessian2Output.writeBytes`).
const BYTES_CHUNK_DRAFT: usize = 0x8000;
/// Maximum bytes per binary chunk in the final dialect: Java's 4,096-byte buffer minus the chunk
/// header. hessian.js uses the same size (`node-modules/hessian.js:lib/v2/encoder.js`).
const BYTES_CHUNK_FINAL: usize = 4093;

impl Encoder<'_> {
    /// Writes a string. Its length is counted in UTF-16 units, and characters outside the BMP
    /// become two three-byte surrogates.
    #[inline]
    pub fn str(&mut self, value: &str) {
        if value.len() <= 0x1f && is_ascii(value.as_bytes()) {
            self.out.push(value.len() as u8);
            self.out.extend_from_slice(value.as_bytes());
        } else {
            self.str_slow_path(value);
        }
    }

    fn str_slow_path(&mut self, mut value: &str) {
        let (mut units, pairs) = count_utf16_units_and_pairs(value);
        if pairs == 0 && units <= STRING_CHUNK_UNITS {
            self.write_string_head(units);
            return self.out.extend_from_slice(value.as_bytes());
        }

        while units > STRING_CHUNK_UNITS {
            let (offset, chunk_units) = first_chunk_len(value);
            let (chunk, rest) = value.split_at(offset);
            self.write_string_chunk_head(chunk_units);
            self.write_cesu8(chunk, chunk_units);
            units -= chunk_units;
            value = rest;
        }

        self.write_string_head(units);
        self.write_cesu8(value, units);
    }

    /// Writes a string given as UTF-16 units, which may include lone surrogates.
    pub fn str_utf16(&mut self, mut value: &[u16]) {
        while value.len() > STRING_CHUNK_UNITS {
            let chunk_units =
                STRING_CHUNK_UNITS - usize::from(is_high_surrogate(value[STRING_CHUNK_UNITS - 1]));
            let (chunk, rest) = value.split_at(chunk_units);
            self.write_string_chunk_head(chunk_units);
            self.write_utf16_as_cesu8(chunk);
            value = rest;
        }
        self.write_string_head(value.len());
        self.write_utf16_as_cesu8(value);
    }

    /// Writes `byte[]`.
    pub fn bytes(&mut self, mut value: &[u8]) {
        let (chunk_len, chunk_tag) = if self.is_draft() {
            (BYTES_CHUNK_DRAFT, draft::BYTES_CHUNK)
        } else {
            (BYTES_CHUNK_FINAL, last::BYTES_CHUNK)
        };

        while value.len() > chunk_len {
            let (chunk, rest) = value.split_at(chunk_len);
            self.write_tag_and_u16_length(chunk_tag, chunk_len);
            self.out.extend_from_slice(chunk);
            value = rest;
        }

        match value.len() {
            len @ 0..=0x0f => self.out.push(0x20 + len as u8),
            len @ 0x10..=0x3ff if !self.is_draft() => {
                self.out
                    .extend_from_slice(&[0x34 + (len >> 8) as u8, len as u8]);
            }
            len => self.write_tag_and_u16_length(tag::BYTES, len),
        }
        self.out.extend_from_slice(value);
    }

    pub(super) fn write_string_head(&mut self, units: usize) {
        match units {
            0..=0x1f => self.out.push(units as u8),
            0x20..=0x3ff if !self.is_draft() => {
                self.out
                    .extend_from_slice(&[0x30 + (units >> 8) as u8, units as u8]);
            }
            _ => self.write_tag_and_u16_length(tag::STRING, units),
        }
    }

    fn write_string_chunk_head(&mut self, units: usize) {
        let tag = if self.is_draft() {
            draft::STRING_CHUNK
        } else {
            last::STRING_CHUNK
        };
        self.write_tag_and_u16_length(tag, units);
    }

    fn write_tag_and_u16_length(&mut self, tag: u8, len: usize) {
        self.out
            .extend_from_slice(&[tag, (len >> 8) as u8, len as u8]);
    }

    /// Appends `text` as CESU-8, which is identical to UTF-8 unless a character needs four bytes.
    pub(super) fn write_cesu8(&mut self, text: &str, units: usize) {
        if units == text.len() || !text.bytes().any(|b| b >= 0xf0) {
            return self.out.extend_from_slice(text.as_bytes());
        }

        for c in text.chars() {
            let mut buffer = [0; 4];
            if (c as u32) < 0x10000 {
                self.out
                    .extend_from_slice(c.encode_utf8(&mut buffer).as_bytes());
            } else {
                let mut pair = [0; 2];
                self.write_utf16_as_cesu8(c.encode_utf16(&mut pair));
            }
        }
    }

    fn write_utf16_as_cesu8(&mut self, units: &[u16]) {
        for &unit in units {
            let high = (unit >> 12) as u8;
            let middle = (unit >> 6) as u8 & 0x3f;
            let low = unit as u8 & 0x3f;

            match unit {
                0..=0x7f => self.out.push(unit as u8),
                0x80..=0x7ff => self
                    .out
                    .extend_from_slice(&[0xc0 | (unit >> 6) as u8, 0x80 | low]),
                _ => self
                    .out
                    .extend_from_slice(&[0xe0 | high, 0x80 | middle, 0x80 | low]),
            }
        }
    }
}

/// Returns the length of a string in UTF-16 units.
pub(crate) fn utf16_len(text: &str) -> usize {
    count_utf16_units_and_pairs(text).0
}

/// Returns the length of a string in UTF-16 units, and its number of surrogate pairs.
///
/// Each non-continuation byte starts one unit, and a four-byte lead starts two.
fn count_utf16_units_and_pairs(text: &str) -> (usize, usize) {
    if text.is_ascii() {
        return (text.len(), 0);
    }

    let (words, rest) = text.as_bytes().as_chunks::<8>();
    let mut pairs = rest.iter().filter(|&&b| b >= 0xf0).count();
    let mut units = rest.iter().filter(|&&b| b & 0xc0 != 0x80).count() + pairs;

    for word in words {
        let word = u64::from_le_bytes(*word);
        let word_pairs = count_four_byte_leads(word);
        pairs += word_pairs;
        units += 8 - count_continuation_bytes(word) + word_pairs;
    }
    (units, pairs)
}

/// Returns the length of the first chunk in bytes and in UTF-16 units. A surrogate pair is never
/// split, so the chunk may be one unit short.
fn first_chunk_len(text: &str) -> (usize, usize) {
    let mut units = 0;
    for (offset, c) in text.char_indices() {
        if units + c.len_utf16() > STRING_CHUNK_UNITS {
            return (offset, units);
        }
        units += c.len_utf16();
    }
    (text.len(), units)
}

fn is_high_surrogate(unit: u16) -> bool {
    (0xd800..0xdc00).contains(&unit)
}
