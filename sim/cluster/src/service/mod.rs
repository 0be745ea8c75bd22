//! Deterministic simulation of replicated services.
//!
//! [`run_simulation`] executes one run with three nodes that apply one log. Leaders crash or are
//! partitioned before or after a write, effects are repeated or lost, nodes take snapshots, and
//! wall clocks jump. All timing is derived from the seed.

mod clocks;
mod group;

use std::collections::BTreeMap;

use bytes::Bytes;
use diwan_storage_log::{LogTime, StateMachine};
use diwan_storage_service_host::{Service, Signal, Signals, State};
use diwan_wire_hash::{FNV_OFFSET_BASIS, fnv1a_extend};

pub use group::{Group, NODES, ProposalOutcome, Replicated};

use crate::{BoxError, Counts, Random, Report, Violation};

const SECOND_US: u64 = 1_000_000;
/// Interval at which the timers of the service are polled.
const TICK_US: u64 = SECOND_US / 20;
/// Maximum interval between polls. The log's time stands still until a new leader proposes.
const IDLE_US_MAX: u64 = 60 * SECOND_US;
/// Time after the fault phase within which all work must finish.
const COMPLETION_TIMEOUT_US: u64 = 24 * 3_600 * SECOND_US;
/// Maximum size of a clock jump in either direction.
const CLOCK_ERROR_US_MAX: u64 = 3_600 * SECOND_US;
/// The clock of the first node may also be wrong by a year. No entry may carry that time.
const YEAR_US: i64 = 366 * 24 * CLOCK_ERROR_US_MAX as i64;
const START_US: u64 = 1_800_000_000_000_000;

/// Workload and invariants of the service under test.
pub trait Script {
    /// The service under test.
    type Service: Service<Command: Clone, Effect: Clone>;

    /// Returns the length of the phase with client requests and faults, in seconds.
    fn faults_s(&self) -> u64 {
        60
    }
    /// Returns the command version of the log.
    fn version(&self) -> u32 {
        1
    }
    /// Returns the initial state of the service.
    fn initial_service(&self) -> Self::Service;
    /// Returns the next client command.
    fn next_command(&mut self, random: &mut Random) -> <Self::Service as Service>::Command;
    /// Records the response that a client received for `command`.
    fn on_response(
        &mut self,
        command: &<Self::Service as Service>::Command,
        response: <Self::Service as Service>::Response,
    );
    /// Performs an effect and returns the command that reports its outcome. The same effect may be
    /// performed more than once.
    fn perform_effect(
        &mut self,
        effect: <Self::Service as Service>::Effect,
    ) -> <Self::Service as Service>::Command;
    /// Checks invariants after each command, given the log time and the leader's state.
    ///
    /// # Errors
    ///
    /// Returns a description of the violated invariant.
    fn observe(&mut self, _now: LogTime, _state: &Self::Service) -> Result<(), BoxError> {
        Ok(())
    }
    /// Checks invariants at the end of the run, when no work is left.
    ///
    /// # Errors
    ///
    /// Returns a description of the violated invariant.
    fn check(&self, state: &Self::Service) -> Result<(), BoxError>;
}

/// Adapter that lets a group replicate the service of a script.
struct ScriptedService<P>(P);

impl<P: Script> Replicated for ScriptedService<P> {
    type Shared = State<P::Service>;
    type Signal = Signal<P::Service>;

    fn new_replica(&self) -> (State<P::Service>, Signals<P::Service>) {
        State::new(self.0.initial_service(), None)
    }

    fn state_machine(shared: &State<P::Service>) -> Box<dyn StateMachine> {
        shared.machine()
    }
}

enum Event<S: Service> {
    /// A client issues a new command.
    ClientCommand,
    /// A command with an unknown outcome is retried.
    Submit(S::Command),
    /// An effect that the leader of the given epoch requested is performed.
    Perform(u64, S::Effect),
    Elect,
    Restart(usize),
    /// A partition ends for a node that was the leader in the given epoch.
    Reconnect(usize, u64),
    Tick,
}

struct Simulation<P: Script> {
    random: Random,
    group: Group<ScriptedService<P>>,
    now_us: u64,
    faults_until_us: u64,
    events: BTreeMap<(u64, u64), Event<P::Service>>,
    /// Leader epoch and clock error at the time of the last clock command.
    reported_clock: (u64, u64),
    event_sequence: u64,
    counts: Counts,
    digest: u64,
}

