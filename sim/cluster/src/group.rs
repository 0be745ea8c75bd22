//! Raft groups of a simulation. A node may host several groups, which share its WAL and its
//! packets.

use std::ops::Range;

use diwan_storage_wal::GroupId;

use crate::check::SafetyChecker;
use crate::simulation::Simulation;

/// State that the simulator tracks for one Raft group.
#[derive(Debug, Default)]
pub(crate) struct GroupState {
    pub(crate) safety: SafetyChecker,
    /// Node that clients believe to be the leader.
    pub(crate) last_leader: usize,
    /// Node that the searching client tries next.
    pub(crate) search_node: usize,
    pub(crate) acknowledged_without_faults: u64,
}

/// Returns the group name used in Raft messages.
pub(crate) fn group_name(group: usize) -> String {
    match group {
        0 => "sim".into(),
        _ => format!("sim-{group}"),
    }
}

/// Returns the ID of a group in the WAL and in message batches.
pub(crate) fn wal_id(group: usize) -> GroupId {
    GroupId(1 + group as u64)
}

/// Converts a WAL group ID to a group index, without checking that the group exists.
pub(crate) fn index_of_wal_id(id: GroupId) -> usize {
    usize::try_from(id.0.wrapping_sub(1)).unwrap_or(usize::MAX)
}

impl Simulation {
    pub(crate) fn all_groups(&self) -> Range<usize> {
        0..self.groups.len()
    }

    /// Picks a random group. With a single group, no random number is consumed.
    pub(crate) fn pick_group(&mut self) -> usize {
        match self.groups.len() {
            1 => 0,
            groups => usize::try_from(self.random.below(groups as u64)).unwrap_or(0),
        }
    }

    /// Returns the group that stores `key`.
    pub(crate) fn group_of_key(&self, key: u64) -> usize {
        usize::try_from(key % self.groups.len() as u64).unwrap_or(0)
    }
}
