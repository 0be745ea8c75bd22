//! Liveness pings between nodes, which allow idle groups to quiesce.

use std::time::Duration;

use diwan_storage_raft::Time;
use diwan_storage_replica::Liveness;

use crate::simulation::{ELECTION_TIMEOUT_MICROS, Event, Simulation};

const TICK_MICROS: u64 = ELECTION_TIMEOUT_MICROS / 8;

/// A ping or ping response in flight.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Ping {
    pub(crate) from: usize,
    pub(crate) to: usize,
    /// Send time of the ping, on the sender's clock. `life` is the sender's incarnation.
    sent_at: Time,
    sender_incarnation: u64,
    /// Incarnation of the responding node. `None` in a request.
    responder_incarnation: Option<u64>,
}

impl Simulation {
    /// Scales an expected number of operations down if clients are idle in this run.
    pub(crate) fn scale_for_idle_clients(&self, operations: u64) -> u64 {
        if self.options.idles {
            operations / 10
        } else {
            operations
        }
    }

    /// Creates the liveness tracker of a starting node, with no responses recorded.
    pub(crate) fn new_liveness(&self, node: usize, now: Time) -> Liveness<usize> {
        let mut liveness = Liveness::new(Duration::from_micros(ELECTION_TIMEOUT_MICROS));
        liveness.set_tracked_nodes((0..self.nodes.len()).filter(|other| *other != node), now);
        liveness
    }

    /// Runs the periodic liveness check and sends the pings that are due.
    pub(crate) fn run_liveness_check(&mut self, node: usize, incarnation: u64) {
        if self.nodes[node].incarnation != incarnation {
            return;
        }
        if let Some(until) = self.pause_end(node) {
            return self.schedule_at(until, Event::LivenessCheck { node, incarnation });
        }

        self.schedule_after(TICK_MICROS, Event::LivenessCheck { node, incarnation });
        let host = &mut self.nodes[node];
        let now = host.clock.local_time(self.now);
        let Some(process) = &mut host.process else {
            return;
        };
        let (peers_to_ping, _) = process.liveness.advance(now);
        self.report_liveness_to_members(node);

        for to in peers_to_ping {
            self.send_ping(Ping {
                from: node,
                to,
                sent_at: now,
                sender_incarnation: incarnation,
                responder_incarnation: None,
            });
        }
    }

    fn send_ping(&mut self, ping: Ping) {
        let (from, to) = match ping.responder_incarnation {
            None => (ping.from, ping.to),
            Some(_) => (ping.to, ping.from),
        };
        for delay in self.network.delivery_delays(from, to, &mut self.random) {
            self.schedule_after(delay, Event::Ping(ping));
        }
    }

    pub(crate) fn on_ping_arrival(&mut self, ping: Ping) {
        let recipient = match ping.responder_incarnation {
            None => ping.to,
            Some(_) => ping.from,
        };
        if let Some(until) = self.pause_end(recipient) {
            return self.schedule_at(until, Event::Ping(ping));
        }

        let host = &mut self.nodes[recipient];
        let now = host.clock.local_time(self.now);
        let Some(process) = &mut host.process else {
            return;
        };
        let Some(incarnation) = ping.responder_incarnation else {
            let responder_incarnation = Some(host.incarnation);
            return self.send_ping(Ping {
                responder_incarnation,
                ..ping
            });
        };
        // Ignore a response to a ping that was sent before a restart.
        if host.incarnation == ping.sender_incarnation
            && process
                .liveness
                .record_response(&ping.to, Some(incarnation), ping.sent_at, now)
        {
            self.report_liveness_to_members(recipient);
        }
    }

    fn report_liveness_to_members(&mut self, node: usize) {
        for group in self.all_groups() {
            self.report_liveness_to_member(node, group);
        }
    }

    fn report_liveness_to_member(&mut self, node: usize, group: usize) {
        let Some(process) = &self.nodes[node].process else {
            return;
        };

        let members = process.members[group]
            .group
            .raft()
            .configuration()
            .members();
        let peer_nodes = members.iter().map(|member| self.node_index(member));
        let all_respond = peer_nodes
            .filter(|peer| *peer != node)
            .all(|peer| process.liveness.is_responsive(&peer));

        let now = self.nodes[node].clock.local_time(self.now);
        let Some(member) = self.nodes[node].member_mut(group) else {
            return;
        };
        let was_quiesced = member.group.raft().is_quiesced();
        member.group.advance(now);
        member.group.raft_mut().set_nodes_responding(all_respond);

        if was_quiesced {
            self.counts.add(if all_respond {
                "liveness checks of quiescent members"
            } else {
                "quiescent members woken by an unresponsive node"
            });
        }
        self.process_ready(node, group);
    }
}
