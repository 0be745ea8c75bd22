//! Simulated clients that issue puts and gets and record the results.

use super::{CLIENT_TIMEOUT_MICROS, Event, NODES, Simulation};
use crate::client::{Client, OPERATIONS_PER_KEY, PendingOperation};
use crate::machine;

impl Simulation {
    pub(super) fn start_client_operation(&mut self) {
        let operation_id = self.next_operation_id;
        self.next_operation_id += 1;
        let put = self.random.permille(600).then_some(operation_id);
        let key = operation_id / OPERATIONS_PER_KEY;
        let called = self.now;

        self.pending_operations.insert(
            operation_id,
            PendingOperation {
                client: Client::Guesser,
                key,
                put,
                called_at: called,
            },
        );

        let node = if self.random.permille(if put.is_some() { 900 } else { 500 }) {
            self.last_leader
        } else {
            self.random.below(NODES as u64) as usize
        };
        let delay = self.random.between(100, 2_000);
        self.schedule_after(delay, Event::OperationArrival { operation_id, node });
        self.schedule_after(
            CLIENT_TIMEOUT_MICROS,
            Event::OperationTimeout { operation_id },
        );
    }

    pub(super) fn on_operation_arrival(&mut self, operation_id: u64, node: usize) {
        let Some(operation) = self.pending_operations.get(&operation_id).copied() else {
            return;
        };
        let incarnation = self.nodes[node].incarnation;
        let now = self.local_time(node);
        if self.nodes[node].process.is_none() {
            return self.finish_rejected(operation_id);
        }

        let mut is_rejected = false;
        let padding = self.random.below(40) as usize;
        self.drive_node(node, incarnation, |process| {
            match operation.put {
                Some(value) => {
                    let put = machine::encode_put(operation.key, value, padding);
                    is_rejected = process.log.propose(operation_id, put).is_err();
                }
                None => process.log.start_read(operation_id),
            }
            process.log.advance(now);
        });

        if is_rejected {
            self.finish_rejected(operation_id);
        }
    }

    fn finish_operation(&mut self, operation_id: u64) -> Option<PendingOperation> {
        let operation = self.pending_operations.remove(&operation_id)?;
        let think_micros = self.random.between(500, 20_000);
        self.schedule_after(think_micros, Event::Client);
        Some(operation)
    }

    pub(super) fn finish_put(&mut self, operation_id: u64, index: u64) {
        if let Some(operation) = self.finish_operation(operation_id) {
            self.counts.add("puts acknowledged");
            self.acknowledged_in_calm += u64::from(self.is_fault_free_phase());
            self.acknowledged.insert(index, operation.put.unwrap_or(0));
            self.history.record(operation, None, self.now);
        }
    }

    pub(super) fn finish_get(&mut self, node: usize, operation_id: u64) {
        let Some(process) = &self.nodes[node].process else {
            return;
        };
        let Some(key) = self
            .pending_operations
            .get(&operation_id)
            .map(|operation| operation.key)
        else {
            return;
        };
        let value = process.machine.get(key);
        if let Some(operation) = self.finish_operation(operation_id) {
            self.counts.add("gets completed");
            self.history.record(operation, Some(value), self.now);
        }
    }

    pub(super) fn finish_failed(&mut self, operation_id: u64) {
        if self.finish_operation(operation_id).is_some() {
            self.counts.add("operations rejected");
        }
    }

    pub(super) fn finish_rejected(&mut self, operation_id: u64) {
        self.rejected.insert(operation_id);
        if self.index_by_value.contains_key(&operation_id) {
            self.record_violation(format!(
                "put {operation_id} was rejected after it had been applied"
            ));
        }
        self.finish_failed(operation_id);
    }

    pub(super) fn finish_unknown(&mut self, operation_id: u64) {
        if let Some(operation) = self.finish_operation(operation_id) {
            self.counts.add("operations with unknown outcome");
            if operation.put.is_some() {
                self.history.record(operation, None, u64::MAX);
            }
        }
    }
}
