//! Follower logic: polling the log head, reading new blocks and taking over when the owner's lease
//! expires.

use std::time::Duration;

use bytes::Bytes;

use super::lead::LeaderState;
use super::{Leadership, Log, LogError, RequestKind, Role, Step};
use crate::block::Block;
use crate::record::{Owner, Position, RecordError, Snapshot};
use crate::{Head, Request};

/// Approximate maximum number of bytes read per request.
const READ_BYTES: usize = 4 << 20;

#[derive(Debug)]
pub(super) struct FollowerState {
    /// Whether the log head must be polled immediately.
    pub(super) must_poll: bool,
    last_poll_at: Duration,
    /// Number of the next block to apply at the time of the last poll.
    next_block_at_last_poll: u64,
    /// Set when a block before the end of the log was missing. A poll with at least this request ID
    /// must show a snapshot that covers the block.
    gap_poll_id: Option<u64>,
    /// First block number of the last read request.
    read_from: u64,
    restore: Option<SnapshotDownload>,
}

#[derive(Debug)]
struct SnapshotDownload {
    snapshot: Snapshot,
    chunks: Vec<Bytes>,
    bytes: u64,
}

impl FollowerState {
    pub(super) fn new(now: Duration) -> Self {
        Self {
            must_poll: true,
            last_poll_at: now,
            next_block_at_last_poll: 0,
            gap_poll_id: None,
            read_from: 0,
            restore: None,
        }
    }

    pub(super) fn next_poll_at(&self, poll: Duration) -> Duration {
        self.last_poll_at + poll
    }
}

impl Log {
    /// Sends the requests that are due for following the log: a poll of its head, a read of new
    /// data, and an attempt to take it over.
    pub(super) fn drive_following(&mut self) {
        self.poll_head_if_needed();
        if self.has_unread_blocks() {
            self.request_unread_data();
        }
        self.take_over_if_due();
    }

    /// Polls the log's head periodically, and whenever something is waiting for its current state.
    fn poll_head_if_needed(&mut self) {
        let is_poll_due =
            self.follower.must_poll || self.now >= self.follower.next_poll_at(self.config.poll);
        let is_takeover_unresolved = matches!(
            &self.role,
            Role::Taking {
                resolve_after_request: Some(_),
                ..
            }
        );

        let needs_poll = is_poll_due
            || is_takeover_unresolved
            || self.needs_log_end()
            || self.reads.has_waiting_reads();
        if needs_poll
            && self
                .send_request(RequestKind::Look, |_| Request::Look)
                .is_some()
        {
            self.follower.must_poll = false;
            self.follower.last_poll_at = self.now;
            self.follower.next_block_at_last_poll = self.position.next;
            self.reads.mark_poll_sent();
        }
    }

    /// Requests the next chunk of the snapshot that is being restored, or else the next blocks.
    fn request_unread_data(&mut self) {
        match &self.follower.restore {
            Some(restore) => {
                let snapshot = restore.snapshot.id;
                let piece = restore.chunks.len();
                let piece = u32::try_from(piece).unwrap_or(u32::MAX);
                self.send_request(RequestKind::GetPiece, |_| Request::GetPiece {
                    snapshot,
                    piece,
                });
            }
            None if self.follower.gap_poll_id.is_none() => {
                let from = self.position.next;
                let bytes_max = READ_BYTES;
                if self
                    .send_request(RequestKind::Tail, |_| Request::Read { from, bytes_max })
                    .is_some()
                {
                    self.follower.read_from = from;
                }
            }
            // A block is missing, so wait for the poll that shows the snapshot which replaces it.
            None => {}
        }
    }

    /// Requests ownership of the log once the takeover time has come.
    fn take_over_if_due(&mut self) {
        if self
            .takeover_time()
            .is_some_and(|takeover_at| self.now >= takeover_at)
            && self.can_send(RequestKind::Take)
            && let Some(head) = &self.head
        {
            let seen = head.seen;
            self.takeover_paused_until = None;

            // The nonce lets this node recognize its own record if the response is lost.
            let nonce = self.random_nonce().max(Owner::COPYING_NONCE + 1);
            let owner = Owner {
                nonce,
                lease: self.config.lease,
                name: self.config.node.clone(),
            };
            let owner = owner.to_string();

            self.role = Role::Taking {
                nonce,
                requested_at: self.now,
                resolve_after_request: None,
            };
            self.send_request(RequestKind::Take, |_| Request::Take { seen, owner });
        }
    }

    /// Returns whether the store has blocks from other nodes that this node has not read.
    fn has_unread_blocks(&self) -> bool {
        let is_behind = self
            .head
            .as_ref()
            .is_some_and(|head| head.seen.next > self.position.next);
        is_behind && !matches!(&self.role, Role::Leading(lead) if lead.is_caught_up())
    }

