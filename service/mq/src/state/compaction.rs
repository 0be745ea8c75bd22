//! Copies retained messages forward, so that the start of the log can be deleted.
//!
//! A message keeps its [`Position`] for life, because clients store it. Only its *location*, the part
//! of an entry that holds its bytes, changes. One round of compaction has three steps:
//!
//! 1. A node whose log holds too much garbage requests a new start with [`Command::Compact`].
//! 2. The leader copies every retained message before that start with [`Command::Move`].
//! 3. The leader confirms with [`Command::Release`] that no such message is left.
//!
//! A node deletes entries only before the released start of a state that it has applied, so the
//! copies are committed by then. A new leader resumes an interrupted round from the state.
//!
//! [`Command::Compact`]: super::Command::Compact
//! [`Command::Move`]: super::Command::Move
//! [`Command::Release`]: super::Command::Release

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::broker::Broker;
use super::command::{Command, CommandResult, Rejection};
use super::entry::Move;
use super::position::{Position, Target};
use super::shared_map::SharedMap;

/// Number of locations that are checked for removal each time one is added.
const SWEEP_PER_MOVE: usize = 4;

/// Progress of log compaction.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Compaction {
    /// The highest log start that a node has requested.
    pub requested: u64,
    /// Released start of the log. No retained message is located before this entry.
    pub released: u64,
    /// The number of messages that have been copied forward.
    pub moved: u64,
    /// Position at which the removal of obsolete locations resumes.
    sweep_from: Position,
}

/// The current location of a message's bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Location {
    /// Index of the log entry.
    pub index: u64,
    /// Byte offset of the message in the entry.
    pub at: usize,
}

/// A message that a queue, a timer or an open transaction refers to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Retained {
    /// Position at which the message was first stored.
    pub origin: Position,
    /// Current location of the message's bytes.
    pub location: Location,
    /// Size of the message in the log, or 0 if it was stored before log version 4 and has not been
    /// copied.
    pub bytes: u32,
}

/// The newest copy and the size of each message that has been copied forward, by the message's
/// permanent position.
pub(super) type Locations = SharedMap<Position, (Position, u32)>;

impl Broker {
    /// Returns the progress of log compaction.
    pub fn compaction(&self) -> Compaction {
        self.head.compaction
    }

    /// Returns the position at which a message was first stored. It differs from `place` for
    /// retries and dead letters.
    pub fn origin_of(&self, place: Position) -> Option<Position> {
        match place.target() {
            Target::Entry { .. } => Some(place),
            Target::Copy(number) => self.copies.get(&number).map(|copy| copy.of),
        }
    }

    /// Returns the location of a message's bytes, or `None` if they may have been deleted.
    pub fn locate(&self, place: Position) -> Option<Location> {
        Some(self.retained(place, 0)?.location)
    }

    fn retained(&self, place: Position, bytes: u32) -> Option<Retained> {
        let origin = self.origin_of(place)?;
        let moved = self.locations.get(&origin).copied();
        let (current, bytes) = moved.unwrap_or((origin, bytes));
        match current.target() {
            Target::Entry { index, at } if index >= self.head.compaction.released => {
                Some(Retained {
                    origin,
                    location: Location { index, at },
                    bytes,
                })
            }
            _ => None,
        }
    }

    /// Visits each retained message once. This scans the whole index, so call it on a
    /// [frozen](Self::frozen) state.
    pub fn for_each_retained(&self, mut visit: impl FnMut(Retained)) {
        let queues = self.topics.values().flat_map(|topic| &topic.queues);
        let queued = queues.flat_map(|queue| queue.iter(0));
        let queued = queued.map(|(_, record)| (record.place, record.bytes));
        let timed = self.timed().map(|(_, place, waiter)| (place, waiter.bytes));
        let halves = self
            .halves()
            .map(|(place, half)| (place, half.waiter.bytes));
        // Retries and dead letters share the bytes of their source message, which may also be
        // retained. Track those messages so that each is visited only once.
        let shared = self.copies.values().map(|copy| (copy.of, false));
        let mut is_visited: BTreeMap<Position, bool> = shared.collect();
        for (place, bytes) in queued.chain(timed).chain(halves) {
            let Some(message) = self.retained(place, bytes) else {
                continue;
            };
            let flag = is_visited.get_mut(&message.origin);
            if flag.is_none_or(|flag| !std::mem::replace(flag, true)) {
                visit(message);
            }
        }
    }

