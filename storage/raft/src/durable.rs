//! Tracking of a member's disk writes, and of the messages that must wait for them.

use std::collections::VecDeque;

use crate::configuration::Configuration;
use crate::entry::LogId;
use crate::message::{Body, ErrorCode, Outgoing, Token};
use crate::peer::PeerId;
use crate::raft::Raft;
use crate::ready::Write;
use crate::{bug, invariant};

pub(crate) const DISK_FULL_MESSAGE: &str = "the disk is full";

/// State of the writes requested from the disk.
#[derive(Default)]
pub(crate) struct DiskState {
    pub(crate) stable: u64,
    pub(crate) next_sequence: u64,
    pub(crate) hard_state_dirty: bool,
    /// Whether the hard state has an unwritten change that a crash may safely undo. No message waits
    /// for such a change, because heartbeats that wait for a slow sync would depose the leader.
    pub(crate) has_background_change: bool,
    pub(crate) hard_state_sequence: u64,
    /// Sequence of the last write that must be durable before this member sends messages.
    pub(crate) promise_sequence: u64,
    /// Sequence of the last write whose term and vote are durable. Its entries may not be, if the
    /// disk is full.
    pub(crate) hard_state_durable: u64,
    /// Whether the disk is full, in which case new entries are rejected.
    pub(crate) full: bool,
    /// Writes in progress: the sequence and the last log index that each makes durable.
    pub(crate) writes: VecDeque<(u64, u64)>,
    pub(crate) first_unwritten: u64,
    pub(crate) reset: Option<LogId>,
    pub(crate) compact: Option<LogId>,
    /// Messages waiting for the term and vote of a write to become durable.
    pub(crate) awaiting_hard_state: VecDeque<(u64, Outgoing)>,
    /// Responses waiting for an entire write to become durable.
    pub(crate) awaiting_write: VecDeque<(u64, Outgoing)>,
    /// Append responses waiting for the log to become durable up to an index.
    pub(crate) acknowledgements: VecDeque<(u64, Outgoing)>,
    /// Responses waiting for the write in the next `Ready`.
    pub(crate) after_write: Vec<Outgoing>,
}

impl Raft {
    pub(crate) fn stable(&self) -> u64 {
        self.disk.stable
    }

    pub(crate) fn take_write(&mut self) -> Option<Write> {
        let disk = &mut self.disk;
        let last = self.log.last_index();
        let append = if disk.first_unwritten <= last {
            self.log
                .cached_entries(disk.first_unwritten, last, usize::MAX, usize::MAX)
        } else {
            None
        };

        let has_hard_state = disk.hard_state_dirty || disk.has_background_change;
        if !has_hard_state && append.is_none() && disk.reset.is_none() && disk.compact.is_none() {
            return None;
        }

        let sequence = disk.next_sequence;
        disk.next_sequence += 1;
        let hard_state = has_hard_state.then(|| self.hard_state.clone());
        if std::mem::take(&mut disk.hard_state_dirty) {
            disk.promise_sequence = sequence;
        }
        if has_hard_state {
            disk.has_background_change = false;
            disk.hard_state_sequence = sequence;
        }

        disk.first_unwritten = last + 1;
        disk.writes.push_back((sequence, last));

        Some(Write {
            sequence,
            hard_state,
            reset: disk.reset.take(),
            append: append.unwrap_or_default(),
            compact: disk.compact.take(),
        })
    }

    /// Reports that write `sequence` and all earlier writes are durable.
    pub fn persisted(&mut self, sequence: u64) {
        invariant!(
            sequence < self.disk.next_sequence,
            "write {sequence} was never requested"
        );

        while let Some((_, last)) = self
            .disk
            .writes
            .pop_front_if(|(write_sequence, _)| *write_sequence <= sequence)
        {
            self.disk.stable = self.disk.stable.max(last);
        }

        while let Some((_, message)) = self
            .disk
            .awaiting_write
            .pop_front_if(|(required, _)| *required <= sequence)
        {
            self.out.messages.push(message);
        }

        self.hard_state_persisted(sequence);
        self.release_acknowledgements();

        match self.leader {
            Some(_) => self.advance_commit(),
            None => self.advance_follower_commit(),
        }
    }

