//! The liveness check on slow disks: every group must elect a leader, keep it and serve writes.

use crate::simulation::{ELECTION_TIMEOUT_MICROS, Simulation};

/// Duration of a slow sync. It corresponds to 300 ms at a node's default election timeout.
const SYNC_MICROS: u64 = ELECTION_TIMEOUT_MICROS * 3 / 4;

/// Time in which every group must acknowledge its first put.
const ELECTION_MICROS: u64 = 60 * ELECTION_TIMEOUT_MICROS;

/// Time for which the leaders must then remain.
const STABLE_MICROS: u64 = 20 * ELECTION_TIMEOUT_MICROS;

impl Simulation {
    pub(crate) fn check_liveness_on_slow_disks(&mut self) {
        if self.violation.is_some() {
            return;
        }
        self.restart_on_slow_disks();

        let deadline = self.now + ELECTION_MICROS;
        while !self
            .all_groups()
            .all(|group| self.has_finished_election(group))
        {
            if self.now > deadline || self.violation.is_some() {
                return self.record_violation("no election finished on slow disks".to_owned());
            }
            self.run_for(ELECTION_TIMEOUT_MICROS / 10);
        }

        let elected_terms = self.leader_terms();
        self.run_for(STABLE_MICROS);
        let final_terms = self.leader_terms();
        if final_terms != elected_terms {
            self.record_violation(format!(
                "the leaders' terms changed from {elected_terms:?} to {final_terms:?} on slow disks"
            ));
        }
        self.check_progress(10, "on slow disks");
    }

    fn restart_on_slow_disks(&mut self) {
        self.counts.add("starts on slow disks");
        self.sync_delay_micros = SYNC_MICROS;

        for node in 0..self.nodes.len() {
            self.crash_node(node, false);
            self.start_node(node);
        }
        for group in &mut self.groups {
            group.acknowledged_without_faults = 0;
        }
    }

    /// Returns whether the group has acknowledged a put, and no rival has started a later term. A
    /// rival's vote requests wait for its sync, so they can arrive after the leader's first commit.
    fn has_finished_election(&self, group: usize) -> bool {
        let raft_of = |node: usize| Some(self.nodes[node].member(group)?.group.raft());
        let Some(leader) = self.current_leader(group).and_then(raft_of) else {
            return false;
        };

        let voters = leader.configuration().peers.iter();
        let mut rivals = voters.filter_map(|voter| raft_of(self.node_index(voter)));
        self.groups[group].acknowledged_without_faults > 0
            && leader.term_at(leader.committed()) == Some(leader.term())
            && rivals.all(|rival| rival.term() <= leader.term())
    }

    /// Returns the term of each group's leader.
    fn leader_terms(&self) -> Vec<Option<u64>> {
        let leader_term = |group| {
            let member = self.nodes[self.current_leader(group)?].member(group)?;
            Some(member.group.raft().term())
        };
        self.all_groups().map(leader_term).collect()
    }
}
