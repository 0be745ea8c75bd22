//! Decoding of strings and byte arrays. A single chunk of plain UTF-8 is borrowed, and anything
//! else is copied.

use std::borrow::Cow;

use ascii::{AsAsciiStr, AsciiStr};

use super::Decoder;
use crate::dialect::{Dialect, draft, last, tag};
use crate::error::{Error, Result};
use crate::words::{ascii_len, count_continuation_bytes, count_four_byte_leads, is_ascii};

/// A decoded string, which may contain lone surrogates.
#[derive(Clone, Debug)]
pub(crate) enum DecodedString<'de> {
    /// Valid Unicode. Borrowed if it was a single chunk without surrogates.
    Utf8(Cow<'de, str>),
    /// UTF-16 units with at least one lone surrogate.
    Lone(Vec<u16>),
}

impl<'de> Decoder<'de> {
    /// Reads a string, or returns `None` for null. Lone surrogates are an error; decode a `Value`
    /// to keep them.
    #[inline]
    pub fn str(&mut self) -> Result<Option<Cow<'de, str>>> {
        match self.try_read_short_ascii() {
            Some(text) => Ok(Some(Cow::Borrowed(text))),
            None => self.str_slow_path(),
        }
    }

    /// Reads an owned string. Null is the empty string.
    #[inline]
    pub(crate) fn read_owned_string(&mut self) -> Result<String> {
        match self.try_read_short_ascii() {
            Some(text) => Ok(text.to_owned()),
            None => Ok(self
                .str_slow_path()?
                .map(Cow::into_owned)
                .unwrap_or_default()),
        }
    }

    /// Fast path that borrows a string of up to 31 ASCII characters, the most common case. Returns
    /// `None` without consuming input otherwise.
    ///
    /// It returns an `Option` rather than a `Result`, because that fits in two registers.
    #[inline]
    pub(crate) fn try_read_short_ascii(&mut self) -> Option<&'de str> {
        let len = match self.input.get(self.position) {
            Some(&byte @ 0x00..=0x1f) if self.replay_depth == 0 => usize::from(byte),
            _ => return None,
        };
        let start = self.position + 1;
        let text = match self.cached_ascii_at(start, len) {
            Some(text) => text,
            None => self.cache_ascii_run(start, len)?,
        };
        self.position = start + len;
        Some(text)
    }

    /// Returns `len` bytes at `start` as a string, if they are within the cached ASCII run.
    #[inline]
    fn cached_ascii_at(&self, start: usize, len: usize) -> Option<&'de str> {
        let start = start.checked_sub(self.ascii_start)?;
        let text = self.ascii.get(start..start + len)?;
        Some(<&AsciiStr>::from(text).as_str())
    }

    /// Caches the ASCII run at `start`, and returns its first `len` bytes if it is long enough.
    ///
    /// The length tag of a short string is itself ASCII, so one run spans many strings. Validating
    /// one long run is faster than validating each string.
    #[inline(never)]
    fn cache_ascii_run(&mut self, start: usize, len: usize) -> Option<&'de str> {
        let remaining = self.input.get(start..)?;
        let remaining = &remaining[..remaining.len().min(ASCII_RUN_MAX)];
        let run = remaining[..ascii_len(remaining)].as_ascii_str().ok()?;
        if run.len() < len {
            return None;
        }
        (self.ascii, self.ascii_start) = (run.as_slice(), start);
        self.cached_ascii_at(start, len)
    }

    fn str_slow_path(&mut self) -> Result<Option<Cow<'de, str>>> {
        let offset = self.position;
        let byte = self.read_byte()?;
        if byte == tag::NULL {
            return Ok(None);
        }
        match self.try_read_string(byte)? {
            Some(DecodedString::Utf8(text)) => Ok(Some(text)),
            Some(DecodedString::Lone(_)) => Err(Error::Surrogate { offset }),
            None => Err(self.unexpected_tag("a string")),
        }
    }

    /// Reads a string. Skips any other value, or a string with lone surrogates, and returns `None`.
    pub(crate) fn read_string_or_skip(&mut self) -> Result<Option<Cow<'de, str>>> {
        let byte = self.read_byte()?;
        match self.try_read_string(byte)? {
            Some(DecodedString::Utf8(text)) => Ok(Some(text)),
            Some(DecodedString::Lone(_)) => Ok(None),
            None => {
                self.position -= 1;
                self.skip()?;
                Ok(None)
            }
        }
    }

    /// Reads a string if `byte` is a string tag.
    pub(crate) fn try_read_string(&mut self, byte: u8) -> Result<Option<DecodedString<'de>>> {
        let Some((units, has_more_chunks)) = self.try_read_string_head(byte)? else {
            return Ok(None);
        };

        if !has_more_chunks && let Some(text) = self.try_borrow_bmp_string(units) {
            self.charge_replayed_bytes(text.len())?;
            return Ok(Some(DecodedString::Utf8(Cow::Borrowed(text))));
        }

        let first_chunk = self.read_string_chunk(units)?;
        let text = if has_more_chunks {
            self.read_chunked_string(first_chunk)?
        } else {
            self.decode_single_chunk(first_chunk)?
        };
        Ok(Some(text))
    }

    /// Fast path that borrows `units` UTF-16 units if they are plain UTF-8 within the Basic
    /// Multilingual Plane (BMP).
    ///
    /// Otherwise returns `None` without consuming input, and the caller falls back to
    /// [`run`](Self::run).
    fn try_borrow_bmp_string(&mut self, units: usize) -> Option<&'de str> {
        let remaining = self.input.get(self.position..)?;
        let ascii = remaining.get(..units)?;
        let text = if is_ascii(ascii) {
            ascii.as_ascii_str().ok()?.as_str()
        } else {
            std::str::from_utf8(&remaining[..bmp_byte_len(remaining, units)?]).ok()?
        };
        self.position += text.len();
        Some(text)
    }

    /// If `byte` is a string tag, returns the chunk's length in UTF-16 units and whether more
    /// chunks follow.
    pub(super) fn try_read_string_head(&mut self, byte: u8) -> Result<Option<(usize, bool)>> {
        Ok(Some(match byte {
            0x00..=0x1f => (usize::from(byte), false),
            tag::STRING => (self.read_u16_length()?, false),
            0x30..=0x33 | draft::STRING_CHUNK | last::STRING_CHUNK => {
                match (self.resolve_dialect(byte), byte) {
                    (Dialect::Final, 0x30..=0x33) => (
                        (usize::from(byte) - 0x30) << 8 | usize::from(self.read_byte()?),
                        false,
                    ),
                    (Dialect::Draft, draft::STRING_CHUNK)
                    | (Dialect::Final, last::STRING_CHUNK) => (self.read_u16_length()?, true),
                    _ => return Ok(None),
                }
            }
            _ => return Ok(None),
        }))
    }

    fn read_u16_length(&mut self) -> Result<usize> {
        Ok(usize::from(u16::from_be_bytes(self.read_array()?)))
    }

    /// Consumes the bytes of `units` UTF-16 units, and records whether they contain surrogates.
    pub(super) fn read_string_chunk(&mut self, units: usize) -> Result<StringChunk<'de>> {
        let start = self.position;
        let remaining = self.input.get(start..).unwrap_or_default();
        // Each unit takes at least one byte, so a length beyond the remaining input is invalid.
        if units > remaining.len() {
            return Err(Error::Length {
                offset: start,
                length: units as i64,
                left: remaining.len(),
            });
        }

        let mut surrogates = false;
        let len = if is_ascii(&remaining[..units]) {
            units
        } else {
            self.measure_chunk_bytes(remaining, units, &mut surrogates)?
        };

        self.position += len;
        self.charge_replayed_bytes(len)?;
        Ok(StringChunk {
            bytes: &remaining[..len],
            offset: start,
            surrogates,
        })
    }

    /// Returns the byte length of `units` length units.
    ///
    /// JavaScript's library counts a four-byte UTF-8 sequence as two units, while Go's and Python's
    /// count it as one, and the wire does not say which applies. At the first such string, the
    /// decoder tries both and keeps the one under which the whole body parses.
    fn measure_chunk_bytes(
        &mut self,
        remaining: &[u8],
        units: usize,
        surrogates: &mut bool,
    ) -> Result<usize> {
        let start = self.position;
        let cost = self.beyond_bmp_units.unwrap_or(2);
        let mut saw_beyond_bmp = false;
        let len_if_two_units = utf8_len(
            remaining,
            units,
            start,
            cost,
            surrogates,
            &mut saw_beyond_bmp,
        );
        if !saw_beyond_bmp || self.beyond_bmp_units.is_some() {
            return len_if_two_units;
        }

        let mut once_surrogates = false;
        let mut saw_beyond_bmp = false;
        let len_if_one_unit = utf8_len(
            remaining,
            units,
            start,
            1,
            &mut once_surrogates,
            &mut saw_beyond_bmp,
        );
        let counts_once = match (
            &len_if_two_units,
            self.parses_with_unit_width(2),
            self.parses_with_unit_width(1),
        ) {
            (_, _, false) => false,
            (Err(_), ..) | (_, false, true) => true,
            // Both readings parse. Count once if counting twice would end the string just before
            // another multi-byte character.
            (Ok(len), true, true) => remaining
                .get(*len)
                .is_some_and(|byte| utf8_sequence_len(*byte) > 1),
        };

        self.beyond_bmp_units = Some(if counts_once { 1 } else { 2 });
        if counts_once {
            *surrogates = once_surrogates;
            return len_if_one_unit;
        }
        len_if_two_units
    }

    /// Returns whether the whole input parses if each character outside the BMP counts as
    /// `beyond_bmp_units` units.
    fn parses_with_unit_width(&self, beyond_bmp_units: usize) -> bool {
        let mut trial = Decoder::with(self.input, self.dialect, self.limits);
        trial.beyond_bmp_units = Some(beyond_bmp_units);
        while !trial.is_empty() {
            if trial.skip().is_err() {
                return false;
            }
        }
        true
    }

    fn decode_single_chunk(&self, chunk: StringChunk<'de>) -> Result<DecodedString<'de>> {
        if chunk.surrogates {
            let mut units = Vec::new();
            chunk.append_utf16(&mut units)?;
            return Ok(string_from_utf16(units));
        }
        Ok(DecodedString::Utf8(Cow::Borrowed(chunk.as_utf8()?)))
    }

    /// Reads the remaining chunks of a string. A surrogate pair may span two chunks, so strings
    /// with surrogates are assembled as UTF-16.
    #[cold]
    fn read_chunked_string(&mut self, first_chunk: StringChunk<'de>) -> Result<DecodedString<'de>> {
        let mut text = String::new();
        let mut units: Option<Vec<u16>> = None;
        let mut chunk = first_chunk;
        let mut has_more_chunks = true;

        loop {
            match &mut units {
                Some(units) => chunk.append_utf16(units)?,
                None if chunk.surrogates => {
                    chunk.append_utf16(units.insert(text.encode_utf16().collect()))?
                }
                None => text.push_str(chunk.as_utf8()?),
            }
            if !has_more_chunks {
                break;
            }

            let byte = self.read_byte()?;
            let Some((length, next_has_more)) = self.try_read_string_head(byte)? else {
                return Err(self.unexpected_tag("a string chunk"));
            };
            has_more_chunks = next_has_more;
            chunk = self.read_string_chunk(length)?;
        }

        Ok(units.map_or(DecodedString::Utf8(Cow::Owned(text)), string_from_utf16))
    }

    /// Reads a `byte[]`, or returns `None` for null.
    pub fn bytes(&mut self) -> Result<Option<Cow<'de, [u8]>>> {
        let byte = self.read_byte()?;
        if byte == tag::NULL {
            return Ok(None);
        }
        match self.try_read_bytes(byte)? {
            Some(bytes) => Ok(Some(bytes)),
            None => Err(self.unexpected_tag("bytes")),
        }
    }

    /// Reads a byte array if `byte` is a binary tag.
    pub(crate) fn try_read_bytes(&mut self, byte: u8) -> Result<Option<Cow<'de, [u8]>>> {
        let Some((len, mut has_more_chunks)) = self.try_read_bytes_head(byte)? else {
            return Ok(None);
        };

        let first_chunk = self.read_bytes_chunk(len)?;
        if !has_more_chunks {
            return Ok(Some(Cow::Borrowed(first_chunk)));
        }

        let mut bytes = first_chunk.to_vec();
        while has_more_chunks {
            let byte = self.read_byte()?;
            let Some((len, next_has_more)) = self.try_read_bytes_head(byte)? else {
                return Err(self.unexpected_tag("a chunk of bytes"));
            };
            has_more_chunks = next_has_more;
            bytes.extend_from_slice(self.read_bytes_chunk(len)?);
        }
        Ok(Some(Cow::Owned(bytes)))
    }

    /// If `byte` is a binary tag, returns the chunk's length and whether more chunks follow.
    pub(super) fn try_read_bytes_head(&mut self, byte: u8) -> Result<Option<(usize, bool)>> {
        Ok(Some(match byte {
            0x20..=0x2f => (usize::from(byte) - 0x20, false),
            tag::BYTES => (self.read_u16_length()?, false),
            0x34..=0x37 | draft::BYTES_CHUNK | last::BYTES_CHUNK => {
                match (self.resolve_dialect(byte), byte) {
                    (Dialect::Final, 0x34..=0x37) => (
                        (usize::from(byte) - 0x34) << 8 | usize::from(self.read_byte()?),
                        false,
                    ),
                    (Dialect::Draft, draft::BYTES_CHUNK) | (Dialect::Final, last::BYTES_CHUNK) => {
                        (self.read_u16_length()?, true)
                    }
                    _ => return Ok(None),
                }
            }
            _ => return Ok(None),
        }))
    }

    pub(super) fn read_bytes_chunk(&mut self, len: usize) -> Result<&'de [u8]> {
        if len > self.remaining_bytes() {
            return Err(Error::Length {
                offset: self.position,
                length: len as i64,
                left: self.remaining_bytes(),
            });
        }
        self.charge_replayed_bytes(len)?;
        self.read_slice(len)
    }
}

