//! Event loop of the transaction simulation.

mod messages;
mod operator;

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use diwan_service_saga::engine::{Command, Config as SagaConfig, Saga};
use diwan_service_saga::expr::Vars;
use diwan_service_saga::host::{self, Shared as Sagas, Signal as SagaSignal};
use diwan_service_tx::state::{
    Batch, CommandResult, CommandResults, Config as TxConfig, Coordinator as TxState, Effect, Kind,
    SharedCoordinator as Coordinator, Signal as TxSignal,
};
use diwan_sim_cluster::service::{Group, NODES, ProposalOutcome, Replicated};
use diwan_sim_cluster::{Counts, Random, Report, Violation};
use diwan_storage_log::StateMachine;
use diwan_wire_hash::{FNV_OFFSET_BASIS, fnv1a_extend};
use prost::Message as _;
use serde_json::{Value, json};
use tokio::sync::mpsc::UnboundedReceiver;

use crate::bank::{Account, BankOrder, BankReply, Banks, Side};
use crate::definitions::{FORK, SPLIT, TRANSFER, saga_definitions};
use crate::requests::{CallFailure, Waiter, order_for_branch, order_for_saga_call};
use crate::tcc::TccProgress;

const SECOND_US: u64 = 1_000_000;
/// Length of the phase with new transfers and faults.
const FAULTS_US: u64 = 60 * SECOND_US;
/// Time after the fault phase within which all transactions must finish.
const DAY_US: u64 = 24 * 3_600 * SECOND_US;
const EVENTS_MAX: u64 = 200_000;
const ACCOUNTS: usize = 4;
const ACCOUNTS_PER_BANK: usize = 2;
const OPENING_BALANCE: i64 = 60;
/// Interval at which the simulated operator checks for stuck sagas.
const OPERATOR_INTERVAL_US: u64 = 600 * SECOND_US;
/// Timeout of a call to a bank.
const CALL_TIMEOUT_US: u64 = 2 * SECOND_US;
/// Start time of the simulation, in microseconds since the Unix epoch.
const START_US: u64 = 1_800_000_000_000_000;

/// A seeded bug that the simulation must detect.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SeededBug {
    /// Banks execute every order without consulting the fence.
    NoFence,
    /// A bank that rejected a saga step may still execute a delayed earlier attempt.
    RefusalsForgotten,
    /// A new leader does not repeat outstanding calls.
    CallsForgotten,
    /// Leaders respond before the command is committed.
    AnswersTooEarly,
    /// A connection failure is taken as proof that a call was never delivered, although a previous
    /// leader may have made the call.
    EarlierCallsForgotten,
}

/// Parameters of a simulation run.
#[derive(Clone, Copy, Debug)]
pub struct Options {
    /// Seed that determines the whole run.
    pub seed: u64,
    /// Bug to inject. `None` for a run that is expected to pass.
    pub seeded_bug: Option<SeededBug>,
}

pub(crate) struct SagaService(SagaConfig);

impl Replicated for SagaService {
    type Shared = Sagas;
    type Signal = SagaSignal;

    fn new_replica(&self) -> (Sagas, UnboundedReceiver<SagaSignal>) {
        Sagas::new(self.0.clone(), None)
    }

    fn state_machine(shared: &Sagas) -> Box<dyn StateMachine> {
        shared.machine()
    }
}

pub(crate) struct TxService;

impl Replicated for TxService {
    type Shared = Coordinator;
    type Signal = TxSignal;

    fn new_replica(&self) -> (Coordinator, UnboundedReceiver<TxSignal>) {
        Coordinator::new(TxState::new(TxConfig::default(), 7), None)
    }

