//! A simulated node with a disk, a clock and one member of each group.

use std::collections::BTreeMap;

use diwan_storage_raft::{Configuration, Payload, PeerId, Priority, Time, Token, Write};
use diwan_storage_replica::wire::RequestKind;
use diwan_storage_replica::{FlushOutcome, Group, Liveness, WriteQueue};

use crate::machine::RegisterMachine;
use crate::store::{Snapshot, Store};
use crate::traffic::Outboxes;

/// A simulated host.
pub(crate) struct Node {
    pub(crate) id: PeerId,
    pub(crate) store: Store,
    pub(crate) clock: Clock,
    /// State of the running process, which a crash discards.
    pub(crate) process: Option<RunningProcess>,
    /// Incarnation number, incremented on every start. Events of earlier incarnations are ignored.
    pub(crate) incarnation: u64,
    /// Time until which the process is paused. Its clock keeps running.
    pub(crate) paused_until: u64,
    /// Multiplier for the disk latency.
    pub(crate) disk_factor: u64,
    /// Whether a disk fault was injected, so that an I/O error is expected.
    pub(crate) disk_may_fail: bool,
    /// Whether the node restarted with an empty disk under its old name, as if with `--join`.
    pub(crate) has_lost_disk: bool,
    /// Earliest time at which the node can start.
    pub(crate) down_until: u64,
    /// Error of the node's wall clock, in milliseconds.
    pub(crate) wall_error_ms: i64,
}

impl Node {
    /// Returns the peer ID of a node, built from the node index and the number of disk
    /// replacements. A node whose disk was replaced after corruption therefore rejoins under a new
    /// ID.
    pub(crate) fn peer_id(node_index: usize, disks_replaced: u32) -> PeerId {
        let port = 7000 + u16::try_from(node_index).unwrap_or(0);
        PeerId::with("10.0.0.1", port, disks_replaced, Priority::Off)
    }

    /// Returns the node's member of `group`, or `None` if the node is down.
    pub(crate) fn member(&self, group: usize) -> Option<&Member> {
        self.process.as_ref().map(|process| &process.members[group])
    }

    pub(crate) fn member_mut(&mut self, group: usize) -> Option<&mut Member> {
        self.process
            .as_mut()
            .map(|process| &mut process.members[group])
    }

    /// Returns a one-line status for diagnostics.
    pub(crate) fn describe(&self, group: usize) -> String {
        let Some(member) = self.member(group) else {
            return format!("{} is down", self.id);
        };
        let status = member.group.raft().status();
        format!(
            "{} {:?} term {} leader {:?} committed {} applied {} last {:?} stable {} of [{}] {:?}",
            self.id,
            status.role,
            status.term,
            status.leader.map(|leader| leader.port()),
            status.committed,
            status.applied,
            status.last,
            status.stable,
            status.configuration,
            status.peers,
        )
    }
}

pub(crate) struct RunningProcess {
    pub(crate) members: Vec<Member>,
    /// Writes waiting for the disk, which runs one sync at a time.
    pub(crate) queue: WriteQueue,
    /// Writes covered by the sync in progress.
    pub(crate) syncing: Option<FlushOutcome>,
    /// Liveness of the other nodes as seen by this node.
    pub(crate) liveness: Liveness<usize>,
    /// Outgoing message batches. Used only when the node hosts several groups.
    pub(crate) outboxes: Outboxes,
}

pub(crate) struct Member {
    pub(crate) group: Group,
    pub(crate) machine: RegisterMachine,
    /// Time of the timer event that is currently scheduled.
    pub(crate) timer: u64,
    /// Whether a membership change requested from this leader is in progress.
    pub(crate) changing: bool,
    /// Requests that this member has not responded to yet.
    pub(crate) pending_requests: BTreeMap<(PeerId, Token), RequestKind>,
    /// Configurations in the member's log by index, tracked from its writes.
    pub(crate) configurations: BTreeMap<u64, Configuration>,
    pub(crate) applied: u64,
}

impl Member {
    /// Requests a membership change from this leader. Returns whether the change started.
    pub(crate) fn change_members(&mut self, target: Configuration) -> bool {
        let has_started = self.group.raft_mut().change_members(target).is_ok();
        self.changing |= has_started;
        has_started
    }

    /// Returns whether this leader's configuration is committed and no membership change is in
    /// progress.
    pub(crate) fn is_settled(&self) -> bool {
        let raft = self.group.raft();
        let configuration_index = self.configurations.keys().next_back();
        !self.changing
            && !raft.configuration().is_joint()
            && configuration_index
                .is_some_and(|configuration_index| raft.committed() >= *configuration_index)
    }

    /// Updates the tracked configurations for a write to the log.
    pub(crate) fn track_configurations(&mut self, write: &Write, snapshot: Option<&Snapshot>) {
        if let Some(reset) = write.reset {
            self.configurations.clear();
            if let Some(snapshot) = snapshot.filter(|stored| stored.meta.last == reset) {
                let configuration = snapshot.meta.configuration.clone();
                self.configurations.insert(reset.index, configuration);
            }
        }

        if let Some(first) = write.append.first() {
            self.configurations.split_off(&first.id.index);
        }
        for entry in &write.append {
            if let Payload::Configuration(configuration) = &entry.payload {
                self.configurations
                    .insert(entry.id.index, Configuration::clone(configuration));
            }
        }
    }
}

/// A monotonic clock with drift.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Clock {
    base_simulated: u64,
    base_local: u64,
    /// Clock rate, in local microseconds per million simulated microseconds.
    rate_ppm: u64,
}

impl Clock {
    pub(crate) fn new(offset: u64, rate_ppm: u64) -> Self {
        Self {
            base_simulated: 0,
            base_local: offset,
            rate_ppm,
        }
    }

    pub(crate) fn local_time(&self, simulated: u64) -> Time {
        Time(self.base_local + (simulated - self.base_simulated) * self.rate_ppm / 1_000_000)
    }

    /// Returns the earliest simulated time at which this clock reads at least `local`.
    pub(crate) fn simulated_time(&self, local: Time) -> u64 {
        let elapsed = local.0.saturating_sub(self.base_local);
        self.base_simulated + elapsed.saturating_mul(1_000_000).div_ceil(self.rate_ppm)
    }

    pub(crate) fn set_rate(&mut self, simulated: u64, rate_ppm: u64) {
        self.base_local = self.local_time(simulated).0;
        self.base_simulated = simulated;
        self.rate_ppm = rate_ppm;
    }
}
