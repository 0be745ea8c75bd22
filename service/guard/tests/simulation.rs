//! Simulation of three token servers and their clients.
//!
//! Clocks drift and are stepped by an hour. Messages are delayed or lost. Nodes pause, are
//! partitioned and restart, and leaders change.
//!
//! No 850 ms interval may contain more tokens than the limit. After the last fault has ended and
//! the last lost leader's permit has expired, the full limit must be available again within one
//! window.

use std::collections::BTreeMap;

use diwan_service_guard::share::{
    DecisionContext, Grant, LeaderPermit, LeaderWitness, Ledger, TOKEN_LIFETIME_MS, TokenDemand,
    TokenKind,
};
use diwan_service_guard::state::{ClusterRule, FlowConfig, Ruleset, StoredRuleKind};
use diwan_sim_cluster::Random;

const NODES: usize = 3;
const DURATION_MS: u64 = 40_000;
/// Simulation time after which no more faults are injected, in milliseconds.
const FAULTS_END_MS: u64 = 25_000;
const ROUND_MS: u64 = 50;
/// Maximum delay of a message, in milliseconds.
const MESSAGE_DELAY_MS_MAX: u64 = 300;
const WINDOW_MS: u64 = 1_000;
/// Time for which the tokens of a lost leader may still be granted and used, in milliseconds.
const LOST_LEADER_MS: u64 = 205;
const HOUR_MS: u64 = 3_600_000;

struct SimulatedNode {
    /// A simulation time and the node's clock reading at that time. The clock drifts from there by
    /// `drift` parts per thousand. A process reads the host clock only at startup, so later steps
    /// do not affect it.
    clock_base: (u64, u64),
    drift: i64,
    /// Number of restarts. Messages sent to an earlier process are dropped.
    process: u32,
    paused_until: u64,
    partitioned_until: u64,
    /// Epoch and index of the leader that this node follows.
    follows: Option<(u64, usize)>,
    witness: LeaderWitness,
    permit: LeaderPermit,
    ledger: Ledger,
    /// The latest confirmation round, with its start time and the time at which each responding
    /// node last confirmed another leader.
    round: (u64, u64, Vec<u64>),
}

impl SimulatedNode {
    fn clock_reading(&self, time: u64) -> u64 {
        let (moment, reading) = self.clock_base;
        let since = (time - moment) as i64;
        reading + (since + since * self.drift / 1_000) as u64
    }
}

enum Event {
    Round(usize),
    Client(usize),
    Confirm {
        from: usize,
        to: usize,
        process: u32,
        epoch: u64,
        started_ms: u64,
    },
    Confirmed {
        to: usize,
        process: u32,
        epoch: u64,
        started_ms: u64,
        age: u64,
    },
    TokenRequest {
        from: usize,
        to: usize,
        process: u32,
        epoch: u64,
        started_ms: u64,
    },
    Granted {
        to: usize,
        process: u32,
        started_ms: u64,
        grant: Grant,
    },
    Elect,
    Learn {
        node: usize,
        epoch: u64,
        leader: usize,
    },
    Fault,
}

struct Simulation {
    random: Random,
    nodes: Vec<SimulatedNode>,
    events: BTreeMap<(u64, u64), Event>,
    next_sequence: u64,
    now: u64,
    epoch: u64,
    rules: Ruleset,
    lease_request: u32,
    /// A seeded bug: new leaders grant tokens immediately.
    grants_immediately: bool,
    /// Time at which the last fault ended.
    faults_until: u64,
    granted: Vec<u64>,
}

impl Simulation {
    /// Creates a cluster with one flow rule of `limit` tokens per second and with random clocks,
    /// and schedules the first events.
    fn new(seed: u64, limit: f64) -> Self {
        let mut random = Random::new(seed);
        let rule = ClusterRule {
            flow_id: 1,
            kind: StoredRuleKind::Flow,
            resource: "r".into(),
            count: limit,
            is_per_client: false,
            window_ms: WINDOW_MS,
            samples: 10,
            items: Default::default(),
        };

        let rules = Ruleset {
            rules: [((StoredRuleKind::Flow, 1), (rule, 0))].into(),
            namespaces: vec![("app".into(), FlowConfig::default())],
            ..Ruleset::default()
        };

        let nodes = (0..NODES).map(|_| {
            let reading = random.below(2 * HOUR_MS);
            SimulatedNode {
                clock_base: (0, reading),
                drift: random_drift(&mut random),
                process: 0,
                paused_until: 0,
                partitioned_until: 0,
                follows: None,
                witness: LeaderWitness::new(reading),
                permit: LeaderPermit::default(),
                ledger: Ledger::default(),
                round: Default::default(),
            }
        });
        let nodes = nodes.collect();

        let mut simulation = Self {
            random,
            nodes,
            events: BTreeMap::new(),
            next_sequence: 0,
            now: 0,
            epoch: 0,
            rules,
            // The ledger grants leases only from 1,000 tokens per second on.
            lease_request: if limit >= 1_000.0 { 200 } else { 0 },
            grants_immediately: false,
            faults_until: FAULTS_END_MS + MESSAGE_DELAY_MS_MAX,
            granted: Vec::new(),
        };

        for node in 0..NODES {
            simulation.schedule(1, Event::Round(node));
            simulation.schedule(1, Event::Client(node));
        }
        simulation.schedule(10, Event::Elect);
        simulation.schedule(1_500, Event::Fault);
        simulation
    }

