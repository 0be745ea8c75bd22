//! Decoding of class definitions and objects.

use std::borrow::Cow;

use super::Decoder;
use super::container::MapHead;
use super::reference::OpenContainer;
use crate::class::Typed;
use crate::dialect::{Dialect, draft, last, tag};
use crate::error::{Error, Result};
use crate::words::is_ascii;

/// Maximum length of a name in UTF-16 units, which is the size of one string chunk.
const NAME_UNITS_MAX: usize = 0x8000;

/// A decoded class definition.
#[derive(Clone, Copy)]
pub(super) struct ClassSlot<'de> {
    name: &'de [u8],
    /// The compile-time class whose definition matches this one byte for byte, if any.
    static_class: Option<&'static Typed>,
    /// Index of the first field name in `Decoder::fields`. Unused for a known class.
    first_field: u32,
    field_count: u32,
}

impl ClassSlot<'_> {
    fn from_static_class(typed: &'static Typed) -> Self {
        let field_count = typed.class.fields.len() as u32;
        ClassSlot {
            name: typed.class.name.as_bytes(),
            static_class: Some(typed),
            first_field: 0,
            field_count,
        }
    }
}

/// State of an object that is being decoded. Returned by [`Decoder::object_begin`].
#[derive(Clone, Copy, Debug)]
pub struct ObjectHead {
    open: OpenContainer,
    class: u32,
    fields: u32,
}

impl ObjectHead {
    pub(crate) fn reference_number(&self) -> u32 {
        self.open.number
    }

    pub(crate) fn class_index(&self) -> usize {
        self.class as usize
    }
}

/// The wire representation found where an object was expected.
#[doc(hidden)]
#[derive(Debug)]
pub enum Found<'de> {
    /// An object, and whether its class definition matches the expected one exactly.
    Object(ObjectHead, bool),
    /// A map whose keys are field names.
    Map(MapHead<'de>),
}

/// The field names of a class, from a compile-time constant or from the input.
#[derive(Clone, Copy)]
pub(crate) enum FieldNames<'n, 'de> {
    Known(&'static [&'static str]),
    Read(&'n [&'de [u8]]),
}

/// Converts a name to a string. Names are validated during decoding, so they have no lone
/// surrogates.
pub(crate) fn decode_name(name: &[u8]) -> Cow<'_, str> {
    match std::str::from_utf8(name) {
        Ok(text) => Cow::Borrowed(text),
        Err(_) => {
            let mut units = Vec::new();
            let run = super::text::StringChunk::from_name(name);
            // The name was validated during decoding.
            let _ = run.append_utf16(&mut units);
            Cow::Owned(String::from_utf16_lossy(&units))
        }
    }
}

impl<'de> Decoder<'de> {
    /// Starts decoding an object, or returns `None` for null.
    ///
    /// Consumes any preceding class definitions and the object's tag. A back reference is followed,
    /// and its target is decoded again. The caller then reads the fields in the order of the class
    /// definition.
    pub fn object_begin(&mut self) -> Result<Option<ObjectHead>> {
        self.begin_object_with_hint(None)
    }

    /// Like [`object_begin`](Self::object_begin), for a class known at compile time.
    ///
    /// The flag is `true` if the sender's class definition matches `typed` exactly, so that the
    /// declared fields follow in the declared order. An object of another class is an error.
    #[inline]
    pub fn object_of(&mut self, typed: &'static Typed) -> Result<Option<(ObjectHead, bool)>> {
        self.try_consume_definition(typed);
        match self.try_open_known_object(typed)? {
            Some(head) => Ok(Some((head, true))),
            None => self.object_of_slow_path(typed),
        }
    }

