//! Strings and `byte[]`.

use std::borrow::Cow;

use crate::decode::{Decode, Decoder};
use crate::encode::{Encode, Encoder};
use crate::error::Result;
use crate::java_type::JavaType;

const STRING: Cow<'static, str> = Cow::Borrowed("java.lang.String");
const BYTES: Cow<'static, str> = Cow::Borrowed("[B");

impl Encode for str {
    #[inline]
    fn encode(&self, e: &mut Encoder<'_>) {
        e.str(self);
    }
}

impl Encode for String {
    #[inline]
    fn encode(&self, e: &mut Encoder<'_>) {
        e.str(self);
    }
}

/// Decodes null as the empty string. Use `Option<String>` to distinguish them.
impl<'de> Decode<'de> for String {
    #[inline]
    fn decode(d: &mut Decoder<'de>) -> Result<Self> {
        d.read_owned_string()
    }

    fn absent() -> Option<Self> {
        Some(String::new())
    }
}

impl JavaType for String {
    fn java_type() -> Cow<'static, str> {
        STRING
    }
}

impl JavaType for str {
    fn java_type() -> Cow<'static, str> {
        STRING
    }
}

impl Encode for Cow<'_, str> {
    #[inline]
    fn encode(&self, e: &mut Encoder<'_>) {
        e.str(self);
    }
}

/// Borrows from the input where possible. Decodes null as the empty string.
impl<'de: 'a, 'a> Decode<'de> for Cow<'a, str> {
    #[inline]
    fn decode(d: &mut Decoder<'de>) -> Result<Self> {
        Ok(d.str()?.unwrap_or_default())
    }

    fn absent() -> Option<Self> {
        Some(Cow::Borrowed(""))
    }
}

impl JavaType for Cow<'_, str> {
    fn java_type() -> Cow<'static, str> {
        STRING
    }
}

/// A Java `byte[]`. `Vec<u8>` has the same encoding; this newtype makes it explicit.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Bytes(pub Vec<u8>);

impl Encode for Bytes {
    fn encode(&self, e: &mut Encoder<'_>) {
        e.bytes(&self.0);
    }
}

/// Decodes null as an empty array.
impl<'de> Decode<'de> for Bytes {
    fn decode(d: &mut Decoder<'de>) -> Result<Self> {
        d.read_owned_bytes().map(Bytes)
    }

    fn absent() -> Option<Self> {
        Some(Bytes::default())
    }
}

impl JavaType for Bytes {
    fn java_type() -> Cow<'static, str> {
        BYTES
    }
}

impl Encode for Cow<'_, [u8]> {
    fn encode(&self, e: &mut Encoder<'_>) {
        e.bytes(self);
    }
}

/// Borrows from the input where possible. Decodes null as an empty array.
impl<'de: 'a, 'a> Decode<'de> for Cow<'a, [u8]> {
    fn decode(d: &mut Decoder<'de>) -> Result<Self> {
        Ok(d.bytes()?.unwrap_or_default())
    }

    fn absent() -> Option<Self> {
        Some(Cow::Borrowed(&[]))
    }
}

impl JavaType for Cow<'_, [u8]> {
    fn java_type() -> Cow<'static, str> {
        BYTES
    }
}

impl Encode for Vec<u8> {
    fn encode(&self, e: &mut Encoder<'_>) {
        e.bytes(self);
    }
}

impl Encode for [u8] {
    fn encode(&self, e: &mut Encoder<'_>) {
        e.bytes(self);
    }
}

/// Decodes null as an empty array.
impl<'de> Decode<'de> for Vec<u8> {
    fn decode(d: &mut Decoder<'de>) -> Result<Self> {
        d.read_owned_bytes()
    }

    fn absent() -> Option<Self> {
        Some(Vec::new())
    }
}

impl JavaType for Vec<u8> {
    fn java_type() -> Cow<'static, str> {
        BYTES
    }
}
