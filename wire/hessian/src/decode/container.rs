//! Incremental decoding of lists and maps.

use std::borrow::Cow;

use super::Decoder;
use super::object::decode_name;
use super::reference::OpenContainer;
use crate::dialect::{Dialect, draft, last, tag};
use crate::error::{Error, Result};

/// State of a list that is being decoded. Returned by [`Decoder::list_begin`].
#[derive(Debug)]
pub struct ListHead<'de> {
    open: OpenContainer,
    class: &'de [u8],
    /// Number of remaining items, if the list declared its length.
    remaining: Option<u32>,
    /// Tag that terminates the list, if it has one.
    end: Option<u8>,
}

/// State of a map that is being decoded. Returned by [`Decoder::map_begin`].
#[derive(Debug)]
pub struct MapHead<'de> {
    open: OpenContainer,
    class: &'de [u8],
    end: u8,
}

impl<'de> ListHead<'de> {
    /// Returns the number of remaining items, or 0 if the list declared no length. The declared
    /// length was checked against the remaining input.
    pub fn len_hint(&self) -> usize {
        self.remaining.unwrap_or(0) as usize
    }

    /// Returns the list's Java class, or an empty string if it has none.
    pub fn class_name(&self) -> Cow<'de, str> {
        decode_name(self.class)
    }

    pub(crate) fn class_bytes(&self) -> &'de [u8] {
        self.class
    }

    pub(crate) fn reference_number(&self) -> u32 {
        self.open.number
    }

    /// Returns an upper bound on the number of remaining items.
    pub(super) fn remaining_max(&self) -> u32 {
        self.remaining.unwrap_or(u32::MAX)
    }

    /// Records that `count` items were read. `count` must not exceed the number of remaining items.
    pub(super) fn consume_items(&mut self, count: u32) {
        if let Some(remaining) = &mut self.remaining {
            *remaining -= count;
        }
    }
}

impl<'de> MapHead<'de> {
    /// Returns the map's Java class, or an empty string if it has none.
    pub fn class_name(&self) -> Cow<'de, str> {
        decode_name(self.class)
    }

    pub(crate) fn class_bytes(&self) -> &'de [u8] {
        self.class
    }

    pub(crate) fn reference_number(&self) -> u32 {
        self.open.number
    }
}

impl<'de> Decoder<'de> {
    /// Starts decoding a list, or returns `None` for null. A back reference is followed, and its
    /// target is decoded again.
    pub fn list_begin(&mut self) -> Result<Option<ListHead<'de>>> {
        let byte = self.read_byte()?;
        if byte == tag::NULL {
            return Ok(None);
        }

        // Fast path for the encoding that a Java client uses for an `ArrayList`.
        if byte == tag::LIST
            && self.dialect == Some(Dialect::Draft)
            && let Some(&[draft::LENGTH_BYTE, length, ..]) = self.input.get(self.position..)
        {
            let offset = self.position - 1;
            self.position += 2;
            let remaining = self.validate_length(i64::from(length))?;
            return Ok(Some(ListHead {
                open: self.enter_container(offset, None)?,
                class: &[],
                remaining: Some(remaining),
                end: Some(draft::END),
            }));
        }

