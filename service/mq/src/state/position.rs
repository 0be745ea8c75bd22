//! Message positions, topic and group names, and the checksums that the index uses.

use std::fmt;
use std::sync::Arc;

use serde::{Deserialize, Deserializer, Serialize, Serializer};

/// Alignment of the parts of a log entry, in bytes.
pub(super) const ALIGNMENT: usize = 16;
const SLOT_BITS: u32 = 19;
const COPY_BIT: u64 = 1 << 62;

/// The permanent identity of a message: the part of a log entry in which it was first stored, or
/// a [copy](super::Copied) that refers to such a part. Clients see it as the physical offset.
/// [`Broker::locate`](super::Broker::locate) returns the current location of the bytes.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
pub struct Position(pub u64);

/// The decoded form of a [`Position`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PositionTarget {
    /// A message stored in a log entry.
    Entry {
        /// Index of the log entry.
        index: u64,
        /// Byte offset of the message in the entry.
        entry_offset: usize,
    },
    /// A retry or dead letter, identified by its copy number.
    Copy(u64),
}

impl Position {
    /// Returns the position of the message at byte `entry_offset` of entry `index`. `entry_offset`
    /// must be aligned to 16 bytes.
    pub fn entry(index: u64, entry_offset: usize) -> Self {
        Self(index << SLOT_BITS | (entry_offset / ALIGNMENT) as u64)
    }

    /// Returns the position of the retry or dead letter with this copy number.
    pub fn copy(number: u64) -> Self {
        Self(COPY_BIT | number)
    }

    /// Decodes the position.
    pub fn target(self) -> PositionTarget {
        match self.0 & COPY_BIT {
            0 => PositionTarget::Entry {
                index: self.0 >> SLOT_BITS,
                entry_offset: (self.0 & ((1 << SLOT_BITS) - 1)) as usize * ALIGNMENT,
            },
            _ => PositionTarget::Copy(self.0 & !COPY_BIT),
        }
    }

    /// Returns the position as the physical offset that clients see.
    pub fn offset(self) -> i64 {
        self.0 as i64
    }
}

/// The name of a topic or a group. Cheap to clone.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Name(Arc<str>);

impl From<&str> for Name {
    fn from(name: &str) -> Self {
        Self(name.into())
    }
}

impl std::ops::Deref for Name {
    type Target = str;

    fn deref(&self) -> &str {
        &self.0
    }
}

impl std::borrow::Borrow<str> for Name {
    fn borrow(&self) -> &str {
        &self.0
    }
}

impl fmt::Display for Name {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl fmt::Debug for Name {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(&self.0, f)
    }
}

impl Serialize for Name {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(&self.0)
    }
}

impl<'de> Deserialize<'de> for Name {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        String::deserialize(deserializer).map(|name| Self(name.into()))
    }
}

/// Returns the name of a consumer group's retry topic.
pub fn retry_topic(group: &str) -> Name {
    Name::from(&*format!("%RETRY%{group}"))
}

/// Returns the name of a consumer group's dead-letter topic.
pub fn dead_letter_topic(group: &str) -> Name {
    Name::from(&*format!("%DLQ%{group}"))
}

/// Returns the checksum under which the index stores a message key of a topic.
pub fn key_checksum(topic: &str, key: &str) -> u32 {
    let mut hasher = crc32fast::Hasher::new();
    for text in [topic, "#", key] {
        hasher.update(text.as_bytes());
    }
    hasher.finalize().max(1)
}

/// Returns the checksum under which the index stores a tag, a key or an ID. It is 0 only for the
/// empty string.
pub fn checksum(text: &str) -> u32 {
    match text {
        "" => 0,
        text => crc32fast::hash(text.as_bytes()).max(1),
    }
}