    /// Returns the earliest time at which this node may take over the log, or `None` if it will not
    /// try.
    pub(super) fn takeover_time(&self) -> Option<Duration> {
        let Role::Following = self.role else {
            return None;
        };
        if self.head.is_none() || self.retired {
            return None;
        }

        let delay = match &self.owner {
            None => self.config.wait_max,
            // This node was the owner before it restarted or lost contact with the store.
            Some(owner) if owner.name == self.config.node => Duration::ZERO,
            Some(owner) => owner.lease.max(self.config.lease) + self.config.wait_max,
        };
        Some((self.head_changed_at + delay).max(self.takeover_paused_until.unwrap_or_default()))
    }

    /// Processes the response to a poll. The head shows the log's owner, its latest snapshot and
    /// the number of its next block.
    pub(super) fn handle_head(&mut self, request_id: u64, head: Head) {
        // Any change shows that the owner is active, which postpones a takeover.
        let seen = head.seen;
        if self.head.as_ref().map(|previous| previous.seen) != Some(seen) {
            self.head_changed_at = self.now;
        }

        if let Err(error) = self.parse_head_records(&head) {
            return self.fail(error.into());
        }
        // The log is still being copied into this store, so its content is incomplete.
        if self.owner_nonce() == Some(Owner::COPYING_NONCE) {
            return self.fail(LogError::HalfCopied);
        }

        self.head = Some(head);

        // The store has lost data if it ends before the blocks that this node had applied when it
        // sent the poll. Blocks applied since then may be newer than the response.
        let next = seen.next;
        let applied = self.follower.next_block_at_last_poll;
        if next < applied {
            return self.fail(LogError::Rewound { next, applied });
        }

        match self.role {
            // The outcome of this node's `Take` is unknown. A poll that was sent after it shows
            // whether it succeeded.
            Role::Taking {
                nonce,
                resolve_after_request: Some(take_request_id),
                ..
            } if request_id > take_request_id => {
                if self.owner_nonce() == Some(nonce) {
                    self.handle_takeover(seen.term);
                } else {
                    self.role = Role::Following;
                }
            }
            Role::Leading(_) => self.handle_head_as_leader(request_id, seen),
            Role::Taking { .. } | Role::Following => {}
        }

        self.report_leader_change();
        self.start_restore_if_needed(request_id, next);
        self.confirm_reads(next);
    }

    /// Returns the nonce in the latest owner record, which identifies one `Take` request.
    fn owner_nonce(&self) -> Option<u64> {
        self.owner.as_ref().map(|owner| owner.nonce)
    }

    fn parse_head_records(&mut self, head: &Head) -> Result<(), RecordError> {
        self.latest_snapshot = head.snapshot.as_deref().map(str::parse).transpose()?;
        self.owner = head.owner.as_deref().map(str::parse).transpose()?;
        Ok(())
    }

    /// Reports the current leader to the state machine if it has changed.
    pub(super) fn report_leader_change(&mut self) {
        let Some(head) = self.head.as_ref().filter(|_| self.owned_term() == 0) else {
            return;
        };
        let leadership = match &self.owner {
            // The owner record names this node, which has lost or is about to regain leadership.
            Some(owner) if owner.name == self.config.node => return,
            Some(owner) => Leadership::Following {
                leader: owner.name.clone(),
                epoch: head.seen.term,
            },
            None => Leadership::Nobody,
        };

        if self.reported_leadership.as_ref() != Some(&leadership) {
            self.reported_leadership = Some(leadership.clone());
            self.steps.push(Step::Leadership(leadership));
        }
    }

    pub(super) fn handle_takeover(&mut self, term: u64) {
        if let Role::Taking {
            nonce,
            requested_at,
            ..
        } = self.role
        {
            self.role = Role::Leading(Box::new(LeaderState::new(
                nonce,
                term,
                requested_at,
                self.next_request_id,
            )));
            self.follower.must_poll = true;
        }
    }