/// Executes one simulation run. The same seed always produces the same report.
pub fn run_simulation<P: Script + Clone>(seed: u64, mut script: P) -> Report {
    let mut simulation = Simulation {
        random: Random::new(seed),
        group: Group::new(ScriptedService(script.clone()), true),
        now_us: START_US,
        faults_until_us: START_US + script.faults_s() * SECOND_US,
        events: BTreeMap::new(),
        reported_clock: (0, 0),
        event_sequence: 0,
        counts: Counts::default(),
        digest: FNV_OFFSET_BASIS,
    };

    let violation = simulation.run_to_end(&mut script).err();
    let duration_micros = simulation.now_us - START_US;
    Report {
        seed,
        digest: simulation.digest,
        duration_micros,
        counts: simulation.counts,
        violation: violation.map(|error| Violation {
            seconds: duration_micros / SECOND_US,
            micros: duration_micros % SECOND_US,
            what: error.to_string(),
        }),
    }
}

impl<P: Script> Simulation<P> {
    fn schedule_after(&mut self, us: u64, event: Event<P::Service>) {
        self.event_sequence += 1;
        self.events
            .insert((self.now_us + us, self.event_sequence), event);
    }

    fn is_fault_phase(&self) -> bool {
        self.now_us < self.faults_until_us
    }

    fn run_to_end(&mut self, script: &mut P) -> Result<(), BoxError> {
        self.group.set_version(script.version());
        self.group.elect(0);
        self.schedule_after(0, Event::ClientCommand);
        self.schedule_after(0, Event::Tick);

        while let Some(((at_us, _), event)) = self.events.pop_first() {
            self.now_us = at_us;
            if at_us > self.faults_until_us + COMPLETION_TIMEOUT_US {
                return Err("work is still pending one day after the faults stopped".into());
            }
            self.handle_event(script, event)?;
            if let Some(state) = self.group.leader_state() {
                script.observe(self.group.last_log_time(), &state.lock())?;
            }
            self.on_signals();
        }

        for node in 0..NODES {
            self.group.restart(node)?;
        }

        let mut snapshots = Vec::new();
        for state in self.group.catch_up_all() {
            let mut snapshot = Vec::new();
            P::Service::snapshot(state)(&mut snapshot)?;
            script.check(&state.lock())?;
            snapshots.push(snapshot);
        }

        if snapshots.windows(2).all(|pair| pair[0] == pair[1]) {
            Ok(())
        } else {
            Err("replicas have different states after applying the same log".into())
        }
    }

    fn handle_event(&mut self, script: &mut P, event: Event<P::Service>) -> Result<(), BoxError> {
        match event {
            Event::ClientCommand => {
                if self.is_fault_phase() {
                    let pause_us = self.random.below(SECOND_US);
                    self.schedule_after(pause_us, Event::ClientCommand);
                    self.maybe_set_a_clock();

                    let command = script.next_command(&mut self.random);
                    self.submit(script, command);
                } else {
                    self.correct_clocks();
                }
            }

            Event::Submit(command) => self.submit(script, command),
            Event::Perform(epoch, effect) => {
                self.counts.add("effects");
                let outcome = script.perform_effect(effect);
                // A leader that has crashed in the meantime reports no outcome. The next leader
                // repeats the effect.
                if epoch == self.group.epoch() || self.random.chance(1, 2) {
                    self.submit(script, outcome);
                }
            }

            Event::Elect => self.elect_leader(),
            Event::Restart(node) => {
                self.counts.add("nodes restarted");
                self.group.restart(node)?;
            }
            Event::Reconnect(node, epoch) => {
                self.counts.add("partitions");
                self.group.reconnect(node, epoch);
            }

            Event::Tick => {
                self.report_clock(script)?;
                // The new time may have effects, and the run must not end before they are performed.
                self.on_signals();
                self.tick_if_due(script);
            }
        }
        Ok(())
    }

    /// Occasionally makes the wall clock of a random node wrong by up to an hour. That of the first
    /// node may also be a year ahead.
    fn maybe_set_a_clock(&mut self) {
        if self.random.permille(20) {
            self.counts.add("clocks set");
            let node = self.random.below(NODES as u64) as usize;
            let error_us = self.random.below(2 * CLOCK_ERROR_US_MAX) as i64;
            let years = if node == 0 {
                self.random.below(2) as i64
            } else {
                0
            };
            self.group
                .set_clock(node, error_us - CLOCK_ERROR_US_MAX as i64 + years * YEAR_US);
        }
    }

    fn correct_clocks(&mut self) {
        if self.counts.get("clocks set") > 0 {
            (0..NODES).for_each(|node| self.group.set_clock(node, 0));
        }
    }

