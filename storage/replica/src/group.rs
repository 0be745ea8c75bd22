//! A Raft member together with its pending proposals and reads.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use diwan_storage_raft::{
    Entry, Event, LogId, Outgoing, ProposeError, Raft, ReadBack, Role, Time, Write,
};

use crate::budget::ResourceUsage;
use crate::outcome::{Outcome, ReadOutcome};

/// A proposal that has no outcome after this long is reported as unknown.
pub const PROPOSAL_TIMEOUT: Duration = Duration::from_secs(10);
/// The timeout while the disk is full: the entry then waits until an operator frees space.
const FULL_DISK_TIMEOUT: Duration = Duration::from_secs(2);

/// A proposal that is in the log and has no outcome yet.
struct PendingProposal {
    term: u64,
    ticket: u64,
    /// [`Time::NEVER`] until the next call to [`Group::advance`], which follows in the same turn.
    proposed_at: Time,
}

/// A Raft member together with its pending proposals and reads.
pub struct Group {
    raft: Raft,
    /// Proposals without an outcome, by index.
    proposals: BTreeMap<u64, PendingProposal>,
    /// Time at which proposals left over from a lost leadership are reported as unknown.
    unknown_at: Time,
    /// Contexts of the reads that wait for an index to be applied, by that index.
    reads: BTreeMap<u64, Vec<u64>>,
    outcomes: Vec<(u64, Outcome)>,
    finished_reads: Vec<(u64, ReadOutcome)>,
}

/// A committed entry to be applied.
#[derive(Clone, Debug)]
pub struct CommittedEntry {
    /// The committed entry.
    pub entry: Entry,
    /// Ticket of the proposal if it was made on this member. Its outcome is [`Outcome::Committed`].
    pub ticket: Option<u64>,
}

/// Work that the runtime must perform for a group: a [`diwan_storage_raft::Ready`] with pending
/// proposals and reads resolved.
#[derive(Debug, Default)]
pub struct GroupReady {
    /// State to make durable. Call `persisted` afterwards.
    pub write: Option<Write>,
    /// Messages to send.
    pub messages: Vec<Outgoing>,
    /// Committed entries to apply in order. Call `applied` afterwards.
    pub apply: Vec<CommittedEntry>,
    /// Ticket and outcome of each proposal that finished without being applied here.
    pub outcomes: Vec<(u64, Outcome)>,
    /// Context and outcome of each finished read. A successful read may be served from the current
    /// state.
    pub reads: Vec<(u64, ReadOutcome)>,
    /// Entries to read from disk. Pass them to `Raft::entries_read`.
    pub read_back: Vec<ReadBack>,
    /// Followers that need a snapshot.
    pub offers: Vec<diwan_storage_raft::PeerId>,
    /// A snapshot to fetch and load.
    pub fetch: Option<diwan_storage_raft::Fetch>,
    /// Changes of role, leadership and membership.
    pub events: Vec<Event>,
}

impl GroupReady {
    /// Returns whether there is nothing to do.
    pub fn is_empty(&self) -> bool {
        self.write.is_none()
            && self.messages.is_empty()
            && self.apply.is_empty()
            && self.outcomes.is_empty()
            && self.reads.is_empty()
            && self.read_back.is_empty()
            && self.offers.is_empty()
            && self.fetch.is_none()
            && self.events.is_empty()
    }
}

impl Group {
    /// Wraps a Raft member.
    pub fn new(raft: Raft) -> Self {
        Self {
            raft,
            proposals: BTreeMap::new(),
            unknown_at: Time::NEVER,
            reads: BTreeMap::new(),
            outcomes: Vec::new(),
            finished_reads: Vec::new(),
        }
    }

    /// Returns the Raft member.
    pub fn raft(&self) -> &Raft {
        &self.raft
    }

    /// Returns the Raft member for delivering messages, completed writes and operator requests. Use
    /// [`Group::advance`] for time and [`Group::report_applied`] for applied entries instead.
    pub fn raft_mut(&mut self) -> &mut Raft {
        &mut self.raft
    }

    /// Advances the clock to `now` and handles expired timers and proposals.
    pub fn advance(&mut self, now: Time) {
        let newest_first = self.proposals.values_mut().rev();
        for proposal in newest_first.take_while(|proposal| proposal.proposed_at == Time::NEVER) {
            proposal.proposed_at = now;
        }

        self.raft.advance(now);

        while now >= self.proposal_deadline()
            && let Some((_, proposal)) = self.proposals.pop_first()
        {
            self.outcomes.push((proposal.ticket, Outcome::Unknown));
        }

        if now >= self.unknown_at {
            self.unknown_at = Time::NEVER;
            if self.raft.role() != Role::Leader {
                self.report_proposals_as_unknown(u64::MAX);
            }
        }
    }