        self.open_container(byte, Self::try_open_list, "a list")
            .map(Some)
    }

    /// Opens the container that starts with `byte`, following a back reference if necessary.
    /// `try_open` parses the container's header.
    #[inline]
    pub(super) fn open_container<H>(
        &mut self,
        byte: u8,
        try_open: impl Fn(&mut Self, u8, Option<usize>) -> Result<Option<H>>,
        expected: &'static str,
    ) -> Result<H> {
        if let Some(head) = try_open(self, byte, None)? {
            return Ok(head);
        }

        if let Some(number) = self.try_read_reference(byte)? {
            let resume = self.follow_reference(number)?;
            let byte = self.read_byte()?;
            if let Some(head) = try_open(self, byte, Some(resume))? {
                return Ok(head);
            }
        }

        Err(self.unexpected_tag(expected))
    }

    /// Parses a list header if `byte` is a list tag.
    pub(crate) fn try_open_list(
        &mut self,
        byte: u8,
        resume: Option<usize>,
    ) -> Result<Option<ListHead<'de>>> {
        let offset = self.position - 1;
        let dialect = match byte {
            tag::LIST
            | last::LIST_VARIABLE
            | last::LIST_VARIABLE_UNTYPED
            | last::LIST_FIXED_UNTYPED
            | 0x70..=0x7f => self.resolve_dialect(byte),
            _ => return Ok(None),
        };

        // A list has a class unless it is untyped, and either a length or an end marker. The
        // draft's general form can have both.
        let (class, remaining, end) = match (dialect, byte) {
            (Dialect::Draft, tag::LIST) => {
                let class = self.read_draft_type()?;
                (class, self.read_draft_length()?, Some(draft::END))
            }
            (Dialect::Draft, draft::LIST_KNOWN) => {
                let class = self.read_type_reference()?;
                (class, Some(self.read_length()?), None)
            }
            (Dialect::Draft, _) => return Ok(None),
            (Dialect::Final, last::LIST_VARIABLE) => {
                (self.read_final_type()?, None, Some(last::END))
            }
            (Dialect::Final, last::LIST_VARIABLE_UNTYPED) => (&[][..], None, Some(last::END)),
            (Dialect::Final, tag::LIST) => {
                let class = self.read_final_type()?;
                (class, Some(self.read_length()?), None)
            }
            (Dialect::Final, last::LIST_FIXED_UNTYPED) => {
                (&[][..], Some(self.read_length()?), None)
            }
            // The tag holds a length of up to 7: from 0x70 with a class, and from 0x78 without.
            (Dialect::Final, 0x70..=0x77) => {
                let class = self.read_final_type()?;
                (
                    class,
                    Some(self.validate_length(i64::from(byte) - 0x70)?),
                    None,
                )
            }
            (Dialect::Final, _) => (
                &[][..],
                Some(self.validate_length(i64::from(byte) - 0x78)?),
                None,
            ),
        };

        let open = self.enter_container(offset, resume)?;
        Ok(Some(ListHead {
            open,
            class,
            remaining,
            end,
        }))
    }

    /// Returns whether another item follows. If not, consumes the end of the list.
    #[inline]
    pub fn list_more(&mut self, head: &mut ListHead<'de>) -> Result<bool> {
        match &mut head.remaining {
            Some(0) => {
                if let Some(end) = head.end
                    && self.read_byte()? != end
                {
                    return Err(self.unexpected_tag("the end of a list"));
                }
            }
            Some(remaining) => {
                *remaining -= 1;
                self.charge_elements(1)?;
                return Ok(true);
            }
            None if head.end != Some(self.peek()?) => {
                self.charge_elements(1)?;
                return Ok(true);
            }
            None => self.position += 1,
        }
        self.leave_container(head.open);
        Ok(false)
    }

    /// Starts decoding a map, or returns `None` for null. A back reference is followed, and its
    /// target is decoded again.
    pub fn map_begin(&mut self) -> Result<Option<MapHead<'de>>> {
        let byte = self.read_byte()?;
        if byte == tag::NULL {
            return Ok(None);
        }
        self.open_container(byte, Self::try_open_map, "a map")
            .map(Some)
    }

    /// Parses a map header if `byte` is a map tag.
    pub(crate) fn try_open_map(
        &mut self,
        byte: u8,
        resume: Option<usize>,
    ) -> Result<Option<MapHead<'de>>> {
        let offset = self.position - 1;
        if !matches!(byte, tag::MAP | last::MAP_UNTYPED) {
            return Ok(None);
        }

        let (class, end) = match (self.resolve_dialect(byte), byte) {
            (Dialect::Draft, tag::MAP) => (self.read_map_class()?, draft::END),
            (Dialect::Final, tag::MAP) => (self.read_map_class()?, last::END),
            (Dialect::Final, last::MAP_UNTYPED) => (&[][..], last::END),
            _ => return Ok(None),
        };

        let open = self.enter_container(offset, resume)?;
        Ok(Some(MapHead { open, class, end }))
    }

    /// Reads the class name that follows a map's tag.
    pub(super) fn read_map_class(&mut self) -> Result<&'de [u8]> {
        match self.resolve_dialect(tag::MAP) {
            Dialect::Draft => self.read_draft_type(),
            Dialect::Final => self.read_final_type(),
        }
    }

    /// Returns whether another entry follows. If not, consumes the end of the map.
    #[inline]
    pub fn map_more(&mut self, head: &mut MapHead<'de>) -> Result<bool> {
        if self.peek()? != head.end {
            self.charge_elements(2)?;
            return Ok(true);
        }
        self.position += 1;
        self.leave_container(head.open);
        Ok(false)
    }

    /// Reads the draft dialect's optional type: `t` and a name, or a type reference
    /// (`sofa-hessian@3.x:Hessian2Input.readType`).
    fn read_draft_type(&mut self) -> Result<&'de [u8]> {
        match self.peek()? {
            draft::TYPE => {
                self.position += 1;
                let units = u16::from_be_bytes(self.read_array()?);
                self.read_type_name(usize::from(units))
            }
            draft::TYPE_REF => {
                self.position += 1;
                self.read_type_reference()
            }
            _ => Ok(&[]),
        }
    }

    /// Reads a type in the final dialect: a string on first use, and an index afterwards.
    fn read_final_type(&mut self) -> Result<&'de [u8]> {
        let byte = self.read_byte()?;
        match self.try_read_string_head(byte)? {
            Some((_, true)) => Err(Error::Name {
                offset: self.position,
            }),
            Some((units, false)) => self.read_type_name(units),
            None => {
                self.position -= 1;
                self.read_type_reference()
            }
        }
    }

    fn read_type_name(&mut self, units: usize) -> Result<&'de [u8]> {
        let name = self.read_name(units)?;
        self.check_denied(name)?;
        if self.replay_depth == 0 {
            self.types.push(name);
        }
        Ok(name)
    }

    fn read_type_reference(&mut self) -> Result<&'de [u8]> {
        let offset = self.position;
        let index = self.int()?;

        match usize::try_from(index)
            .ok()
            .and_then(|index| self.types.get(index))
        {
            Some(name) => Ok(name),
            None => Err(Error::TypeIndex {
                offset,
                index: i64::from(index),
                count: self.types.len(),
            }),
        }
    }

    /// Reads the draft dialect's optional length: `n` and one byte, or `l` and four bytes
    /// (`Hessian2Input.readLength`).
    fn read_draft_length(&mut self) -> Result<Option<u32>> {
        let length = match self.peek()? {
            draft::LENGTH_BYTE => {
                self.position += 1;
                i64::from(self.read_byte()?)
            }
            draft::LENGTH_INT => {
                self.position += 1;
                i64::from(i32::from_be_bytes(self.read_array()?))
            }
            _ => return Ok(None),
        };
        self.validate_length(length).map(Some)
    }

    fn read_length(&mut self) -> Result<u32> {
        let length = self.int()?;
        self.validate_length(i64::from(length))
    }

    /// Validates a length against the remaining input. Every item takes at least one byte.
    fn validate_length(&self, length: i64) -> Result<u32> {
        match u32::try_from(length) {
            Ok(length) if length as usize <= self.remaining_bytes() => Ok(length),
            _ => Err(Error::Length {
                offset: self.position,
                length,
                left: self.remaining_bytes(),
            }),
        }
    }
}
