//! Numbers, booleans, characters, dates and `()`.

use std::borrow::Cow;

use crate::decode::{Decode, Decoder};
use crate::encode::{Encode, Encoder};
use crate::error::{Error, Result};
use crate::java_type::JavaType;

/// Implements the traits for a primitive type, given its Java names and its encoding and decoding
/// expressions.
macro_rules! primitive {
    ($rust:ty, $java:literal, $boxed:literal, |$e:ident, $v:ident| $write:expr, |$d:ident| $read:expr) => {
        impl Encode for $rust {
            #[inline]
            fn encode(&self, $e: &mut Encoder<'_>) {
                let $v = *self;
                $write
            }
        }

        impl<'de> Decode<'de> for $rust {
            #[inline]
            fn decode($d: &mut Decoder<'de>) -> Result<Self> {
                $d.read_or_convert($java, |$d| $read)
            }

            fn absent() -> Option<Self> {
                Some(<$rust>::default())
            }
        }

        impl JavaType for $rust {
            fn java_type() -> Cow<'static, str> {
                Cow::Borrowed($java)
            }

            fn java_boxed() -> Cow<'static, str> {
                Cow::Borrowed($boxed)
            }
        }
    };
}

primitive!(
    bool,
    "boolean",
    "java.lang.Boolean",
    |e, v| e.bool(v),
    |d| d.bool()
);
primitive!(
    i8,
    "byte",
    "java.lang.Byte",
    |e, v| e.mark_boxed_class("java.lang.Byte").int(i32::from(v)),
    |d| read_narrow_int(d, "byte")
);
primitive!(
    i16,
    "short",
    "java.lang.Short",
    |e, v| e.mark_boxed_class("java.lang.Short").int(i32::from(v)),
    |d| read_narrow_int(d, "short")
);
primitive!(i32, "int", "java.lang.Integer", |e, v| e.int(v), |d| d
    .int());
primitive!(i64, "long", "java.lang.Long", |e, v| e.long(v), |d| d
    .long());
primitive!(
    f32,
    "float",
    "java.lang.Float",
    |e, v| e.mark_boxed_class("java.lang.Float").double(f64::from(v)),
    |d| read_float(d)
);
primitive!(f64, "double", "java.lang.Double", |e, v| e.double(v), |d| d
    .read_plain_double());
primitive!(
    char,
    "char",
    "java.lang.Character",
    |e, v| e
        .mark_boxed_class("java.lang.Character")
        .str(v.encode_utf8(&mut [0; 4])),
    |d| read_char(d)
);

fn read_narrow_int<T: TryFrom<i32>>(d: &mut Decoder<'_>, wanted: &'static str) -> Result<T> {
    let offset = d.position();
    T::try_from(d.int()?).map_err(|_| Error::Range { offset, wanted })
}

/// Reads a `read_float`. Floats are encoded as doubles, so a round trip is exact. Any other double
/// is rounded, as by a Java cast.
fn read_float(d: &mut Decoder<'_>) -> Result<f32> {
    d.read_plain_double().map(|value| value as f32)
}

/// Reads a `char`, which is encoded as a one-unit string (`BasicSerializer`, code CHARACTER). Null
/// is NUL.
fn read_char(d: &mut Decoder<'_>) -> Result<char> {
    let offset = d.position();
    let Some(text) = d.str()? else {
        return Ok('\0');
    };

    let mut chars = text.chars();
    match (chars.next(), chars.next()) {
        (Some(c), None) => Ok(c),
        _ => Err(Error::Invalid {
            offset,
            wanted: "char",
            text: text.into(),
        }),
    }
}

/// Encodes null, the result of a `void` method.
impl Encode for () {
    fn encode(&self, e: &mut Encoder<'_>) {
        e.null();
    }
}

impl<'de> Decode<'de> for () {
    fn decode(d: &mut Decoder<'de>) -> Result<Self> {
        d.skip()
    }

    fn absent() -> Option<Self> {
        Some(())
    }
}

impl JavaType for () {
    fn java_type() -> Cow<'static, str> {
        Cow::Borrowed("void")
    }
}