    /// Like [`object_of`](Self::object_of), but also accepts a map that is untyped or has that
    /// class, as Java does.
    #[doc(hidden)]
    #[inline]
    pub fn object_or_map(&mut self, typed: &'static Typed) -> Result<Option<Found<'de>>> {
        self.try_consume_definition(typed);
        match self.try_open_known_object(typed)? {
            // The exact path does not name the field of an error.
            Some(head) => Ok(Some(Found::Object(head, !self.accepts_plain))),
            None => self.object_or_map_slow_path(typed),
        }
    }

    fn object_or_map_slow_path(&mut self, typed: &'static Typed) -> Result<Option<Found<'de>>> {
        if !self.is_map_next()? {
            let object = self.object_of_slow_path(typed)?;
            let may_be_exact = !self.accepts_plain;
            return Ok(object.map(|(head, exact)| Found::Object(head, exact && may_be_exact)));
        }

        let Some(head) = self.map_begin()? else {
            return Ok(None);
        };
        let class = head.class_bytes();
        if class.is_empty() || class == typed.class.name.as_bytes() {
            return Ok(Some(Found::Map(head)));
        }

        Err(Error::Class {
            offset: self.position,
            expected: typed.class.name,
            found: decode_name(class).into(),
        })
    }

    /// Returns whether the next value is a map or a back reference to one.
    pub(crate) fn is_map_next(&mut self) -> Result<bool> {
        let start = self.position;
        let byte = self.read_byte()?;
        let target = self.try_read_reference(byte)?;
        self.position = start;
        let target = target.map_or(start, |number| self.container_offset(number));
        Ok(match self.input[target] {
            tag::MAP => true,
            last::MAP_UNTYPED => self.dialect != Some(Dialect::Draft),
            _ => false,
        })
    }

    fn object_of_slow_path(&mut self, typed: &'static Typed) -> Result<Option<(ObjectHead, bool)>> {
        let Some(head) = self.begin_object_with_hint(Some(typed))? else {
            return Ok(None);
        };
        let slot = &self.classes[head.class as usize];
        if slot
            .static_class
            .is_some_and(|static_class| std::ptr::eq(static_class, typed))
        {
            return Ok(Some((head, true)));
        }
        if slot.name == typed.class.name.as_bytes() {
            return Ok(Some((head, false)));
        }
        Err(self.other_class(head, typed.class.name))
    }

    /// Consumes the next class definition if it matches `typed` byte for byte.
    #[inline]
    fn try_consume_definition(&mut self, typed: &'static Typed) {
        let Some(remaining) = self.input.get(self.position..) else {
            return;
        };

        let bytes = match (self.dialect, remaining.first()) {
            (Some(Dialect::Draft), _) | (None, Some(&draft::CLASS)) => typed.draft,
            (Some(Dialect::Final), _) | (None, Some(&last::CLASS)) => typed.last,
            (None, _) => return,
        };

        // A replay must not register the class again, and a deny list must see its name.
        let can_use_fast_path = self.replay_depth == 0 && self.denied.is_none();
        if can_use_fast_path && remaining.starts_with(bytes) {
            self.position += 1;
            self.resolve_dialect(bytes[0]);
            self.position += bytes.len() - 1;
            self.classes.push(ClassSlot::from_static_class(typed));
        }
    }

    /// Fast path that opens the next object if its class is `typed` and has a one-byte class index.
    #[inline]
    fn try_open_known_object(&mut self, typed: &'static Typed) -> Result<Option<ObjectHead>> {
        let offset = self.position;
        let (class, len) = match (self.dialect, self.input.get(offset..)) {
            (Some(Dialect::Draft), Some(&[draft::OBJECT, class @ 0x90..=0xbf, ..])) => {
                (class - 0x90, 2)
            }
            (Some(Dialect::Final), Some(&[class @ 0x60..=0x6f, ..])) => (class - 0x60, 1),
            _ => return Ok(None),
        };

        match self.classes.get(usize::from(class)) {
            Some(slot)
                if slot
                    .static_class
                    .is_some_and(|static_class| std::ptr::eq(static_class, typed)) => {}
            _ => return Ok(None),
        }

        self.position += len;
        let fields = typed.class.fields.len() as u32;
        self.charge_elements(1 + fields as usize)?;
        let open = self.enter_container(offset, None)?;
        Ok(Some(ObjectHead {
            open,
            class: u32::from(class),
            fields,
        }))
    }

    /// Like [`object_of`](Self::object_of), for a class that has a different name in each dialect.
    pub(crate) fn object_of_either_class(
        &mut self,
        draft: &'static Typed,
        last: &'static Typed,
    ) -> Result<Option<(ObjectHead, bool)>> {
        let typed = if self.dialect == Some(Dialect::Final) {
            last
        } else {
            draft
        };

        self.try_consume_definition(typed);
        if let Some(head) = self.try_open_known_object(typed)? {
            return Ok(Some((head, true)));
        }

        let Some(head) = self.begin_object_with_hint(Some(typed))? else {
            return Ok(None);
        };

        let slot = &self.classes[head.class as usize];
        if let Some(static_class) = slot.static_class
            && (std::ptr::eq(static_class, draft) || std::ptr::eq(static_class, last))
        {
            return Ok(Some((head, true)));
        }

        let expected = [draft, last].map(|typed| typed.class.name.as_bytes());
        if expected.contains(&slot.name) {
            return Ok(Some((head, false)));
        }
        Err(self.other_class(head, draft.class.name))
    }

    /// Returns the error for an object of an unexpected class.
    #[doc(hidden)]
    #[cold]
    pub fn other_class(&self, head: ObjectHead, expected: &'static str) -> Error {
        Error::Class {
            offset: self.position,
            expected,
            found: self.class_name(head).into(),
        }
    }

    fn begin_object_with_hint(
        &mut self,
        typed: Option<&'static Typed>,
    ) -> Result<Option<ObjectHead>> {
        loop {
            let byte = self.read_byte()?;
            if byte == tag::NULL {
                return Ok(None);
            }
            if self.is_definition_tag(byte) {
                self.read_class_definition(typed)?;
                continue;
            }
            return self
                .open_container(byte, Self::try_open_object, "an object")
                .map(Some);
        }
    }

    /// Returns whether `byte`, which was just consumed, starts a class definition.
    #[inline]
    pub(crate) fn is_definition_tag(&mut self, byte: u8) -> bool {
        matches!(byte, draft::CLASS | last::CLASS)
            && matches!(
                (self.resolve_dialect(byte), byte),
                (Dialect::Draft, draft::CLASS) | (Dialect::Final, last::CLASS)
            )
    }

    /// Opens an object if `byte` is an object tag.
    pub(crate) fn try_open_object(
        &mut self,
        byte: u8,
        resume: Option<usize>,
    ) -> Result<Option<ObjectHead>> {
        let offset = self.position - 1;
        let Some(class) = self.try_read_class_index(byte)? else {
            return Ok(None);
        };

        let fields = self.classes[class as usize].field_count;
        self.charge_elements(1 + fields as usize)?;
        let open = self.enter_container(offset, resume)?;
        Ok(Some(ObjectHead {
            open,
            class,
            fields,
        }))
    }

    /// Reads the class index if `byte` is an object tag.
    #[inline]
    fn try_read_class_index(&mut self, byte: u8) -> Result<Option<u32>> {
        let offset = self.position - 1;
        if !matches!(byte, 0x60..=0x6f | last::OBJECT) {
            return Ok(None);
        }

        let index = match (self.resolve_dialect(byte), byte) {
            (Dialect::Draft, draft::OBJECT) | (Dialect::Final, last::OBJECT) => {
                i64::from(self.int()?)
            }
            (Dialect::Final, 0x60..=0x6f) => i64::from(byte) - 0x60,
            _ => return Ok(None),
        };

        match u32::try_from(index) {
            Ok(class) if (class as usize) < self.classes.len() => Ok(Some(class)),
            _ => Err(Error::ClassIndex {
                offset,
                index,
                count: self.classes.len(),
            }),
        }
    }

    /// Consumes any class definitions at the current position.
    pub(crate) fn read_class_definitions(&mut self) -> Result<()> {
        loop {
            let byte = self.read_byte()?;
            if !self.is_definition_tag(byte) {
                self.position -= 1;
                return Ok(());
            }
            self.read_class_definition(None)?;
        }
    }

    /// Reads a class definition whose tag was just consumed.
    pub(crate) fn read_class_definition(&mut self, typed: Option<&'static Typed>) -> Result<()> {
        // Fast path: the definition is byte for byte that of the expected type.
        if let Some(typed) = typed {
            let bytes = if self.dialect == Some(Dialect::Draft) {
                typed.draft
            } else {
                typed.last
            };
            let start = self.position - 1;
            if self.input[start..].starts_with(bytes) {
                self.position = start + bytes.len();
                self.check_denied(typed.class.name.as_bytes())?;
                self.add_class(ClassSlot::from_static_class(typed));
                return Ok(());
            }
        }

        // The draft writes the name as an integer length and bare characters.
        let name = if self.dialect == Some(Dialect::Draft) {
            let offset = self.position;
            let units = self.int()?;
            let remaining = self.remaining_bytes();
            let length = Error::Length {
                offset,
                length: i64::from(units),
                left: remaining,
            };
            let units = usize::try_from(units).map_err(|_| length)?;
            self.read_name(units)?
        } else {
            self.read_name_string()?
        };
        self.check_denied(name)?;

        // Each field name takes at least one byte, which bounds their number.
        let offset = self.position;
        let count = self.int()?;
        let remaining = self.remaining_bytes();
        let field_count = match u32::try_from(count) {
            Ok(count) if count as usize <= remaining => count,
            _ => {
                return Err(Error::Length {
                    offset,
                    length: i64::from(count),
                    left: remaining,
                });
            }
        };

        let first_field = self.fields.len() as u32;
        let mut fields_left = field_count;
        loop {
            // Read runs of short names in bulk, and any other name on its own.
            fields_left -= self.read_short_field_names(fields_left);
            if fields_left == 0 {
                break;
            }
            let field = self.read_name_string()?;
            // A definition that is read again through a reference is already stored.
            if self.replay_depth == 0 {
                self.fields.push(field);
            }
            fields_left -= 1;
        }

        self.add_class(ClassSlot {
            name,
            static_class: None,
            first_field,
            field_count,
        });
        Ok(())
    }

    fn add_class(&mut self, class: ClassSlot<'de>) {
        // When following a back reference, the class is already registered.
        if self.replay_depth == 0 {
            self.classes.push(class);
        }
    }

    /// Fast path that reads up to `max` field names of at most 31 ASCII characters each. Returns
    /// the number read.
    fn read_short_field_names(&mut self, max: u32) -> u32 {
        let mut remaining = self.input.get(self.position..).unwrap_or_default();
        let remaining_before = remaining.len();
        let mut count = 0;

        let names = std::iter::from_fn(|| {
            let (&len @ 0..=0x1f, rest) = remaining.split_first()? else {
                return None;
            };
            let (name, rest) = rest.split_at_checked(usize::from(len))?;
            if count == max || !is_ascii(name) {
                return None;
            }
            remaining = rest;
            count += 1;
            Some(name)
        });

        if self.replay_depth == 0 {
            self.fields.extend(names);
        } else {
            names.for_each(drop);
        }

        self.position += remaining_before - remaining.len();
        count
    }

    /// Reads a name that is encoded as a single-chunk string.
    fn read_name_string(&mut self) -> Result<&'de [u8]> {
        let byte = self.read_byte()?;
        match self.try_read_string_head(byte)? {
            Some((units, false)) => self.read_name(units),
            Some((_, true)) => Err(Error::Name {
                offset: self.position - 1,
            }),
            None => Err(self.unexpected_tag("a name")),
        }
    }

    /// Reads the bytes of a name, which must be UTF-8 or CESU-8 without lone surrogates.
    pub(super) fn read_name(&mut self, units: usize) -> Result<&'de [u8]> {
        let offset = self.position;
        if units > NAME_UNITS_MAX && units <= self.remaining_bytes() {
            return Err(Error::Name { offset });
        }
        let run = self.read_string_chunk(units)?;
        if run.bytes.len() != units {
            run.check_name(offset)?;
            self.surrogate_names |= run.surrogates;
        }
        Ok(run.bytes)
    }

