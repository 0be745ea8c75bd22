//! An in-memory log store that implements the contract of
//! `diwan_storage_external_protocol::Request` and supports fault injection.

use std::collections::BTreeMap;

use bytes::Bytes;
use diwan_storage_external_protocol::{Failure, Head, Reply, Request, Seen};

use super::SeededBug;

/// Maximum number of blocks, and of snapshot chunks, that one request deletes.
const CLEAN_MAX: usize = 16;

/// In-memory model of one log in an external log store.
#[derive(Clone, Debug, Default)]
pub struct LogStoreModel {
    term: u64,
    beat: u64,
    next: u64,
    owner: Option<String>,
    snapshot: Option<String>,
    blocks: BTreeMap<u64, Bytes>,
    chunks: BTreeMap<(u64, u32), Bytes>,
    /// Whether writes fail because the store is full.
    pub(super) is_full: bool,
    applies_next_write: bool,
    pub(super) seeded_bug: Option<SeededBug>,
}

impl LogStoreModel {
    /// Executes a request.
    ///
    /// # Errors
    ///
    /// Fails if the request is a write and the store is full.
    pub fn execute(&mut self, request: Request) -> Result<Reply, Failure> {
        let is_write = matches!(
            request,
            Request::Take { .. }
                | Request::Beat { .. }
                | Request::Append { .. }
                | Request::PutPiece { .. }
                | Request::Seal { .. }
        );

        if is_write && self.is_full {
            // As in etcd, the first write over the quota is applied but reported as failed.
            if std::mem::take(&mut self.applies_next_write) {
                let _applied = self.apply(request);
            }
            return Err(Failure::NoSpace("simulated quota exceeded".into()));
        }

        self.applies_next_write = true;
        Ok(self.apply(request))
    }

    /// Executes a request atomically, as a correct store would, unless a bug is seeded.
    fn apply(&mut self, request: Request) -> Reply {
        match request {
            Request::Look => Reply::Head(Head {
                seen: self.current_version(),
                owner: self.owner.clone(),
                snapshot: self.snapshot.clone(),
            }),

            // Ownership changes only if nothing has happened since the caller read the head.
            Request::Take { seen, owner } => {
                if seen == self.current_version() {
                    self.term += 1;
                    self.beat += 1;
                    self.owner = Some(owner);
                    Reply::Taken { term: self.term }
                } else {
                    Reply::Refused
                }
            }
            Request::Beat { term } => self.apply_if_owner(term, |model| {
                model.beat += 1;
                Reply::Done
            }),
            Request::Resign { term } => self.apply_if_owner(term, |model| {
                model.beat += 1;
                model.owner = None;
                Reply::Done
            }),

            Request::Append {
                term,
                number,
                block,
            } => {
                let owns = self.is_owner_term(term)
                    || self.seeded_bug == Some(SeededBug::AppendsOfFormerOwners);
                let is_next_block =
                    number == self.next || self.seeded_bug == Some(SeededBug::AppendsAnywhere);
                if owns && is_next_block {
                    self.blocks.insert(number, block);
                    self.next = number + 1;
                    Reply::Done
                } else {
                    Reply::Refused
                }
            }

            Request::Read { from, bytes_max } => {
                let mut bytes = 0;
                let blocks = (from..u64::MAX)
                    .map_while(|number| self.blocks.get(&number))
                    .take_while(|block| {
                        // The first block is returned even if it exceeds the limit.
                        let first = bytes == 0;
                        bytes += block.len();
                        first || bytes <= bytes_max
                    });
                Reply::Blocks(blocks.cloned().collect())
            }

            Request::PutPiece {
                term,
                snapshot,
                piece,
                data,
            } => self.apply_if_owner(term, |model| {
                model.chunks.insert((snapshot, piece), data);
                Reply::Done
            }),

            Request::Seal {
                term,
                over,
                snapshot,
            } => {
                let base_matches =
                    over == self.snapshot || self.seeded_bug == Some(SeededBug::SealsOverAny);
                self.apply_if_owner(term, |model| {
                    if base_matches {
                        model.snapshot = Some(snapshot);
                        Reply::Done
                    } else {
                        Reply::Refused
                    }
                })
            }

            Request::GetPiece { snapshot, piece } => {
                Reply::Piece(self.chunks.get(&(snapshot, piece)).cloned())
            }
            Request::Clean { term, keep, below } => {
                self.apply_if_owner(term, |model| model.delete_obsolete(keep, below))
            }
        }
    }

    fn current_version(&self) -> Seen {
        Seen {
            term: self.term,
            beat: self.beat,
            next: self.next,
        }
    }

    fn is_owner_term(&self, term: u64) -> bool {
        self.owner.is_some() && self.term == term
    }

    fn apply_if_owner(&mut self, term: u64, change: impl FnOnce(&mut Self) -> Reply) -> Reply {
        if self.is_owner_term(term) {
            change(self)
        } else {
            Reply::Refused
        }
    }

    fn delete_obsolete(&mut self, keep: u64, below: u64) -> Reply {
        let old_blocks: Vec<u64> = self.blocks.range(..below).map(|entry| *entry.0).collect();
        let old_chunks = self.chunks.keys().copied();
        let deletes_newer_snapshots = self.seeded_bug == Some(SeededBug::CleansOtherSnapshots);
        let old_chunks: Vec<(u64, u32)> = old_chunks
            .filter(|entry| entry.0 < keep || deletes_newer_snapshots && entry.0 != keep)
            .collect();

        let more = old_blocks.len() > CLEAN_MAX || old_chunks.len() > CLEAN_MAX;
        for number in old_blocks.iter().take(CLEAN_MAX) {
            self.blocks.remove(number);
        }
        for piece in old_chunks.iter().take(CLEAN_MAX) {
            self.chunks.remove(piece);
        }
        Reply::Cleaned { more }
    }

    /// Returns the number of stored blocks and snapshot chunks.
    pub(super) fn stored_counts(&self) -> (usize, usize) {
        (self.blocks.len(), self.chunks.len())
    }

    /// Replaces or deletes a block, simulating an operator mistake or a faulty disk.
    pub fn corrupt_block(&mut self, number: u64, block: Option<Bytes>) {
        match block {
            Some(block) => drop(self.blocks.insert(number, block)),
            None => drop(self.blocks.remove(&number)),
        }
    }

    /// Returns a stored block.
    pub fn block(&self, number: u64) -> Option<Bytes> {
        self.blocks.get(&number).cloned()
    }

    /// Replaces the content of the first snapshot chunk.
    pub fn corrupt_first_chunk(&mut self, data: Bytes) {
        if let Some(piece) = self.chunks.values_mut().next() {
            *piece = data;
        }
    }

    /// Discards the blocks from `next` on, simulating a failover to an asynchronous replica.
    pub fn rewind(&mut self, next: u64) {
        self.blocks.split_off(&next);
        self.next = next;
    }
}