    /// Does what the service host does when a leader is elected or its wall clock is set.
    fn report_clock(&mut self, script: &mut P) -> Result<(), BoxError> {
        let wall_us = self.group.wall_us(self.now_us);
        if wall_us.abs_diff(self.now_us) > CLOCK_ERROR_US_MAX {
            return Err("the leader trusts a clock that is wrong by a year".into());
        }
        let clock = (self.group.epoch(), wall_us.wrapping_sub(self.now_us));
        if self.group.leader().is_some()
            && std::mem::replace(&mut self.reported_clock, clock) != clock
            && let Some(command) = P::Service::clock_command(clock.0, wall_us / 1_000)
        {
            self.submit(script, command);
        }
        Ok(())
    }

    fn propose(&mut self, entry: Bytes) -> Option<Bytes> {
        self.digest = fnv1a_extend(self.digest, entry.iter().copied());

        let leader = self.group.leader()?;
        let is_faulty = self.is_fault_phase();
        let outcome = if is_faulty && self.random.permille(30) {
            ProposalOutcome::Lost
        } else if is_faulty && self.random.permille(30) {
            ProposalOutcome::Unknown
        } else {
            ProposalOutcome::Answered
        };

        let response = self.group.propose(self.now_us, entry, outcome);
        if outcome == ProposalOutcome::Answered {
            let follower = self.random.below(NODES as u64) as usize;
            let entries = self.random.below(20) as usize;
            self.group.advance_follower(follower, entries);
            if self.random.permille(50) {
                self.group.take_snapshot(follower);
            }
        } else {
            self.counts.add("leaders crashed");
            let pause_us = self.random.below(SECOND_US);
            let downtime_us = self.random.below(5 * SECOND_US);
            self.schedule_after(pause_us, Event::Elect);
            let return_event = match downtime_us % 3 {
                0 => Event::Reconnect(leader, self.group.epoch()),
                _ => Event::Restart(leader),
            };
            self.schedule_after(downtime_us, return_event);
        }

        response
    }

    fn submit(&mut self, script: &mut P, command: <P::Service as Service>::Command) {
        let entry = P::Service::encode(std::slice::from_ref(&command));
        let response = self.propose(entry);
        match response.and_then(|response| P::Service::decode_responses(&response).pop()) {
            Some(response) => script.on_response(&command, response),
            None => {
                self.counts.add("commands retried");
                self.schedule_after(SECOND_US / 2, Event::Submit(command));
            }
        }
    }

    fn elect_leader(&mut self) {
        let alive = (0..NODES).filter(|node| self.group.is_alive(*node));
        let alive: Vec<usize> = alive.collect();
        if alive.len() <= NODES / 2 {
            return self.schedule_after(SECOND_US / 10, Event::Elect);
        }
        let node = *self.random.pick(&alive);
        self.group.elect(node);
    }

    /// Proposes a tick if a timer of the service is due.
    fn tick_if_due(&mut self, script: &mut P) {
        let due = self.group.leader_state().map(|state| state.lock().due());
        let now_us = self.now_us.max(self.group.leader_time(self.now_us).0);
        match due {
            // No timer is pending, and no more commands can arrive.
            Some(None) if self.is_idle() => return,
            Some(Some(due)) if due.0 <= now_us => self.submit(script, P::Service::tick()),
            _ => {}
        }

        let ticks = self.idle_ticks().max(1);
        self.schedule_after(ticks * TICK_US, Event::Tick);
    }

    fn is_idle(&self) -> bool {
        !self.is_fault_phase() && self.events.is_empty()
    }

    /// Returns the number of ticks in which nothing can happen. The next timer may take minutes.
    fn idle_ticks(&mut self) -> u64 {
        if self.is_idle() {
            self.on_signals();
        }
        if !self.is_idle() {
            return 0;
        }

        let due = self
            .group
            .leader_state()
            .and_then(|state| state.lock().due());
        let log_us = self.group.leader_time(self.now_us).0;
        due.map_or(0, |due| {
            due.0.saturating_sub(log_us).min(IDLE_US_MAX) / TICK_US
        })
    }

    /// Schedules the effects that the leader's state machine requested.
    fn on_signals(&mut self) {
        let epoch = self.group.epoch();
        for signal in self.group.drain_leader_signals() {
            let effects = match signal {
                Signal::Effects(effects) => effects,
                Signal::Leads { epoch } => {
                    let chunks = (0..).map_while(|chunk_index| {
                        let state = self.group.leader_state()?;
                        state.lock().outstanding(epoch, chunk_index)
                    });
                    chunks.flatten().collect()
                }
                Signal::Follows(_) | Signal::Events(_) => Vec::new(),
            };

            for effect in effects {
                let after_us = self.random.below(2 * SECOND_US);
                self.schedule_after(after_us, Event::Perform(epoch, effect));
            }
        }
    }
}
