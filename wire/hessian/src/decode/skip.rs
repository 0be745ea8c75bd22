//! Skipping of values without decoding them.

use smallvec::SmallVec;

use super::{Decoder, Traversal};
use crate::dialect::tag;
use crate::error::Result;
use crate::words::is_ascii;

impl<'de> Decoder<'de> {
    /// Skips one value.
    ///
    /// Its class definitions, type names and containers are registered, so that later values can
    /// refer to them. Back references inside it are not followed.
    pub fn skip(&mut self) -> Result<()> {
        if self.skip_scalars(1) == 1 {
            return Ok(());
        }

        let mut open_containers: SmallVec<[Traversal<'de>; 8]> = SmallVec::new();
        loop {
            if let Some(walk) = self.skip_or_open_value()? {
                open_containers.push(walk);
            }
            if !self.skip_to_container(&mut open_containers)? {
                return Ok(());
            }
        }
    }

    /// Skips scalars and container ends. Returns `false` once all containers are closed, and `true`
    /// if another value follows.
    fn skip_to_container(
        &mut self,
        open_containers: &mut SmallVec<[Traversal<'de>; 8]>,
    ) -> Result<bool> {
        while let Some(walk) = open_containers.last_mut() {
            self.skip_scalars_in_container(walk);
            while self.advance_traversal(walk)? {
                if self.skip_scalars(1) == 0 {
                    return Ok(true);
                }
            }
            open_containers.pop();
        }
        Ok(false)
    }

    /// Skips consecutive scalars in a container, as far as the element budget allows.
    fn skip_scalars_in_container(&mut self, walk: &mut Traversal<'de>) {
        match walk {
            Traversal::Object {
                left: remaining, ..
            } => *remaining -= self.skip_scalars(*remaining),
            Traversal::List(head) => {
                let max = head.remaining_max().min(self.elements_left);
                let count = self.skip_scalars(max);
                self.elements_left -= count;
                head.consume_items(count);
            }
            Traversal::Map { value, .. } => {
                // The budget for a map value was already charged with its key.
                let prepaid = u32::from(*value);
                let count = self.skip_scalars(prepaid + (self.elements_left & !1));
                if count >= prepaid {
                    let uncharged = count - prepaid;
                    self.elements_left -= uncharged.next_multiple_of(2);
                    *value = !uncharged.is_multiple_of(2);
                }
            }
        }
    }

    /// Skips up to `max` values whose length follows from their tag, and returns how many were
    /// skipped.
    #[inline]
    fn skip_scalars(&mut self, max: u32) -> u32 {
        let mut remaining = self.input.get(self.position..).unwrap_or_default();
        let remaining_before = remaining.len();
        let mut count = 0;

        // Replayed strings and bytes need the slow path, which charges them to the element budget.
        while count < max
            && let Some(&byte) = remaining.first()
            && let len @ 1.. = usize::from(SCALAR_LENGTHS[usize::from(byte)])
            && let Some((scalar, rest)) = remaining.split_at_checked(len)
            && (byte > BYTES_SHORT_MAX || self.replay_depth == 0)
            && (byte > STRING_SHORT_MAX || is_ascii(scalar))
        {
            remaining = rest;
            count += 1;
        }

        self.position += remaining_before - remaining.len();
        count
    }

    /// Skips a scalar or back reference, or opens a container and returns its traversal state.
    fn skip_or_open_value(&mut self) -> Result<Option<Traversal<'de>>> {
        let mut byte = self.read_byte()?;
        if self.is_definition_tag(byte) {
            self.position -= 1;
            self.read_class_definitions()?;
            byte = self.read_byte()?;
        }

        match byte {
            0x60..=0x6f | tag::MAP | tag::LIST => {
                if let Some(walk) = self.try_begin_traversal(byte, None)? {
                    return Ok(Some(walk));
                }
            }
            _ => {}
        }

        let is_scalar = self.try_read_number(byte)?.is_some()
            || self.try_read_date(byte)?.is_some()
            || self.try_skip_string(byte)?
            || self.try_skip_bytes(byte)?;
        if is_scalar {
            return Ok(None);
        }

        if let Some(walk) = self.try_begin_traversal(byte, None)? {
            return Ok(Some(walk));
        }

        match self.try_read_reference(byte)? {
            Some(_) => Ok(None),
            None => Err(self.unexpected_tag("a value")),
        }
    }

    /// Skips a string if `byte` is a string tag.
    fn try_skip_string(&mut self, byte: u8) -> Result<bool> {
        let Some((mut units, mut has_more_chunks)) = self.try_read_string_head(byte)? else {
            return Ok(false);
        };

        loop {
            self.read_string_chunk(units)?;
            if !has_more_chunks {
                return Ok(true);
            }

            let byte = self.read_byte()?;
            let Some(next) = self.try_read_string_head(byte)? else {
                return Err(self.unexpected_tag("a string chunk"));
            };
            (units, has_more_chunks) = next;
        }
    }

    /// Skips a byte array if `byte` is a binary tag.
    fn try_skip_bytes(&mut self, byte: u8) -> Result<bool> {
        let Some((mut len, mut has_more_chunks)) = self.try_read_bytes_head(byte)? else {
            return Ok(false);
        };

        loop {
            self.read_bytes_chunk(len)?;
            if !has_more_chunks {
                return Ok(true);
            }

            let byte = self.read_byte()?;
            let Some(next) = self.try_read_bytes_head(byte)? else {
                return Err(self.unexpected_tag("a chunk of bytes"));
            };
            (len, has_more_chunks) = next;
        }
    }
}

/// Highest tag of a short string. The tag is the string's length.
const STRING_SHORT_MAX: u8 = 0x1f;

/// Highest tag of a short byte array. These tags start at 0x20.
const BYTES_SHORT_MAX: u8 = 0x2f;

/// Encoded length of a scalar including its tag, indexed by tag.
///
/// Zero for tags that differ between the dialects or do not determine the length. A string's entry
/// is valid only if the string is ASCII.
static SCALAR_LENGTHS: [u8; 256] = {
    let mut bytes = [0; 256];
    let mut tag = 0;
    while tag < bytes.len() {
        bytes[tag] = match tag as u8 {
            byte @ 0..=STRING_SHORT_MAX => 1 + byte,
            byte @ 0x20..=BYTES_SHORT_MAX => 1 + byte - 0x20,
            tag::NULL | tag::TRUE | tag::FALSE | 0x80..=0xbf | 0xd8..=0xef => 1,
            0xc0..=0xcf | 0xf0..=0xff => 2,
            0x38..=0x3f | 0xd0..=0xd7 => 3,
            tag::INT => 5,
            tag::LONG | tag::DOUBLE => 9,
            _ => 0,
        };
        tag += 1;
    }
    bytes
};