    /// Rejects a class name that is on the deny list.
    pub(super) fn check_denied(&self, name: &[u8]) -> Result<()> {
        match self.denied {
            Some(list) => self.check_deny_list(list, name),
            None => Ok(()),
        }
    }

    #[cold]
    fn check_deny_list(&self, list: &super::DenyList, name: &[u8]) -> Result<()> {
        let class = decode_name(name);
        if list.denies(&class) {
            return Err(Error::Denied {
                offset: self.position,
                class: class.into(),
            });
        }
        Ok(())
    }

    /// Returns the Java class name of an object.
    pub fn class_name(&self, head: ObjectHead) -> Cow<'de, str> {
        decode_name(self.classes[head.class as usize].name)
    }

    /// Returns the number of fields of an object.
    #[inline]
    pub fn field_count(&self, head: ObjectHead) -> usize {
        head.fields as usize
    }

    /// Returns the name of field `index` of an object.
    pub fn field_name(&self, head: ObjectHead, index: usize) -> Cow<'de, str> {
        decode_name(self.field_bytes(head, index))
    }

    /// Returns the name of field `index` of an object as raw bytes.
    #[inline]
    pub fn field_bytes(&self, head: ObjectHead, index: usize) -> &'de [u8] {
        let slot = &self.classes[head.class as usize];
        match slot.static_class {
            Some(static_class) => static_class.class.fields[index].as_bytes(),
            None => self.fields[slot.first_field as usize + index],
        }
    }

    /// Returns the name and the field names of class `index`.
    pub(crate) fn class_definition(&self, index: usize) -> (&'de [u8], FieldNames<'_, 'de>) {
        let slot = &self.classes[index];
        let names = match slot.static_class {
            Some(static_class) => FieldNames::Known(static_class.class.fields),
            None => {
                let first = slot.first_field as usize;
                FieldNames::Read(&self.fields[first..first + slot.field_count as usize])
            }
        };
        (slot.name, names)
    }

    /// Finishes an object after all its fields have been read.
    #[inline]
    pub fn object_end(&mut self, head: ObjectHead) -> Result<()> {
        self.leave_container(head.open);
        Ok(())
    }

    /// Returns the class of the next object or map without consuming the value. Follows a back
    /// reference.
    ///
    /// Returns `None` for null, an untyped map or any other kind of value.
    pub fn peek_class(&mut self) -> Result<Option<Cow<'de, str>>> {
        self.read_class_definitions()?;
        let start = self.position;
        let byte = self.read_byte()?;

        let class = match self.try_read_reference(byte)? {
            Some(number) => {
                self.position = self.container_offset(number);
                let byte = self.read_byte()?;
                self.try_read_class_name(byte)?
            }
            None => self.try_read_class_name(byte)?,
        };

        self.position = start;
        Ok(class.map(decode_name))
    }

    /// Returns the class name of the object or map that starts with `byte`, if it has one.
    fn try_read_class_name(&mut self, byte: u8) -> Result<Option<&'de [u8]>> {
        if byte == tag::MAP {
            // Do not register the type name yet. That happens when the map is decoded.
            let types = self.types.len();
            let class = self.read_map_class()?;
            self.types.truncate(types);
            return Ok(Some(class).filter(|class| !class.is_empty()));
        }
        let class = self.try_read_class_index(byte)?;
        Ok(class.map(|class| self.classes[class as usize].name))
    }
}
