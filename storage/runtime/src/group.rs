//! One group as the runtime keeps it: the replica, the state machine, and who waits for them.

use std::collections::HashMap;
use std::time::Duration;

use bytes::Bytes;
use diwan_log::StateMachine;
use diwan_log::provider::{Applier, Clocks, EnvelopeWriter, Proposed, Read};
use diwan_raft::{ChangeError, Configuration, Time};
use diwan_replica::{Group, Held};
use diwan_wal::GroupId;

use crate::admission::JraftAddress;
use crate::metrics::GroupMetrics;
use crate::retention::Snapshots;

/// A group that a node is a member of, or will be.
pub struct GroupOptions {
    /// Its name, the same on all members.
    pub name: String,
    /// The members of a group that begins; empty for a member that waits to be added.
    pub initial: Configuration,
    /// An earlier group of the node. Once that has begun, its voters stand in for `initial` unless that is empty, and all of them have to be there
    /// for this one to begin: each node would otherwise begin it by itself, or with those whom it was once started with.
    pub begins_as: Option<String>,
    /// Whether the group begins only when all of `initial` are there and have no log, and not with a majority of them.
    pub begins_with_all: bool,
    /// Makes the state machine, on the node's thread.
    pub machine: Box<dyn FnOnce() -> Box<dyn StateMachine> + Send>,
    /// A follower stands for election after one to two of these without a leader.
    pub election_timeout: Duration,
    /// A snapshot is taken when the entries applied since the last one take so many bytes in the log.
    pub snapshot_log_bytes: u64,
    /// Entries that stay in the log after a snapshot, for slow followers.
    pub snapshot_keep_entries: u64,
    /// Whether entries stay in the log for as long as the state refers to them ([`StateMachine::oldest_needed`]), in segments that only
    /// such groups share: [`NodeHandle::entries`](crate::NodeHandle::entries) reads them. It must be the same for as long as the group lives.
    pub keeps_entries: bool,
    /// Whether reads trust the leader's lease. Not with JRaft's nodes among the members.
    pub lease_reads: bool,
    /// Whether entries are commands as they are, without time and sessions: what JRaft's nodes among the members need. It
    /// must be the same on all members, and for as long as the group lives.
    pub plain: bool,
    /// Whether a snapshot is several files with names of the application's own, as JRaft's applications have them, and not the one file
    /// `data`. The state machine writes and reads them as [`diwan_log::write_file`] says.
    pub snapshot_files: bool,
    /// Nodes and clients of JRaft's that take part in this group without the cluster token. Only their address is checked:
    /// list none that others share.
    pub jraft: Vec<JraftAddress>,
    /// Whether entries leave with a checksum, which JRaft's `enableLogEntryChecksum` does. One that comes is always verified.
    pub entry_checksums: bool,
    /// Given the group's name, returns the command to append first after a manual reset of the members.
    /// It lets the state machine know that entries may have been lost.
    pub after_reset: fn(&str) -> Option<Bytes>,
}

impl GroupOptions {
    /// The usual options.
    pub fn new(
        name: &str,
        initial: Configuration,
        machine: impl FnOnce() -> Box<dyn StateMachine> + Send + 'static,
    ) -> Self {
        Self {
            name: name.to_owned(),
            initial,
            begins_as: None,
            begins_with_all: false,
            machine: Box::new(machine),
            election_timeout: Duration::from_millis(1000),
            snapshot_log_bytes: 64 << 20,
            snapshot_keep_entries: 1000,
            keeps_entries: false,
            lease_reads: false,
            plain: false,
            snapshot_files: false,
            jraft: Vec::new(),
            entry_checksums: false,
            after_reset: |_| None,
        }
    }
}

/// Is told how a membership change ended.
pub(crate) type Changed = Box<dyn FnOnce(Result<(), ChangeError>)>;

pub(crate) struct Hosted {
    pub(crate) name: String,
    pub(crate) wal_id: GroupId,
    /// The place of its write-ahead log among the node's.
    pub(crate) lane: usize,
    pub(crate) group: Group,
    pub(crate) machine: Applier,
    pub(crate) scribe: EnvelopeWriter,
    pub(crate) election_timeout: Duration,
    pub(crate) entry_checksums: bool,
    pub(crate) after_reset: fn(&str) -> Option<Bytes>,
    pub(crate) dirty: bool,
    /// When time itself makes it want something.
    pub(crate) deadline: Time,
    /// When its entry among the node's timers ends.
    pub(crate) timer: Time,
    pub(crate) next_ticket: u64,
    pub(crate) proposals: HashMap<u64, Proposed>,
    /// Proposals refused: not the leader, busy.
    pub(crate) refused: (u64, u64),
    pub(crate) reads: HashMap<u64, Read>,
    pub(crate) changes: Vec<Changed>,
    /// A leadership that begins once this index is applied: epoch, index.
    pub(crate) leading_at: Option<(u64, u64)>,
    pub(crate) snapshots: Snapshots,
}

impl Hosted {
    pub(crate) fn metrics(&self, now: Clocks) -> GroupMetrics {
        let snapshots = &self.snapshots;
        GroupMetrics {
            name: self.name.clone(),
            status: self.group.raft().status(),
            leading: self.scribe.epoch().is_some(),
            time: self.machine.time(),
            versions: self.machine.versions(),
            clock_ahead_us: self.scribe.ahead_at(now),
            sessions: self.machine.sessions() as u64,
            proposals_open: self.group.proposals_open() as u64,
            proposals_refused: self.refused,
            snapshot_index: snapshots.index(),
            snapshot_busy: snapshots.busy,
            snapshot_loading: snapshots.loading,
            snapshots_taken: snapshots.taken,
            snapshot_fetched_bytes: snapshots.fetched_bytes,
        }
    }

    /// What it holds in memory, as far as it can give some of it. No snapshot shortens a log that keeps its entries.
    pub(crate) fn held(&self) -> Held {
        let held = self.group.held();
        if self.snapshots.keeps_entries {
            Held {
                log_entries: 0,
                ..held
            }
        } else {
            held
        }
    }

    pub(crate) fn ticket(&mut self) -> u64 {
        self.next_ticket += 1;
        self.next_ticket
    }
}
