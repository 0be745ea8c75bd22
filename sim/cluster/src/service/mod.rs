//! Deterministic simulation of replicated services.
//!
//! [`live`] executes one run with three nodes that apply one log. Leaders crash or are partitioned
//! before or after a write, effects are repeated or lost, nodes take snapshots, and wall clocks
//! jump. All timing is derived from the seed.

mod clocks;
mod group;

use std::collections::BTreeMap;

use bytes::Bytes;
use diwan_log::{LogTime, StateMachine};
use diwan_service_host::{Service, Signal, Signals, State};

pub use group::{Group, NODES, ProposalOutcome, Replicated};

use crate::{Counts, Random, Report, Violation};

const SECOND_US: u64 = 1_000_000;
/// Interval at which the timers of the service are polled.
const TICK_US: u64 = SECOND_US / 20;
/// Maximum interval between polls. The log's time stands still until a new leader proposes.
const IDLE_US_MAX: u64 = 60 * SECOND_US;
/// Time after the fault phase within which all work must finish.
const END_US: u64 = 24 * 3_600 * SECOND_US;
/// Maximum size of a clock jump in either direction.
const CLOCK_OFF_US: u64 = 3_600 * SECOND_US;
/// The clock of the first node may also be wrong by a year. No entry may carry that time.
const YEAR_US: i64 = 366 * 24 * CLOCK_OFF_US as i64;
const BEGINNING_US: u64 = 1_800_000_000_000_000;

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
    fn service(&self) -> Self::Service;
    /// Returns the next client command.
    fn command(&mut self, random: &mut Random) -> <Self::Service as Service>::Command;
    /// Records the response that a client received for `command`.
    fn answered(
        &mut self,
        command: &<Self::Service as Service>::Command,
        answer: <Self::Service as Service>::Response,
    );
    /// Performs an effect and returns the command that reports its outcome. The same effect may be
    /// performed more than once.
    fn perform(
        &mut self,
        effect: <Self::Service as Service>::Effect,
    ) -> <Self::Service as Service>::Command;
    /// Checks invariants after each command, given the log time and the leader's state.
    ///
    /// # Errors
    ///
    /// Returns a description of the violated invariant.
    fn observe(&mut self, _now: LogTime, _state: &Self::Service) -> Result<(), String> {
        Ok(())
    }
    /// Checks invariants at the end of the run, when no work is left.
    ///
    /// # Errors
    ///
    /// Returns a description of the violated invariant.
    fn check(&self, state: &Self::Service) -> Result<(), String>;
}

/// Adapter that lets a group replicate the service of a script.
struct Scripted<P>(P);

impl<P: Script> Replicated for Scripted<P> {
    type Shared = State<P::Service>;
    type Signal = Signal<P::Service>;

    fn replica(&self) -> (State<P::Service>, Signals<P::Service>) {
        State::new(self.0.service(), None)
    }

    fn machine(shared: &State<P::Service>) -> Box<dyn StateMachine> {
        shared.machine()
    }
}

enum Event<S: Service> {
    /// A client issues a new command.
    Ask,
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
    group: Group<Scripted<P>>,
    now_us: u64,
    faults_until_us: u64,
    events: BTreeMap<(u64, u64), Event<P::Service>>,
    /// Leader epoch and clock error at the time of the last clock command.
    reported_clock: (u64, u64),
    number: u64,
    counts: Counts,
    digest: u64,
}

/// Executes one simulation run. The same seed always produces the same report.
pub fn live<P: Script + Clone>(seed: u64, mut script: P) -> Report {
    let mut world = Simulation {
        random: Random::new(seed),
        group: Group::new(Scripted(script.clone()), true),
        now_us: BEGINNING_US,
        faults_until_us: BEGINNING_US + script.faults_s() * SECOND_US,
        events: BTreeMap::new(),
        reported_clock: (0, 0),
        number: 0,
        counts: Counts::default(),
        digest: 0xcbf2_9ce4_8422_2325,
    };
    let violation = world.live(&mut script).err();
    let lived_micros = world.now_us - BEGINNING_US;
    Report {
        seed,
        digest: world.digest,
        lived_micros,
        counts: world.counts,
        violation: violation.map(|what| Violation {
            seconds: lived_micros / SECOND_US,
            micros: lived_micros % SECOND_US,
            what,
        }),
    }
}

impl<P: Script> Simulation<P> {
    fn after(&mut self, us: u64, event: Event<P::Service>) {
        self.number += 1;
        self.events.insert((self.now_us + us, self.number), event);
    }

    fn is_faulty(&self) -> bool {
        self.now_us < self.faults_until_us
    }

    fn live(&mut self, script: &mut P) -> Result<(), String> {
        self.group.set_version(script.version());
        self.group.elect(0);
        self.after(0, Event::Ask);
        self.after(0, Event::Tick);
        while let Some(((at_us, _), event)) = self.events.pop_first() {
            self.now_us = at_us;
            if at_us > self.faults_until_us + END_US {
                return Err("work is still pending one day after the faults stopped".into());
            }
            self.happen(script, event)?;
            if let Some(state) = self.group.shared() {
                script.observe(self.group.now(), &state.lock())?;
            }
            self.on_signals();
        }
        for node in 0..NODES {
            self.group.restart(node)?;
        }
        let mut snapshots = Vec::new();
        for state in self.group.all() {
            let mut snapshot = Vec::new();
            let written = P::Service::snapshot(state)(&mut snapshot);
            written.map_err(|error| error.to_string())?;
            script.check(&state.lock())?;
            snapshots.push(snapshot);
        }
        if snapshots.windows(2).all(|pair| pair[0] == pair[1]) {
            Ok(())
        } else {
            Err("replicas have different states after applying the same log".into())
        }
    }

