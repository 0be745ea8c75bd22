//! Randomized tests of the engine. The same commands give the same state, a restored snapshot
//! continues identically, and debited money is always credited or refunded.
//!
//! Select seeds with `SEEDS=17` or `SEEDS=1..2000`.
#![allow(clippy::unwrap_used, reason = "a test")]

use std::collections::BTreeMap;
use std::io::{self, Write};

use diwan_service_saga::check::{Source, check};
use diwan_service_saga::draw;
use diwan_service_saga::engine::{
    Call, CallId, Command, Config, Effect, Exception, Kind, Outcome, Sagas, Snapshot, Status,
};
use diwan_service_saga::expr::Vars;
use diwan_service_saga::host::Shared;
use diwan_service_saga::lang::load;
use proptest::prelude::*;
use serde_json::{Value, json};

use crate::harness::{TENANT, build_definition, json_object, service_task};

/// Xorshift random number generator.
struct Random(u64);

impl Random {
    fn below(&mut self, count: usize) -> usize {
        self.0 ^= self.0 << 13;
        self.0 ^= self.0 >> 7;
        self.0 ^= self.0 << 17;
        (self.0 >> 11) as usize % count
    }
}

fn seed_range(count: u64) -> std::ops::Range<u64> {
    diwan_sim_cluster::seed_range(1..count + 1)
}

/// Returns definitions that together use retries, catches, child sagas, nested forks, a `Parallel`
/// and loops.
fn test_definitions() -> Vec<Value> {
    let catch = json!([{"Exceptions": ["Caught"], "Next": "Back"}]);
    let retry = json!([{"IntervalSeconds": 1, "MaxAttempts": 2, "BackoffRate": 2}]);
    let back = json!({"Type": "CompensationTrigger", "Next": "Failed"});
    let failed = json!({"Type": "Fail"});
    let undo = service_task("undo", json!({"Input": ["$.[element]"]}));

    vec![
        build_definition(
            "child",
            json!({"IsRetryPersistModeUpdate": true}),
            json!({
                "A": service_task("x", json!({"CompensateState": "Undo", "Catch": catch, "Next": "Y", "Output": {"x": "$.#root"}})),
                "Y": service_task("y", json!({"CompensateState": "Undo", "Retry": retry})), "Undo": undo, "Back": back, "Failed": failed,
            }),
        ),
        build_definition(
            "parent",
            json!({"RecoverStrategy": "Forward"}),
            json!({
                "A": service_task("a", json!({"CompensateState": "Undo", "Next": "B", "IsAsync": true})),
                "B": {"Type": "SubStateMachine", "StateMachineName": "child", "Input": [{"p": "$.[x]"}], "Catch": catch, "Next": "C"},
                "C": service_task("c", json!({"CompensateState": "Undo", "Catch": catch, "Retry": retry, "Status": {"#root == null": "UN", "$Exception{Caught}": "FA", "#root != null": "SU"}})),
                "Undo": undo, "Back": back, "Failed": failed,
            }),
        ),
        build_definition(
            "fork",
            json!({"IsRetryPersistModeUpdate": true}),
            json!({
                "A": {"Type": "Fork", "Branches": ["B", "C", "D"], "Parallel": 2, "AwaitTimeout": 200_000},
                "B": service_task("b", json!({"CompensateState": "Undo", "Catch": catch, "Next": "E"})),
                "C": {"Type": "SubStateMachine", "StateMachineName": "child", "Next": "J"},
                "D": service_task("d", json!({"CompensateState": "Undo", "Retry": retry, "Next": "J", "Loop": {"Parallel": 2, "Collection": "$.[list]", "ElementVariableName": "element"}})),
                "E": {"Type": "Fork", "Branches": ["F", "G"]},
                "F": service_task("f", json!({"CompensateState": "Undo", "Next": "K"})),
                "G": service_task("g", json!({"CompensateState": "Undo", "Catch": catch, "Next": "K"})),
                "K": {"Type": "Join", "Next": "H"}, "H": service_task("h", json!({"CompensateState": "Undo", "Next": "J"})),
                "J": {"Type": "Join", "Next": "Z"}, "Z": service_task("z", json!({"CompensateState": "Undo"})),
                "Undo": undo, "Back": back, "Failed": failed,
            }),
        ),
        build_definition(
            "parallel",
            json!(null),
            json!({
                "A": {"Type": "Parallel", "Branches": ["B", "C", "D", "B"], "Parallel": 3, "Output": {"all": "$.#root"}, "Next": "E"},
                "B": service_task("b", json!({"CompensateState": "Undo", "Catch": catch})),
                "C": {"Type": "SubStateMachine", "StateMachineName": "child", "Loop": {"Parallel": 2, "Collection": "$.[list]"}},
                "D": service_task("d", json!({"CompensateState": "Undo", "Loop": {"Collection": "$.[list]", "ElementVariableName": "element"}, "Catch": [{"Exceptions": ["Caught"], "Next": "E"}]})),
                "E": service_task("e", json!({"CompensateState": "Undo", "Input": ["$.[all]"]})),
                "Undo": undo, "Back": back, "Failed": failed,
            }),
        ),
        build_definition(
            "loop",
            json!({"IsCompensatePersistModeUpdate": true}),
            json!({
                "A": service_task("a", json!({"CompensateState": "Undo", "Next": "B", "Catch": catch, "Loop": {"Parallel": 2, "Collection": "$.[list]", "ElementVariableName": "element"}, "Input": ["$.[element]"]})),
                "B": {"Type": "SubStateMachine", "StateMachineName": "child", "Next": "C", "Loop": {"Parallel": 3, "Collection": "$.[list]", "CompletionCondition": "[nrOfCompletedInstances] >= 2"}},
                "C": {"Type": "Choice", "Choices": [{"Expression": "[loopResult].size() > 1", "Next": "D"}], "Default": "Failed"},
                "D": service_task("d", json!({"CompensateState": "Undo"})),
                "Undo": undo, "Back": back, "Failed": failed,
            }),
        ),
    ]
}

