//! An idempotent bank, and random fault schedules for sagas that use it.
//!
//! The faults are lost responses, late or lost calls, permanent and temporary rejections, saga
//! timeouts and leader changes. Credited money is spent immediately. An operator sends commands at
//! arbitrary moments, and signals arrive early, late, repeatedly or never.
#![allow(dead_code, reason = "each test uses some of it")]

mod operator;
mod signals;

use std::collections::BTreeMap;

use diwan_service_saga::engine::{
    Call, Command, Config, Effect, Exception, Kind, Outcome, Saga, Sagas,
};
use serde_json::{Map, Value, json};

use self::operator::Operator;
use self::signals::Payment;

/// Number of calls after which a saga counts as endless. A cycle makes calls while no time passes.
const CALLS_MAX: usize = 2_000;

/// Xorshift random number generator.
pub struct Random(u64);

impl Random {
    pub fn new(seed: u64) -> Self {
        Self(seed.wrapping_mul(0xA076_1D64_78BD_642F) | 1)
    }

    pub fn below(&mut self, count: usize) -> usize {
        self.0 ^= self.0 << 13;
        self.0 ^= self.0 >> 7;
        self.0 ^= self.0 << 17;
        (self.0 >> 11) as usize % count
    }
}

/// A violated invariant.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Violation {
    /// A balance went negative: more was credited than debited, or spent money was taken back.
    Short,
    /// More was debited than credited when the saga ended.
    Lost,
    /// The saga neither ends nor waits for an operator.
    Endless,
    /// The engine rejected an operator's command, but changed the saga.
    Changed,
}

#[derive(Default)]
struct Bank {
    /// For each operation, true if it was executed and false if it is permanently blocked.
    done: BTreeMap<String, bool>,
    /// The payments by their arguments. They are completed after the response.
    payments: BTreeMap<String, Payment>,
    debited: i64,
    credited: i64,
    is_short: bool,
}

impl Bank {
    /// Executes a call at most once, and returns false if a compensation has blocked it. A
    /// compensation that arrives first blocks its operation.
    fn execute(&mut self, call: &Call) -> bool {
        let amount = call
            .args
            .get(1)
            .and_then(|value| value.as_i64())
            .unwrap_or(0);
        let args = json!(call.args);
        let key = |operation: &str| format!("{operation} {args}");

        let is_done = match &*call.service.method {
            "debit" | "debitOrFalse" => match self.done.get(&key("debit")) {
                Some(is_done) => *is_done,
                None => {
                    self.done.insert(key("debit"), true);
                    self.debited += amount;
                    true
                }
            },
            "credit" => match self.done.get(&key("credit")) {
                Some(is_done) => *is_done,
                None => {
                    self.done.insert(key("credit"), true);
                    self.credited += amount;
                    true
                }
            },
            "pay" => {
                let is_accepted = *self.done.entry(key("pay")).or_insert(true);
                let payment = self.payments.entry(args.to_string());
                payment.or_insert(Payment::Pending { amount });
                is_accepted
            }
            "query" if call.args.is_empty() => false,
            // A query for an unknown payment blocks it, so that the saga does not wait forever.
            "query" => {
                self.done.entry(key("pay")).or_insert(false);
                let payment = self.payments.entry(args.to_string());
                payment.or_insert(Payment::Failed);
                true
            }
            "refund" => {
                if self.done.insert(key("debit"), false) == Some(true) {
                    self.debited -= amount;
                }
                true
            }
            "takeBack" => {
                if self.done.insert(key("credit"), false) == Some(true) {
                    self.is_short = true;
                    self.credited -= amount;
                }
                true
            }
            _ => true,
        };

        self.is_short |= self.credited > self.debited;
        is_done
    }

    fn has_executed(&self, call: &Call) -> bool {
        let args = json!(call.args);
        let operation = match &*call.service.method {
            "debitOrFalse" => "debit",
            method => method,
        };
        self.done.get(&format!("{operation} {args}")) == Some(&true)
    }
}

