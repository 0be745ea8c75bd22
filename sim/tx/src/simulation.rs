//! Event loop of the transaction simulation.

mod messages;

use std::collections::BTreeMap;

use bytes::Bytes;
use diwan_log::StateMachine;
use diwan_saga::engine::{Command, Config as SagaConfig, Saga};
use diwan_saga::expr::Vars;
use diwan_saga::host::{self, Shared as Sagas, Signal as SagaSignal};
use diwan_sim::service::{Group, NODES, ProposalOutcome, Replicated};
use diwan_sim::{Counts, Random, Report, Violation};
use diwan_tx::state::{
    Batch, CommandResult, CommandResults, Config as TxConfig, Coordinator as TxState, Effect, Kind,
    Shared as Coordinator, Signal as TxSignal,
};
use prost::Message as _;
use serde_json::{Map, Value, json};
use tokio::sync::mpsc::UnboundedReceiver;

use crate::bank::{Account, Banks, Order, Reply, Side};
use crate::machines::{FORK, SPLIT, TRANSFER, machines};
use crate::requests::{Silence, Waiter, of_branch, of_call};
use crate::tcc::Tcc;

const SECOND_US: u64 = 1_000_000;
/// Length of the phase with new transfers and faults.
const FAULTS_US: u64 = 60 * SECOND_US;
/// Time after the fault phase within which all transactions must finish.
const DAY_US: u64 = 24 * 3_600 * SECOND_US;
const EVENTS_MAX: u64 = 200_000;
const ACCOUNTS: usize = 4;
const ACCOUNTS_OF_A_BANK: usize = 2;
const OPENING: i64 = 60;
/// Interval at which the simulated operator checks for stuck sagas.
const OPERATOR_US: u64 = 600 * SECOND_US;
/// Number of failed recovery attempts after which a saga is considered stuck.
const STUCK_TRIES: u32 = 10;
/// Timeout of a call to a bank.
const CALL_US: u64 = 2 * SECOND_US;
/// Start time of the simulation, in microseconds since the Unix epoch.
const BEGINNING_US: u64 = 1_800_000_000_000_000;

/// A seeded bug that the simulation must detect.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Flaw {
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
    pub flaw: Option<Flaw>,
}

pub(crate) struct SagaService(SagaConfig);

impl Replicated for SagaService {
    type Shared = Sagas;
    type Signal = SagaSignal;

    fn replica(&self) -> (Sagas, UnboundedReceiver<SagaSignal>) {
        Sagas::new(self.0.clone(), None)
    }

    fn machine(shared: &Sagas) -> Box<dyn StateMachine> {
        shared.machine()
    }
}

pub(crate) struct TxService;

impl Replicated for TxService {
    type Shared = Coordinator;
    type Signal = TxSignal;

    fn replica(&self) -> (Coordinator, UnboundedReceiver<TxSignal>) {
        Coordinator::new(TxState::new(TxConfig::default(), 7), None)
    }

