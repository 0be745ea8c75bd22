//! `java.math.BigInteger`, which is encoded as a sign and a magnitude.

use std::borrow::Cow;
use std::fmt;
use std::str::FromStr;

use crate::class::{Typed, typed};
use crate::decode::{Decode, Decoder};
use crate::encode::{Encode, Encoder};
use crate::error::{Error, Result};
use crate::java_type::JavaType;

/// Maximum number of decimal digits to parse, because parsing takes quadratic time.
const DIGITS_MAX: usize = 10_000;

/// A `java.math.BigInteger`. Null decodes as zero.
///
/// Formatting takes time quadratic in the length, which the sender controls.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct BigInteger {
    negative: bool,
    /// Magnitude with the most significant limb first and no leading zeros, like Java's `mag`.
    magnitude: Vec<u32>,
}

impl BigInteger {
    /// Creates a number from its sign and its magnitude, whose most significant limb is the first.
    pub fn from_magnitude(negative: bool, mut magnitude: Vec<u32>) -> Self {
        let leading_zeros = magnitude.iter().take_while(|&&limb| limb == 0).count();
        magnitude.drain(..leading_zeros);
        BigInteger {
            negative: negative && !magnitude.is_empty(),
            magnitude,
        }
    }

    /// Returns -1, 0 or 1 for a negative, zero or positive number.
    pub fn signum(&self) -> i32 {
        match (self.magnitude.is_empty(), self.negative) {
            (true, _) => 0,
            (false, true) => -1,
            (false, false) => 1,
        }
    }

    /// Creates a number from its two's complement, like Java's `new BigInteger(byte[])`.
    pub fn from_signed_bytes_be(bytes: &[u8]) -> Self {
        let negative = bytes.first().is_some_and(|first| *first >= 0x80);
        let mut magnitude = bytes.to_vec();
        if negative {
            negate_twos_complement(&mut magnitude);
        }

        let limb = |chunk: &[u8]| {
            chunk
                .iter()
                .fold(0, |limb, byte| limb << 8 | u32::from(*byte))
        };
        Self::from_magnitude(negative, magnitude.rchunks(4).rev().map(limb).collect())
    }

    /// Returns the number's two's complement. It may have leading sign bytes.
    pub fn to_signed_bytes_be(&self) -> Vec<u8> {
        let limbs = self.magnitude.iter().flat_map(|limb| limb.to_be_bytes());
        let mut bytes: Vec<u8> = std::iter::once(0).chain(limbs).collect();
        if self.negative {
            negate_twos_complement(&mut bytes);
        }
        bytes
    }

    fn java_class() -> &'static Typed {
        typed!("java.math.BigInteger", &["signum", "mag"])
    }
}

/// Negates a big-endian number in two's complement.
fn negate_twos_complement(bytes: &mut [u8]) {
    let mut carry = true;
    for byte in bytes.iter_mut().rev() {
        (*byte, carry) = (!*byte).overflowing_add(carry.into());
    }
}

impl From<i128> for BigInteger {
    fn from(value: i128) -> Self {
        let absolute = value.unsigned_abs();
        let limbs = (0..4)
            .rev()
            .map(|index| (absolute >> (32 * index)) as u32)
            .collect();
        BigInteger::from_magnitude(value < 0, limbs)
    }
}

/// Parses a decimal string, like Java's `new BigInteger(String)`. The error contains the invalid
/// input.
impl FromStr for BigInteger {
    type Err = String;

    fn from_str(text: &str) -> std::result::Result<Self, String> {
        let digits = text.strip_prefix(['+', '-']).unwrap_or(text);
        if digits.is_empty()
            || digits.len() > DIGITS_MAX
            || !digits.bytes().all(|b| b.is_ascii_digit())
        {
            return Err(text.into());
        }

        // The limbs are stored least significant first during parsing.
        let mut limbs: Vec<u32> = Vec::new();
        for digit in digits.bytes() {
            let mut carry = u64::from(digit - b'0');
            for limb in &mut limbs {
                let sum = u64::from(*limb) * 10 + carry;
                *limb = sum as u32;
                carry = sum >> 32;
            }
            if carry > 0 {
                limbs.push(carry as u32);
            }
        }

        limbs.reverse();
        Ok(BigInteger::from_magnitude(text.starts_with('-'), limbs))
    }
}

impl fmt::Display for BigInteger {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut limbs = self.magnitude.clone();
        let mut groups: Vec<u32> = Vec::new();

        while !limbs.is_empty() {
            let mut remainder = 0;
            for limb in &mut limbs {
                let value = remainder << 32 | u64::from(*limb);
                *limb = (value / 1_000_000_000) as u32;
                remainder = value % 1_000_000_000;
            }
            groups.push(remainder as u32);
            let leading_zeros = limbs.iter().take_while(|&&limb| limb == 0).count();
            limbs.drain(..leading_zeros);
        }

        let mut text = groups.pop().unwrap_or(0).to_string();
        for group in groups.iter().rev() {
            text.push_str(&format!("{group:09}"));
        }
        f.pad_integral(!self.negative, "", &text)
    }
}

/// Encodes the fields `signum` and `mag`, which every Java version reads by reflection. Java 8 also
/// writes four deprecated fields.
impl Encode for BigInteger {
    fn encode(&self, e: &mut Encoder<'_>) {
        e.object_of(Self::java_class());
        e.int(self.signum());
        e.list_begin(Some("[int"), self.magnitude.len());
        self.magnitude
            .iter()
            .for_each(|&limb| e.int(limb.cast_signed()));
        e.list_end();
    }
}

/// Decodes an object with a sign and a magnitude, an object with a decimal `value` field, or a
/// plain decimal string.
impl<'de> Decode<'de> for BigInteger {
    /// Accepts decimal text, or an object with either Java's own fields or the text in `value`.
    fn decode(d: &mut Decoder<'de>) -> Result<Self> {
        let offset = d.position();
        let parse = |text: Cow<'de, str>| {
            let invalid_error = |text: String| Error::Invalid {
                offset,
                wanted: "java.math.BigInteger",
                text: text.into(),
            };
            text.parse::<BigInteger>().map_err(invalid_error)
        };

        if let Some(text) = d.read_plain_text()? {
            return parse(text.into());
        }

        // A tag up to 0x1f starts a short string.
        if d.peek()? <= 0x1f {
            return parse(d.str()?.unwrap_or_default());
        }

        let Some((head, _)) = d.object_of(Self::java_class())? else {
            return Ok(BigInteger::default());
        };

        let mut value = BigInteger::default();
        for index in 0..d.field_count(head) {
            match d.field_bytes(head, index) {
                b"signum" => value.negative = d.int()? < 0,
                b"mag" => {
                    let limbs: Vec<i32> = Decode::decode(d)?;
                    value.magnitude = limbs.into_iter().map(i32::cast_unsigned).collect();
                }
                b"value" => value = parse(d.str()?.unwrap_or_default())?,
                _ => d.skip()?,
            }
        }

        d.object_end(head)?;
        Ok(BigInteger::from_magnitude(value.negative, value.magnitude))
    }

    fn absent() -> Option<Self> {
        Some(BigInteger::default())
    }
}

impl JavaType for BigInteger {
    fn java_type() -> Cow<'static, str> {
        Cow::Borrowed("java.math.BigInteger")
    }
}
