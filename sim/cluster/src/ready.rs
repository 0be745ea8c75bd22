//! Processing of a member's `Ready` output: writes, messages, reads and committed entries.

use std::time::Duration;

use diwan_storage_raft::{Event as RaftEvent, Payload, Role, Time, Write};
use diwan_storage_replica::Outcome;

use crate::simulation::{ELECTION_TIMEOUT_MICROS, Event, Simulation};
use crate::{group, machine};

impl Simulation {
    /// Processes the pending output of all members of a node, in order.
    pub(crate) fn process_ready_of_all_groups(&mut self, node: usize) {
        for group in self.all_groups() {
            self.process_ready(node, group);
        }
    }

    /// Processes the pending output of one member.
    pub(crate) fn process_ready(&mut self, node: usize, group: usize) {
        let now = self.nodes[node].clock.local_time(self.now);
        if self.pause_end(node).is_some() {
            return;
        }
        if let Some(member) = self.nodes[node].member_mut(group) {
            member.group.advance(now);
        }

        // Handling one output can cause the next, so repeat until there is none.
        loop {
            let Some(member) = self.nodes[node].member_mut(group) else {
                return;
            };
            let unknown_after = Duration::from_micros(2 * ELECTION_TIMEOUT_MICROS);
            let ready = member.group.take_ready(unknown_after, now);
            if ready.is_empty() {
                break;
            }

            let incarnation = self.nodes[node].incarnation;
            for event in ready.events {
                self.on_raft_event(node, group, event);
            }

            if let Some(write) = ready.write {
                self.queue_write(node, group, write);
            }

            for message in ready.messages {
                self.send_message(node, group, &message.to, message.token, message.body);
            }

            // Reads from the log and snapshot transfers complete after a delay.
            for read in ready.read_back {
                let delay = self.random.between(50, 3_000);
                self.schedule_after(
                    delay,
                    Event::ReadBack {
                        node,
                        group,
                        incarnation,
                        purpose: read.purpose,
                        low: read.low,
                        high: read.high,
                        bytes_max: read.bytes_max,
                    },
                );
            }

            for peer in ready.offers {
                self.offer_snapshot(node, group, &peer);
            }
            if let Some(fetch) = ready.fetch {
                let from = self.node_index(&fetch.from);
                let delay = self.random.between(1_000, 400_000);
                self.schedule_after(
                    delay,
                    Event::Fetched {
                        node,
                        group,
                        incarnation,
                        token: fetch.token,
                        from,
                    },
                );
            }

            self.apply_entries(node, group, ready.apply);
            for (ticket, outcome) in ready.outcomes {
                match outcome {
                    Outcome::NotCommitted => self.finish_failed(ticket),
                    Outcome::Unknown => self.finish_unknown(ticket),
                    Outcome::Committed(_) => {}
                }
            }

            for (context, outcome) in ready.reads {
                match outcome {
                    Ok(()) => self.finish_read(node, context),
                    Err(_) => self.finish_failed(context),
                }
            }
        }

        self.check_configuration(node, group);
        self.update_timer(node, group);
    }

    /// Records a member's write for the checks, and queues it for the node's disk.
    fn queue_write(&mut self, node: usize, group: usize, write: Write) {
        let host = &mut self.nodes[node];
        if let Some(process) = &mut host.process {
            host.store
                .reported_durable
                .entry(group)
                .or_default()
                .record_write(&write);
            let snapshot = host.store.snapshots.get(&group);
            process.members[group].track_configurations(&write, snapshot);
        }

        self.mix_into_digest(&[2, node as u64, write.sequence, write.append.len() as u64]);
        if let Some(process) = &mut self.nodes[node].process {
            process.queue.push(group::wal_id(group), write);
        }
        self.start_sync(node);
    }

    fn update_timer(&mut self, node: usize, group: usize) {
        let host = &self.nodes[node];
        let Some(member) = host.member(group) else {
            return;
        };
        let deadline = member.group.next_deadline();
        if deadline == Time::NEVER {
            return;
        }

        let fire_at = host.clock.simulated_time(deadline).max(self.now + 1);
        if fire_at != member.timer {
            self.schedule_timer(node, group, fire_at);
        }
    }