    /// Reports that the term and vote of write `sequence` and all earlier writes are durable,
    /// although some of their entries are not because the disk is full. The remaining entries can
    /// still be written afterwards.
    pub fn hard_state_persisted(&mut self, sequence: u64) {
        invariant!(
            sequence < self.disk.next_sequence,
            "write {sequence} was never requested"
        );

        let disk = &mut self.disk;
        disk.hard_state_durable = disk.hard_state_durable.max(sequence);
        while let Some((_, message)) = disk
            .awaiting_hard_state
            .pop_front_if(|(required, _)| *required <= sequence)
        {
            self.out.messages.push(message);
        }

        if self.disk.hard_state_durable >= self.disk.hard_state_sequence
            && !self.disk.hard_state_dirty
        {
            self.count_own_vote();
        }
    }

    /// Reports whether the disk is full.
    ///
    /// While it is full, a follower asks its leader to retry later. A leader rejects proposals, and
    /// transfers leadership if the other members can commit without its disk.
    pub fn disk_full(&mut self, full: bool) {
        self.disk.full = full;
        if full {
            for (_, message) in std::mem::take(&mut self.disk.acknowledgements) {
                self.out.respond_with_error(
                    &message.to,
                    message.token,
                    ErrorCode::Busy,
                    DISK_FULL_MESSAGE,
                );
            }
        }
    }

    pub(crate) fn truncate_after(&mut self, last: u64) {
        invariant!(
            last >= self.commit,
            "committed entry {} would be lost by truncating the log after {last}",
            self.commit
        );

        self.log.truncate_after(last);
        let disk = &mut self.disk;
        disk.stable = disk.stable.min(last);
        disk.first_unwritten = disk.first_unwritten.min(last + 1);
        // Writes in progress still contain the truncated entries. Their completion must not mark
        // the replacements at the same indexes as durable.
        for (_, last_written) in &mut disk.writes {
            *last_written = (*last_written).min(last);
        }

        self.on_configuration_change();
    }

    /// Discards the log and restarts it after a snapshot that is durable and loaded.
    pub(crate) fn reset_log(&mut self, last: LogId, configuration: Configuration) {
        let is_stale =
            bug!(self, StaleAfterSnapshot) && self.log.configuration_index() > self.commit;
        let stale = is_stale.then(|| self.configuration().clone());

        self.log.reset(last, configuration);
        if let Some(stale) = stale {
            self.log.override_configuration(stale);
        }

        let disk = &mut self.disk;
        disk.reset = Some(last);
        disk.compact = None;
        disk.first_unwritten = last.index + 1;
        disk.stable = last.index;
        // Earlier writes belong to the discarded log and must not advance the durable index.
        disk.writes
            .iter_mut()
            .for_each(|(_, last_written)| *last_written = 0);

        self.on_configuration_change();
    }

    pub(crate) fn compact_log(&mut self, index: u64) {
        if let Some(compacted) = self.log.compact(index) {
            self.disk.compact = Some(compacted);
        }
    }

    pub(crate) fn respond_after_write(&mut self, to: &PeerId, token: Token, body: Body) {
        self.disk.after_write.push(Outgoing {
            to: to.clone(),
            token,
            body,
        });
    }

    pub(crate) fn acknowledge_when_stable(
        &mut self,
        index: u64,
        to: &PeerId,
        token: Token,
        body: Body,
    ) {
        // Respond immediately if nothing needs syncing, so that a slow disk does not delay
        // heartbeat responses.
        if index <= self.disk.stable || bug!(self, AcknowledgeUnsynced) {
            self.out.respond(to, token, body);
        } else if self.disk.full {
            self.out
                .respond_with_error(to, token, ErrorCode::Busy, DISK_FULL_MESSAGE);
        } else {
            self.disk.acknowledgements.push_back((
                index,
                Outgoing {
                    to: to.clone(),
                    token,
                    body,
                },
            ));
        }
    }

    fn release_acknowledgements(&mut self) {
        let stable = if bug!(self, AcknowledgeUnsynced) {
            u64::MAX
        } else {
            self.disk.stable
        };

        while let Some((_, message)) = self
            .disk
            .acknowledgements
            .pop_front_if(|(required, _)| *required <= stable)
        {
            self.out.messages.push(message);
        }
    }

    /// Rejects the pending appends after a term change. They did not become durable in their term,
    /// so the old leader must not count them.
    pub(crate) fn reject_pending_acknowledgements(&mut self) {
        let term = self.hard_state.term;
        for (_, message) in self.disk.acknowledgements.drain(..) {
            let body = Body::AppendResponse(crate::AppendResponse {
                term,
                success: false,
                last_index: None,
                quiesced: false,
            });
            self.out.messages.push(Outgoing { body, ..message });
        }
    }
}
