//! Where a message stands.

use std::fmt;
use std::sync::Arc;

use serde::{Deserialize, Deserializer, Serialize, Serializer};

/// What parts of an entry are aligned to.
pub(super) const ALIGNMENT: usize = 16;
const SLOT_BITS: u32 = 19;
const COPY: u64 = 1 << 62;

/// The permanent identity of a message: the part of a log entry in which it was first stored, or
/// a [copy](super::Copied) that refers to such a part. Clients see it as the physical offset.
/// [`Broker::locate`](super::Broker::locate) returns the current location of the bytes.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
pub struct Position(pub u64);

/// What a [`Position`] refers to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Target {
    /// A part of an entry, by its first byte.
    Entry {
        /// The entry.
        index: u64,
        /// The byte.
        at: usize,
    },
    /// A copy, by its number.
    Copy(u64),
}

impl Position {
    /// The part of an entry that begins with byte `at`, which is aligned.
    pub fn entry(index: u64, at: usize) -> Self {
        Self(index << SLOT_BITS | (at / ALIGNMENT) as u64)
    }

    /// A copy.
    pub fn copy(number: u64) -> Self {
        Self(COPY | number)
    }

    /// What it refers to.
    pub fn target(self) -> Target {
        match self.0 & COPY {
            0 => Target::Entry {
                index: self.0 >> SLOT_BITS,
                at: (self.0 & ((1 << SLOT_BITS) - 1)) as usize * ALIGNMENT,
            },
            _ => Target::Copy(self.0 & !COPY),
        }
    }

    /// As clients see it.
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

/// The topic of what a group is to have again.
pub fn retry_topic(group: &str) -> Name {
    Name::from(&*format!("%RETRY%{group}"))
}

/// The topic of what a group has given up.
pub fn dead_topic(group: &str) -> Name {
    Name::from(&*format!("%DLQ%{group}"))
}

/// The checksum by which the index knows a key of a topic.
pub fn key_checksum(topic: &str, key: &str) -> u32 {
    checksum(&format!("{topic}#{key}"))
}

/// The checksum by which the index knows a tag, a key or an id; 0 is none.
pub fn checksum(text: &str) -> u32 {
    match text {
        "" => 0,
        text => crc32fast::hash(text.as_bytes()).max(1),
    }
}