    /// Schedules a member's next timer event for time `fire_at`.
    pub(crate) fn schedule_timer(&mut self, node: usize, group: usize, fire_at: u64) {
        let host = &mut self.nodes[node];
        let incarnation = host.incarnation;
        let Some(member) = host.member_mut(group) else {
            return;
        };

        member.timer = fire_at;
        self.schedule_at(
            fire_at,
            Event::Timer {
                node,
                group,
                incarnation,
                at: fire_at,
            },
        );
    }

    /// Counts an event of a member, and checks the invariants of a new leader.
    fn on_raft_event(&mut self, node: usize, group: usize, event: RaftEvent) {
        match event {
            RaftEvent::Role { role, term, leader } => {
                // The first number identifies the kind of event in the digest. Here it is a role
                // change.
                self.mix_into_digest(&[3, node as u64, role as u64, term]);
                if let Some(leader) = &leader {
                    self.check_same_cluster(node, leader);
                    self.maybe_restart_empty_node(node, leader);
                }
                // A second cluster has its own log, to which the invariants of the first do not
                // apply.
                if role == Role::Leader && !self.is_in_second_cluster(node) {
                    self.counts.add("leaders elected");
                    if let Some(member) = self.nodes[node].member(group) {
                        let safety = &mut self.groups[group].safety;
                        let result = safety.check_new_leader(node, member.group.raft());
                        self.record_if_violated(result);
                    }
                }
            }

            RaftEvent::Configuration { configuration, .. } => {
                let name = if configuration.is_joint() {
                    "joint configurations"
                } else {
                    "configurations"
                };
                self.counts.add(name);
            }

            RaftEvent::ChangeEnded(result) => {
                if let Some(member) = self.nodes[node].member_mut(group) {
                    member.changing = false;
                }
                self.counts.add(match result {
                    Ok(()) => "membership changes completed",
                    Err(_) => "membership changes failed",
                });
            }

            RaftEvent::TransferFailed(_) => self.counts.add("transfers failed"),
            RaftEvent::Leading { .. } => {}
        }
    }

    /// Checks committed entries, applies them to the member's state machine, and responds to the
    /// clients that wait for them.
    fn apply_entries(
        &mut self,
        node: usize,
        group: usize,
        apply: Vec<diwan_storage_replica::CommittedEntry>,
    ) {
        let Some(last_index) = apply.last().map(|apply| apply.entry.id.index) else {
            return;
        };

        let member = self.nodes[node].member(group);
        let term = member.map_or(0, |member| member.group.raft().term());
        for diwan_storage_replica::CommittedEntry { entry, ticket } in apply {
            // A second cluster has its own log, to which the invariants of the first do not apply.
            if !self.is_in_second_cluster(node) {
                let safety = &mut self.groups[group].safety;
                let result = safety.check_applied_entry(node, term, &entry);
                self.record_if_violated(result);
            }

            if let Payload::Data(data) = &entry.payload {
                if self.group_of_key(machine::key_of_put(data)) != group {
                    self.record_violation(format!(
                        "node {node} applied a command of another group at index {} of group {group}",
                        entry.id.index
                    ));
                }
                if let Some(member) = self.nodes[node].member_mut(group) {
                    member.machine.apply(data);
                }
            }
            if let Some(ticket) = ticket {
                self.finish_put(ticket, entry.id.index);
            }
        }

        // In hostile runs, a leader sometimes crashes right after it has applied entries.
        let incarnation = self.nodes[node].incarnation;
        let member = self.nodes[node].member(group);
        let is_leader = member.is_some_and(|running| running.group.raft().role() == Role::Leader);
        if is_leader
            && self.options.hostile_elections
            && !self.is_fault_free_phase()
            && self.random.permille(20)
        {
            let delay = self.random.below(3_000);
            self.schedule_after(delay, Event::Crash { node, incarnation });
        }

        // Sometimes simulate a slow state machine, which reports its progress later.
        let is_slow = self.random.permille(100);
        if let Some(member) = self.nodes[node].member_mut(group) {
            member.applied = last_index;
            if !is_slow {
                member.group.report_applied(last_index);
            }
        }
        if is_slow {
            let delay = self.random.between(1, 20_000);
            self.schedule_after(
                delay,
                Event::Applied {
                    node,
                    group,
                    incarnation,
                    index: last_index,
                },
            );
        } else {
            self.maybe_snapshot(node, group);
        }
    }
}