    /// Returns the latest time at which `advance` must be called next.
    pub fn next_deadline(&self) -> Time {
        let proposals = self.unknown_at.min(self.proposal_deadline());
        self.raft.next_deadline().min(proposals)
    }

    /// Returns when the oldest proposal times out.
    fn proposal_deadline(&self) -> Time {
        let timeout = if self.raft.is_disk_full() {
            FULL_DISK_TIMEOUT
        } else {
            PROPOSAL_TIMEOUT
        };
        let oldest = self.proposals.first_key_value();
        oldest.map_or(Time::NEVER, |(_, proposal)| proposal.proposed_at + timeout)
    }

    /// Proposes `data`. The outcome is later reported with `ticket`.
    ///
    /// # Errors
    ///
    /// After an error, the command is not in the log and never will be.
    pub fn propose(&mut self, data: Bytes, ticket: u64) -> Result<LogId, ProposeError> {
        let id = self.raft.propose(data)?;
        let proposal = PendingProposal {
            term: id.term,
            ticket,
            proposed_at: Time::NEVER,
        };
        if let Some(replaced) = self.proposals.insert(id.index, proposal) {
            // A proposal from an earlier term had this index, and its entry was truncated.
            self.outcomes.push((replaced.ticket, Outcome::NotCommitted));
        }
        Ok(id)
    }

    /// Returns the group's resource usage.
    pub fn resource_usage(&self) -> ResourceUsage {
        ResourceUsage {
            cache_bytes: self.raft.cache_memory(),
            uncommitted_bytes: self.raft.uncommitted_bytes(),
            proposals: self.proposals.len(),
            log_entries: self.raft.log_entries(),
        }
    }

    /// Returns the number of pending proposals.
    pub fn pending_proposal_count(&self) -> usize {
        self.proposals.len()
    }

    /// Starts a linearizable read. The state machine may be read once `context` is reported without
    /// an error.
    pub fn start_read(&mut self, context: u64) {
        self.raft.read_index(context);
    }

    /// Reports that the state machine has applied all entries up to `index`.
    pub fn report_applied(&mut self, index: u64) {
        self.raft.applied(index);
        let applied = self.raft.applied_index();
        let remaining = self.reads.split_off(&(applied + 1));
        for context in std::mem::replace(&mut self.reads, remaining)
            .into_values()
            .flatten()
        {
            self.finished_reads.push((context, Ok(())));
        }
    }

    /// Reports that a fetched snapshot is durable and loaded.
    pub fn snapshot_installed(
        &mut self,
        token: diwan_storage_raft::Token,
        meta: diwan_storage_raft::SnapshotMeta,
    ) {
        let index = meta.last.index;
        self.raft.snapshot_installed(token, meta);
        // The snapshot does not show whether it includes these proposals, so their outcome is
        // unknown.
        self.report_proposals_as_unknown(index);
        self.report_applied(index);
    }

    fn report_proposals_as_unknown(&mut self, through: u64) {
        let remaining = if through == u64::MAX {
            BTreeMap::new()
        } else {
            self.proposals.split_off(&(through + 1))
        };
        for PendingProposal { ticket, .. } in
            std::mem::replace(&mut self.proposals, remaining).into_values()
        {
            self.outcomes.push((ticket, Outcome::Unknown));
        }
    }

    /// Takes the group's pending work. Proposals left over from a lost leadership are reported as
    /// unknown after `unknown_after`.
    pub fn take_ready(&mut self, unknown_after: Duration, now: Time) -> GroupReady {
        let ready = self.raft.ready();
        for event in &ready.events {
            if let Event::Role { role, .. } = event
                && *role != Role::Leader
                && !self.proposals.is_empty()
            {
                self.unknown_at = self.unknown_at.min(now + unknown_after);
            }
        }

        let apply = ready
            .apply
            .into_iter()
            .map(|entry| self.match_proposal(entry))
            .collect();

        // A read waits until the entry at its index has been applied.
        for read in ready.reads {
            match read.index {
                Ok(index) if index > self.raft.applied_index() => {
                    self.reads.entry(index).or_default().push(read.context)
                }
                outcome => self
                    .finished_reads
                    .push((read.context, outcome.map(|_| ()))),
            }
        }

        GroupReady {
            write: ready.write,
            messages: ready.messages,
            apply,
            outcomes: std::mem::take(&mut self.outcomes),
            reads: std::mem::take(&mut self.finished_reads),
            read_back: ready.read_back,
            offers: ready.offers,
            fetch: ready.fetch,
            events: ready.events,
        }
    }

    fn match_proposal(&mut self, entry: Entry) -> CommittedEntry {
        let ticket = match self.proposals.remove(&entry.id.index) {
            Some(PendingProposal { term, ticket, .. }) if term == entry.id.term => Some(ticket),
            Some(PendingProposal { ticket, .. }) => {
                self.outcomes.push((ticket, Outcome::NotCommitted));
                None
            }
            None => None,
        };
        CommittedEntry { entry, ticket }
    }
}