/// Generates a random next command.
fn random_command(
    random: &mut Random,
    now_ms: &mut u64,
    pending: &mut Vec<CallId>,
    started: &mut u32,
) -> Command {
    // Operators' commands go to any saga that has been started, whatever its state.
    let id =
        |random: &mut Random, started: u32| format!("s{}", random.below(started.max(1) as usize));
    match random.below(20) {
        0 | 1 => {
            let id = format!("s{started}");
            *started += 1;
            let machine = ["child", "parent", "loop", "fork", "parallel"][random.below(5)].into();
            let params = json_object(json!({"x": 1, "list": [1, 2, 3]}));
            Command::Start {
                id: id.into(),
                machine,
                tenant: TENANT.into(),
                business_key: None,
                params: params.into(),
            }
        }
        2 => Command::Forward {
            saga: id(random, *started),
            params: json_object(json!({})),
            skip: random.below(2) == 0,
        },
        3 => Command::Compensate {
            saga: id(random, *started),
            params: json_object(json!({"y": 1})),
        },
        4 if random.below(8) == 0 => Command::Forget {
            saga: id(random, *started),
        },
        4..=6 => {
            *now_ms += [10, 1_000, 60_000, 400_000][random.below(4)];
            Command::Tick
        }
        _ if pending.is_empty() => Command::Tick,
        _ => {
            let index = random.below(pending.len());
            // Occasionally deliver a response twice.
            let call = if random.below(10) == 0 {
                pending[index]
            } else {
                pending.swap_remove(index)
            };

            let thrown = |class: &str, kind| {
                Outcome::Exception(Exception {
                    kind,
                    ..Exception::business(class, "m")
                })
            };
            let outcome = match random.below(8) {
                0 => thrown("Caught", Kind::Business),
                1 => thrown("Other", Kind::Business),
                2 => thrown("Net", Kind::Connect),
                3 => thrown("Net", Kind::ReadTimeout),
                4 => Outcome::Value(Value::Null.into()),
                _ => Outcome::Value(json!({"n": random.below(5)}).into()),
            };
            Command::Returned { call, outcome }
        }
    }
}

fn new_engine() -> Sagas {
    let config = Config {
        retention_ms: 500_000,
        records_max: 60,
        recovery_records: 20,
        ..Config::default()
    };

    let mut sagas = Sagas::new(config);
    for machine in test_definitions() {
        let define = Command::Define {
            tenant: TENANT.into(),
            text: machine.to_string(),
        };
        sagas.apply(0, define, &mut Vec::new()).unwrap();
    }

    sagas
}

