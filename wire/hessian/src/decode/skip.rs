//! Skipping of values without decoding them.

use smallvec::SmallVec;

use super::{Decoder, Walk};
use crate::dialect::tag;
use crate::error::Result;
use crate::words::is_ascii;

impl<'de> Decoder<'de> {
    /// Skips one value.
    ///
    /// Its class definitions, type names and containers are registered, so that later values can
    /// refer to them. Back references inside it are not followed.
    pub fn skip(&mut self) -> Result<()> {
        if self.skip_leaves(1) == 1 {
            return Ok(());
        }
        let mut open: SmallVec<[Walk<'de>; 8]> = SmallVec::new();
        loop {
            if let Some(walk) = self.skip_to_content()? {
                open.push(walk);
            }
            if !self.skip_to_container(&mut open)? {
                return Ok(());
            }
        }
    }

    /// Skips scalars and container ends. Returns `false` once all containers are closed, and `true`
    /// if another value follows.
    fn skip_to_container(&mut self, open: &mut SmallVec<[Walk<'de>; 8]>) -> Result<bool> {
        while let Some(walk) = open.last_mut() {
            self.skip_leaves_of(walk);
            while self.walk_next(walk)? {
                if self.skip_leaves(1) == 0 {
                    return Ok(true);
                }
            }
            open.pop();
        }
        Ok(false)
    }

    /// Skips consecutive scalars in a container, as far as the element budget allows.
    fn skip_leaves_of(&mut self, walk: &mut Walk<'de>) {
        match walk {
            Walk::Object { left, .. } => *left -= self.skip_leaves(*left),
            Walk::List(head) => {
                let max = head.left_max().min(self.elements_left);
                let count = self.skip_leaves(max);
                self.elements_left -= count;
                head.passed(count);
            }
            Walk::Map { value, .. } => {
                // The budget for a map value was already charged with its key.
                let paid = u32::from(*value);
                let count = self.skip_leaves(paid + (self.elements_left & !1));
                if count >= paid {
                    let more = count - paid;
                    self.elements_left -= more.next_multiple_of(2);
                    *value = !more.is_multiple_of(2);
                }
            }
        }
    }

    /// Skips up to `max` values whose length follows from their tag, and returns how many were
    /// skipped.
    #[inline]
    fn skip_leaves(&mut self, max: u32) -> u32 {
        let mut left = self.input.get(self.position..).unwrap_or_default();
        let before = left.len();
        let mut count = 0;
        while count < max
            && let Some(&byte) = left.first()
            && let len @ 1.. = usize::from(LEAF_BYTES[usize::from(byte)])
            && let Some((leaf, behind)) = left.split_at_checked(len)
            && (byte > BYTES_SHORT_MAX || self.replays == 0)
            && (byte > STRING_SHORT_MAX || is_ascii(leaf))
        {
            left = behind;
            count += 1;
        }
        self.position += before - left.len();
        count
    }

    /// Skips a scalar or back reference, or opens a container and returns its traversal state.
    fn skip_to_content(&mut self) -> Result<Option<Walk<'de>>> {
        let mut byte = self.byte()?;
        if self.is_definition(byte) {
            self.position -= 1;
            self.definitions()?;
            byte = self.byte()?;
        }
        match byte {
            0x60..=0x6f | tag::MAP | tag::LIST => {
                if let Some(walk) = self.walk_after(byte, None)? {
                    return Ok(Some(walk));
                }
            }
            _ => {}
        }
        let leaf = self.number_after(byte)?.is_some()
            || self.date_after(byte)?.is_some()
            || self.skip_text(byte)?
            || self.skip_bytes(byte)?;
        if leaf {
            return Ok(None);
        }
        if let Some(walk) = self.walk_after(byte, None)? {
            return Ok(Some(walk));
        }
        match self.reference_after(byte)? {
            Some(_) => Ok(None),
            None => Err(self.unexpected("a value")),
        }
    }

    /// Skips a string if `byte` is a string tag.
    fn skip_text(&mut self, byte: u8) -> Result<bool> {
        let Some((mut units, mut more)) = self.string_head(byte)? else {
            return Ok(false);
        };
        loop {
            self.run(units)?;
            if !more {
                return Ok(true);
            }
            let byte = self.byte()?;
            let Some(next) = self.string_head(byte)? else {
                return Err(self.unexpected("a string chunk"));
            };
            (units, more) = next;
        }
    }

    /// Skips a byte array if `byte` is a binary tag.
    fn skip_bytes(&mut self, byte: u8) -> Result<bool> {
        let Some((mut len, mut more)) = self.bytes_head(byte)? else {
            return Ok(false);
        };
        loop {
            self.counted(len)?;
            if !more {
                return Ok(true);
            }
            let byte = self.byte()?;
            let Some(next) = self.bytes_head(byte)? else {
                return Err(self.unexpected("a chunk of bytes"));
            };
            (len, more) = next;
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
static LEAF_BYTES: [u8; 256] = {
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