/// Bytes of one chunk of a string.
#[derive(Clone, Copy)]
pub(super) struct StringChunk<'de> {
    pub(super) bytes: &'de [u8],
    offset: usize,
    pub(super) surrogates: bool,
}

impl<'de> StringChunk<'de> {
    pub(super) fn from_name(bytes: &'de [u8]) -> Self {
        StringChunk {
            bytes,
            offset: 0,
            surrogates: true,
        }
    }

    /// Checks that the run is a valid name. Surrogate pairs are allowed, but lone surrogates are
    /// not.
    #[cold]
    pub(super) fn check_name(&self, offset: usize) -> Result<()> {
        if !self.surrogates {
            return self.as_utf8().map(drop);
        }
        let mut units = Vec::new();
        self.append_utf16(&mut units)?;
        match string_from_utf16(units) {
            DecodedString::Utf8(_) => Ok(()),
            DecodedString::Lone(_) => Err(Error::Surrogate { offset }),
        }
    }

    pub(super) fn as_utf8(&self) -> Result<&'de str> {
        std::str::from_utf8(self.bytes).map_err(|e| Error::Utf8 {
            offset: self.offset + e.valid_up_to(),
        })
    }

    /// Appends the run as UTF-16 units. Validates the continuation bytes; the lead bytes were
    /// validated when the run was measured.
    pub(super) fn append_utf16(&self, units: &mut Vec<u16>) -> Result<()> {
        let mut position = 0;
        while let Some(&lead) = self.bytes.get(position) {
            let len = utf8_sequence_len(lead);
            let sequence = &self.bytes[position..position + len];
            let utf8_error = Error::Utf8 {
                offset: self.offset + position,
            };

            if let [high @ 0xe0..=0xef, middle @ 0x80..=0xbf, low @ 0x80..=0xbf] = *sequence {
                let unit = u16::from(high & 0x0f) << 12
                    | u16::from(middle & 0x3f) << 6
                    | u16::from(low & 0x3f);

                // A smaller value in three bytes is an overlong encoding.
                if unit < 0x800 {
                    return Err(utf8_error);
                }
                units.push(unit);
            } else {
                units.extend(
                    std::str::from_utf8(sequence)
                        .map_err(|_| utf8_error)?
                        .encode_utf16(),
                );
            }

            position += len;
        }
        Ok(())
    }
}