fn random_params(random: &mut Random) -> Map<String, Value> {
    let kind = ["inside", "outside"][random.below(2)];
    let params = json!({
        "from": "A", "other": "B", "to": "C", "bank": "D", "kind": kind,
        "amount": 10, "half": 5, "net": 9, "fee": 1,
        "parts": [{"account": "A", "amount": 4}, {"account": "B", "amount": 6}],
    });
    match params {
        Value::Object(map) => map,
        _ => Map::new(),
    }
}

/// Creates an engine with a random timeout, and starts the saga `s` of the first definition.
fn start_saga(machines: &[Value], random: &mut Random, effects: &mut Vec<Effect>) -> Sagas {
    let mut sagas = Sagas::new(Config {
        retention_ms: 1 << 50,
        records_max: 400,
        transaction_timeout_ms: [800, 20_000, 310_000, 1_800_000][random.below(4)],
        ..Config::default()
    });

    for machine in machines {
        let tenant = "t".into();
        let text = machine.to_string();
        sagas
            .apply(0, Command::Define { tenant, text }, effects)
            .unwrap();
    }

    let start = Command::Start {
        id: "s".into(),
        machine: machines[0]["Name"].as_str().unwrap().into(),
        tenant: "t".into(),
        business_key: None,
        params: random_params(random).into(),
    };
    sagas.apply(0, start, effects).unwrap();
    sagas
}

fn print_history(sagas: &Sagas, saga: &Saga) {
    println!(
        "{}/{:?} {:?}",
        saga.status, saga.compensation, saga.exception
    );
    for record in &saga.records {
        let machine = sagas.machine(saga.machine).unwrap();
        let exception = record.exception.as_ref().map(|exception| &exception.class);
        let name = record.name(machine);
        println!(
            "    {} {name} {} {exception:?} {:?}",
            record.started_ms, record.status, record.output
        );
    }
}

/// Runs one random schedule of a saga of the first definition, and returns the violated invariant,
/// if any.
pub fn run_random_schedule(machines: &[Value], seed: u64) -> Result<(), Violation> {
    let mut random = Random::new(seed);
    let mut effects = Vec::new();
    let mut sagas = start_saga(machines, &mut random, &mut effects);

    let mut bank = Bank::default();
    let mut delayed_calls: Vec<Call> = Vec::new();
    let mut faults_left = [0, 1, 2, 4, 8, 20][random.below(6)];
    // Select a permanent rejection: the debit of one account, or the preceding check.
    let permanent_rejection =
        [None, None, None, Some("A"), Some("B"), Some("check")][random.below(6)];
    let mut operator = Operator::new(&mut random);
    let mut now_ms = 0;
    let mut faultless_ticks = 0;
    let mut ticks = 0;
    let mut call_count = 0;

    // Each iteration responds to the pending calls, or advances the time if there are none.
    loop {
        let mut calls: Vec<Call> = effects
            .drain(..)
            .filter_map(|effect| match effect {
                Effect::Call(call) => Some(call),
                _ => None,
            })
            .collect();

        if faults_left > 0 && random.below(8) == 0 {
            // A new leader takes over and resends all calls.
            sagas = Sagas::restore(sagas.snapshot()).unwrap();
            calls = sagas.outstanding().collect();
        }

        call_count += calls.len();
        if call_count > CALLS_MAX {
            break;
        }

        // A command or a signal may overtake the responses.
        operator.maybe_send_command(&mut sagas, now_ms, &mut random, &mut effects)?;
        bank.maybe_complete_payments(&mut random);
        signals::maybe_send(&bank, &mut sagas, now_ms, &mut random, &mut effects);

        // Shuffle the calls.
        while calls.len() > 1 && random.below(2) == 0 {
            calls.rotate_left(1);
        }

        for call in calls {
            let is_faulty = faults_left > 0 && random.below(2) == 0;
            faults_left -= i32::from(is_faulty);
            let fault = if is_faulty { 1 + random.below(5) } else { 0 };
            let Some(outcome) = respond(&mut bank, &call, fault, permanent_rejection, &mut random)
            else {
                delayed_calls.push(call);
                continue;
            };

            if !matches!(&outcome, Outcome::Exception(exception) if exception.is_of_network()) {
                // Once a participant has responded, it does not execute an earlier attempt of the
                // same call.
                let method = &call.service.method;
                delayed_calls
                    .retain(|other| other.args != call.args || other.service.method != *method);
            }
            let call = call.id;
            sagas
                .apply(now_ms, Command::Returned { call, outcome }, &mut effects)
                .unwrap();
        }

        // A call that the saga has given up on may still be executed.
        if !delayed_calls.is_empty() && random.below(4) == 0 {
            let call = delayed_calls.remove(0);
            bank.execute(&call);
        }

        if !effects.is_empty() {
            continue;
        }

        let Some(saga) = sagas.get("s") else {
            // The operator has forgotten the saga.
            break;
        };
        let is_finished = !saga.is_running && saga.recovery.is_none();
        if operator.has_commands() && (is_finished || random.below(2) == 0) {
            continue;
        }

        faultless_ticks += usize::from(faults_left == 0);
        ticks += 1;
        if is_finished || faultless_ticks > 40 || ticks > 200 {
            break;
        }

        now_ms = now_ms.max(sagas.due_ms().unwrap());
        sagas.apply(now_ms, Command::Tick, &mut effects).unwrap();
    }

    delayed_calls.iter().for_each(|call| {
        bank.execute(call);
    });
    bank.complete_payments(&mut random);

    let saga = sagas.get("s");
    if let Some(saga) = saga
        && std::env::var("HISTORY").is_ok()
    {
        print_history(&sagas, saga);
    }

    // A saga may wait for an operator if it is rejected permanently or has no state to resume from.
    let may_wait = saga
        .and_then(|saga| saga.recovery.as_ref())
        .is_none_or(|recovery| recovery.refused.is_some() || permanent_rejection.is_some());
    if bank.is_short {
        Err(Violation::Short)
    } else if saga.is_some_and(|saga| saga.is_running) || !may_wait {
        Err(Violation::Endless)
    } else if bank.debited != bank.credited {
        Err(Violation::Lost)
    } else {
        Ok(())
    }
}