/// Takes the effects, and returns the calls among them.
fn drain_calls(effects: &mut Vec<Effect>) -> impl Iterator<Item = CallId> {
    effects.drain(..).filter_map(|effect| match effect {
        Effect::Call(call) => Some(call.id),
        _ => None,
    })
}

fn snapshot_json(sagas: &Sagas) -> String {
    serde_json::to_string(&sagas.snapshot()).unwrap()
}

#[test]
fn the_same_commands_give_the_same_state_with_or_without_a_snapshot() {
    let mut ends = BTreeMap::new();
    for seed in seed_range(diwan_sim_cluster::sample_size(300)) {
        let mut random = Random(seed.wrapping_mul(0x9E37_79B9_7F4A_7C15) | 1);
        let mut now_ms = 0;
        let mut pending = Vec::new();
        let mut started = 0;
        let mut sagas = new_engine();
        let mut log = Vec::new();
        let mut results = Vec::new();

        // Run random commands, and record each with its reply and effects.
        for _ in 0..300 {
            let command = random_command(&mut random, &mut now_ms, &mut pending, &mut started);
            let mut effects = Vec::new();
            let reply = sagas.apply(now_ms, command.clone(), &mut effects);
            for effect in &effects {
                match effect {
                    Effect::Call(call) => pending.push(call.id),
                    Effect::Stopped {
                        status,
                        compensation,
                        ..
                    } => {
                        *ends
                            .entry(format!("{status:?} {compensation:?}"))
                            .or_insert(0) += 1
                    }
                    Effect::Ended(_) => {}
                }
            }

            // Every outstanding call was sent and has no response yet.
            for call in sagas.outstanding() {
                assert!(pending.contains(&call.id), "seed {seed}");
            }

            log.push((now_ms, command));
            results.push((reply, effects));
        }

        // Replay them on a replica, which is restored from its own snapshot at a random step.
        let final_snapshot = snapshot_json(&sagas);
        let snapshot_step = random.below(log.len());
        let mut replica = new_engine();
        for (number, ((now_ms, command), (reply, effects))) in
            log.into_iter().zip(results).enumerate()
        {
            if number == snapshot_step {
                let text = snapshot_json(&replica);
                let snapshot: Snapshot = serde_json::from_str(&text).unwrap();
                replica = Sagas::restore(snapshot).unwrap();
                assert_eq!(snapshot_json(&replica), text, "seed {seed}");
            }

            let mut replayed = Vec::new();
            assert_eq!(
                replica.apply(now_ms, command, &mut replayed),
                reply,
                "seed {seed}"
            );
            assert_eq!(replayed, effects, "seed {seed}");
        }

        assert_eq!(snapshot_json(&replica), final_snapshot, "seed {seed}");
    }

    println!("{ends:?}");
}

/// A snapshot writer that keeps running sagas while the snapshot is written.
struct InterleavingWriter {
    shared: Shared,
    random: Random,
    now_ms: u64,
    pending: Vec<CallId>,
    started: u32,
    written: Vec<u8>,
}

impl InterleavingWriter {
    fn apply_random_commands(&mut self, commands: usize) {
        for _ in 0..commands {
            let command = random_command(
                &mut self.random,
                &mut self.now_ms,
                &mut self.pending,
                &mut self.started,
            );
            let mut effects = Vec::new();
            let _ = self.shared.lock().apply(self.now_ms, command, &mut effects);
            self.pending.extend(drain_calls(&mut effects));
        }
    }
}

