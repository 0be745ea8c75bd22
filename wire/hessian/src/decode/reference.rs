//! Tracking of containers (lists, maps and objects) by number, for resolving back references.

use std::any::Any;
use std::collections::BTreeMap;
use std::sync::Arc;

use super::Decoder;
use crate::dialect::{Dialect, draft, last};
use crate::error::{Error, Result};

/// A list, map or object that was encountered in the input. Its index is its reference number.
pub(super) struct ContainerSlot {
    /// Byte offset of the container's tag, after any preceding class definitions.
    offset: usize,
    /// Whether the container is still being decoded. A reference to an open container is a cycle.
    is_open: bool,
}

/// The `Shared` values decoded so far, by container number, as type-erased `Arc<OnceLock<T>>`.
///
/// References to a container that is still open become weak. The table is `None` until first use,
/// because even dropping an empty map costs a few nanoseconds per body.
pub(super) type SharedTable = Option<BTreeMap<u32, Arc<dyn Any + Send + Sync>>>;

/// State needed to close an open container.
#[derive(Clone, Copy, Debug)]
pub(super) struct OpenContainer {
    pub(super) number: u32,
    /// Position at which to resume after following a back reference, or [`NO_RESUME`].
    resume: usize,
}

/// Value of `resume` for a container that was not reached through a back reference.
const NO_RESUME: usize = usize::MAX;

impl<'de> Decoder<'de> {
    /// Reads the container number if `byte` is a back reference tag.
    pub(crate) fn try_read_reference(&mut self, byte: u8) -> Result<Option<u32>> {
        if !matches!(
            byte,
            draft::REF_BYTE | draft::REF_SHORT | draft::REF_INT | last::REF
        ) {
            return Ok(None);
        }

        let offset = self.position - 1;
        let index = match (self.resolve_dialect(byte), byte) {
            (Dialect::Draft, draft::REF_BYTE) => i64::from(self.read_byte()?),
            (Dialect::Draft, draft::REF_SHORT) => i64::from(u16::from_be_bytes(self.read_array()?)),
            (Dialect::Draft, draft::REF_INT) => i64::from(i32::from_be_bytes(self.read_array()?)),
            (Dialect::Final, last::REF) => i64::from(self.int()?),
            _ => return Ok(None),
        };

        let count = self.containers.len();
        match u32::try_from(index) {
            Ok(number) if (number as usize) < count => Ok(Some(number)),
            _ => Err(Error::Reference {
                offset,
                index,
                count,
            }),
        }
    }

    /// Consumes the next value if it is a back reference, and returns its container number.
    pub(crate) fn take_reference(&mut self) -> Result<Option<u32>> {
        let start = self.position;
        let byte = self.read_byte()?;
        let reference = self.try_read_reference(byte)?;
        if reference.is_none() {
            self.position = start;
        }
        Ok(reference)
    }

    /// Jumps to the start of container `number` to decode it again. Returns the position at which
    /// to resume.
    pub(crate) fn follow_reference(&mut self, number: u32) -> Result<usize> {
        let slot = &self.containers[number as usize];
        if slot.is_open {
            return Err(Error::Cycle {
                offset: self.position,
                target: slot.offset,
            });
        }

        let resume = self.position;
        self.position = slot.offset;
        self.replay_depth += 1;
        self.charge_elements(1)?;
        Ok(resume)
    }

    /// Registers the container whose tag is at `offset`, and increases the nesting depth.
    #[inline(always)]
    pub(super) fn enter_container(
        &mut self,
        offset: usize,
        resume: Option<usize>,
    ) -> Result<OpenContainer> {
        if self.depth >= self.limits.depth_max {
            return Err(Error::Depth {
                offset,
                depth_max: self.limits.depth_max,
            });
        }

        self.depth += 1;
        let number = if self.replay_depth == 0 {
            self.containers.push(ContainerSlot {
                offset,
                is_open: true,
            });
            (self.containers.len() - 1) as u32
        } else {
            let number = self.container_number_at(offset)?;
            self.containers[number as usize].is_open = true;
            number
        };

        Ok(OpenContainer {
            number,
            resume: resume.unwrap_or(NO_RESUME),
        })
    }

    /// Returns the number of the previously decoded container at `offset`.
    fn container_number_at(&self, offset: usize) -> Result<u32> {
        match self
            .containers
            .binary_search_by_key(&offset, |slot| slot.offset)
        {
            Ok(number) => Ok(number as u32),
            // Reached only if a back reference leads past the decoded part of a container, which
            // implies a cycle.
            Err(_) => Err(Error::Cycle {
                offset: self.position,
                target: offset,
            }),
        }
    }

    /// Closes a container, and jumps back if it was reached through a back reference.
    #[inline]
    pub(super) fn leave_container(&mut self, open: OpenContainer) {
        self.depth -= 1;
        self.containers[open.number as usize].is_open = false;
        if open.resume != NO_RESUME {
            self.position = open.resume;
            self.replay_depth -= 1;
        }
    }

    /// Returns the number that the next value will have if it is a container.
    pub(crate) fn next_container_number(&mut self) -> Result<u32> {
        if self.replay_depth == 0 {
            return Ok(self.containers.len() as u32);
        }
        self.read_class_definitions()?;
        Ok(self.container_number_at(self.position).unwrap_or(u32::MAX))
    }

    /// Returns whether container `number` has been registered.
    pub(crate) fn is_registered(&self, number: u32) -> bool {
        (number as usize) < self.containers.len()
    }

    /// Returns the number of registered containers.
    pub(crate) fn container_count(&self) -> u32 {
        self.containers.len() as u32
    }

    /// Returns the `Shared` value that was decoded from container `number`.
    pub(crate) fn shared_value(&self, number: u32) -> Option<&Arc<dyn Any + Send + Sync>> {
        self.shared.as_ref()?.get(&number)
    }

    /// Sets or removes the `Shared` value of container `number`, and returns the previous one.
    pub(crate) fn set_shared_value(
        &mut self,
        number: u32,
        value: Option<Arc<dyn Any + Send + Sync>>,
    ) -> Option<Arc<dyn Any + Send + Sync>> {
        match value {
            Some(value) => self.shared.get_or_insert_default().insert(number, value),
            None => self.shared.as_mut()?.remove(&number),
        }
    }

    /// Returns the byte offset of container `number`.
    pub(crate) fn container_offset(&self, number: u32) -> usize {
        self.containers[number as usize].offset
    }

    /// Returns whether container `number` is still being decoded.
    pub(crate) fn is_open(&self, number: u32) -> bool {
        self.containers
            .get(number as usize)
            .is_some_and(|slot| slot.is_open)
    }

    /// Moves back to `position`, so that another decoding function can read the same value.
    pub(crate) fn rewind(&mut self, position: usize) {
        self.position = position;
    }
}
