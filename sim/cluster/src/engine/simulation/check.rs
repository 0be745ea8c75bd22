//! Invariants checked at the end of a run.

use super::{NODES, Simulation};

impl Simulation {
    /// Checks safety (no lost put, a linearizable history) and then liveness in the fault-free
    /// phase.
    pub(super) fn check_final_invariants(&mut self) {
        for operation_id in self.pending_operations.keys().copied().collect::<Vec<_>>() {
            self.finish_unknown(operation_id);
        }

        for (index, value) in std::mem::take(&mut self.acknowledged) {
            // The value is the last 8 bytes of a put.
            let applied = self.applied.get(&index).and_then(|put| put.last_chunk());
            if applied.map(|last_index| u64::from_be_bytes(*last_index)) != Some(value) {
                self.record_violation(format!(
                    "the acknowledged put of {value} at index {index} is lost"
                ));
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
        if self.violation.is_some() {
            return;
        }

        // Liveness: clients made progress, every node kept up, and old data was deleted.
        if self.acknowledged_in_calm < 500 {
            let states: Vec<_> = self
                .nodes
                .iter()
                .map(|state| state.process.as_ref().map(|state| state.log.status()))
                .collect();
            let puts = self.acknowledged_in_calm;

            self.record_violation(format!(
                "only {puts} puts were acknowledged in the fault-free phase: {states:?}"
            ));
        }

        let last_index = self.applied.keys().next_back().copied().unwrap_or(0);
        for node in 0..NODES {
            let process = self.nodes[node].process.as_ref();
            let index = process.map_or(0, |state| state.log.status().position.index);
            // A node may lag by up to 200 entries.
            if index + 200 < last_index {
                self.record_violation(format!(
                    "node {node} has applied only up to index {index} after the fault-free \
                     phase, but the log ends at {last_index}"
                ));
            }
        }

        let (blocks, chunks) = self.model.stored_counts();
        if blocks > 800 || chunks > 200 {
            self.record_violation(format!(
                "cleanup is lagging: the store still holds {blocks} blocks and {chunks} snapshot chunks"
            ));
        }
    }
}
