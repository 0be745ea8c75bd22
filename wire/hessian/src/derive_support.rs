//! Support code for `#[derive(Hessian)]`. Not part of the public API.

use std::borrow::Cow;
use std::marker::PhantomData;

pub use crate::class::{Class, Typed, concat_names, definition, definition_len};
pub use crate::decode::Found;
pub use crate::types::{read_cause, write_head, write_tail};
use crate::{Decode, Decoder, Encoder, Error, MapHead, ObjectHead, Result};

/// The declared and inherited fields of a derived struct, in the order that SOFA Hessian 3.x writes
/// them.
///
/// Primitive and `java.lang` fields come first, then all others. Within each group, subclass fields
/// precede superclass fields (`sofastack/sofa-hessian@3.x:JavaSerializer.introspect`).
pub trait Fields {
    /// Names of the primitive and `java.lang` fields.
    const SIMPLE: &'static [&'static str];
    /// Names of the remaining fields.
    const COMPOUND: &'static [&'static str];
    /// Temporary storage for the fields during decoding.
    type Slots: Default;

    /// Writes the primitive and `java.lang` fields. `number` is the object's reference number.
    fn encode_simple(&self, e: &mut Encoder<'_>, number: u32);
    /// Writes the remaining fields.
    fn encode_compound(&self, e: &mut Encoder<'_>);
}

/// Decoding of a derived struct's fields by name.
pub trait ReadFields<'de>: Fields + Sized {
    /// Reads the field `name` if the struct has it and it is not set yet, and returns whether it
    /// did. `number` is the object's reference number.
    fn read_field(
        slots: &mut Self::Slots,
        name: &[u8],
        guess: &mut usize,
        d: &mut Decoder<'de>,
        number: u32,
    ) -> Result<bool>;
    /// Builds the struct from the decoded fields.
    fn finish(slots: Self::Slots, d: &Decoder<'de>) -> Result<Self>;
}

/// Class name matching, for enums that select a variant by Java class.
pub trait Accepts {
    /// Returns whether this type represents the Java class `class`.
    fn accepts(class: &str) -> bool;
}

impl<T: Accepts> Accepts for Box<T> {
    fn accepts(class: &str) -> bool {
        T::accepts(class)
    }
}

impl<T: Accepts> Accepts for crate::Shared<T> {
    fn accepts(class: &str) -> bool {
        T::accepts(class)
    }
}

/// Decodes an object whose fields may be in any order.
pub fn read_fields<'de, T: ReadFields<'de>>(d: &mut Decoder<'de>, head: ObjectHead) -> Result<T> {
    let mut slots = T::Slots::default();
    let mut guess = 0;
    for index in 0..d.field_count(head) {
        let name = d.field_bytes(head, index);
        let is_read = T::read_field(&mut slots, name, &mut guess, d, head.reference_number());
        if !is_read.map_err(|error| d.add_field_context(name, error))? {
            d.skip()?;
        }
    }
    d.object_end(head)?;
    T::finish(slots, d)
}

/// Decodes a struct from a map of field names to values. Unknown keys are skipped, as in Java
/// (`sofa-hessian@3.x:JavaDeserializer.readMap`).
#[cold]
pub fn read_entries<'de, T: ReadFields<'de>>(
    d: &mut Decoder<'de>,
    mut head: MapHead<'de>,
) -> Result<T> {
    let mut slots = T::Slots::default();
    let mut guess = 0;

    while d.map_more(&mut head)? {
        let name = d.read_string_or_skip()?;
        let is_read = match &name {
            Some(name) => T::read_field(
                &mut slots,
                name.as_bytes(),
                &mut guess,
                d,
                head.reference_number(),
            )
            .map_err(|error| d.add_field_context(name.as_bytes(), error))?,
            None => false,
        };
        if !is_read {
            d.skip()?;
        }
    }

    T::finish(slots, d)
}

/// Returns the index of `field` in `names`. Tries the index after the previous match first.
#[inline]
pub fn find(names: &[&str], field: &[u8], guess: &mut usize) -> Option<usize> {
    let index = match names.get(*guess) {
        Some(name) if name.as_bytes() == field => *guess,
        _ => names.iter().position(|name| name.as_bytes() == field)?,
    };
    *guess = index + 1;
    Some(index)
}

/// Selects `Default` for a missing field if its type implements it.
///
/// This uses autoref specialization: a method on `Absent<T>` takes precedence over one on
/// `&Absent<T>`.
pub struct Absent<T>(PhantomData<T>);

impl<T> Absent<T> {
    /// Creates the selector for a field of type `T`.
    #[expect(
        clippy::new_without_default,
        reason = "this type only selects the Default impl of T"
    )]
    pub fn new() -> Self {
        Absent(PhantomData)
    }
}

/// The preferred fallback, for types that implement `Default`.
pub trait AbsentDefault<T> {
    /// Returns the type's default value.
    fn fallback(&self) -> Option<T>;
}

