//! Options and runtime state of one group: its replica, state machine and pending requests.

use std::collections::HashMap;
use std::time::Duration;

use bytes::Bytes;
use diwan_storage_log::StateMachine;
use diwan_storage_log::provider::{Applier, Clocks, EnvelopeWriter, Proposed, Read};
use diwan_storage_raft::{ChangeError, Configuration, Time};
use diwan_storage_replica::{Group, ResourceUsage};
use diwan_storage_wal::GroupId;

use crate::admission::JraftAddress;
use crate::metrics::GroupMetrics;
use crate::retention::SnapshotState;

/// Settings of a group that a node belongs to or will join.
pub struct GroupOptions {
    /// Name of the group. It must be the same on all members.
    pub name: String,
    /// Initial members of a new group. Empty for a member that waits to be added.
    pub initial: Configuration,
    /// Name of an earlier group on this node whose membership this group inherits.
    ///
    /// Once that group has members, its voters replace a non-empty `initial`, and all of them must
    /// be present to bootstrap this group. Otherwise each node could bootstrap it alone or with
    /// outdated peers.
    pub begins_as: Option<String>,
    /// Whether bootstrapping requires all members of `initial` to be present and empty, rather than
    /// a majority.
    pub begins_with_all: bool,
    /// Factory for the state machine, called on the node's thread.
    pub machine: Box<dyn FnOnce() -> Box<dyn StateMachine> + Send>,
    /// Election timeout. A follower campaigns after one to two timeouts without a leader.
    pub election_timeout: Duration,
    /// Size of the entries applied since the last snapshot that triggers a new snapshot.
    pub snapshot_log_bytes: u64,
    /// Number of entries retained for slow followers although a snapshot covers them.
    pub snapshot_keep_entries: u64,
    /// Whether entries are retained as long as the state refers to them
    /// ([`StateMachine::oldest_needed`]).
    ///
    /// Such groups share a separate write-ahead log, which
    /// [`NodeHandle::entries`](crate::NodeHandle::entries) reads. The setting must never change for
    /// an existing group.
    pub keeps_entries: bool,
    /// Whether the leader serves reads from its lease. Do not enable this in a group with JRaft
    /// members.
    pub lease_reads: bool,
    /// Whether entries are raw commands, without timestamps and sessions, as JRaft members require.
    /// The setting must be the same on all members and must never change for an existing group.
    pub plain: bool,
    /// Whether a snapshot consists of several files named by the application, as in JRaft, instead
    /// of the single file `data`. The state machine reads and writes them in the format of
    /// [`diwan_storage_log::write_file`].
    pub snapshot_files: bool,
    /// JRaft nodes and clients that may access this group without the cluster token. Only the
    /// address is checked, so do not list addresses shared with untrusted processes.
    pub jraft: Vec<JraftAddress>,
    /// Whether outgoing entries carry a checksum, like JRaft's `enableLogEntryChecksum`. Incoming
    /// checksums are always verified.
    pub entry_checksums: bool,
    /// Given the group's name, returns the command to append first after a manual reset of the members.
    /// It lets the state machine know that entries may have been lost.
    pub after_reset: fn(&str) -> Option<Bytes>,
}

impl GroupOptions {
    /// Returns the default options for a group.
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

/// Callback for the result of a membership change.
pub(crate) type ChangeCallback = Box<dyn FnOnce(Result<(), ChangeError>)>;

pub(crate) struct HostedGroup {
    pub(crate) name: String,
    pub(crate) wal_id: GroupId,
    /// Index of the write-ahead log that stores this group.
    pub(crate) wal_index: usize,
    pub(crate) group: Group,
    pub(crate) machine: Applier,
    pub(crate) envelope_writer: EnvelopeWriter,
    pub(crate) election_timeout: Duration,
    pub(crate) entry_checksums: bool,
    pub(crate) after_reset: fn(&str) -> Option<Bytes>,
    pub(crate) is_dirty: bool,
    /// Time at which the group's next timer expires.
    pub(crate) deadline: Time,
    /// Expiry time of the group's entry in the node's timer heap.
    pub(crate) timer: Time,
    pub(crate) next_ticket: u64,
    pub(crate) proposals: HashMap<u64, Proposed>,
    /// Number of rejected proposals: because this node is not the leader, and for other reasons.
    pub(crate) rejected_proposals: (u64, u64),
    pub(crate) reads: HashMap<u64, Read>,
    pub(crate) change_callbacks: Vec<ChangeCallback>,
    /// Epoch and first index of a new leadership, which starts once that index is applied.
    pub(crate) leading_at: Option<(u64, u64)>,
    /// The term whose leader an operator has last chosen through this member.
    pub(crate) chosen_term: Option<u64>,
    pub(crate) snapshots: SnapshotState,
}

impl HostedGroup {
    pub(crate) fn metrics(&self, now: Clocks) -> GroupMetrics {
        let snapshots = &self.snapshots;
        GroupMetrics {
            name: self.name.clone(),
            status: self.group.raft().status(),
            leading: self.envelope_writer.epoch().is_some(),
            time: self.machine.time(),
            versions: self.machine.versions(),
            clock_ahead_us: self.envelope_writer.ahead_at(now),
            sessions: self.machine.sessions() as u64,
            proposals_open: self.group.pending_proposal_count() as u64,
            proposals_refused: self.rejected_proposals,
            snapshot_index: snapshots.newest_index(),
            snapshot_busy: snapshots.is_writing,
            snapshot_loading: snapshots.is_loading,
            snapshots_taken: snapshots.taken_count,
            snapshot_fetched_bytes: snapshots.fetched_bytes,
        }
    }

    /// Returns the resource usage that counts against the node's budget. Retained entries are
    /// excluded, because a snapshot would not remove them.
    pub(crate) fn resource_usage(&self) -> ResourceUsage {
        let usage = self.group.resource_usage();
        if self.snapshots.keeps_entries {
            ResourceUsage {
                log_entries: 0,
                ..usage
            }
        } else {
            usage
        }
    }

    pub(crate) fn allocate_ticket(&mut self) -> u64 {
        self.next_ticket += 1;
        self.next_ticket
    }
}
