//! Simulated clients that issue puts and gets and record the results.

use std::collections::BTreeMap;

use diwan_raft::Role;

use crate::linear::{Action, Operation, is_linearizable};
use crate::machine;
use crate::simulation::{Event, Simulation};

/// A client operation that has been issued.
#[derive(Clone, Copy, Debug)]
pub(crate) struct PendingOperation {
    pub(crate) client: Client,
    pub(crate) key: u64,
    /// Value to write, or `None` for a get.
    pub(crate) put: Option<u64>,
    pub(crate) called: u64,
}

/// Completed client operations, by key.
#[derive(Debug, Default)]
pub(crate) struct History {
    done: BTreeMap<u64, Vec<Operation>>,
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
    pub(crate) fn record(&mut self, ask: PendingOperation, seen: Option<u64>, returned: u64) {
        let action = match ask.put {
            Some(value) => Action::Put(value),
            None => Action::Get(seen.unwrap_or(0)),
        };
        self.done.entry(ask.key).or_default().push(Operation {
            action,
            called: ask.called,
            returned,
        });
    }

    /// Returns the first key whose history is not linearizable, with its operations.
    pub(crate) fn first_violation(&self) -> Option<(u64, &[Operation])> {
        let broken = self
            .done
            .iter()
            .find(|(_, operations)| operations.len() <= 512 && !is_linearizable(operations));
        broken.map(|(key, operations)| (*key, operations.as_slice()))
    }
}

impl Simulation {
    pub(crate) fn client_asks(&mut self, client: Client) {
        let ask = self.next_ask;
        self.next_ask += 1;
        let (group, searches) = match client {
            Client::Guesser => (self.pick_group(), false),
            Client::Searcher { group } => (group, true),
        };
        let groups = self.groups.len() as u64;
        let key = ask / (OPERATIONS_PER_KEY * groups) * groups + group as u64;
        let put = (searches || self.random.permille(600)).then_some(ask);
        self.asks.insert(
            ask,
            PendingOperation {
                client,
                key,
                put,
                called: self.now,
            },
        );
        let uses_last_leader = self.random.permille(700);
        let node = if searches {
            self.groups[group].searched
        } else if uses_last_leader {
            self.groups[group].last_leader
        } else {
            usize::try_from(self.random.below(self.nodes.len() as u64)).unwrap_or(0)
        };
        let delay = self.random.between(100, 3_000);
        self.after(delay, Event::Arrive { ask, node });
        self.after(4_000_000, Event::GiveUp { ask });
    }

    pub(crate) fn ask_arrives(&mut self, ask: u64, node: usize) {
        let Some(asked) = self.asks.get(&ask).copied() else {
            return;
        };
        if let Some(until) = self.pause_of(node) {
            return self.at(until, Event::Arrive { ask, node });
        }
        let now = self.nodes[node].clock.local(self.now);
        let group = self.group_of_key(asked.key);
        let is_reachable = !self.is_in_second_cluster(node);
        let Some(alive) = self.nodes[node].alive.as_mut().filter(|_| is_reachable) else {
            return self.finish_failed(ask);
        };
        let member = &mut alive.members[group];
        member.group.advance(now);
        self.faults.hold(ask, node);
        match asked.put {
            Some(value) => {
                let put = machine::put(asked.key, value, self.options.padding_bytes);
                if member.group.propose(put, ask).is_err() {
                    if alive.queue.is_full() && member.group.raft().role() == Role::Leader {
                        self.counts.add("proposals rejected by a full disk");
                    }
                    let leader = member.group.raft().leader().cloned();
                    if asked.client != Client::Guesser {
                        self.groups[group].searched = (node + 1) % self.nodes.len();
                    }
                    self.groups[group].last_leader = match leader {
                        Some(leader) => self.place_of(&leader),
                        None => self.random.below(self.nodes.len() as u64) as usize,
                    };
                    self.finish_failed(ask);
                }
            }
            None => member.group.read(ask),
        }
        self.turn(node, group);
    }

    pub(crate) fn finish(&mut self, ask: u64) -> Option<PendingOperation> {
        let asked = self.asks.remove(&ask)?;
        self.faults.release(ask);
        let laziness = if !self.options.idles {
            1
        } else if asked.client != Client::Guesser {
            15
        } else {
            150
        };
        let think = self.random.between(1_000, 60_000) * laziness;
        self.after(
            think,
            Event::Client {
                client: asked.client,
            },
        );
        Some(asked)
    }

    pub(crate) fn finish_put(&mut self, ask: u64, index: u64) {
        if let Some(asked) = self.finish(ask) {
            self.counts.add("puts acknowledged");
            let in_calm = self.in_calm();
            let group = self.group_of_key(asked.key);
            let group = &mut self.groups[group];
            group.acknowledged_in_calm += u64::from(in_calm);
            group.promises.acknowledges(index, asked.put.unwrap_or(0));
            self.history.record(asked, None, self.now);
        }
    }

    pub(crate) fn finish_read(&mut self, node: usize, ask: u64) {
        let Some(key) = self.asks.get(&ask).map(|asked| asked.key) else {
            return;
        };
        let group = self.group_of_key(key);
        let member = self.nodes[node].member(group);
        let Some(value) = member.map(|member| member.machine.get(key)) else {
            return;
        };
        if let Some(asked) = self.finish(ask) {
            self.counts.add("gets completed");
            self.history.record(asked, Some(value), self.now);
        }
    }

    pub(crate) fn finish_failed(&mut self, ask: u64) {
        if self.finish(ask).is_some() {
            self.counts.add("operations rejected");
        }
    }

    pub(crate) fn finish_unknown(&mut self, ask: u64) {
        if let Some(asked) = self.finish(ask) {
            if let Client::Searcher { group } = asked.client {
                let nodes = self.nodes.len();
                let searched = &mut self.groups[group].searched;
                *searched = (*searched + 1) % nodes;
            }
            self.counts.add("operations with unknown outcome");
            if asked.put.is_some() {
                self.history.record(asked, None, u64::MAX);
            }
        }
    }
}