    fn schedule(&mut self, ms: u64, event: Event) {
        self.next_sequence += 1;
        self.events
            .insert((self.now + ms, self.next_sequence), event);
    }

    /// Sends an event to another node, subject to partitions and delays.
    fn send(&mut self, from: usize, to: usize, event: Event) {
        let is_cut_off = |node: &SimulatedNode| self.now < node.partitioned_until;
        if from != to && (is_cut_off(&self.nodes[from]) || is_cut_off(&self.nodes[to])) {
            return;
        }
        let is_delayed = self.now < FAULTS_END_MS && self.random.below(20) == 0;
        let ms = if is_delayed {
            self.random.below(MESSAGE_DELAY_MS_MAX)
        } else {
            self.random.below(4)
        };
        self.schedule(ms, event);
    }

    fn run(&mut self) {
        while let Some(((time, _), event)) = self.events.pop_first() {
            if time > DURATION_MS {
                return;
            }

            self.now = time;
            let actor = match &event {
                Event::Round(node) | Event::Client(node) | Event::Learn { node, .. } => Some(*node),
                Event::Confirm { to, .. } | Event::Confirmed { to, .. } => Some(*to),
                Event::TokenRequest { to, .. } | Event::Granted { to, .. } => Some(*to),
                Event::Elect | Event::Fault => None,
            };

            // A paused node processes its events when it resumes.
            if let Some(actor) = actor
                && self.now < self.nodes[actor].paused_until
            {
                let remaining_ms = self.nodes[actor].paused_until - self.now;
                self.schedule(remaining_ms, event);
                continue;
            }
            self.handle_event(event);
        }
    }

    fn handle_event(&mut self, event: Event) {
        let now = self.now;
        match event {
            Event::Round(node) => self.start_confirmation_round(node),
            Event::Confirm {
                from,
                to,
                process,
                epoch,
                started_ms,
            } => {
                let clock = self.nodes[to].clock_reading(now);
                let followed = self.nodes[to].follows.map(|(epoch, _)| epoch);
                if let Some(age) = self.nodes[to].witness.confirm(epoch, followed, clock) {
                    self.send(
                        to,
                        from,
                        Event::Confirmed {
                            to: from,
                            process,
                            epoch,
                            started_ms,
                            age,
                        },
                    );
                }
            }
            // A response to a process that has since restarted is dropped.
            Event::Confirmed { to, process, .. } | Event::Granted { to, process, .. }
                if process != self.nodes[to].process => {}
            Event::Confirmed {
                to,
                epoch,
                started_ms,
                age,
                ..
            } => self.count_confirmation(to, epoch, started_ms, age),
            Event::Client(node) => self.request_token(node),
            Event::TokenRequest {
                from,
                to,
                process,
                epoch,
                started_ms,
            } => self.decide_token_request(from, to, process, epoch, started_ms),
            Event::Granted {
                to,
                started_ms,
                grant,
                ..
            } => self.use_grant(to, started_ms, grant),
            Event::Elect => self.elect_leader(),
            Event::Learn {
                node,
                epoch,
                leader,
            } => {
                let followed_leader = &mut self.nodes[node].follows;
                if followed_leader.is_none_or(|(followed_leader, _)| followed_leader < epoch) {
                    *followed_leader = Some((epoch, leader));
                    self.faults_until = self.faults_until.max(now);
                }
            }
            Event::Fault if now >= FAULTS_END_MS => {}
            Event::Fault => self.inject_fault(),
        }
    }