    fn state_machine(shared: &Coordinator) -> Box<dyn StateMachine> {
        shared.machine()
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ServiceKind {
    Sagas,
    Transactions,
}

pub(crate) enum Event {
    /// A transfer starts, or the start of its saga is repeated.
    Start(usize),
    /// The application retries the commit or rollback request of a transfer.
    Decide(usize),
    /// An order reaches its bank.
    Request(u64, BankOrder),
    Response(u64, BankReply),
    Timeout(u64),
    /// The outcome of a call is proposed again after the previous proposal got no response.
    RetryOutcome(Command),
    Elect(ServiceKind),
    Restart(ServiceKind, usize),
    /// A timer is due.
    Tick,
    Fault,
    /// The operator checks for stuck sagas.
    Operate,
    /// The operator sends a random command for the saga of a transfer.
    ArbitraryCommand(usize),
}

pub(crate) enum TransferMode {
    Saga(&'static str),
    Tcc(TccProgress),
}

pub(crate) struct Transfer {
    pub(crate) id: String,
    pub(crate) mode: TransferMode,
    pub(crate) from: usize,
    pub(crate) second_payer: usize,
    pub(crate) to: usize,
    pub(crate) cents: i64,
    /// Whether the application that runs the transfer has crashed.
    pub(crate) has_crashed: bool,
}

pub(crate) struct Simulation {
    pub(crate) options: Options,
    pub(crate) random: Random,
    now_us: u64,
    event_sequence: u64,
    events: BTreeMap<(u64, u64), Event>,
    pub(crate) sagas: Group<SagaService>,
    pub(crate) coordinator: Group<TxService>,
    pub(crate) banks: Banks,
    /// Time until which each bank is down.
    down_until_us: [u64; ACCOUNTS / ACCOUNTS_PER_BANK],
    waiting: BTreeMap<u64, Waiter>,
    /// Number of orders in flight.
    orders_in_flight: usize,
    pub(crate) transfers: Vec<Transfer>,
    /// The last state in which each saga was seen, by its ID. It outlasts the saga's retention.
    pub(crate) observed_sagas: BTreeMap<Arc<str>, Saga>,
    pub(crate) spent: i64,
    pub(crate) counts: Counts,
    digest: u64,
    next_tick_us: u64,
    pub(crate) violation: Option<String>,
}

/// Executes one simulation run.
#[must_use]
pub fn run_simulation(options: &Options) -> Report {
    let mut simulation = Simulation::new(*options);
    simulation.run_to_end();
    Report {
        seed: options.seed,
        digest: simulation.digest,
        duration_micros: simulation.now_us - START_US,
        counts: simulation.counts,
        violation: simulation.violation.map(|description| Violation {
            seconds: (simulation.now_us - START_US) / SECOND_US,
            micros: (simulation.now_us - START_US) % SECOND_US,
            what: description,
        }),
    }
}

impl Simulation {
    /// Creates random accounts, of which some are closed, and random transfers between them.
    fn new(options: Options) -> Self {
        let mut random = Random::new(options.seed);
        let config = SagaConfig {
            // `observe_sagas` would miss the outcome of a saga that leaves when it stops.
            retention_ms: *random.pick(&[1, 5_000, 60_000, 1 << 50]),
            transaction_timeout_ms: *random.pick(&[2_000, 8_000, 30_000, 1_800_000]),
            call_timeout_ms: 10_000,
            recovery_most_ms: 30_000,
            ..SagaConfig::default()
        };

        let account = |random: &mut Random| Account {
            balance: OPENING_BALANCE,
            reserved: 0,
            closed: random.chance(1, 8),
        };
        let accounts = (0..ACCOUNTS).map(|_| account(&mut random)).collect();

        let count = random.between(2, 10);
        let transfers = (0..count)
            .map(|number| random_transfer(&mut random, number))
            .collect();

        Self {
            options,
            random,
            now_us: START_US,
            event_sequence: 0,
            events: BTreeMap::new(),
            sagas: Group::new(
                SagaService(config),
                options.seeded_bug != Some(SeededBug::EarlierCallsForgotten),
            ),
            coordinator: Group::new(TxService, true),
            banks: Banks::new(accounts),
            down_until_us: [0; ACCOUNTS / ACCOUNTS_PER_BANK],
            waiting: BTreeMap::new(),
            orders_in_flight: 0,
            transfers,
            observed_sagas: BTreeMap::new(),
            spent: 0,
            counts: Counts::default(),
            digest: FNV_OFFSET_BASIS,
            next_tick_us: u64::MAX,
            violation: None,
        }
    }

    pub(crate) fn opening_total(&self) -> i64 {
        OPENING_BALANCE * ACCOUNTS as i64
    }

    pub(crate) fn is_fault_phase(&self) -> bool {
        self.now_us < START_US + FAULTS_US
    }

    fn mix_into_digest(&mut self, bytes: &[u8]) {
        self.digest = fnv1a_extend(self.digest, bytes.iter().copied());
    }

    pub(crate) fn schedule_after(&mut self, us: u64, event: Event) {
        self.event_sequence += 1;
        if matches!(event, Event::Request(..)) {
            self.orders_in_flight += 1;
        }
        self.events
            .insert((self.now_us + us, self.event_sequence), event);
    }

    /// Processes events until the faults have ended and all work is done, or an invariant is
    /// violated.
    fn run_to_end(&mut self) {
        self.sagas.elect(0);
        self.coordinator.elect(0);

        let replica = self.sagas.leader_state();
        let newest_version = replica.map_or(1, |sagas| sagas.machine().version());
        self.sagas.set_version(newest_version);

        for machine in saga_definitions() {
            let tenant = String::new();
            let text = machine.to_string();
            let data = host::batch(&[Command::Define { tenant, text }]);
            self.sagas
                .propose(self.now_us, data, ProposalOutcome::Answered);
        }

        // All transfers start in the first half of the fault phase.
        let has_arbitrary_commands = self.random.chance(1, 2);
        for transfer in 0..self.transfers.len() {
            let at_us = self.random.below(FAULTS_US / 2);
            self.schedule_after(at_us, Event::Start(transfer));

            if matches!(self.transfers[transfer].mode, TransferMode::Saga(_)) {
                self.schedule_repeated_start(transfer, at_us);
                if has_arbitrary_commands {
                    self.schedule_arbitrary_commands(transfer, at_us);
                }
            }
        }
        self.schedule_after(0, Event::Fault);
        self.schedule_after(OPERATOR_INTERVAL_US, Event::Operate);

        let mut event_count = 0;
        while self.violation.is_none() {
            self.on_signals();
            self.propose_due_ticks();
            if !self.is_fault_phase() && self.is_idle() {
                self.check_final_invariants();
                return;
            }

            let Some(((at_us, _), event)) = self.events.pop_first() else {
                self.violation = Some("no events remain, but a transfer is unfinished".into());
                return;
            };
            self.now_us = self.now_us.max(at_us);
            event_count += 1;

            if event_count > EVENTS_MAX || self.now_us > START_US + FAULTS_US + DAY_US {
                self.violation = Some(format!(
                    "transfers did not finish within the time or event limit: {}",
                    self.describe_unfinished()
                ));
                return;
            }
            self.handle_event(event);
        }
    }

    /// Returns whether no message is in flight and no work is pending.
    fn is_idle(&self) -> bool {
        let sagas = self.sagas.leader_state().is_some_and(|sagas| {
            let sagas = sagas.lock();
            sagas
                .iter()
                .all(|saga| !saga.is_running && saga.recovery.is_none())
        });

        let transactions = self
            .coordinator
            .leader_state()
            .is_some_and(|state| state.lock().is_empty());
        let is_work = |event: &Event| {
            matches!(
                event,
                Event::Start(_)
                    | Event::Decide(_)
                    | Event::RetryOutcome(_)
                    | Event::ArbitraryCommand(_)
            )
        };

        sagas
            && transactions
            && self.waiting.is_empty()
            && self.orders_in_flight == 0
            && !self.events.values().any(is_work)
    }

    fn handle_event(&mut self, event: Event) {
        match event {
            Event::Start(transfer) => match self.transfers[transfer].mode {
                TransferMode::Saga(machine) => self.start_saga(transfer, machine),
                TransferMode::Tcc(_) => self.begin_transaction(transfer),
            },
            Event::Decide(transfer) => self.send_decision(transfer),
            Event::Request(token, order) => {
                self.orders_in_flight -= 1;
                self.on_order_arrival(token, &order);
            }
            Event::Response(token, reply) => match self.waiting.remove(&token) {
                Some(waiter) => self.on_reply(waiter, Ok(reply)),
                None => self.counts.add("late responses"),
            },
            Event::Timeout(token) => {
                if let Some(waiter) = self.waiting.remove(&token) {
                    self.counts.add("calls timed out");
                    self.on_reply(waiter, Err(CallFailure::Timeout));
                }
            }
            Event::RetryOutcome(command) => self.propose_call_outcome(command),
            Event::Elect(service) => self.elect_leader(service),
            Event::Restart(service, node) => self.restart_node(service, node),
            Event::Tick => self.next_tick_us = u64::MAX,
            Event::Fault => self.inject_fault(),
            Event::Operate => self.resolve_stuck_sagas(),
            Event::ArbitraryCommand(transfer) => self.send_arbitrary_command(transfer),
        }
    }

    // Replicated groups.

    fn draw_proposal_outcome(&mut self, service: ServiceKind) -> ProposalOutcome {
        let is_early = self.options.seeded_bug == Some(SeededBug::AnswersTooEarly);
        let is_faulty = self.is_fault_phase();
        let outcome = if is_faulty && self.random.permille(30) && is_early {
            ProposalOutcome::Early
        } else if is_faulty && self.random.permille(30) {
            ProposalOutcome::Lost
        } else if is_faulty && self.random.permille(30) {
            ProposalOutcome::Unknown
        } else {
            ProposalOutcome::Answered
        };

        match outcome {
            ProposalOutcome::Answered => {}
            ProposalOutcome::Lost | ProposalOutcome::Early => {
                self.counts.add("leaders crashed before a write")
            }
            ProposalOutcome::Unknown => self.counts.add("leaders crashed after a write"),
        }
        if outcome != ProposalOutcome::Answered {
            let pause = self.random.between(1_000, 3 * SECOND_US);
            self.schedule_after(pause, Event::Elect(service));
        }
        outcome
    }

    fn propose(&mut self, service: ServiceKind, data: Bytes) -> Option<Bytes> {
        let leader = match service {
            ServiceKind::Sagas => self.sagas.leader(),
            ServiceKind::Transactions => self.coordinator.leader(),
        }?;

        self.mix_into_digest(&data);
        let outcome = self.draw_proposal_outcome(service);
        let now_us = self.now_us;
        let response = match service {
            ServiceKind::Sagas => self.sagas.propose(now_us, data, outcome),
            ServiceKind::Transactions => self.coordinator.propose(now_us, data, outcome),
        };

        if service == ServiceKind::Sagas {
            self.observe_sagas();
        }

        if outcome != ProposalOutcome::Answered {
            let pause = self.random.between(1_000, 5 * SECOND_US);
            self.schedule_after(pause, Event::Restart(service, leader));
        }
        response
    }

    fn elect_leader(&mut self, service: ServiceKind) {
        let running_nodes: Vec<usize> = (0..NODES)
            .filter(|node| match service {
                ServiceKind::Sagas => self.sagas.is_alive(*node),
                ServiceKind::Transactions => self.coordinator.is_alive(*node),
            })
            .collect();
        if running_nodes.len() <= NODES / 2 {
            // Retry later, because no majority is running.
            return self.schedule_after(100_000, Event::Elect(service));
        }

        let node = *self.random.pick(&running_nodes);
        self.counts.add("leaders");
        match service {
            ServiceKind::Sagas => self.sagas.elect(node),
            ServiceKind::Transactions => self.coordinator.elect(node),
        }
        self.observe_sagas();
    }

    fn restart_node(&mut self, service: ServiceKind, node: usize) {
        self.counts.add("nodes restarted");
        let restarted = match service {
            ServiceKind::Sagas => self.sagas.restart(node),
            ServiceKind::Transactions => self.coordinator.restart(node),
        };
        if let Err(error) = restarted {
            self.violation = Some(error.to_string());
        }
    }

    /// Proposes a tick to each log whose service has a due timer.
    fn propose_due_ticks(&mut self) {
        let sagas = self.sagas.leader_state();
        let sagas_us = sagas.and_then(|sagas| Some(sagas.lock().due_ms()? * 1_000));
        let transactions = self.coordinator.leader_state();
        let transactions_us = transactions.and_then(|state| state.lock().next_due_us());

        if sagas_us.is_some_and(|due_us| due_us <= self.now_us) {
            self.propose(ServiceKind::Sagas, host::batch(&[Command::Tick]));
            self.on_signals();
        }
        if transactions_us.is_some_and(|due_us| due_us <= self.now_us) {
            self.propose_to_coordinator(Kind::Tick(0));
            self.on_signals();
        }

        let due_us = [sagas_us, transactions_us].into_iter().flatten().min();
        if let Some(due_us) = due_us.map(|due_us| due_us.max(self.now_us + 1_000))
            && due_us < self.next_tick_us
        {
            self.next_tick_us = due_us;
            self.schedule_after(due_us - self.now_us, Event::Tick);
        }
    }

    /// Performs the calls and effects that the leaders requested.
    fn on_signals(&mut self) {
        loop {
            let sagas = self.sagas.drain_leader_signals();
            let transactions = self.coordinator.drain_leader_signals();
            if sagas.is_empty() && transactions.is_empty() {
                return;
            }

            for signal in sagas {
                let calls = match signal {
                    SagaSignal::Calls(calls) => calls,
                    // A new leader repeats the calls that its predecessor left open.
                    SagaSignal::Leads { epoch }
                        if self.options.seeded_bug != Some(SeededBug::CallsForgotten) =>
                    {
                        let sagas = self.sagas.leader_state();
                        let calls = |sagas: &Sagas| sagas.lock().left_over(epoch, 0..usize::MAX);
                        sagas.and_then(calls).unwrap_or_default()
                    }
                    _ => Vec::new(),
                };
                let epoch = self.sagas.epoch();
                for call in calls {
                    if let Some(order) = order_for_saga_call(&call) {
                        let call = call.id;
                        self.send_order(order, Waiter::Call { epoch, call });
                    }
                }
            }

            for signal in transactions {
                let effects = match signal {
                    TxSignal::Effects(effects) => effects,
                    TxSignal::Leads { .. }
                        if self.options.seeded_bug != Some(SeededBug::CallsForgotten) =>
                    {
                        let state = self.coordinator.leader_state();
                        state.map_or(Vec::new(), |state| state.lock().outstanding_calls())
                    }
                    _ => Vec::new(),
                };
                for effect in effects {
                    self.perform_effect(effect);
                }
            }
        }
    }

    fn perform_effect(&mut self, effect: Effect) {
        match effect {
            Effect::Call {
                transaction,
                commit,
                end,
                ..
            } => {
                let waiter = Waiter::Branch {
                    epoch: self.coordinator.epoch(),
                    transaction,
                    branch: end.branch_id,
                    commit,
                };
                if let Some(order) = order_for_branch(&end, commit) {
                    self.send_order(order, waiter);
                }
            }
            Effect::Settled { .. } => {}
            Effect::Ended { status, .. } => self.counts.add(status.name()),
        }
    }

    pub(crate) fn propose_to_coordinator(&mut self, kind: Kind) -> Option<CommandResult> {
        let batch = Batch {
            operations: vec![kind.into()],
        };
        let response = self.propose(ServiceKind::Transactions, batch.encode_to_vec().into())?;
        CommandResults::decode(response).ok()?.answers.pop()
    }

    /// Sometimes repeats a start much later, as a queue's redelivery does.
    fn schedule_repeated_start(&mut self, transfer: usize, start_us: u64) {
        if self.random.chance(1, 3) {
            let period_us = *self.random.pick(&[FAULTS_US / 2, 5 * FAULTS_US]);
            let delay_us = self.random.below(period_us);
            self.schedule_after(start_us + delay_us, Event::Start(transfer));
        }
    }

    fn start_saga(&mut self, transfer: usize, machine: &str) {
        let details = &self.transfers[transfer];
        let params = json!({
            "id": details.id, "from": details.from, "other": details.second_payer, "to": details.to,
            "cents": details.cents, "half": details.cents / 2,
        });

        let id = details.id.as_str();
        let is_live = |sagas: &Sagas| sagas.lock().get(id).is_some();
        let has_left = self
            .sagas
            .leader_state()
            .is_some_and(|sagas| !is_live(sagas));
        if has_left && self.observed_sagas.contains_key(id) {
            self.counts.add("starts repeated after the saga had left");
        }

        let start = Command::Start {
            id: id.into(),
            machine: machine.into(),
            tenant: "".into(),
            business_key: None,
            params: match params {
                Value::Object(params) => params.into(),
                _ => Vars::default(),
            },
        };

        let response = self.propose(ServiceKind::Sagas, host::batch(&[start]));
        // Retry if the outcome is unknown. Starting with the same ID is idempotent. One in a
        // hundred starts is also repeated despite a response.
        if response.is_none() || self.random.permille(10) {
            self.schedule_after(SECOND_US / 2, Event::Start(transfer));
        }
    }

    // Fault injection.

    /// Injects one random fault into the saga engine, the coordinator or a bank, and schedules the
    /// next.
    fn inject_fault(&mut self) {
        if !self.is_fault_phase() {
            return;
        }

        let pause_us = self.random.below(4 * SECOND_US);
        self.schedule_after(pause_us, Event::Fault);
        let service = *self
            .random
            .pick(&[ServiceKind::Sagas, ServiceKind::Transactions]);
        let node = self.random.below(NODES as u64) as usize;

        match self.random.below(5) {
            0 => {
                self.counts.add("snapshots");
                match service {
                    ServiceKind::Sagas => self.sagas.take_snapshot(node),
                    ServiceKind::Transactions => self.coordinator.take_snapshot(node),
                }
            }

            1 => {
                self.counts.add("nodes crashed");
                let was_leader = match service {
                    ServiceKind::Sagas => {
                        let is_leader = self.sagas.leader() == Some(node);
                        self.sagas.crash(node);
                        is_leader
                    }
                    ServiceKind::Transactions => {
                        let is_leader = self.coordinator.leader() == Some(node);
                        self.coordinator.crash(node);
                        is_leader
                    }
                };
                let pause_us = self.random.between(1_000, 5 * SECOND_US);
                self.schedule_after(pause_us, Event::Restart(service, node));
                if was_leader {
                    self.schedule_after(SECOND_US / 2, Event::Elect(service));
                }
            }

            2 => self.elect_leader(service),
            3 => {
                let entries = self.random.below(20) as usize;
                match service {
                    ServiceKind::Sagas => self.sagas.advance_follower(node, entries),
                    ServiceKind::Transactions => self.coordinator.advance_follower(node, entries),
                }
            }

            _ => {
                self.counts.add("banks crashed");
                let account = self.random.below(ACCOUNTS as u64) as usize;
                self.crash_bank(account);
            }
        }
    }
}

fn random_transfer(random: &mut Random, number: u64) -> Transfer {
    let mut accounts: Vec<usize> = (0..ACCOUNTS).collect();
    let mut draw = || {
        let index = random.below(accounts.len() as u64) as usize;
        accounts.swap_remove(index)
    };
    let from = draw();
    let second_payer = draw();
    let to = draw();

    Transfer {
        id: format!("T{number}"),
        mode: match random.below(5) {
            0 | 1 => TransferMode::Tcc(TccProgress::default()),
            2 => TransferMode::Saga(TRANSFER),
            3 => TransferMode::Saga(SPLIT),
            _ => TransferMode::Saga(FORK),
        },
        from,
        second_payer,
        to,
        cents: 2 * random.between(5, 60) as i64,
        has_crashed: false,
    }
}

impl Transfer {
    /// Returns the accounts that a saga debits.
    pub(crate) fn payers(&self, machine: &str) -> Vec<(Side, usize)> {
        match machine {
            TRANSFER => vec![(Side::Debit, self.from)],
            _ => vec![(Side::Debit, self.from), (Side::Debit, self.second_payer)],
        }
    }
}
