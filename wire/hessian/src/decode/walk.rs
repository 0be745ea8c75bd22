//! Non-recursive traversal of containers, used to skip or decode values of any type.

use super::Decoder;
use super::container::{ListHead, MapHead};
use super::object::ObjectHead;
use crate::dialect::{last, tag};
use crate::error::Result;

/// Traversal state of an open container.
pub(crate) enum Traversal<'de> {
    /// An object, with the number of remaining fields.
    Object {
        head: ObjectHead,
        left: u32,
    },
    List(ListHead<'de>),
    /// A map. `value` is true if a value comes next, and false if a key does.
    Map {
        head: MapHead<'de>,
        value: bool,
    },
}

impl Traversal<'_> {
    pub(crate) fn reference_number(&self) -> u32 {
        match self {
            Traversal::Object { head, .. } => head.reference_number(),
            Traversal::List(head) => head.reference_number(),
            Traversal::Map { head, .. } => head.reference_number(),
        }
    }
}

impl<'de> Decoder<'de> {
    /// Opens a container if `byte` is a container tag.
    pub(crate) fn try_begin_traversal(
        &mut self,
        byte: u8,
        resume: Option<usize>,
    ) -> Result<Option<Traversal<'de>>> {
        match byte {
            tag::MAP | last::MAP_UNTYPED => {
                let head = self.try_open_map(byte, resume)?;
                Ok(head.map(|head| Traversal::Map { head, value: false }))
            }
            0x60..=0x6f | last::OBJECT => match self.try_open_object(byte, resume)? {
                Some(head) => {
                    let left = self.field_count(head) as u32;
                    Ok(Some(Traversal::Object { head, left }))
                }
                None => Ok(None),
            },
            _ => Ok(self.try_open_list(byte, resume)?.map(Traversal::List)),
        }
    }

    /// Returns whether another value follows in the container. If not, consumes the container's
    /// end.
    #[inline]
    pub(crate) fn advance_traversal(&mut self, walk: &mut Traversal<'de>) -> Result<bool> {
        match walk {
            Traversal::Object { left: 0, head } => {
                self.object_end(*head)?;
                Ok(false)
            }
            Traversal::Object { left, .. } => {
                *left -= 1;
                Ok(true)
            }
            Traversal::List(head) => self.list_more(head),
            Traversal::Map {
                value: value @ true,
                ..
            } => {
                *value = false;
                Ok(true)
            }
            Traversal::Map { head, value } => {
                *value = self.map_more(head)?;
                Ok(*value)
            }
        }
    }
}