    /// Schedules the node's next round. If the node regards itself as the leader, it also asks the
    /// other nodes to confirm its epoch.
    fn start_confirmation_round(&mut self, node: usize) {
        self.schedule(ROUND_MS, Event::Round(node));

        let clock = self.nodes[node].clock_reading(self.now);
        let Some((epoch, leader)) = self.nodes[node].follows else {
            return;
        };
        if leader != node {
            return;
        }

        let Some(age) = self.nodes[node].witness.confirm(epoch, Some(epoch), clock) else {
            return;
        };
        self.nodes[node].round = (epoch, clock, vec![clock.saturating_sub(age)]);

        let process = self.nodes[node].process;
        for to in (0..NODES).filter(|to| *to != node) {
            let from = node;
            self.send(
                node,
                to,
                Event::Confirm {
                    from,
                    to,
                    process,
                    epoch,
                    started_ms: clock,
                },
            );
        }
    }

    /// Adds a confirmation to the leader's current round, and renews its permit on a majority.
    fn count_confirmation(&mut self, leader: usize, epoch: u64, started_ms: u64, age: u64) {
        let node = &mut self.nodes[leader];
        let clock = node.clock_reading(self.now);

        let (round_epoch, round_started_ms, other_epoch_times) = &mut node.round;
        if (*round_epoch, *round_started_ms) == (epoch, started_ms) {
            other_epoch_times.push(clock.saturating_sub(age));
            if other_epoch_times.len() == NODES / 2 + 1 {
                let other_epoch_ms = other_epoch_times.iter().copied().max().unwrap();
                node.permit.renew(epoch, started_ms, other_epoch_ms);
            }
        }
    }

    /// Sends a client's token request from `node` to the leader that it follows, and schedules the
    /// next request.
    fn request_token(&mut self, node: usize) {
        let pause = if self.lease_request > 0 {
            1
        } else {
            1 + self.random.below(12)
        };

        self.schedule(pause, Event::Client(node));
        let started_ms = self.nodes[node].clock_reading(self.now);
        if let Some((epoch, leader)) = self.nodes[node].follows {
            let request = Event::TokenRequest {
                from: node,
                to: leader,
                process: self.nodes[node].process,
                epoch,
                started_ms,
            };
            if leader == node {
                self.handle_event(request)
            } else {
                self.send(node, leader, request)
            }
        }
    }

    /// Decides a token request on the node `to`. Without a valid permit, the node does not respond.
    fn decide_token_request(
        &mut self,
        from: usize,
        to: usize,
        process: u32,
        epoch: u64,
        started_ms: u64,
    ) {
        let node = &mut self.nodes[to];
        let now_ms = node.clock_reading(self.now);
        let Some(foreign_ms) = node.permit.predecessor_tokens_until(epoch, now_ms) else {
            return;
        };

        let foreign_ms = if self.grants_immediately {
            0
        } else {
            foreign_ms
        };
        let context = DecisionContext {
            now_ms,
            foreign_ms,
            clients: &|_| 1,
        };

        let request = TokenDemand {
            flow_id: 1,
            count: 1,
            tokens: TokenKind::Flow {
                has_priority: false,
            },
            wish: if from == to { 0 } else { self.lease_request },
        };

        let grant = node.ledger.decide(&self.rules, &context, &request);
        let granted = Event::Granted {
            to: from,
            process,
            started_ms,
            grant,
        };
        if from == to {
            self.handle_event(granted)
        } else {
            self.send(to, from, granted)
        }
    }

    /// Records when the granted tokens are used. A grant that arrives after its lifetime is
    /// ignored.
    fn use_grant(&mut self, to: usize, started_ms: u64, grant: Grant) {
        let now = self.now;
        let remaining_ms =
            (started_ms + TOKEN_LIFETIME_MS + 1).saturating_sub(self.nodes[to].clock_reading(now));
        if grant.status as i8 == 0 && remaining_ms > 0 {
            self.granted.push(now);
            // Leased tokens are used at random times before the lease expires.
            for _ in 0..grant.extra {
                let later = self.random.below(remaining_ms);
                self.granted.push(now + later);
            }
        }
    }