/// Returns the bank's response to a call, or `None` if the call is delayed. `rejects` is the
/// account or check that is always rejected.
///
/// `fault` is 0 for none, 1 for a lost response, 2 for a lost call, 3 for a failed connection, 4
/// for a delayed call, and 5 for a temporary rejection.
fn respond(
    bank: &mut Bank,
    call: &Call,
    fault: usize,
    rejects: Option<&str>,
    random: &mut Random,
) -> Option<Outcome> {
    let exception = |kind, class: &str| {
        Some(Outcome::Exception(Exception {
            kind,
            ..Exception::business(class, "m")
        }))
    };

    let method = &*call.service.method;
    let account = call.args.first().and_then(|value| value.as_str());
    let is_debit = method.starts_with("debit");
    // A call that was already executed is never rejected afterwards.
    let rejection = |bank: &Bank| match method {
        _ if bank.has_executed(call) => Some(Outcome::Value(json!(true).into())),
        "debitOrFalse" => Some(Outcome::Value(json!(false).into())),
        _ => exception(Kind::Business, "com.bank.Refused"),
    };
    let is_rejected = rejects.is_some()
        && (is_debit && account == rejects || method == "check" && rejects == Some("check"));

    match fault {
        2 => exception(Kind::ReadTimeout, "java.net.SocketTimeoutException"),
        3 => exception(Kind::Connect, "java.net.ConnectException"),
        4 => None,
        5 => rejection(bank),
        _ if is_rejected => rejection(bank),
        _ if !bank.execute(call) => rejection(bank),
        1 => exception(Kind::ReadTimeout, "java.net.SocketTimeoutException"),
        _ if method == "query" => {
            let payment = bank.payments[&json!(call.args).to_string()];
            Some(Outcome::Value(payment.report().into()))
        }
        _ if method == "ask" => {
            let responses = if fault == 0 {
                ["yes", "no", "wait"]
            } else {
                ["no"; 3]
            };
            Some(Outcome::Value(
                Value::from(responses[random.below(3)]).into(),
            ))
        }
        _ => Some(Outcome::Value(json!(true).into())),
    }
}
