//! The deduplication window: recently stored messages by unique ID. A send that is retried after a
//! lost response gets the location of the stored message.

use std::collections::{BTreeMap, VecDeque};
use std::io::{self, Write};

use diwan_log::Table;
use serde::{Deserialize, Serialize};

use super::command::{Stored, Unique};
use super::group::entries;
use super::position::{Name, Position, checksum};

/// Duration of the deduplication window, in milliseconds.
const WINDOW_MS: u64 = 600_000;
/// Maximum number of messages in the deduplication window.
const COUNT_MAX: usize = 200_000;

/// A remembered message: its topic checksum, its content checksum and its location.
type RecentMessage = (u32, u32, Stored);

#[derive(Clone, Debug)]
pub(super) struct Recent {
    by_id: Table<[u8; 16], RecentMessage>,
    order: VecDeque<(u64, [u8; 16])>,
    /// Number of messages evicted early because the window was full.
    pub(super) forgotten_early: u64,
}

impl Default for Recent {
    fn default() -> Self {
        Self {
            // The hash seed is fixed. The IDs come from untrusted clients, but no ordering depends
            // on them.
            by_id: Table::new(0x6d71),
            order: VecDeque::new(),
            forgotten_early: 0,
        }
    }
}

impl Recent {
    /// Returns the location of a remembered message with the same ID, topic and content.
    pub(super) fn find(&self, topic: &Name, unique: &Unique) -> Option<Stored> {
        let (its_topic, body_crc, stored) = self.by_id.get(&unique.id)?;
        let is_same = *its_topic == checksum(topic) && *body_crc == unique.body_crc;
        is_same.then_some(Stored {
            is_repeated: true,
            ..*stored
        })
    }

    pub(super) fn add(&mut self, topic: &Name, unique: &Unique, stored: Stored, now_ms: u64) {
        let known = (checksum(topic), unique.body_crc, stored);
        if self.by_id.insert(unique.id, known).is_none() {
            self.order.push_back((now_ms, unique.id));
        }
        while let Some((since_ms, id)) = self.order.front() {
            let is_over = since_ms + WINDOW_MS < now_ms;
            if !is_over && self.order.len() <= COUNT_MAX {
                break;
            }
            self.forgotten_early += u64::from(!is_over);
            self.by_id.remove(id);
            self.order.pop_front();
        }
    }

    pub(super) fn len(&self) -> usize {
        self.order.len()
    }

    pub(super) fn write(&self, out: &mut dyn Write) -> io::Result<()> {
        for (since_ms, id) in &self.order {
            let Some((topic, body_crc, stored)) = self.by_id.get(id) else {
                continue;
            };
            out.write_all(&since_ms.to_le_bytes())?;
            out.write_all(id)?;
            out.write_all(&topic.to_le_bytes())?;
            out.write_all(&body_crc.to_le_bytes())?;
            out.write_all(&stored.queue.to_le_bytes())?;
            out.write_all(&stored.offset.to_le_bytes())?;
            out.write_all(&stored.place.0.to_le_bytes())?;
        }
        Ok(())
    }

    /// Reads the output of [`Recent::write`].
    pub(super) fn read(bytes: &[u8]) -> Self {
        const BYTES: usize = 52;
        let mut recent = Self::default();
        for one in bytes.chunks_exact(BYTES) {
            let u32_at =
                |at: usize| u32::from_le_bytes([one[at], one[at + 1], one[at + 2], one[at + 3]]);
            let u64_at = |at: usize| u64::from(u32_at(at)) | u64::from(u32_at(at + 4)) << 32;
            let mut id = [0; 16];
            id.copy_from_slice(&one[8..24]);
            let stored = Stored {
                queue: u32_at(32),
                offset: u64_at(36),
                place: Position(u64_at(44)),
                is_repeated: false,
            };
            recent.order.push_back((u64_at(0), id));
            recent.by_id.insert(id, (u32_at(24), u32_at(28), stored));
        }
        recent
    }
}

/// Recently rolled-back or recalled messages, with the time of withdrawal. Sending one of them
/// again stores a new message.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Withdrawn(#[serde(with = "entries")] BTreeMap<Position, u64>);

impl Withdrawn {
    pub(super) fn add(&mut self, place: Position, now_ms: u64) {
        self.0.insert(place, now_ms);
        while let Some((_, since_ms)) = self.0.first_key_value()
            && (since_ms + WINDOW_MS < now_ms || self.0.len() > COUNT_MAX)
        {
            self.0.pop_first();
        }
    }

    pub(super) fn contains(&self, place: Position) -> bool {
        self.0.contains_key(&place)
    }
}