/// Maximum number of bytes to scan ahead for an ASCII run.
const ASCII_RUN_MAX: usize = 256;

/// Returns the byte length of `units` UTF-16 units.
///
/// A character outside the BMP is either two three-byte surrogates (CESU-8, which Java writes) or
/// four bytes of UTF-8, which count as `beyond_units` units.
fn utf8_len(
    bytes: &[u8],
    units: usize,
    start: usize,
    beyond_units: usize,
    surrogates: &mut bool,
    saw_beyond_bmp: &mut bool,
) -> Result<usize> {
    let mut position = 0;
    let mut remaining = units;
    while remaining > 0 {
        let Some(&lead) = bytes.get(position) else {
            return Err(Error::Eof {
                offset: start + bytes.len(),
                needed: remaining,
            });
        };

        if lead < 0x80 {
            let ascii = ascii_len(&bytes[position..bytes.len().min(position + remaining)]);
            position += ascii;
            remaining -= ascii;
            continue;
        }

        let len = utf8_sequence_len(lead);
        let cost = if len == 4 { beyond_units } else { 1 };
        *saw_beyond_bmp |= len == 4;
        if len == 0 || cost > remaining {
            return Err(Error::Utf8 {
                offset: start + position,
            });
        }
        if position + len > bytes.len() {
            return Err(Error::Eof {
                offset: start + bytes.len(),
                needed: remaining,
            });
        }

        // In CESU-8, a surrogate starts with 0xed, followed by 0xa0 or above.
        *surrogates |= lead == 0xed && bytes[position + 1] >= 0xa0;
        position += len;
        remaining -= cost;
    }

    Ok(position)
}

