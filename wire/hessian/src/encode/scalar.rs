//! Encoding of null, booleans, numbers and dates. Always uses the shortest form, like
//! `Hessian2Output` in both dialects.

use super::Encoder;
use crate::dialect::{draft, last, tag};

impl Encoder<'_> {
    /// Writes null.
    #[inline]
    pub fn null(&mut self) {
        self.out.push(tag::NULL);
    }

    /// Writes a boolean.
    #[inline]
    pub fn bool(&mut self, value: bool) {
        self.out.push(if value { tag::TRUE } else { tag::FALSE });
    }

    /// Writes a 32-bit integer. Used for Java's `byte`, `short` and `int`.
    #[inline]
    pub fn int(&mut self, value: i32) {
        let [b3, b2, b1, b0] = value.to_be_bytes();
        match value {
            -0x10..=0x2f => self.out.push(b0.wrapping_add(0x90)),
            -0x800..=0x7ff => self.out.extend_from_slice(&[b1.wrapping_add(0xc8), b0]),
            -0x40000..=0x3ffff => self.out.extend_from_slice(&[b2.wrapping_add(0xd4), b1, b0]),
            _ => self.out.extend_from_slice(&[tag::INT, b3, b2, b1, b0]),
        }
    }

    /// Writes a 64-bit integer.
    #[inline]
    pub fn long(&mut self, value: i64) {
        let bytes = value.to_be_bytes();
        match value {
            -0x08..=0x0f => self.out.push(bytes[7].wrapping_add(0xe0)),
            -0x800..=0x7ff => self
                .out
                .extend_from_slice(&[bytes[6].wrapping_add(0xf8), bytes[7]]),
            -0x40000..=0x3ffff => {
                self.out
                    .extend_from_slice(&[bytes[5].wrapping_add(0x3c), bytes[6], bytes[7]])
            }
            -0x8000_0000..=0x7fff_ffff => {
                let tag = if self.is_draft() {
                    draft::LONG_INT
                } else {
                    last::LONG_INT
                };
                self.out
                    .extend_from_slice(&[tag, bytes[4], bytes[5], bytes[6], bytes[7]]);
            }
            _ => self.write_tagged_8_bytes(tag::LONG, bytes),
        }
    }

    /// Writes a double. Used for Java's `float` and `double`.
    ///
    /// As in Java, -0.0 becomes 0.0, because `Hessian2Output.writeDouble` compares the integer part
    /// by value.
    pub fn double(&mut self, value: f64) {
        let [zero, one, byte, short] = if self.is_draft() {
            [
                draft::DOUBLE_ZERO,
                draft::DOUBLE_ONE,
                draft::DOUBLE_BYTE,
                draft::DOUBLE_SHORT,
            ]
        } else {
            [
                last::DOUBLE_ZERO,
                last::DOUBLE_ONE,
                last::DOUBLE_BYTE,
                last::DOUBLE_SHORT,
            ]
        };

        // Use the shortest exact form: a small whole number, then the dialect's four-byte form.
        let truncated = value as i32;
        if f64::from(truncated) == value {
            let [.., b1, b0] = truncated.to_be_bytes();
            match truncated {
                0 => return self.out.push(zero),
                1 => return self.out.push(one),
                -0x80..=0x7f => return self.out.extend_from_slice(&[byte, b0]),
                -0x8000..=0x7fff => return self.out.extend_from_slice(&[short, b1, b0]),
                _ => {}
            }
        }

        if self.is_draft() {
            let single = value as f32;
            if f64::from(single) == value {
                let [b3, b2, b1, b0] = single.to_be_bytes();
                return self
                    .out
                    .extend_from_slice(&[draft::DOUBLE_FLOAT, b3, b2, b1, b0]);
            }
        } else {
            // An out-of-range value saturates, as in Java, and then fails the comparison.
            let mills = (value * 1000.0) as i32;
            if 0.001 * f64::from(mills) == value {
                let [b3, b2, b1, b0] = mills.to_be_bytes();
                return self
                    .out
                    .extend_from_slice(&[last::DOUBLE_MILLS, b3, b2, b1, b0]);
            }
        }

        self.write_tagged_8_bytes(tag::DOUBLE, value.to_be_bytes());
    }

    /// Writes a date given in milliseconds since the Unix epoch. The final dialect has a shorter
    /// form for whole minutes.
    pub fn date_ms(&mut self, value: i64) {
        if self.is_draft() {
            return self.write_tagged_8_bytes(draft::DATE, value.to_be_bytes());
        }
        match i32::try_from(value / 60_000) {
            Ok(minutes) if value % 60_000 == 0 => {
                let [b3, b2, b1, b0] = minutes.to_be_bytes();
                self.out
                    .extend_from_slice(&[last::DATE_MINUTES, b3, b2, b1, b0]);
            }
            _ => self.write_tagged_8_bytes(last::DATE, value.to_be_bytes()),
        }
    }

    #[inline]
    fn write_tagged_8_bytes(&mut self, tag: u8, bytes: [u8; 8]) {
        self.out.extend_from_slice(&[
            tag, bytes[0], bytes[1], bytes[2], bytes[3], bytes[4], bytes[5], bytes[6], bytes[7],
        ]);
    }
}