    fn machine(shared: &Coordinator) -> Box<dyn StateMachine> {
        shared.machine()
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Which {
    Sagas,
    Transactions,
}

pub(crate) enum Event {
    /// A transfer starts.
    Start(usize),
    /// The application retries the commit or rollback request of a transfer.
    Decide(usize),
    /// An order reaches its bank.
    Request(u64, Order),
    Answer(u64, Reply),
    Timeout(u64),
    /// The outcome of a call is proposed again after the previous proposal got no response.
    Returned(Command),
    Elect(Which),
    Restart(Which, usize),
    /// A timer is due.
    Tick,
    Fault,
    /// The operator checks for stuck sagas.
    Operate,
}

pub(crate) enum Way {
    Saga(&'static str),
    Tcc(Tcc),
}

pub(crate) struct Transfer {
    pub(crate) id: String,
    pub(crate) way: Way,
    pub(crate) from: usize,
    pub(crate) other: usize,
    pub(crate) to: usize,
    pub(crate) cents: i64,
    /// Whether the application that runs the transfer has crashed.
    pub(crate) is_dead: bool,
}

pub(crate) struct Simulation {
    pub(crate) options: Options,
    pub(crate) random: Random,
    now_us: u64,
    number: u64,
    events: BTreeMap<(u64, u64), Event>,
    pub(crate) sagas: Group<SagaService>,
    pub(crate) coordinator: Group<TxService>,
    pub(crate) banks: Banks,
    /// Time until which each bank is down.
    down_us: [u64; ACCOUNTS / ACCOUNTS_OF_A_BANK],
    waiting: BTreeMap<u64, Waiter>,
    /// Number of orders in flight.
    travelling: usize,
    pub(crate) transfers: Vec<Transfer>,
    pub(crate) spent: i64,
    pub(crate) counts: Counts,
    digest: u64,
    next_tick_us: u64,
    pub(crate) broken: Option<String>,
}

/// Executes one simulation run.
#[must_use]
pub fn run(options: &Options) -> Report {
    let mut world = Simulation::new(*options);
    world.live();
    Report {
        seed: options.seed,
        digest: world.digest,
        lived_micros: world.now_us - BEGINNING_US,
        counts: world.counts,
        violation: world.broken.map(|what| Violation {
            seconds: (world.now_us - BEGINNING_US) / SECOND_US,
            micros: (world.now_us - BEGINNING_US) % SECOND_US,
            what,
        }),
    }
}

impl Simulation {
    fn new(options: Options) -> Self {
        let mut random = Random::new(options.seed);
        let config = SagaConfig {
            retention_ms: 1 << 50,
            transaction_timeout_ms: *random.pick(&[2_000, 8_000, 30_000, 1_800_000]),
            call_timeout_ms: 10_000,
            recovery_most_ms: 30_000,
            ..SagaConfig::default()
        };
        let account = |random: &mut Random| Account {
            balance: OPENING,
            held: 0,
            closed: random.chance(1, 8),
        };
        let accounts = (0..ACCOUNTS).map(|_| account(&mut random)).collect();
        let count = random.between(2, 10);
        let transfers = (0..count)
            .map(|number| transfer(&mut random, number))
            .collect();
        Self {
            options,
            random,
            now_us: BEGINNING_US,
            number: 0,
            events: BTreeMap::new(),
            sagas: Group::new(
                SagaService(config),
                options.flaw != Some(Flaw::EarlierCallsForgotten),
            ),
            coordinator: Group::new(TxService, true),
            banks: Banks::new(accounts),
            down_us: [0; ACCOUNTS / ACCOUNTS_OF_A_BANK],
            waiting: BTreeMap::new(),
            travelling: 0,
            transfers,
            spent: 0,
            counts: Counts::default(),
            digest: 0xcbf2_9ce4_8422_2325,
            next_tick_us: u64::MAX,
            broken: None,
        }
    }

    pub(crate) fn opening(&self) -> i64 {
        OPENING * ACCOUNTS as i64
    }

    pub(crate) fn is_faulty(&self) -> bool {
        self.now_us < BEGINNING_US + FAULTS_US
    }

    fn mark(&mut self, bytes: &[u8]) {
        for byte in bytes {
            self.digest = (self.digest ^ u64::from(*byte)).wrapping_mul(0x0100_0000_01b3);
        }
    }

    pub(crate) fn after(&mut self, us: u64, event: Event) {
        self.number += 1;
        if matches!(event, Event::Request(..)) {
            self.travelling += 1;
        }
        self.events.insert((self.now_us + us, self.number), event);
    }

    fn live(&mut self) {
        self.sagas.elect(0);
        self.coordinator.elect(0);
        for machine in machines() {
            let (tenant, text) = (String::new(), machine.to_string());
            let data = host::batch(&[Command::Define { tenant, text }]);
            self.sagas
                .propose(self.now_us, data, ProposalOutcome::Answered);
        }
        for transfer in 0..self.transfers.len() {
            let at_us = self.random.below(FAULTS_US / 2);
            self.after(at_us, Event::Start(transfer));
        }
        self.after(0, Event::Fault);
        self.after(OPERATOR_US, Event::Operate);
        let mut lived = 0;
        while self.broken.is_none() {
            self.on_signals();
            self.keep_time();
            if !self.is_faulty() && self.is_quiet() {
                self.judge();
                return;
            }
            let Some(((at_us, _), event)) = self.events.pop_first() else {
                self.broken = Some("no events remain, but a transfer is unfinished".into());
                return;
            };
            self.now_us = self.now_us.max(at_us);
            lived += 1;
            if lived > EVENTS_MAX || self.now_us > BEGINNING_US + FAULTS_US + DAY_US {
                self.broken = Some(format!(
                    "transfers did not finish within the time or event limit: {}",
                    self.open()
                ));
                return;
            }
            self.happen(event);
        }
    }

    /// Returns whether no message is in flight and no work is pending.
    fn is_quiet(&self) -> bool {
        let sagas = self.sagas.shared().is_some_and(|sagas| {
            let sagas = sagas.lock();
            sagas
                .iter()
                .all(|saga| !saga.is_running && saga.recovery.is_none())
        });
        let transactions = self.coordinator.shared();
        let transactions = transactions.is_some_and(|state| state.lock().is_empty());
        let is_work = |event: &Event| {
            matches!(
                event,
                Event::Start(_) | Event::Decide(_) | Event::Returned(_)
            )
        };
        sagas
            && transactions
            && self.waiting.is_empty()
            && self.travelling == 0
            && !self.events.values().any(is_work)
    }

    fn happen(&mut self, event: Event) {
        match event {
            Event::Start(transfer) => match self.transfers[transfer].way {
                Way::Saga(machine) => self.start_saga(transfer, machine),
                Way::Tcc(_) => self.begin(transfer),
            },
            Event::Decide(transfer) => self.say_decision(transfer),
            Event::Request(token, order) => {
                self.travelling -= 1;
                self.arrive(token, &order);
            }
            Event::Answer(token, said) => match self.waiting.remove(&token) {
                Some(waiter) => self.on_reply(waiter, Ok(said)),
                None => self.counts.add("late responses"),
            },
            Event::Timeout(token) => {
                if let Some(waiter) = self.waiting.remove(&token) {
                    self.counts.add("calls timed out");
                    self.on_reply(waiter, Err(Silence::Timeout));
                }
            }
            Event::Returned(command) => self.returned(command),
            Event::Elect(which) => self.elect(which),
            Event::Restart(which, node) => self.restart(which, node),
            Event::Tick => self.next_tick_us = u64::MAX,
            Event::Fault => self.fault(),
            Event::Operate => self.operate(),
        }
    }

    // Replicated groups.

    fn fate(&mut self, which: Which) -> ProposalOutcome {
        let is_early = self.options.flaw == Some(Flaw::AnswersTooEarly);
        let is_faulty = self.is_faulty();
        let fate = if is_faulty && self.random.permille(30) && is_early {
            ProposalOutcome::Early
        } else if is_faulty && self.random.permille(30) {
            ProposalOutcome::Lost
        } else if is_faulty && self.random.permille(30) {
            ProposalOutcome::Unknown
        } else {
            ProposalOutcome::Answered
        };
        match fate {
            ProposalOutcome::Answered => {}
            ProposalOutcome::Lost | ProposalOutcome::Early => {
                self.counts.add("leaders crashed before a write")
            }
            ProposalOutcome::Unknown => self.counts.add("leaders crashed after a write"),
        }
        if fate != ProposalOutcome::Answered {
            let pause = self.random.between(1_000, 3 * SECOND_US);
            self.after(pause, Event::Elect(which));
        }
        fate
    }

    fn propose(&mut self, which: Which, data: Bytes) -> Option<Bytes> {
        let leader = match which {
            Which::Sagas => self.sagas.leader(),
            Which::Transactions => self.coordinator.leader(),
        }?;
        self.mark(&data);
        let fate = self.fate(which);
        let now_us = self.now_us;
        let answer = match which {
            Which::Sagas => self.sagas.propose(now_us, data, fate),
            Which::Transactions => self.coordinator.propose(now_us, data, fate),
        };
        if fate != ProposalOutcome::Answered {
            let pause = self.random.between(1_000, 5 * SECOND_US);
            self.after(pause, Event::Restart(which, leader));
        }
        answer
    }

    fn elect(&mut self, which: Which) {
        let all: Vec<usize> = (0..NODES)
            .filter(|node| match which {
                Which::Sagas => self.sagas.is_alive(*node),
                Which::Transactions => self.coordinator.is_alive(*node),
            })
            .collect();
        if all.len() <= NODES / 2 {
            // Retry later, because no majority is running.
            return self.after(100_000, Event::Elect(which));
        }
        let node = *self.random.pick(&all);
        self.counts.add("leaders");
        match which {
            Which::Sagas => self.sagas.elect(node),
            Which::Transactions => self.coordinator.elect(node),
        }
    }

    fn restart(&mut self, which: Which, node: usize) {
        self.counts.add("nodes restarted");
        let restarted = match which {
            Which::Sagas => self.sagas.restart(node),
            Which::Transactions => self.coordinator.restart(node),
        };
        if let Err(why) = restarted {
            self.broken = Some(why);
        }
    }

    /// Proposes a tick to each log whose service has a due timer.
    fn keep_time(&mut self) {
        let sagas = self.sagas.shared();
        let sagas_us = sagas.and_then(|sagas| Some(sagas.lock().due_ms()? * 1_000));
        let transactions = self.coordinator.shared();
        let transactions_us = transactions.and_then(|state| state.lock().next_due_us());
        if sagas_us.is_some_and(|due_us| due_us <= self.now_us) {
            self.propose(Which::Sagas, host::batch(&[Command::Tick]));
            self.on_signals();
        }
        if transactions_us.is_some_and(|due_us| due_us <= self.now_us) {
            self.ask_coordinator(Kind::Tick(0));
            self.on_signals();
        }
        let due_us = [sagas_us, transactions_us].into_iter().flatten().min();
        if let Some(due_us) = due_us.map(|due_us| due_us.max(self.now_us + 1_000))
            && due_us < self.next_tick_us
        {
            self.next_tick_us = due_us;
            self.after(due_us - self.now_us, Event::Tick);
        }
    }

    /// Performs the calls and effects that the leaders requested.
    fn on_signals(&mut self) {
        loop {
            let (sagas, transactions) = (self.sagas.signals(), self.coordinator.signals());
            if sagas.is_empty() && transactions.is_empty() {
                return;
            }
            for signal in sagas {
                let calls = match signal {
                    SagaSignal::Calls(calls) => calls,
                    SagaSignal::Leads { epoch }
                        if self.options.flaw != Some(Flaw::CallsForgotten) =>
                    {
                        let sagas = self.sagas.shared();
                        let calls = |sagas: &Sagas| sagas.lock().left_over(epoch, 0..usize::MAX);
                        sagas.and_then(calls).unwrap_or_default()
                    }
                    _ => Vec::new(),
                };
                let epoch = self.sagas.epoch();
                for call in calls {
                    if let Some(order) = of_call(&call) {
                        let call = call.id;
                        self.send(order, Waiter::Call { epoch, call });
                    }
                }
            }
            for signal in transactions {
                let effects = match signal {
                    TxSignal::Effects(effects) => effects,
                    TxSignal::Leads { .. } if self.options.flaw != Some(Flaw::CallsForgotten) => {
                        let state = self.coordinator.shared();
                        state.map_or(Vec::new(), |state| state.lock().outstanding())
                    }
                    _ => Vec::new(),
                };
                for effect in effects {
                    self.effect(effect);
                }
            }
        }
    }

    fn effect(&mut self, effect: Effect) {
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
                if let Some(order) = of_branch(&end, commit) {
                    self.send(order, waiter);
                }
            }
            Effect::Settled { .. } => {}
            Effect::Ended { status, .. } => self.counts.add(status.name()),
        }
    }

    pub(crate) fn ask_coordinator(&mut self, kind: Kind) -> Option<CommandResult> {
        let batch = Batch {
            operations: vec![kind.into()],
        };
        let answer = self.propose(Which::Transactions, batch.encode_to_vec().into())?;
        CommandResults::decode(answer).ok()?.answers.pop()
    }

    fn start_saga(&mut self, transfer: usize, machine: &str) {
        let one = &self.transfers[transfer];
        let params = json!({
            "id": one.id, "from": one.from, "other": one.other, "to": one.to,
            "cents": one.cents, "half": one.cents / 2,
        });
        let start = Command::Start {
            id: one.id.as_str().into(),
            machine: machine.into(),
            tenant: "".into(),
            business_key: None,
            params: match params {
                Value::Object(params) => params.into(),
                _ => Vars::default(),
            },
        };
        let answer = self.propose(Which::Sagas, host::batch(&[start]));
        // Retry if the outcome is unknown. Starting with the same ID is idempotent. One in a
        // hundred starts is also repeated despite a response.
        if answer.is_none() || self.random.permille(10) {
            self.after(SECOND_US / 2, Event::Start(transfer));
        }
    }

    /// Compensates stuck sagas, as an operator would.
    ///
    /// If a credit was in doubt and is then rejected permanently, the saga engine cannot rule out
    /// that it was made. The compensation asks the bank never to make that credit.
    fn operate(&mut self) {
        self.after(OPERATOR_US, Event::Operate);
        let Some(sagas) = self.sagas.shared() else {
            return;
        };
        let is_stuck = |saga: &&Saga| {
            let recovery = saga.recovery.as_ref();
            recovery.is_some_and(|recovery| recovery.is_forward && recovery.tries >= STUCK_TRIES)
        };
        let stuck: Vec<Command> = {
            let sagas = sagas.lock();
            let stuck = sagas.iter().filter(is_stuck);
            let undo = stuck.map(|saga| Command::Compensate {
                saga: saga.id.to_string(),
                params: Map::new(),
            });
            undo.collect()
        };
        for compensate in stuck {
            self.counts.add("sagas compensated by the operator");
            self.propose(Which::Sagas, host::batch(&[compensate]));
        }
    }

    // Fault injection.

    fn fault(&mut self) {
        if !self.is_faulty() {
            return;
        }
        let pause_us = self.random.below(4 * SECOND_US);
        self.after(pause_us, Event::Fault);
        let which = *self.random.pick(&[Which::Sagas, Which::Transactions]);
        let node = self.random.below(NODES as u64) as usize;
        match self.random.below(5) {
            0 => {
                self.counts.add("snapshots");
                match which {
                    Which::Sagas => self.sagas.snapshot(node),
                    Which::Transactions => self.coordinator.snapshot(node),
                }
            }
            1 => {
                self.counts.add("nodes crashed");
                let was_leader = match which {
                    Which::Sagas => {
                        let leads = self.sagas.leader() == Some(node);
                        self.sagas.crash(node);
                        leads
                    }
                    Which::Transactions => {
                        let leads = self.coordinator.leader() == Some(node);
                        self.coordinator.crash(node);
                        leads
                    }
                };
                let pause_us = self.random.between(1_000, 5 * SECOND_US);
                self.after(pause_us, Event::Restart(which, node));
                if was_leader {
                    self.after(SECOND_US / 2, Event::Elect(which));
                }
            }
            2 => self.elect(which),
            3 => {
                let entries = self.random.below(20) as usize;
                match which {
                    Which::Sagas => self.sagas.follow(node, entries),
                    Which::Transactions => self.coordinator.follow(node, entries),
                }
            }
            _ => {
                self.counts.add("banks crashed");
                let account = self.random.below(ACCOUNTS as u64) as usize;
                self.bank_dies(account);
            }
        }
    }
}

fn transfer(random: &mut Random, number: u64) -> Transfer {
    let mut accounts: Vec<usize> = (0..ACCOUNTS).collect();
    let mut draw = || {
        let at = random.below(accounts.len() as u64) as usize;
        accounts.swap_remove(at)
    };
    let (from, other, to) = (draw(), draw(), draw());
    Transfer {
        id: format!("T{number}"),
        way: match random.below(5) {
            0 | 1 => Way::Tcc(Tcc::default()),
            2 => Way::Saga(TRANSFER),
            3 => Way::Saga(SPLIT),
            _ => Way::Saga(FORK),
        },
        from,
        other,
        to,
        cents: 2 * random.between(5, 60) as i64,
        is_dead: false,
    }
}

impl Transfer {
    /// Returns the accounts that a saga debits.
    pub(crate) fn payers(&self, machine: &str) -> Vec<(Side, usize)> {
        match machine {
            TRANSFER => vec![(Side::Debit, self.from)],
            _ => vec![(Side::Debit, self.from), (Side::Debit, self.other)],
        }
    }
}