    /// Returns the messages that must be copied before the requested start can be released, in
    /// log order. At most the first `limit` are returned. This scans the whole index.
    pub fn pending_moves(&self, limit: usize) -> Vec<Retained> {
        let keep_first = |found: &mut Vec<Retained>| {
            found.sort_unstable_by_key(|message| (message.location.index, message.location.at));
            found.truncate(limit);
        };
        let mut found = Vec::new();
        self.for_each_retained(|message| {
            if message.location.index < self.head.compaction.requested {
                found.push(message);
                // Bound the memory by trimming whenever the list reaches twice the limit.
                if found.len() / 2 > limit {
                    keep_first(&mut found);
                }
            }
        });
        keep_first(&mut found);
        found
    }

    /// Returns the command that releases the entries before the first of this state's
    /// [pending moves](Self::pending_moves), or `None` if they have already been released.
    pub fn release_command(&self, pending: &[Retained]) -> Option<Command> {
        let Compaction {
            requested,
            released,
            ..
        } = self.head.compaction;
        let before = pending
            .first()
            .map_or(requested, |first| first.location.index);
        let last_copy = self.head.copies;
        (before > released).then_some(Command::Release { before, last_copy })
    }

    pub(super) fn request_compaction(&mut self, before: u64) -> CommandResult {
        let requested = &mut self.head.compaction.requested;
        // Each node requests a start for its own log. The highest request satisfies all of them.
        *requested = before.min(self.head.index).max(*requested);
        CommandResult::Done
    }

    pub(super) fn relocate(&mut self, moved: &Move) -> CommandResult {
        if let Some((at, bytes)) = moved.stored_at() {
            let copy = Position::entry(self.head.index, at);
            self.locations.insert(moved.origin, (copy, bytes));
            self.head.compaction.moved += 1;
            // Deleting a message does not remove its location. Checking several locations for each
            // one that is added keeps the map bounded without a full scan.
            self.sweep_locations(SWEEP_PER_MOVE);
        }
        CommandResult::Done
    }

    pub(super) fn release(&mut self, before: u64, last_copy: u64) -> CommandResult {
        // A send-back is the only command that can refer to a message that the leader's scan did
        // not see: the message may have expired while the command was in flight.
        let newer = self.copies.iter_from(last_copy.saturating_add(1));
        let mut locations = newer.filter_map(|(_, copy)| self.locate(copy.of));
        let is_needed = locations.any(|location| location.index < before);
        drop(locations);
        let compaction = &mut self.head.compaction;
        if is_needed || before > compaction.requested {
            return CommandResult::Refused(Rejection::StillNeeded);
        }
        compaction.released = compaction.released.max(before);
        CommandResult::Done
    }

    /// Checks up to `count` locations, and removes the ones before the released start.
    pub(super) fn sweep_locations(&mut self, count: usize) {
        let compaction = &mut self.head.compaction;
        let released = Position::entry(compaction.released, 0);
        let mut entries = self.locations.iter_from(compaction.sweep_from);
        let checked = entries.by_ref().take(count);
        // A retained message is always copied before its entry is released. A newest copy before
        // the released start therefore belongs to a deleted message.
        let obsolete = checked.filter(|(_, (copy, _))| *copy < released);
        let obsolete: Vec<Position> = obsolete.map(|(origin, _)| *origin).collect();
        compaction.sweep_from = entries.next().map_or(Position(0), |(origin, _)| *origin);
        drop(entries);
        for origin in obsolete {
            self.locations.remove(&origin);
        }
    }
}