impl<T: Default> AbsentDefault<T> for Absent<T> {
    fn fallback(&self) -> Option<T> {
        Some(T::default())
    }
}

/// The fallback for types that do not implement `Default`.
pub trait AbsentNone<T> {
    /// Returns `None`.
    fn fallback(&self) -> Option<T>;
}

impl<T> AbsentNone<T> for &Absent<T> {
    fn fallback(&self) -> Option<T> {
        None
    }
}

/// Returns the value for a field that the sender omitted, or an error if its type has no default.
#[cold]
pub fn missing<'de, T: Decode<'de>>(
    d: &Decoder<'de>,
    fallback: impl FnOnce() -> Option<T>,
    class: &'static str,
    field: &'static str,
) -> Result<T> {
    T::absent().or_else(fallback).ok_or(Error::Missing {
        offset: d.position(),
        class,
        field,
    })
}

/// Returns whether an omitted field gets its value from the struct's `Default`. A sender without a
/// schema omits the fields that are zero or null.
pub fn applies_defaults(d: &Decoder<'_>) -> bool {
    !d.is_schemaless()
}

/// Returns whether the last of several fields with one name is the subclass's
/// (`apache/dubbo-hessian-lite:hessian-lite/.../io/JavaSerializer.java`).
pub fn last_field_wins(d: &Decoder<'_>) -> bool {
    d.dialect() == Some(crate::Dialect::Final)
}

/// Returns the class of the next value. An untyped map stands for the `declared` class.
pub fn class_or_declared<'de>(
    d: &mut Decoder<'de>,
    declared: &'static str,
) -> Result<Option<Cow<'de, str>>> {
    match d.peek_class()? {
        None if d.is_map_next()? => Ok(Some(declared.into())),
        class => Ok(class),
    }
}

/// Returns the error for a null where a struct was expected.
#[cold]
pub fn null(offset: usize, expected: &'static str) -> Error {
    Error::Null { offset, expected }
}

/// Returns the reference number of the next container.
pub fn next_number(e: &Encoder<'_>) -> u32 {
    e.next_reference()
}

/// Writes an enum constant as an object with a `name` field (`EnumSerializer`).
pub fn write_constant(e: &mut Encoder<'_>, typed: &'static Typed, name: &str) {
    if e.marks_exact_types() {
        e.object_dyn(typed.class.name, &["name", crate::ENUM_MARKER]);
        e.str(name);
        return e.null();
    }

    if !e.writes_constant_names() {
        e.object_of(typed);
    }
    e.str(name);
}

/// Reads an enum constant by name.
///
/// A constant with a body has its own class, such as `Color$1`, because
/// `sofa-hessian@3.x:EnumSerializer` uses `getClass`.
pub fn read_constant<'de, T>(
    d: &mut Decoder<'de>,
    typed: &'static Typed,
    constants: &[(&str, T)],
) -> Result<T>
where
    T: Copy,
{
    let offset = d.position();
    let class = typed.class.name;

    let find_constant = |name: &str| {
        let constant = constants.iter().find(|(constant, _)| *constant == name);
        constant
            .map(|(_, value)| *value)
            .ok_or_else(|| Error::Invalid {
                offset,
                wanted: class,
                text: name.into(),
            })
    };

    if let Some(name) = d.read_plain_text()? {
        // A Java name cannot start with a digit, so a number is an ordinal.
        let ordinal = name.parse::<usize>().ok().filter(|_| d.is_schemaless());
        let constant = ordinal.and_then(|ordinal| constants.get(ordinal));
        return constant.map_or_else(|| find_constant(&name), |(_, value)| Ok(*value));
    }

    let Some(head) = d.object_begin()? else {
        return Err(null(offset, class));
    };
    if !accepts_constant(&d.class_name(head), class) {
        return Err(d.other_class(head, class));
    }

    // The object has the constant's name in its field `name`.
    let mut decoded = None;
    for index in 0..d.field_count(head) {
        if d.field_bytes(head, index) != b"name" {
            d.skip()?;
            continue;
        }
        decoded = Some(find_constant(&d.str()?.unwrap_or_default())?);
    }

    d.object_end(head)?;
    decoded.ok_or(Error::Missing {
        offset,
        class,
        field: "name",
    })
}

/// Returns whether `class` is the enum `expected` or the class of one of its constants.
pub fn accepts_constant(class: &str, expected: &str) -> bool {
    class
        .strip_prefix(expected)
        .is_some_and(|rest| rest.is_empty() || rest.starts_with('$'))
}

/// Returns the error for a value that matches no variant of an enum.
#[cold]
pub fn other_class(d: &Decoder<'_>, expected: &'static str, found: Option<String>) -> Error {
    let offset = d.position();
    match (found, d.peek()) {
        (Some(found), _) => Error::Class {
            offset,
            expected,
            found: found.into(),
        },
        (None, Ok(b'N')) => Error::Null { offset, expected },
        (None, Ok(tag)) => Error::Tag {
            offset,
            tag,
            expected,
        },
        (None, Err(error)) => error,
    }
}
