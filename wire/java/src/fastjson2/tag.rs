//! The first byte of each kind of value
//! (`alibaba/fastjson2:core/src/main/java/com/alibaba/fastjson2/JSONB.java`).

pub(super) const INT: u8 = 0x48;
/// An ISO 8859-1 string of up to 47 bytes. The distance from this tag is its length.
pub(super) const SHORT_LATIN1: u8 = 0x49;
pub(super) const LATIN1: u8 = 0x79;
pub(super) const UTF8: u8 = 0x7a;
pub(super) const UTF16: u8 = 0x7b;
pub(super) const UTF16_LE: u8 = 0x7c;
pub(super) const UTF16_BE: u8 = 0x7d;
/// A field name. It is a string and a number on first use, and only the number afterwards.
pub(super) const SYMBOL: u8 = 0x7f;
pub(super) const CHAR: u8 = 0x90;
pub(super) const BINARY: u8 = 0x91;
/// A class name, in the form of a symbol, that precedes a value.
pub(super) const TYPED: u8 = 0x92;
pub(super) const REFERENCE: u8 = 0x93;
/// An array of up to 15 items. The distance from this tag is its length.
pub(super) const SHORT_ARRAY: u8 = 0x94;
pub(super) const ARRAY: u8 = 0xa4;
pub(super) const OBJECT_END: u8 = 0xa5;
pub(super) const OBJECT: u8 = 0xa6;
pub(super) const LOCAL_TIME: u8 = 0xa7;
pub(super) const LOCAL_DATE_TIME: u8 = 0xa8;
pub(super) const LOCAL_DATE: u8 = 0xa9;
pub(super) const ZONED_DATE_TIME: u8 = 0xaa;
pub(super) const DATE_MILLISECONDS: u8 = 0xab;
pub(super) const DATE_SECONDS: u8 = 0xac;
pub(super) const DATE_MINUTES: u8 = 0xad;
pub(super) const INSTANT: u8 = 0xae;
pub(super) const NULL: u8 = 0xaf;
pub(super) const FALSE: u8 = 0xb0;
pub(super) const TRUE: u8 = 0xb1;
pub(super) const DOUBLE_ZERO: u8 = 0xb2;
pub(super) const DOUBLE_ONE: u8 = 0xb3;
pub(super) const WHOLE_DOUBLE: u8 = 0xb4;
pub(super) const DOUBLE: u8 = 0xb5;
pub(super) const WHOLE_FLOAT: u8 = 0xb6;
pub(super) const FLOAT: u8 = 0xb7;
pub(super) const WHOLE_DECIMAL: u8 = 0xb8;
pub(super) const DECIMAL: u8 = 0xb9;
pub(super) const SMALL_BIG_INTEGER: u8 = 0xba;
pub(super) const BIG_INTEGER: u8 = 0xbb;
pub(super) const SHORT: u8 = 0xbc;
pub(super) const BYTE: u8 = 0xbd;
pub(super) const LONG: u8 = 0xbe;
/// A `long` in four bytes.
pub(super) const NARROW_LONG: u8 = 0xbf;

pub(super) fn is_string(tag: u8) -> bool {
    (SHORT_LATIN1..SYMBOL).contains(&tag)
}

/// Returns whether a tag starts a `long`, as opposed to a smaller integer.
pub(super) fn is_long(tag: u8) -> bool {
    (LONG..=0xef).contains(&tag)
}