    /// Starts restoring a snapshot if this node is empty or needs blocks that have been deleted.
    /// `request_id` identifies the poll that has reported `next` as the end of the log.
    fn start_restore_if_needed(&mut self, request_id: u64, next: u64) {
        let applied = self.position.next;
        let newer_snapshot = self
            .latest_snapshot
            .filter(|snapshot| snapshot.position.next > applied);
        // Only a poll that was sent after a block was found missing can show its replacement.
        let is_gap_poll = self
            .follower
            .gap_poll_id
            .is_some_and(|gap_poll_id| request_id >= gap_poll_id);
        let needs_snapshot = applied == 0 || is_gap_poll;
        if !needs_snapshot || next <= applied || self.follower.restore.is_some() {
            return;
        }

        let is_block_missing = self.follower.gap_poll_id.take().is_some();
        // Reject a snapshot record that is too large or implausible before downloading anything.
        match newer_snapshot {
            Some(snapshot) if snapshot.bytes > self.config.snapshot_bytes_max => {
                let reason = format!(
                    "its size of {} bytes exceeds this node's limit of {} bytes",
                    snapshot.bytes, self.config.snapshot_bytes_max
                );
                self.fail(LogError::Snapshot {
                    id: snapshot.id,
                    what: reason,
                });
            }
            // An index in the upper half of the range is implausible, and could overflow later.
            Some(Snapshot { id, position, .. })
                if position.next > next || position.index >= u64::MAX / 2 =>
            {
                let reason = format!(
                    "it extends to block {} and command {}, but the log ends at block {next}",
                    position.next, position.index
                );
                self.fail(LogError::Snapshot { id, what: reason });
            }
            Some(snapshot) if snapshot.pieces == 0 => self.fail(LogError::Snapshot {
                id: snapshot.id,
                what: "it has no chunks".to_owned(),
            }),
            Some(snapshot) => {
                self.follower.restore = Some(SnapshotDownload {
                    snapshot,
                    chunks: Vec::new(),
                    bytes: 0,
                });
            }
            None if is_block_missing => self.fail(LogError::Missing {
                number: applied,
                next,
            }),
            // An empty node can read the log from its first block.
            None => {}
        }
    }

    /// Adds a downloaded chunk to the snapshot that is being restored. After the last chunk, it
    /// verifies the checksum and passes the snapshot to the state machine.
    pub(super) fn handle_chunk(&mut self, chunk: Option<Bytes>) {
        let Some(restore) = &mut self.follower.restore else {
            return;
        };
        let Some(chunk) = chunk else {
            // A newer snapshot has replaced this one. The next poll will show it.
            self.follower.restore = None;
            self.follower.gap_poll_id = Some(self.next_request_id);
            self.follower.must_poll = true;
            return;
        };

        restore.bytes += chunk.len() as u64;
        restore.chunks.push(chunk);
        let Snapshot {
            id,
            pieces,
            bytes,
            checksum,
            position,
        } = restore.snapshot;
        let snapshot_error = |reason: String| LogError::Snapshot { id, what: reason };

        if restore.bytes > bytes {
            let reason = format!("its chunks exceed the recorded size of {bytes} bytes");
            return self.fail(snapshot_error(reason));
        }
        if restore.chunks.len() as u64 != u64::from(pieces) {
            return;
        }

        let Some(SnapshotDownload {
            snapshot,
            chunks: pieces,
            ..
        }) = self.follower.restore.take()
        else {
            return;
        };
        let computed = checksum_of_chunks(&pieces);
        if computed != checksum {
            let reason = format!("stored checksum {checksum:08x}, computed {computed:08x}");
            return self.fail(snapshot_error(reason));
        }

        self.position = position;
        self.bytes_since_snapshot = 0;
        self.follower.gap_poll_id = None;
        self.steps.push(Step::Restore { snapshot, pieces });
        self.release_reads();
    }

    pub(super) fn handle_blocks(&mut self, blocks: &[Bytes]) {
        if blocks.is_empty() {
            if self.follower.read_from != self.position.next {
                // A snapshot was restored after this read was sent.
                return;
            }
            self.follower.gap_poll_id = Some(self.next_request_id);
            self.follower.must_poll = true;
            return;
        }

        self.follower.gap_poll_id = None;
        // This node has become the leader since the request and has already applied these blocks.
        if matches!(&self.role, Role::Leading(lead) if lead.is_caught_up()) {
            return;
        }

        for bytes in blocks {
            let number = self.position.next;
            let (block, checksum) = match Block::read(bytes) {
                Ok(read) => read,
                Err(error) => return self.fail(LogError::Block { number, error }),
            };
            if block.number < number {
                continue;
            }

            if let Err(error) = self.position.check(&block) {
                let reason = error.to_string();
                return self.fail(LogError::Chain {
                    number,
                    what: reason,
                });
            }
            self.apply_block(block, checksum, bytes.len(), Vec::new());
        }

        self.release_reads();
    }

    pub(super) fn apply_block(
        &mut self,
        block: Block,
        checksum: u32,
        bytes: usize,
        tickets: Vec<u64>,
    ) {
        self.position = Position::after(&block, checksum);
        self.bytes_since_snapshot += bytes as u64;
        self.steps.push(Step::Apply { block, tickets });
    }
}

/// Returns the CRC-32C of the concatenated chunks.
pub(super) fn checksum_of_chunks(chunks: &[Bytes]) -> u32 {
    let initial_crc = crc32c::crc32c(&[]);
    chunks
        .iter()
        .fold(initial_crc, |crc, chunk| crc32c::crc32c_append(crc, chunk))
}
