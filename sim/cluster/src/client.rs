//! Simulated clients that issue puts and gets and record the results.

use std::collections::BTreeMap;

use diwan_storage_raft::Role;

use crate::linearizability::{Action, Operation, is_linearizable};
use crate::machine;
use crate::simulation::{Event, Simulation};

/// A client operation that has been issued.
#[derive(Clone, Copy, Debug)]
pub(crate) struct PendingOperation {
    pub(crate) client: Client,
    pub(crate) key: u64,
    /// Value to write, or `None` for a get.
    pub(crate) put: Option<u64>,
    pub(crate) called_at: u64,
}

/// Completed client operations, by key.
#[derive(Debug, Default)]
pub(crate) struct History {
    completed: BTreeMap<u64, Vec<Operation>>,
}

/// Strategy by which a client selects a node.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Client {
    /// Picks a random group and guesses its leader.
    Guesser,
    /// Uses one group and tries the nodes in turn until it finds the leader, as real clients do.
    /// After faults stop, this finds any leader quickly. Guessing may miss the only member of a
    /// group among six nodes.
    Searcher {
        /// Index of the group.
        group: usize,
    },
}

/// Number of operations after which clients move to the next key. The cost of the linearizability
/// check grows with this number.
pub(crate) const OPERATIONS_PER_KEY: u64 = 60;

impl History {
    pub(crate) fn record(
        &mut self,
        operation: PendingOperation,
        read_value: Option<u64>,
        returned: u64,
    ) {
        let action = match operation.put {
            Some(value) => Action::Put(value),
            None => Action::Get(read_value.unwrap_or(0)),
        };
        self.completed
            .entry(operation.key)
            .or_default()
            .push(Operation {
                action,
                called: operation.called_at,
                returned,
            });
    }

    /// Returns the first key whose history is not linearizable, with its operations.
    pub(crate) fn first_violation(&self) -> Option<(u64, &[Operation])> {
        let violating = self
            .completed
            .iter()
            .find(|(_, operations)| operations.len() <= 512 && !is_linearizable(operations));
        violating.map(|(key, operations)| (*key, operations.as_slice()))
    }
}

impl Simulation {
    pub(crate) fn start_client_operation(&mut self, client: Client) {
        let operation_id = self.next_operation_id;
        self.next_operation_id += 1;

        let (group, is_searcher) = match client {
            Client::Guesser => (self.pick_group(), false),
            Client::Searcher { group } => (group, true),
        };

        let groups = self.groups.len() as u64;

        // The key is congruent to the group's index, and advances as operations are issued.
        let key = operation_id / (OPERATIONS_PER_KEY * groups) * groups + group as u64;
        let put = (is_searcher || self.random.permille(600)).then_some(operation_id);
        self.pending_operations.insert(
            operation_id,
            PendingOperation {
                client,
                key,
                put,
                called_at: self.now,
            },
        );

        let uses_last_leader = self.random.permille(700);
        let node = if is_searcher {
            self.groups[group].search_node
        } else if uses_last_leader {
            self.groups[group].last_leader
        } else {
            usize::try_from(self.random.below(self.nodes.len() as u64)).unwrap_or(0)
        };

        let delay = self.random.between(100, 3_000);
        self.schedule_after(delay, Event::OperationArrival { operation_id, node });
        self.schedule_after(4_000_000, Event::OperationTimeout { operation_id });
    }

    /// Delivers a client's put or get to `node`, after any pause of that node.
    pub(crate) fn on_operation_arrival(&mut self, operation_id: u64, node: usize) {
        let Some(operation) = self.pending_operations.get(&operation_id).copied() else {
            return;
        };
        if let Some(until) = self.pause_end(node) {
            return self.schedule_at(until, Event::OperationArrival { operation_id, node });
        }

        let now = self.nodes[node].clock.local_time(self.now);
        let group = self.group_of_key(operation.key);
        // Clients never use a node that has formed a second cluster.
        let is_reachable = !self.is_in_second_cluster(node);
        let Some(process) = self.nodes[node].process.as_mut().filter(|_| is_reachable) else {
            return self.finish_failed(operation_id);
        };

        let member = &mut process.members[group];
        member.group.advance(now);
        self.faults.assign_operation(operation_id, node);
        match operation.put {
            Some(value) => {
                let put = machine::encode_put(operation.key, value, self.options.padding_bytes);
                if member.group.propose(put, operation_id).is_err() {
                    if process.queue.is_disk_full() && member.group.raft().role() == Role::Leader {
                        self.counts.add("proposals rejected by a full disk");
                    }
                    // The client follows the node's hint about the leader, or else tries another
                    // node.
                    let leader = member.group.raft().leader().cloned();
                    if operation.client != Client::Guesser {
                        self.groups[group].search_node = (node + 1) % self.nodes.len();
                    }
                    self.groups[group].last_leader = match leader {
                        Some(leader) => self.node_index(&leader),
                        None => self.random.below(self.nodes.len() as u64) as usize,
                    };
                    self.finish_failed(operation_id);
                }
            }
            None => member.group.start_read(operation_id),
        }

        self.process_ready(node, group);
    }

    pub(crate) fn finish_operation(&mut self, operation_id: u64) -> Option<PendingOperation> {
        let operation = self.pending_operations.remove(&operation_id)?;
        self.faults.release_operation(operation_id);

        let idle_factor = if !self.options.idles {
            1
        } else if operation.client != Client::Guesser {
            15
        } else {
            150
        };
        let think_micros = self.random.between(1_000, 60_000) * idle_factor;
        self.schedule_after(
            think_micros,
            Event::Client {
                client: operation.client,
            },
        );
        Some(operation)
    }

    pub(crate) fn finish_put(&mut self, operation_id: u64, index: u64) {
        if let Some(operation) = self.finish_operation(operation_id) {
            self.counts.add("puts acknowledged");
            let in_calm = self.is_fault_free_phase();
            let group = self.group_of_key(operation.key);
            let group = &mut self.groups[group];
            group.acknowledged_without_faults += u64::from(in_calm);
            group
                .safety
                .record_acknowledged_put(index, operation.put.unwrap_or(0));
            self.history.record(operation, None, self.now);
        }
    }

    pub(crate) fn finish_read(&mut self, node: usize, operation_id: u64) {
        let Some(key) = self
            .pending_operations
            .get(&operation_id)
            .map(|operation| operation.key)
        else {
            return;
        };
        let group = self.group_of_key(key);
        let member = self.nodes[node].member(group);
        let Some(value) = member.map(|member| member.machine.get(key)) else {
            return;
        };
        if let Some(operation) = self.finish_operation(operation_id) {
            self.counts.add("gets completed");
            self.history.record(operation, Some(value), self.now);
        }
    }

    pub(crate) fn finish_failed(&mut self, operation_id: u64) {
        if self.finish_operation(operation_id).is_some() {
            self.counts.add("operations rejected");
        }
    }

    pub(crate) fn finish_unknown(&mut self, operation_id: u64) {
        if let Some(operation) = self.finish_operation(operation_id) {
            if let Client::Searcher { group } = operation.client {
                let nodes = self.nodes.len();
                let searched = &mut self.groups[group].search_node;
                *searched = (*searched + 1) % nodes;
            }
            self.counts.add("operations with unknown outcome");
            if operation.put.is_some() {
                self.history.record(operation, None, u64::MAX);
            }
        }
    }
}