impl Write for InterleavingWriter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.random.below(20_000) == 0 {
            self.apply_random_commands(20);
        }
        self.written.extend(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[test]
fn snapshot_is_consistent_while_sagas_keep_running() {
    for seed in seed_range(3) {
        let (shared, _signals) = Shared::new(Config::default(), None);
        *shared.lock() = new_engine();
        let mut machine = shared.machine();

        let mut writer = InterleavingWriter {
            shared,
            random: Random(seed.wrapping_mul(0x9E37_79B9_7F4A_7C15) | 1),
            now_ms: 0,
            pending: Vec::new(),
            started: 0,
            written: Vec::new(),
        };

        writer.apply_random_commands(2_500);

        // Remove the stopped sagas, so that their slots are reused while the snapshot is written.
        let mut effects = Vec::new();
        for number in 0..writer.started {
            let saga = format!("s{number}");
            let forget = Command::Forget { saga };
            let _ = writer
                .shared
                .lock()
                .apply(writer.now_ms, forget, &mut effects);
        }
        assert!(
            effects
                .iter()
                .any(|effect| matches!(effect, Effect::Ended(_)))
        );

        // The writer applies further commands during each write. The snapshot must still have the
        // state from when it was taken.
        let expected = snapshot_json(&writer.shared.lock());
        let earlier = machine.snapshot();
        let write = machine.snapshot();
        write(&mut writer).unwrap();

        let (copy, _signals) = Shared::new(Config::default(), None);
        copy.machine().restore(&mut &writer.written[..]).unwrap();
        assert!(snapshot_json(&copy.lock()) == expected, "seed {seed}");
        assert_ne!(
            snapshot_json(&writer.shared.lock()),
            expected,
            "seed {seed}"
        );

        // Only the latest snapshot can be written.
        earlier(&mut Vec::new()).unwrap_err();
    }
}

#[test]
fn every_saga_finishes_once_participants_respond() {
    for seed in seed_range(diwan_sim_cluster::sample_size(200)) {
        let mut random = Random(seed.wrapping_mul(0xD134_2543_DE82_EF95) | 1);
        let mut now_ms = 0;
        let mut pending = Vec::new();
        let mut started = 0;
        let mut sagas = new_engine();
        let mut effects = Vec::new();

        for _ in 0..200 {
            let command = random_command(&mut random, &mut now_ms, &mut pending, &mut started);
            let _ = sagas.apply(now_ms, command, &mut effects);
            pending.extend(drain_calls(&mut effects));
        }

        // From now on, every call succeeds, and time advances whenever nothing is in flight.
        for _ in 0..5_000 {
            for call in pending.drain(..) {
                let outcome = Outcome::Value(json!({"n": 1}).into());
                let _ = sagas.apply(now_ms, Command::Returned { call, outcome }, &mut effects);
            }
            let Some(due_ms) = sagas.due_ms() else {
                break;
            };
            if effects.is_empty() {
                now_ms = now_ms.max(due_ms);
                let _ = sagas.apply(now_ms, Command::Tick, &mut effects);
            }
            pending.extend(drain_calls(&mut effects));
            if sagas.is_empty() {
                break;
            }
        }

        // The remaining sagas need an operator: they cannot be compensated or have no state to
        // resume from.
        for saga in sagas.iter().filter(|saga| saga.parent.is_none()) {
            assert!(saga.recovery.is_some(), "seed {seed}: {saga:?}");
            let is_rejected = saga.recovery.as_ref().unwrap().refused.is_some();
            assert!(
                is_rejected || saga.records.len() >= 60,
                "seed {seed}: {saga:?}"
            );
        }
    }
}

/// A bank whose methods are idempotent per saga. Compensating an operation that has not run yet
/// blocks it.
#[derive(Default)]
struct Bank(BTreeMap<(String, String), bool>);

impl Bank {
    fn execute(&mut self, call: &Call) -> bool {
        let key = |method: &str| (call.saga.to_string(), method.to_owned());
        match &*call.service.method {
            "refund" => self.0.insert(key("debit"), false),
            "takeBack" => self.0.insert(key("credit"), false),
            method => match self.0.get(&key(method)) {
                Some(false) => return false,
                _ => self.0.insert(key(method), true),
            },
        };
        true
    }

    fn has_executed(&self, saga: &str, method: &str) -> bool {
        self.0.get(&(saga.into(), method.into())) == Some(&true)
    }
}

#[test]
fn no_money_is_lost_under_random_call_failures() {
    let mut undone_count = 0;
    let mut done_count = 0;
    for seed in seed_range(2_000) {
        let mut random = Random(seed.wrapping_mul(0xA076_1D64_78BD_642F) | 1);
        let attributes = match random.below(3) {
            0 => json!(null),
            1 => json!({"RecoverStrategy": "Forward"}),
            _ => json!({"RecoverStrategy": "Forward", "Extensions": {"recover": "Pivot"}}),
        };
        let is_pivot = attributes.get("Extensions").is_some();

        let mut effects = Vec::new();
        let mut sagas = start_transfer(attributes, &mut effects);
        let bank = run_with_faults(&mut sagas, effects, &mut random, seed);

        // The saga has ended, with either both the debit and the credit or neither.
        let saga = sagas.get("s").unwrap();
        let debit = bank.has_executed("s", "debit");
        let credit = bank.has_executed("s", "credit");
        let is_done = saga.status == Status::Succeeded && saga.compensation.is_none();
        assert!(
            is_done
                || saga.compensation == Some(Status::Succeeded)
                || saga.status == Status::Failed,
            "seed {seed}: {saga:?}"
        );
        assert_eq!((debit, credit), (is_done, is_done), "seed {seed}: {saga:?}");

        // A credit that may be spent is never taken back.
        let is_taken_back = bank.0.get(&("s".into(), "credit".into())) == Some(&false);
        let machine = sagas.machine(saga.machine).unwrap();
        let may_have_credited = saga.records.iter().any(|record| {
            &*machine.state(record.state).name == "Credit" && record.status != Status::Failed
        });
        assert!(
            !(is_pivot && is_taken_back && may_have_credited),
            "seed {seed}: {saga:?}"
        );

        done_count += usize::from(is_done);
        undone_count += usize::from(!is_done);
    }

    println!("{undone_count} undone, {done_count} done");
    assert!(
        std::env::var("SEEDS").is_ok() || undone_count > 100 && done_count > 100,
        "[{undone_count}, {done_count}]"
    );
}

/// Creates an engine, and starts the saga `s`, which debits, credits and then sends a notice.
fn start_transfer(attributes: Value, effects: &mut Vec<Effect>) -> Sagas {
    let retry = json!([{"IntervalSeconds": 1, "MaxAttempts": 1, "BackoffRate": 1}]);
    let transfer = build_definition(
        "transfer",
        attributes,
        json!({
            "A": service_task("debit", json!({"CompensateState": "Refund", "Retry": retry, "Extensions": {"effect": "debit"}, "Next": "Credit"})),
            "Credit": service_task("credit", json!({"CompensateState": "TakeBack", "Retry": retry, "Extensions": {"effect": "credit"}, "Next": "Tell"})),
            "Tell": service_task("tell", json!(null)), "Refund": service_task("refund", json!(null)), "TakeBack": service_task("takeBack", json!(null)),
        }),
    );

    let mut sagas = Sagas::new(Config {
        retention_ms: 1 << 50,
        ..Config::default()
    });
    sagas
        .apply(
            0,
            Command::Define {
                tenant: TENANT.into(),
                text: transfer.to_string(),
            },
            effects,
        )
        .unwrap();

    let start = Command::Start {
        id: "s".into(),
        machine: "transfer".into(),
        tenant: TENANT.into(),
        business_key: None,
        params: Vars::default(),
    };
    sagas.apply(0, start, effects).unwrap();
    sagas
}

/// Runs the saga `s` to its end, with faults in up to 29 calls, and returns the bank's state.
fn run_with_faults(
    sagas: &mut Sagas,
    mut effects: Vec<Effect>,
    random: &mut Random,
    seed: u64,
) -> Bank {
    let mut bank = Bank::default();
    let mut now_ms = 0;
    let mut faults_left = random.below(30);
    loop {
        let mut calls: Vec<Call> = effects
            .drain(..)
            .filter_map(|effect| match effect {
                Effect::Call(call) => Some(call),
                _ => None,
            })
            .collect();

        if faults_left > 0 && random.below(5) == 0 {
            // A new leader takes over and resends all calls.
            *sagas = Sagas::restore(sagas.snapshot()).unwrap();
            calls = sagas.outstanding().collect();
        }

        for call in calls {
            let exception = |kind| {
                Outcome::Exception(Exception {
                    kind,
                    ..Exception::business("E", "m")
                })
            };
            let is_faulty = faults_left > 0;
            faults_left = faults_left.saturating_sub(1);
            let outcome = match random.below(if is_faulty { 6 } else { 1 }) {
                0 if bank.execute(&call) => Outcome::Value(json!(1).into()),
                // The response is lost, with or without the call having been executed.
                1 if bank.execute(&call) => exception(Kind::ReadTimeout),
                2 => exception(Kind::ReadTimeout),
                3 => exception(Kind::Connect),
                // The call is never answered.
                4 => continue,
                _ => exception(Kind::Business),
            };
            sagas
                .apply(
                    now_ms,
                    Command::Returned {
                        call: call.id,
                        outcome,
                    },
                    &mut effects,
                )
                .unwrap();
        }

        let saga = sagas.get("s").unwrap();
        if !effects.is_empty() {
            continue;
        }
        if !saga.is_running && saga.recovery.is_none() {
            return bank;
        }

        assert!(now_ms < 1 << 40, "seed {seed}: {saga:?}");
        now_ms = now_ms.max(sagas.due_ms().unwrap());
        sagas.apply(now_ms, Command::Tick, &mut effects).unwrap();
    }
}

/// Generates random JSON from the keys and values of both definition formats, which gets further
/// into the loader than arbitrary JSON.
fn almost_valid_definition() -> impl Strategy<Value = String> {
    let keys = prop::sample::select(vec![
        "Name",
        "StartState",
        "States",
        "A",
        "B",
        "Type",
        "Next",
        "CompensateState",
        "Catch",
        "Retry",
        "Exceptions",
        "MaxAttempts",
        "Input",
        "Output",
        "Status",
        "Loop",
        "Collection",
        "Parallel",
        "Choices",
        "Expression",
        "Default",
        "ScriptContent",
        "StateMachineName",
        "nodes",
        "edges",
        "stateId",
        "stateType",
        "stateProps",
        "id",
        "source",
        "target",
        "x",
        "y",
        "size",
        "Extensions",
        "effect",
        "recover",
    ]);

    let leaf = prop_oneof![
        Just(Value::Null),
        any::<bool>().prop_map(Value::from),
        any::<i32>().prop_map(Value::from),
        prop::sample::select(vec![
            "A",
            "B",
            "ServiceTask",
            "Choice",
            "SubStateMachine",
            "ScriptTask",
            "Succeed",
            "Fail",
            "CompensationTrigger",
            "CompensateSubMachine",
            "$.[a]",
            "[a] == 1",
            "SU",
            "1*2",
            "n1",
            "Start",
            "Catch",
            "credit",
            "Pivot",
            "if(a){1}",
        ])
        .prop_map(Value::from),
    ];

    let value = leaf.prop_recursive(6, 60, 6, move |inner| {
        prop_oneof![
            prop::collection::vec(inner.clone(), 0..4).prop_map(Value::from),
            prop::collection::vec((keys.clone(), inner), 0..6).prop_map(|entries| Value::Object(
                entries
                    .into_iter()
                    .map(|(key, value)| (key.to_owned(), value))
                    .collect()
            )),
        ]
    });
    value.prop_map(|value| value.to_string())
}

proptest! {
    #[test]
    fn no_text_panics_the_reader_of_machines(text in "\\PC*") {
        let _ = load(&text);
    }

    #[test]
    fn nothing_near_a_machine_panics(text in almost_valid_definition(), states in almost_valid_definition()) {
        let _ = load(&text);
        let whole = format!(r#"{{"Name": "m", "StartState": "A", "States": {states}}}"#);
        let _ = check(&[Source { file: "a", text: &text }, Source { file: "b", text: &whole }], true);
        if let Ok(machine) = load(&whole) {
            let _ = (draw::text(&machine), draw::svg(&machine));
        }
        // Any definition that loads must run on any input.
        let mut sagas = Sagas::new(Config::default());
        let mut effects = Vec::new();
        if sagas.apply(0, Command::Define { tenant: "t".into(), text: whole }, &mut effects).is_ok() {
            let start = Command::Start { id: "s".into(), machine: "m".into(), tenant: "t".into(), business_key: None, params: json_object(json!({"a": 1})).into() };
            let _ = sagas.apply(0, start, &mut effects);
            let _ = sagas.apply(1, Command::Compensate { saga: "s".into(), params: json_object(json!({})) }, &mut effects);
            for seconds in 0..50 {
                let _ = sagas.apply(seconds * 60_000, Command::Tick, &mut effects);
            }
        }
    }
}
