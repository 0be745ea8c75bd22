//! The decoder: a cursor over one body that borrows from the input wherever possible.

mod container;
mod deny;
mod object;
mod plain;
mod reference;
mod scalar;
mod skip;
mod text;
mod walk;

use ascii::AsciiChar;
use smallvec::SmallVec;

pub use container::{ListHead, MapHead};
pub use deny::DenyList;
pub(crate) use object::{FieldNames, decode_name};
pub use object::{Found, ObjectHead};
pub use plain::{TextConverter, ValueAdapter};
pub(crate) use scalar::Number;
pub(crate) use text::DecodedString;
pub(crate) use walk::Traversal;

use crate::dialect::Dialect;
use crate::error::{Error, Result};
use crate::limits::Limits;
use crate::value::allocate_arena_id;
use object::ClassSlot;
use reference::{ContainerSlot, SharedTable};

/// Decodes the values of one body, in order.
///
/// The decoder does not allocate for up to eight classes, eight type names and sixteen containers.
/// To abandon a partly decoded value, drop the decoder.
pub struct Decoder<'de> {
    input: &'de [u8],
    position: usize,
    dialect: Option<Dialect>,
    limits: Limits,
    depth: u32,
    elements_left: u32,
    /// Number of back references that are currently being followed. While it is nonzero, no
    /// containers, classes or types are registered.
    replay_depth: u32,
    classes: SmallVec<[ClassSlot<'de>; 8]>,
    /// Field names of all decoded class definitions, concatenated.
    fields: SmallVec<[&'de [u8]; 32]>,
    types: SmallVec<[&'de [u8]; 8]>,
    containers: SmallVec<[ContainerSlot; 16]>,
    shared: SharedTable,
    denied: Option<&'de DenyList>,
    /// See [`Decoder::accept_plain_values`].
    accepts_plain: bool,
    text_converter: Option<TextConverter>,
    value_adapter: Option<ValueAdapter>,
    /// Whether a class or field name has surrogates, so that its bytes are not UTF-8.
    surrogate_names: bool,
    /// Number of length units that a four-byte UTF-8 sequence counts for in this body, once
    /// detected. See `measure`.
    beyond_bmp_units: Option<usize>,
    /// ID of the arenas of the `Value`s decoded from this body, or 0 before the first one.
    body_id: u64,
    /// The most recently found run of ASCII in the input. It starts at `ascii_start`.
    ascii: &'de [AsciiChar],
    ascii_start: usize,
}

/// A type that can be decoded from Hessian.
#[diagnostic::on_unimplemented(
    message = "`{Self}` has no Java counterpart",
    note = "add `#[derive(diwan::Hessian)]` and `#[hessian(class = \"..\")]` to your own types"
)]
pub trait Decode<'de>: Sized {
    /// Decodes one value.
    fn decode(d: &mut Decoder<'de>) -> Result<Self>;

    /// Returns the value to use for a field that the sender's class lacks. `None` falls back to
    /// `Default`.
    fn absent() -> Option<Self> {
        None
    }
}

impl<'de> Decoder<'de> {
    /// Creates a decoder with the default limits. It detects the dialect from the first tag that
    /// differs between dialects.
    #[inline]
    pub fn new(input: &'de [u8]) -> Self {
        Self::with(input, None, Limits::default())
    }

    /// Creates a decoder with the given dialect and limits.
    ///
    /// Pass the result of [`dialect`](Self::dialect) from an earlier body on the same connection,
    /// or `None` to detect the dialect.
    #[inline]
    pub fn with(input: &'de [u8], dialect: Option<Dialect>, limits: Limits) -> Self {
        Decoder {
            input,
            position: 0,
            dialect,
            limits,
            depth: 0,
            elements_left: limits.elements_max,
            replay_depth: 0,
            classes: SmallVec::new(),
            fields: SmallVec::new(),
            types: SmallVec::new(),
            containers: SmallVec::new(),
            shared: SharedTable::default(),
            denied: None,
            accepts_plain: false,
            text_converter: None,
            value_adapter: None,
            surrogate_names: false,
            beyond_bmp_units: None,
            body_id: 0,
            ascii: &[],
            ascii_start: 0,
        }
    }

    /// Rejects any body that names a class in `denied`. Intended for relays in front of
    /// deserializers that would instantiate the class.
    pub fn deny(&mut self, denied: &'de DenyList) {
        self.denied = Some(denied);
    }

    /// Returns the dialect, if it was specified or has been detected.
    #[inline]
    pub fn dialect(&self) -> Option<Dialect> {
        self.dialect
    }