    /// Elects a random healthy node in a new epoch, if a majority of the nodes is healthy.
    fn elect_leader(&mut self) {
        let now = self.now;
        let is_healthy =
            |node: &SimulatedNode| now >= node.paused_until && now >= node.partitioned_until;
        let healthy: Vec<usize> = (0..NODES)
            .filter(|node| is_healthy(&self.nodes[*node]))
            .collect();

        if healthy.len() > NODES / 2 {
            self.epoch += 1;
            let epoch = self.epoch;
            let leader = healthy[self.random.below(healthy.len() as u64) as usize];
            // The other nodes, including an old leader, learn of the election after a
            // delay.
            let voters = healthy
                .iter()
                .filter(|node| **node != leader)
                .take(NODES / 2);
            let voters: Vec<usize> = voters.copied().chain([leader]).collect();

            for node in 0..NODES {
                let delay_ms = if voters.contains(&node) {
                    0
                } else {
                    self.random.below(2_000)
                };
                self.schedule(
                    delay_ms,
                    Event::Learn {
                        node,
                        epoch,
                        leader,
                    },
                );
            }
        }
    }

    /// Injects a fault into a random node, and schedules an election and the next fault.
    fn inject_fault(&mut self) {
        let now = self.now;
        let victim = self.random.below(NODES as u64) as usize;
        let duration_ms = self.random.below(4_000);

        let drift = random_drift(&mut self.random);
        let new_reading = self.random.below(2 * HOUR_MS);
        let node = &mut self.nodes[victim];
        let mut fault_end_ms = now;

        match self.random.below(5) {
            0 => {
                fault_end_ms += duration_ms;
                node.paused_until = fault_end_ms;
            }
            1 => {
                fault_end_ms += duration_ms;
                node.partitioned_until = fault_end_ms;
            }
            2 => {
                // The node is killed and restarted with a stepped clock. Its log still
                // records which leader it follows.
                node.clock_base = (now, new_reading);
                node.process += 1;
                node.witness = LeaderWitness::new(new_reading);
                (node.permit, node.ledger) = (LeaderPermit::default(), Ledger::default());
                node.round = Default::default();
            }
            // The clock continues from its current reading at another rate.
            3 => (node.clock_base, node.drift) = ((now, node.clock_reading(now)), drift),
            // No fault, so the election below replaces a healthy leader.
            _ => {}
        }

        self.faults_until = self.faults_until.max(fault_end_ms);
        let election_delay_ms = 300 + self.random.below(800);
        self.schedule(election_delay_ms, Event::Elect);
        let fault_delay_ms = 200 + self.random.below(3_000);
        self.schedule(fault_delay_ms, Event::Fault);
    }
}

/// Returns a random clock drift of up to three parts per thousand.
fn random_drift(random: &mut Random) -> i64 {
    random.below(7) as i64 - 3
}

fn max_count_in_interval(times: &mut [u64], span: u64) -> usize {
    times.sort_unstable();
    let mut first = 0;
    let mut peak = 0;
    for last in 0..times.len() {
        while times[last] - times[first] >= span {
            first += 1;
        }
        peak = peak.max(last - first + 1);
    }
    peak
}

#[test]
fn limit_holds_during_faults_and_is_available_again_afterwards() {
    for seed in diwan_sim_cluster::seed_range(0..diwan_sim_cluster::sample_size(100)) {
        let limit = if seed % 10 == 0 { 2_000.0 } else { 20.0 };
        let mut simulation = Simulation::new(seed, limit);
        simulation.run();

        let peak = max_count_in_interval(&mut simulation.granted, 850);
        assert!(peak as f64 <= limit, "seed {seed}: {peak} tokens in 850 ms");

        let fault_end_ms = simulation.faults_until;
        let granted = |from: u64, until: u64| {
            let times = simulation.granted.iter();
            times.filter(|time| (from..until).contains(time)).count() as f64
        };
        // With a high limit, followers lease more tokens than they use.
        let share = if limit > 100.0 { 0.3 } else { 1.0 };
        let usable = fault_end_ms + LOST_LEADER_MS + WINDOW_MS;
        let first = granted(fault_end_ms, usable);
        assert!(
            first >= limit * share,
            "seed {seed}: {first} tokens within a window after the faults and the last lease"
        );

        let seconds = (DURATION_MS - usable) as f64 / 1_000.0;
        let later = granted(usable, DURATION_MS);
        assert!(
            later >= limit * seconds * share * 0.8,
            "seed {seed}: {later} tokens in {seconds} s"
        );
    }
}

#[test]
fn simulation_detects_a_new_leader_that_grants_immediately() {
    let exceeds_limit = |seed| {
        let mut simulation = Simulation::new(seed, 20.0);
        simulation.grants_immediately = true;
        simulation.run();
        max_count_in_interval(&mut simulation.granted, 850) > 20
    };
    assert!((0..100).any(exceeds_limit));
}
