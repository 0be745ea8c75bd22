//! Encoding of lists, maps, class definitions, objects and back references.

use super::{ClassSlot, Encoder, LINEAR_SEARCH_MAX, OutputRange};
use crate::class::{Class, Typed};
use crate::dialect::{draft, last, tag};
use crate::encode::text::utf16_len;

impl Encoder<'_> {
    /// Starts a list of `len` items. Write the items, then call [`list_end`](Self::list_end).
    ///
    /// `class` is `None` for `java.util.ArrayList`, and a name such as `[int` for a Java array.
    pub fn list_begin(&mut self, class: Option<&str>, len: usize) {
        self.next_reference += 1;
        // Treat an empty name as untyped. Java's draft encoder omits it, and the final one rejects
        // it.
        let class = class.filter(|name| !name.is_empty());
        let len = i32::try_from(len).expect("a list cannot have more than 2^31 items");
        let needs_end_tag = if self.is_draft() {
            self.write_draft_list_head(class, len)
        } else {
            self.write_final_list_head(class, len)
        };
        self.lists.push(needs_end_tag);
    }

    /// Writes a draft list header, and returns whether the list needs the end tag `z`. A list of a
    /// previously written type does not (`sofa-hessian@3.x:Hessian2Output.writeListBegin`).
    fn write_draft_list_head(&mut self, class: Option<&str>, len: i32) -> bool {
        if let Some(name) = class {
            if let Some(index) = self.find_type_index(name) {
                self.out.push(draft::LIST_KNOWN);
                self.int(index);
                self.int(len);
                return false;
            }
            self.out.push(tag::LIST);
            self.write_draft_type(name);
        } else {
            self.out.push(tag::LIST);
        }

        match u8::try_from(len) {
            Ok(len) => self.out.extend_from_slice(&[draft::LENGTH_BYTE, len]),
            Err(_) => {
                self.out.push(draft::LENGTH_INT);
                self.out.extend_from_slice(&len.to_be_bytes());
            }
        }
        true
    }

    fn write_final_list_head(&mut self, class: Option<&str>, len: i32) -> bool {
        match (class, len) {
            (Some(name), 0..=7) => {
                self.out.push(0x70 + len as u8);
                self.write_final_type(name);
            }
            (Some(name), _) => {
                self.out.push(tag::LIST);
                self.write_final_type(name);
                self.int(len);
            }
            (None, 0..=7) => self.out.push(0x78 + len as u8),
            (None, _) => {
                self.out.push(last::LIST_FIXED_UNTYPED);
                self.int(len);
            }
        }
        false
    }

    /// Ends the innermost open list.
    pub fn list_end(&mut self) {
        // The length is always known, so only draft lists can need an end tag.
        if self.lists.pop().expect("list_end without list_begin") {
            self.out.push(draft::END);
        }
    }

    /// Starts a map. Write alternating keys and values, then call `map_end`. `class` is `None` for
    /// `java.util.HashMap`.
    pub fn map_begin(&mut self, class: Option<&str>) {
        self.next_reference += 1;
        match class.filter(|name| !name.is_empty()) {
            Some(name) if self.is_draft() => {
                self.out.push(tag::MAP);
                self.write_draft_type(name);
            }
            Some(name) => {
                self.out.push(tag::MAP);
                self.write_final_type(name);
            }
            None if self.is_draft() => self.out.push(tag::MAP),
            None => self.out.push(last::MAP_UNTYPED),
        }
    }

    /// Ends a map.
    pub fn map_end(&mut self) {
        self.out.push(if self.is_draft() {
            draft::END
        } else {
            last::END
        });
    }

    /// Starts an object, writing its class definition on first use. The caller then writes the
    /// fields in class order.
    pub fn object(&mut self, class: &'static Class) {
        let existing_index = self
            .classes
            .iter()
            .position(|slot| slot.class.is_some_and(|c| std::ptr::eq(c, class)));
        let index = existing_index.unwrap_or_else(|| {
            let start = self.write_definition_head(class.name, class.fields.len());
            class.fields.iter().for_each(|field| self.str(field));
            self.register_definition(Some(class), start)
        });
        self.write_object_tag(index);
    }

    /// Like [`object`](Self::object), for a class with a precomputed definition.
    #[inline]
    pub fn object_of(&mut self, typed: &'static Typed) {
        let class = &typed.class;
        let index = match self
            .classes
            .iter()
            .position(|slot| slot.class.is_some_and(|c| std::ptr::eq(c, class)))
        {
            Some(index) => index,
            None => {
                let start = self.out.len();
                self.out.extend_from_slice(if self.is_draft() {
                    typed.draft
                } else {
                    typed.last
                });
                self.register_definition(Some(class), start)
            }
        };

        self.write_object_tag(index);
    }

    /// Like [`object`](Self::object), for a class that is known only at run time.
    pub fn object_dyn(&mut self, name: &str, fields: &[&str]) {
        let index = self.define_class(name.as_bytes(), fields.iter().map(|field| field.as_bytes()));
        self.write_object_tag(index);
    }

    /// Returns the index of a class, writing its definition on first use. The names must be UTF-8.
    pub(crate) fn define_class<'n>(
        &mut self,
        name: &[u8],
        fields: impl ExactSizeIterator<Item = &'n [u8]>,
    ) -> usize {
        let start = self.write_definition_head(name_as_str(name), fields.len());

        for field in fields {
            if field.len() <= 0x1f && field.is_ascii() {
                self.out.push(field.len() as u8);
                self.out.extend_from_slice(field);
            } else {
                self.str(name_as_str(field));
            }
        }

        self.register_definition(None, start)
    }

    /// Writes the tag of an object of the previously defined class `index`.
    pub(crate) fn write_object_tag(&mut self, index: usize) {
        self.next_reference += 1;
        if self.is_draft() {
            self.out.push(draft::OBJECT);
        } else if index <= 0x0f {
            return self.out.push(0x60 + index as u8);
        } else {
            self.out.push(last::OBJECT);
        }
        self.int(index as i32);
    }

    fn write_definition_head(&mut self, name: &str, field_count: usize) -> usize {
        let start = self.out.len();

        if self.is_draft() {
            // The draft writes the class name as an int length followed by a single chunk.
            let units = utf16_len(name);
            self.out.push(draft::CLASS);
            self.int(units as i32);
            self.write_cesu8(name, units);
        } else {
            self.out.push(last::CLASS);
            self.str(name);
        }

        self.int(field_count as i32);
        start
    }

    /// Returns the index of the class whose definition was just written at `start`. Removes that
    /// definition again if it is a duplicate.
    ///
    /// Java looks classes up by name only. Comparing the bytes also distinguishes two classes with
    /// the same name and different fields. That can occur only in re-encoded data.
    fn register_definition(&mut self, class: Option<&'static Class>, start: usize) -> usize {
        let definition = OutputRange {
            start,
            end: self.out.len(),
        };

        // The first classes are searched linearly, and any further ones through a map.
        let definition_bytes = &self.out[start..];
        let is_same = |slot: &ClassSlot| {
            self.out[slot.definition.start..slot.definition.end] == *definition_bytes
        };
        let mut existing_index = self
            .classes
            .iter()
            .take(LINEAR_SEARCH_MAX)
            .position(is_same);
        if existing_index.is_none()
            && let Some(rare) = &self.rare
        {
            existing_index = rare
                .class_numbers
                .get(definition_bytes)
                .map(|&index| index as usize);
        }

        if let Some(index) = existing_index {
            self.out.truncate(start);
            return index;
        }

        let index = self.classes.len();
        if index >= LINEAR_SEARCH_MAX {
            let definition_bytes = Box::from(definition_bytes);
            self.rare_state_mut()
                .class_numbers
                .insert(definition_bytes, index as u32);
        }

        self.classes.push(ClassSlot { class, definition });
        index
    }

    /// Writes a back reference to container `number` of this body.
    pub(crate) fn write_reference(&mut self, number: u32) {
        let [b3, b2, b1, b0] = number.to_be_bytes();
        if !self.is_draft() {
            self.out.push(last::REF);
            return self.int(number as i32);
        }

        match number {
            0..=0xff => self.out.extend_from_slice(&[draft::REF_BYTE, b0]),
            0x100..=0xffff => self.out.extend_from_slice(&[draft::REF_SHORT, b1, b0]),
            _ => self
                .out
                .extend_from_slice(&[draft::REF_INT, b3, b2, b1, b0]),
        }
    }

    /// Returns the reference number of the next list, map or object.
    pub(crate) fn next_reference(&self) -> u32 {
        self.next_reference
    }

    fn find_type_index(&self, name: &str) -> Option<i32> {
        let is_same = |span: &OutputRange| self.out[span.start..span.end] == *name.as_bytes();
        let existing_index = self.types.iter().take(LINEAR_SEARCH_MAX).position(is_same);
        let find_in_map = || {
            self.rare
                .as_ref()?
                .type_numbers
                .get(name.as_bytes())
                .map(|&index| index as usize)
        };
        existing_index
            .or_else(find_in_map)
            .map(|index| index as i32)
    }

    fn write_draft_type(&mut self, name: &str) {
        if let Some(index) = self.find_type_index(name) {
            self.out.push(draft::TYPE_REF);
            return self.int(index);
        }
        let units = utf16_len(name);
        let length =
            u16::try_from(units).expect("a Java type name cannot exceed 65,535 UTF-16 units");
        self.out.push(draft::TYPE);
        self.out.extend_from_slice(&length.to_be_bytes());
        self.write_new_type_name(name, units);
    }

    fn write_final_type(&mut self, name: &str) {
        if let Some(index) = self.find_type_index(name) {
            return self.int(index);
        }
        let units = utf16_len(name);
        self.write_string_head(units);
        self.write_new_type_name(name, units);
    }

    fn write_new_type_name(&mut self, name: &str, units: usize) {
        let start = self.out.len();
        self.write_cesu8(name, units);
        if self.types.len() >= LINEAR_SEARCH_MAX {
            let name = self.out[start..].into();
            let index = self.types.len() as u32;
            self.rare_state_mut().type_numbers.insert(name, index);
        }
        self.types.push(OutputRange {
            start,
            end: self.out.len(),
        });
    }
}

/// Converts a name to a string. Callers pass only valid UTF-8.
fn name_as_str(name: &[u8]) -> &str {
    std::str::from_utf8(name).unwrap_or_default()
}
