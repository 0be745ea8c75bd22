//! Safety and liveness invariants, checked from outside the Raft core.

use std::collections::BTreeMap;

use bytes::Bytes;
use diwan_storage_raft::{Entry, Payload, Raft, Role};

use crate::disk_loss::DiskLoss;
use crate::group;
use crate::simulation::Simulation;

/// A violation of one of Raft's safety properties.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub(crate) struct SafetyViolation(String);

/// Leaders, committed entries and acknowledged writes observed so far in one Raft group.
#[derive(Debug, Default)]
pub(crate) struct SafetyChecker {
    leaders: BTreeMap<u64, usize>,
    /// All entries that Raft delivered to any member for applying, by index.
    committed: BTreeMap<u64, CommittedEntry>,
    /// Values of the puts that were acknowledged to a client, by log index.
    acknowledged: BTreeMap<u64, u64>,
}

/// A committed entry, with the term of the first member that applied it.
#[derive(Debug)]
struct CommittedEntry {
    entry: (u64, Option<Bytes>),
    applied_in_term: u64,
}

fn entry_data(entry: &Entry) -> Option<Bytes> {
    match &entry.payload {
        Payload::Data(data) => Some(data.clone()),
        Payload::NoOp | Payload::Configuration(_) | Payload::ClusterId(_) => None,
    }
}

impl SafetyChecker {
    pub(crate) fn last_committed(&self) -> u64 {
        self.committed.keys().next_back().copied().unwrap_or(0)
    }

    /// Checks election safety and leader completeness for a node that became the leader.
    pub(crate) fn check_new_leader(
        &mut self,
        node: usize,
        raft: &Raft,
    ) -> Result<(), SafetyViolation> {
        let term = raft.term();
        let first_leader = *self.leaders.entry(term).or_insert(node);
        if first_leader != node {
            return Err(SafetyViolation(format!(
                "nodes {first_leader} and {node} both lead term {term}"
            )));
        }

        let compacted = raft.status().compacted.index;
        for (index, committed_entry) in self.committed.range(compacted + 1..) {
            // Delayed votes can elect a leader for a term that is already over. Such a leader
            // commits nothing, so it may lack entries that later terms committed.
            if committed_entry.applied_in_term > term {
                continue;
            }
            let committed = committed_entry.entry.0;
            if raft.term_at(*index) != Some(committed) {
                return Err(SafetyViolation(format!(
                    "node {node} leads term {term} without the committed entry {index} of term {committed}: it has {:?}",
                    raft.term_at(*index)
                )));
            }
        }
        Ok(())
    }

    /// Checks state machine safety: all members apply the same entry at a given index.
    pub(crate) fn check_applied_entry(
        &mut self,
        node: usize,
        term: u64,
        entry: &Entry,
    ) -> Result<(), SafetyViolation> {
        let applied = (entry.id.term, entry_data(entry));
        let existing = &self
            .committed
            .entry(entry.id.index)
            .or_insert_with(|| CommittedEntry {
                entry: applied.clone(),
                applied_in_term: term,
            })
            .entry;

        if *existing == applied {
            Ok(())
        } else {
            Err(SafetyViolation(format!(
                "node {node} applies {applied:?} at {}, others applied {existing:?}",
                entry.id.index
            )))
        }
    }

    /// Records that a put was acknowledged to a client.
    pub(crate) fn record_acknowledged_put(&mut self, index: u64, value: u64) {
        self.acknowledged.insert(index, value);
    }

    /// Checks that every acknowledged put was applied at the acknowledged index.
    pub(crate) fn check_no_put_lost(&self) -> Result<(), SafetyViolation> {
        for (index, value) in &self.acknowledged {
            let applied = self
                .committed
                .get(index)
                .and_then(|committed| committed.entry.1.as_deref());
            if applied
                .and_then(|data| data.last_chunk::<8>())
                .is_none_or(|value_bytes| u64::from_be_bytes(*value_bytes) != *value)
            {
                return Err(SafetyViolation(format!(
                    "the acknowledged put of {value} at index {index} is lost: the applied \
                     entry is {applied:?}"
                )));
            }
        }
        Ok(())
    }
}

impl Simulation {
    /// Checks at the end of a run that no put was lost and that the history is linearizable.
    pub(crate) fn check_safety(&mut self) {
        if self.violation.is_none() {
            let pending_ids: Vec<u64> = self.pending_operations.keys().copied().collect();
            for operation_id in pending_ids {
                self.finish_unknown(operation_id);
            }
            for group in self.all_groups() {
                let result = self.groups[group].safety.check_no_put_lost();
                self.record_if_violated(result);
            }
        }

        if let Some((key, operations)) = self.history.first_violation() {
            let description = format!(
                "history is not linearizable: no order explains the operations on key {key}: {operations:?}"
            );
            // A safety violation takes precedence over an earlier liveness violation.
            self.violation = None;
            self.record_violation(description);
        }
    }

    /// Checks that every group acknowledged at least `puts` puts in the fault-free phase. The
    /// threshold is lower in runs with idle clients.
    pub(crate) fn check_progress(&mut self, puts: u64, phase: &str) {
        for group in self.all_groups() {
            let acknowledged = self.groups[group].acknowledged_without_faults;
            if acknowledged < self.scale_for_idle_clients(puts) {
                let states = self.nodes.iter().map(|node| node.describe(group));
                let states: Vec<String> = states.collect();
                self.record_violation(format!(
                    "only {acknowledged} puts were acknowledged {phase} in group {}: {}",
                    group::group_name(group),
                    states.join("; ")
                ));
            }
        }
    }

    /// Checks liveness: after faults stop, every group must serve writes and its members must
    /// converge.
    pub(crate) fn check_liveness(&mut self) {
        self.check_progress(50, "in the fault-free phase");
        if self.violation.is_none() {
            self.all_groups()
                .for_each(|group| self.check_members_converged(group));
        }
    }

    fn check_members_converged(&mut self, group: usize) {
        let last_committed = self.groups[group].safety.last_committed();
        let mut members = self
            .nodes
            .iter()
            .filter_map(|candidate| candidate.member(group));
        let leader = members.find(|candidate| candidate.group.raft().role() == Role::Leader);
        let members = leader.map(|candidate| candidate.group.raft().configuration().members());

        for member in members.unwrap_or_default() {
            let node = &self.nodes[self.node_index(&member)];
            if node.id != member {
                return self.record_violation(format!(
                    "{member} is still a member although its disk was replaced"
                ));
            }

            let applied = node.member(group).map_or(0, |candidate| candidate.applied);
            if applied + 500 < last_committed {
                return self.record_violation(format!(
                    "{member} has applied only up to index {applied} after the fault-free \
                     phase, but group {} has committed index {last_committed}",
                    group::group_name(group)
                ));
            }
        }
    }

    /// Checks that a member's active configuration is the latest one in its own log.
    pub(crate) fn check_configuration(&mut self, node: usize, group: usize) {
        let Some(member) = self.nodes[node].member(group) else {
            return;
        };

        let in_force = member.group.raft().configuration();
        let logged = member.configurations.values().next_back();
        let is_reset = matches!(self.faults.disk_loss, Some(DiskLoss::Reset { .. }));
        if !is_reset && logged.is_some_and(|logged| logged != in_force) {
            let description = format!(
                "node {node} has configuration [{in_force}] in force, but its log contains {logged:?}"
            );
            self.record_violation(description);
        }
    }
}
