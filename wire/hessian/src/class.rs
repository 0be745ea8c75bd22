//! Descriptions of Java classes known at compile time, with their encoded definitions.
//!
//! The definition of a known class is a constant. Encoding it takes one copy. Decoding it takes one
//! comparison if the sender has the same fields in the same order.

/// The name of a Java class and its field names, in wire order.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Class {
    /// Fully qualified Java name, such as `com.diwan.bench.Order`.
    pub name: &'static str,
    /// Field names.
    pub fields: &'static [&'static str],
}

/// A class with its encoded definition in both dialects. The derive macro or
/// [`typed!`](crate::typed) builds it at compile time.
#[derive(Debug)]
pub struct Typed {
    /// The class name and field names.
    pub class: Class,
    /// The encoded definition in the draft dialect, starting with the tag `O`.
    pub draft: &'static [u8],
    /// The encoded definition in the final dialect, starting with the tag `C`.
    pub last: &'static [u8],
}

/// Length of [`definition`]'s result.
#[doc(hidden)]
pub const fn definition_len(draft: bool, name: &str, fields: &[&str]) -> usize {
    let mut len = 1 + int_len(name.len());
    if !draft {
        len = 1 + string_head_len(name.len());
    }
    len += name.len() + int_len(fields.len());
    let mut i = 0;
    while i < fields.len() {
        len += field_name_head_len(draft, fields[i].len()) + fields[i].len();
        i += 1;
    }
    len
}

/// Encodes a class definition. The names must be ASCII, which the derive macro checks.
#[doc(hidden)]
pub const fn definition<const N: usize>(draft: bool, name: &str, fields: &[&str]) -> [u8; N] {
    let mut out = [0; N];
    let mut position = 1;
    if draft {
        out[0] = b'O';
        position = put_int(&mut out, position, name.len());
    } else {
        out[0] = b'C';
        position = put_string_head(&mut out, position, false, name.len());
    }

    position = put_str(&mut out, position, name);
    position = put_int(&mut out, position, fields.len());

    let mut i = 0;
    while i < fields.len() {
        position = put_string_head(&mut out, position, draft, fields[i].len());
        position = put_str(&mut out, position, fields[i]);
        i += 1;
    }

    assert!(position == N);
    out
}

/// Concatenates the names in `parts`, to list the fields of a class together with its inherited
/// fields.
#[doc(hidden)]
pub const fn concat_names<const N: usize>(parts: &[&[&'static str]]) -> [&'static str; N] {
    let mut out = [""; N];
    let mut position = 0;
    let mut part_index = 0;

    while part_index < parts.len() {
        let mut i = 0;
        while i < parts[part_index].len() {
            out[position] = parts[part_index][i];
            position += 1;
            i += 1;
        }
        part_index += 1;
    }

    assert!(position == N);
    out
}

const fn int_len(value: usize) -> usize {
    match value {
        0..=0x2f => 1,
        0x30..=0x7ff => 2,
        0x800..=0x3ffff => 3,
        _ => 5,
    }
}

const fn string_head_len(units: usize) -> usize {
    match units {
        0..=0x1f => 1,
        0x20..=0x3ff => 2,
        _ => 3,
    }
}

const fn field_name_head_len(draft: bool, units: usize) -> usize {
    match units {
        0..=0x1f => 1,
        0x20..=0x3ff if !draft => 2,
        _ => 3,
    }
}

const fn put_int<const N: usize>(out: &mut [u8; N], position: usize, value: usize) -> usize {
    match value {
        0..=0x2f => {
            out[position] = 0x90 + value as u8;
            position + 1
        }
        0x30..=0x7ff => {
            out[position] = 0xc8 + (value >> 8) as u8;
            out[position + 1] = value as u8;
            position + 2
        }
        _ => {
            assert!(value <= 0x3ffff);
            out[position] = 0xd4 + (value >> 16) as u8;
            out[position + 1] = (value >> 8) as u8;
            out[position + 2] = value as u8;
            position + 3
        }
    }
}

const fn put_string_head<const N: usize>(
    out: &mut [u8; N],
    position: usize,
    draft: bool,
    units: usize,
) -> usize {
    match units {
        0..=0x1f => {
            out[position] = units as u8;

            position + 1
        }
        0x20..=0x3ff if !draft => {
            out[position] = 0x30 + (units >> 8) as u8;
            out[position + 1] = units as u8;

            position + 2
        }
        _ => {
            assert!(units <= 0x8000);

            out[position] = b'S';
            out[position + 1] = (units >> 8) as u8;
            out[position + 2] = units as u8;
            position + 3
        }
    }
}

const fn put_str<const N: usize>(out: &mut [u8; N], mut position: usize, text: &str) -> usize {
    let bytes = text.as_bytes();
    let mut i = 0;
    while i < bytes.len() {
        assert!(bytes[i] < 0x80, "class and field names must be ASCII");
        out[position] = bytes[i];
        position += 1;
        i += 1;
    }
    position
}

/// Builds a `&'static` [`Typed`] from a class name and its field names in wire order.
///
/// Use it for types that implement encoding and decoding by hand. All names must be ASCII.
#[macro_export]
macro_rules! typed {
    ($name:expr, $fields:expr) => {{
        use $crate::derive_support::{Class, Typed, definition, definition_len};
        const NAME: &str = $name;
        const FIELDS: &[&str] = $fields;
        const DRAFT: [u8; definition_len(true, NAME, FIELDS)] = definition(true, NAME, FIELDS);
        const LAST: [u8; definition_len(false, NAME, FIELDS)] = definition(false, NAME, FIELDS);
        static TYPED: Typed = Typed {
            class: Class {
                name: NAME,
                fields: FIELDS,
            },
            draft: &DRAFT,
            last: &LAST,
        };
        &TYPED
    }};
}
pub(crate) use typed;