    fn happen(&mut self, script: &mut P, event: Event<P::Service>) -> Result<(), String> {
        match event {
            Event::Ask => {
                if self.is_faulty() {
                    let pause_us = self.random.below(SECOND_US);
                    self.after(pause_us, Event::Ask);
                    if self.random.permille(20) {
                        self.counts.add("clocks set");
                        let node = self.random.below(NODES as u64) as usize;
                        let off_us = self.random.below(2 * CLOCK_OFF_US) as i64;
                        let years = if node == 0 {
                            self.random.below(2) as i64
                        } else {
                            0
                        };
                        self.group
                            .set_clock(node, off_us - CLOCK_OFF_US as i64 + years * YEAR_US);
                    }
                    let command = script.command(&mut self.random);
                    self.submit(script, command);
                } else {
                    self.correct_clocks();
                }
            }
            Event::Submit(command) => self.submit(script, command),
            Event::Perform(epoch, effect) => {
                self.counts.add("effects");
                let outcome = script.perform(effect);
                // A leader that has crashed in the meantime reports no outcome. The next leader
                // repeats the effect.
                if epoch == self.group.epoch() || self.random.chance(1, 2) {
                    self.submit(script, outcome);
                }
            }
            Event::Elect => self.elect(),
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
                self.tick(script);
            }
        }
        Ok(())
    }

    fn correct_clocks(&mut self) {
        if self.counts.get("clocks set") > 0 {
            (0..NODES).for_each(|node| self.group.set_clock(node, 0));
        }
    }

    /// Does what the service host does when a leader is elected or its wall clock is set.
    fn report_clock(&mut self, script: &mut P) -> Result<(), String> {
        let wall_us = self.group.wall_us(self.now_us);
        if wall_us.abs_diff(self.now_us) > CLOCK_OFF_US {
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
        for byte in &entry {
            self.digest = (self.digest ^ u64::from(*byte)).wrapping_mul(0x0100_0000_01b3);
        }
        let leader = self.group.leader()?;
        let is_faulty = self.is_faulty();
        let fate = if is_faulty && self.random.permille(30) {
            ProposalOutcome::Lost
        } else if is_faulty && self.random.permille(30) {
            ProposalOutcome::Unknown
        } else {
            ProposalOutcome::Answered
        };
        let answer = self.group.propose(self.now_us, entry, fate);
        if fate == ProposalOutcome::Answered {
            let follower = self.random.below(NODES as u64) as usize;
            let entries = self.random.below(20) as usize;
            self.group.follow(follower, entries);
            if self.random.permille(50) {
                self.group.snapshot(follower);
            }
        } else {
            self.counts.add("leaders crashed");
            let (pause_us, back_us) = (
                self.random.below(SECOND_US),
                self.random.below(5 * SECOND_US),
            );
            self.after(pause_us, Event::Elect);
            let back = match back_us % 3 {
                0 => Event::Reconnect(leader, self.group.epoch()),
                _ => Event::Restart(leader),
            };
            self.after(back_us, back);
        }
        answer
    }

    fn submit(&mut self, script: &mut P, command: <P::Service as Service>::Command) {
        let entry = P::Service::encode(std::slice::from_ref(&command));
        let answer = self.propose(entry);
        match answer.and_then(|answer| P::Service::decode_answers(&answer).pop()) {
            Some(answer) => script.answered(&command, answer),
            None => {
                self.counts.add("commands retried");
                self.after(SECOND_US / 2, Event::Submit(command));
            }
        }
    }

    fn elect(&mut self) {
        let alive = (0..NODES).filter(|node| self.group.is_alive(*node));
        let alive: Vec<usize> = alive.collect();
        if alive.len() <= NODES / 2 {
            return self.after(SECOND_US / 10, Event::Elect);
        }
        let node = *self.random.pick(&alive);
        self.group.elect(node);
    }

    /// Proposes a tick if a timer of the service is due.
    fn tick(&mut self, script: &mut P) {
        let due = self.group.shared().map(|state| state.lock().due());
        let now_us = self.now_us.max(self.group.leader_time(self.now_us).0);
        match due {
            // No timer is pending, and no more commands can arrive.
            Some(None) if self.is_idle() => return,
            Some(Some(due)) if due.0 <= now_us => self.submit(script, P::Service::tick()),
            _ => {}
        }

        let ticks = self.idle_ticks().max(1);
        self.after(ticks * TICK_US, Event::Tick);
    }

    fn is_idle(&self) -> bool {
        !self.is_faulty() && self.events.is_empty()
    }

    /// Returns the number of ticks in which nothing can happen. The next timer may take minutes.
    fn idle_ticks(&mut self) -> u64 {
        if self.is_idle() {
            self.on_signals();
        }
        if !self.is_idle() {
            return 0;
        }

        let due = self.group.shared().and_then(|state| state.lock().due());
        let log_us = self.group.leader_time(self.now_us).0;
        due.map_or(0, |due| {
            due.0.saturating_sub(log_us).min(IDLE_US_MAX) / TICK_US
        })
    }

    /// Schedules the effects that the leader's state machine requested.
    fn on_signals(&mut self) {
        let epoch = self.group.epoch();
        for signal in self.group.signals() {
            let effects = match signal {
                Signal::Effects(effects) => effects,
                Signal::Leads { epoch } => {
                    let pieces = (0..).map_while(|piece| {
                        let state = self.group.shared()?;
                        state.lock().outstanding(epoch, piece)
                    });
                    pieces.flatten().collect()
                }
                Signal::Follows(_) | Signal::Events(_) => Vec::new(),
            };
            for effect in effects {
                let after_us = self.random.below(2 * SECOND_US);
                self.after(after_us, Event::Perform(epoch, effect));
            }
        }
    }
}