    /// Returns the arena ID for `Value`s decoded from this body, allocating it on first use.
    pub(crate) fn body_id(&mut self) -> u64 {
        if self.body_id == 0 {
            self.body_id = allocate_arena_id();
        }
        self.body_id
    }

    /// Returns whether any class or field name contains surrogates and is therefore not valid
    /// UTF-8.
    pub(crate) fn has_surrogate_names(&self) -> bool {
        self.surrogate_names
    }

    /// Returns the number of bytes consumed.
    #[inline]
    pub fn position(&self) -> usize {
        self.position
    }

    /// Returns whether the whole input has been consumed.
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.position >= self.input.len()
    }

    /// Decodes one value. `d.get::<T>()` is equivalent to `T::decode(&mut d)`.
    #[inline]
    pub fn get<T: Decode<'de>>(&mut self) -> Result<T> {
        T::decode(self)
    }

    /// Consumes the next value if it is null, and returns whether it was.
    #[inline]
    pub fn take_null(&mut self) -> Result<bool> {
        let is_null = self.peek()? == crate::dialect::tag::NULL;
        self.position += usize::from(is_null);
        Ok(is_null)
    }

    /// Returns the next byte without consuming it.
    #[inline]
    pub(crate) fn peek(&self) -> Result<u8> {
        match self.input.get(self.position) {
            Some(&byte) => Ok(byte),
            None => Err(self.eof_error(1)),
        }
    }

    /// Consumes the next byte.
    #[inline]
    pub(crate) fn read_byte(&mut self) -> Result<u8> {
        let byte = self.peek()?;
        self.position += 1;
        Ok(byte)
    }

    /// Consumes the next `len` bytes.
    #[inline]
    fn read_slice(&mut self, len: usize) -> Result<&'de [u8]> {
        match self
            .input
            .get(self.position..)
            .and_then(|remaining| remaining.get(..len))
        {
            Some(bytes) => {
                self.position += len;
                Ok(bytes)
            }
            None => Err(self.eof_error(len - self.remaining_bytes().min(len))),
        }
    }

    #[inline]
    fn read_array<const N: usize>(&mut self) -> Result<[u8; N]> {
        match self
            .input
            .get(self.position..)
            .and_then(|remaining| remaining.first_chunk::<N>())
        {
            Some(bytes) => {
                self.position += N;
                Ok(*bytes)
            }
            None => Err(self.eof_error(N - self.remaining_bytes().min(N))),
        }
    }

    #[inline]
    pub(crate) fn remaining_bytes(&self) -> usize {
        self.input.len().saturating_sub(self.position)
    }

    #[cold]
    fn eof_error(&self, needed: usize) -> Error {
        Error::Eof {
            offset: self.input.len(),
            needed,
        }
    }

    /// Returns an unexpected-tag error for the byte just consumed.
    #[cold]
    fn unexpected_tag(&self, expected: &'static str) -> Error {
        let offset = self.position - 1;
        Error::Tag {
            offset,
            tag: self.input[offset],
            expected,
        }
    }

    /// Returns the dialect in which to interpret a tag just consumed, and detects the dialect from
    /// the tag if possible. Defaults to the draft.
    #[inline]
    fn resolve_dialect(&mut self, tag: u8) -> Dialect {
        match self.dialect {
            Some(dialect) => dialect,
            None => self.detect_dialect(tag),
        }
    }

    #[cold]
    fn detect_dialect(&mut self, tag: u8) -> Dialect {
        self.dialect = Dialect::from_first_tag(tag, self.input.get(self.position).copied());
        self.dialect.unwrap_or(Dialect::Draft)
    }

    /// Charges the element budget for a large `T`, because one byte of input can expand to a large
    /// struct.
    #[inline]
    pub(crate) fn charge_for_size_of<T>(&mut self) -> Result<()> {
        let extra = const { size_of::<T>() / 32 };
        if extra > 0 {
            self.charge_elements(extra)
        } else {
            Ok(())
        }
    }

    /// Deducts `count` from the element budget.
    #[inline]
    pub(crate) fn charge_elements(&mut self, count: usize) -> Result<()> {
        match u32::try_from(count)
            .ok()
            .and_then(|count| self.elements_left.checked_sub(count))
        {
            Some(remaining) => {
                self.elements_left = remaining;
                Ok(())
            }
            None => Err(Error::Elements {
                offset: self.position,
                elements_max: self.limits.elements_max,
            }),
        }
    }

    /// Charges for strings and bytes that are decoded again through a back reference, because the
    /// input's length does not bound them.
    #[inline]
    fn charge_replayed_bytes(&mut self, bytes: usize) -> Result<()> {
        if self.replay_depth > 0 {
            self.charge_elements(1 + bytes / 8)
        } else {
            Ok(())
        }
    }
}