/// Returns the byte length of `units` characters, assuming valid UTF-8 within the BMP. For other
/// input, the result is `None` or unspecified.
fn bmp_byte_len(bytes: &[u8], units: usize) -> Option<usize> {
    let mut position = 0;
    let mut remaining = units;
    while remaining >= 8
        && let Some(block) = bytes
            .get(position..)
            .and_then(|rest| rest.first_chunk::<8>())
    {
        let word = u64::from_le_bytes(*block);
        if count_four_byte_leads(word) > 0 {
            return None;
        }
        position += 8;
        remaining -= 8 - count_continuation_bytes(word);
    }

    // The last block may have ended inside a character, so move back to its start.
    if position > 0 && bytes.get(position).is_some_and(|&b| (b as i8) < -0x40) {
        let char_start = bytes[..position].iter().rposition(|&b| b as i8 >= -0x40)?;
        position = char_start;
        remaining += 1;
    }

    while remaining > 0 {
        let lead = *bytes.get(position)?;
        match utf8_sequence_len(lead) {
            len @ 1..=3 => position += len,
            _ => return None,
        }
        remaining -= 1;
    }

    (position <= bytes.len()).then_some(position)
}

/// Returns the length of the UTF-8 sequence that starts with `lead`, or 0 if `lead` is not a valid
/// lead byte.
fn utf8_sequence_len(lead: u8) -> usize {
    match lead {
        0x00..=0x7f => 1,
        0xc2..=0xdf => 2,
        0xe0..=0xef => 3,
        0xf0..=0xf4 => 4,
        _ => 0,
    }
}

fn string_from_utf16(units: Vec<u16>) -> DecodedString<'static> {
    match String::from_utf16(&units) {
        Ok(text) => DecodedString::Utf8(Cow::Owned(text)),
        Err(_) => DecodedString::Lone(units),
    }
}
