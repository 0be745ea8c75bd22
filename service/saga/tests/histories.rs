//! Compares this engine's histories with those of Seata's engine: states, statuses, order, and
//! calls with their input.
//!
//! Seata's definitions are not in this repository and are read from the directory in
//! `SEATA_SAGA_CONFORMANCE`. `data/saga-histories.jsonl` holds the results of Seata 2.6.0.
//!
//! Diwan's own definitions are in `data/machines`, and Seata's results for them in
//! `data/own-histories.jsonl`. They were recorded with a service that takes 3 ms per call, because
//! Seata sorts states by start millisecond and compensates faster ones in arbitrary order.
#![allow(clippy::unwrap_used, reason = "a test")]

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::{env, fs};

use diwan_service_saga::engine::{
    Call, Command, Config, Effect, Exception, Outcome, Record, Refused, Saga, Sagas,
};
use diwan_service_saga::lang::{Fault, Machine, Work, load};
use serde_json::{Map, Value, json};

use crate::demo_service::{self, DemoService};
use crate::harness;

/// Tolerated difference in the number of loop elements. Seata runs elements on threads and checks
/// the completion condition whenever one ends, so their number and order vary.
const LOOP_SLACK: usize = 2;

struct ComparisonHarness {
    sagas: Sagas,
    twin: DemoService,
    now_ms: u64,
    started: u32,
}

impl ComparisonHarness {
    fn apply(&mut self, command: Command) -> Result<(), Refused> {
        let mut effects = Vec::new();
        self.sagas.apply(self.now_ms, command, &mut effects)?;

        let mut pending = std::collections::VecDeque::from(effects);
        loop {
            while let Some(effect) = pending.pop_front() {
                let Effect::Call(call) = effect else {
                    continue;
                };
                let outcome = self.twin.respond(&call);
                let mut effects = Vec::new();
                let returned = Command::Returned {
                    call: call.id,
                    outcome,
                };
                self.sagas
                    .apply(self.now_ms, returned, &mut effects)
                    .unwrap();
                pending.extend(effects);
            }

            // Advance the time through retry delays.
            if !self.sagas.iter().any(|saga| saga.is_running) {
                return Ok(());
            }

            self.now_ms = self.now_ms.max(self.sagas.due_ms().unwrap());
            let mut effects = Vec::new();
            self.sagas
                .apply(self.now_ms, Command::Tick, &mut effects)
                .unwrap();
            pending.extend(effects);
        }
    }

    fn define(&mut self, text: &str) {
        let tenant = "000001".into();
        let text = text.into();
        self.apply(Command::Define { tenant, text }).unwrap();
    }
}

#[test]
#[ignore = "needs SEATA_SAGA_CONFORMANCE"]
fn histories_match_those_of_seatas_engine() {
    let files = read_json_files(&conformance_directory()).unwrap();
    let (agreed, differing) = compare_histories(
        &files,
        include_str!("data/saga-scenarios.json"),
        include_str!("data/saga-histories.jsonl"),
    );
    assert!(differing.is_empty(), "{}", differing.join("\n"));
    assert_eq!(agreed, 38);
}

/// Replays the responses that a Java service gave to `diwan server` over SOFARPC, and expects the
/// same sagas. `interop/seata/saga_machines.py` recorded them and compared them with Seata's
/// engine.
#[test]
#[ignore = "needs SEATA_SAGA_CONFORMANCE"]
fn replayed_java_responses_produce_the_recorded_histories() {
    let files = read_json_files(&conformance_directory()).unwrap();
    let config = Config {
        recovers: false,
        retention_ms: u64::MAX / 2,
        ..Config::default()
    };

    let records = include_str!("data/shop-histories.jsonl").lines();
    let records: Vec<Value> = records
        .map(|line| serde_json::from_str(line).unwrap())
        .collect();
    assert_eq!(records.len(), 34);

    for record in &records {
        let mut harness = harness::SagaHarness::new(config.clone(), recorded_responder(record));
        for (_, text) in files.iter().filter(|(_, text)| load(text).is_ok()) {
            let tenant = harness::TENANT.into();
            let text = text.clone();
            harness.apply(Command::Define { tenant, text }).unwrap();
        }

        // If two files define the same name, the last one wins.
        let text = files
            .iter()
            .find(|(name, _)| record["file"] == **name)
            .unwrap()
            .1
            .clone();
        let tenant = harness::TENANT.into();
        harness.apply(Command::Define { tenant, text }).unwrap();

        harness
            .start(
                record["machine"].as_str().unwrap(),
                record["params"].clone(),
            )
            .unwrap();
        harness.advance_to(60_000);
        assert_matches_record(record, "", &harness);

        // Some records continue with an operator's action.
        match record["then"].as_str() {
            Some("forward") => drop(harness.forward(record["thenParams"].clone())),
            Some(_) => drop(harness.compensate(record["thenParams"].clone())),
            None => continue,
        }
        harness.advance_to(120_000);
        assert_matches_record(record, "then_", &harness);
    }
}

/// Returns a participant that gives the responses in `record`. Each is a list of the state, the
/// input, the result and the exception.
fn recorded_responder(record: &Value) -> impl FnMut(&Call) -> Option<Outcome> + 'static {
    let mut responses = record["answers"].as_array().unwrap().clone();
    let mut misses = 0;
    let all_responses = responses.clone();

    move |call: &Call| {
        let state = match call.element {
            Some(index) => format!("{}-loop-{index}", call.service.state),
            None => call.service.state.to_string(),
        };
        let is_for_state = |entry: &Value| entry[0] == *state;
        // For a retried state, the history holds the outcome of the last attempt.
        let response = match responses.iter().position(is_for_state) {
            Some(index) => responses.remove(index),
            None => all_responses
                .iter()
                .rev()
                .find(|entry| is_for_state(entry))
                .cloned()
                .unwrap_or_else(|| {
                    misses += 1;
                    assert!(
                        call.element.is_some() && misses <= LOOP_SLACK,
                        "{state} was not called"
                    );
                    json!([state, [], call.args[0], null])
                }),
        };

        Some(match response[3].as_array() {
            None => Outcome::Value(response[2].clone().into()),
            Some(thrown) => Outcome::Exception(Exception {
                kind: serde_json::from_value(thrown[2].clone()).unwrap(),
                ..Exception::business(thrown[0].as_str().unwrap(), thrown[1].as_str().unwrap())
            }),
        })
    }
}

fn assert_matches_record(record: &Value, prefix: &str, harness: &harness::SagaHarness) {
    let saga = harness.saga();
    let machine = harness.sagas.machine(saga.machine).unwrap();
    let status = json!([saga.status, saga.compensation]);
    assert_eq!(record[format!("{prefix}status")], status, "{record}");
    if record["machine"] == "simpleLoopTestStateMachine" {
        return;
    }
    let state = |entry: &Record| {
        json!([
            entry.name(machine),
            entry.status,
            saga.compensation_of(entry)
        ])
    };
    let states: Value = saga.records.iter().map(state).collect();
    assert_eq!(record[format!("{prefix}states")], states, "{record}");
}

/// Known differences from Seata: definition, parameters, follow-up operation and reason.
const KNOWN_DIFFERENCES: &[(&str, &str, &str, &str)] = &[
    (
        "caughtThenDone",
        r#"{"a":1}"#,
        "",
        "Seata takes a success after a caught exception for a failure: it would not be compensated",
    ),
    (
        "loopCaught",
        r#"{"list":[{"n":1,"bad":"f"},{"n":2,"bad":"true"},{"n":3,"bad":"f"}]}"#,
        "",
        "Seata forgets which exception ended a loop",
    ),
    (
        "loopUndone",
        r#"{"list":[{"n":1,"bad":"f"},{"n":2,"bad":"true"}]}"#,
        "",
        "Seata compensates a loop without telling which element",
    ),
    (
        "nullOutput",
        r#"{"a":1}"#,
        "",
        "Seata fails with a NullPointerException on an output that is null",
    ),
    (
        "retriesUpdate",
        "{}",
        "",
        "Seata ignores that an earlier attempt may have been executed if the last one could not connect",
    ),
    (
        "overwritten",
        r#"{"a":1,"lastFails":"true"}"#,
        "forward",
        "the harness prints Seata's list in memory; its store overwrites, as ours does",
    ),
    (
        "overwritten",
        r#"{"a":1,"lastFails":"true"}"#,
        "forward",
        "the same",
    ),
];

/// Diwan's own definitions cover cases that Seata's omit.
#[test]
fn histories_of_own_definitions_match_those_of_seatas_engine() {
    let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/data/machines");
    let files = read_json_files(&directory).unwrap();
    let (agreed, differing) = compare_histories(
        &files,
        include_str!("data/own-scenarios.json"),
        include_str!("data/own-histories.jsonl"),
    );

    let unknown: Vec<&String> = differing
        .iter()
        .filter(|line| {
            !KNOWN_DIFFERENCES.iter().any(|(machine, params, then, _)| {
                line.starts_with(&format!("{machine} {params} {then}\n"))
            })
        })
        .collect();

    println!("{agreed} agree, {} differ", differing.len());
    for line in &unknown {
        println!("{line}");
    }
    assert!(unknown.is_empty());
    assert_eq!(differing.len(), KNOWN_DIFFERENCES.len());
}

/// Returns the number of matching histories and a description of each mismatch.
fn compare_histories(
    files: &[(String, String)],
    scenarios: &str,
    histories: &str,
) -> (usize, Vec<String>) {
    let config = Config {
        recovers: false,
        retention_ms: u64::MAX / 2,
        ..Config::default()
    };
    let mut harness = ComparisonHarness {
        sagas: Sagas::new(config),
        twin: DemoService::default(),
        now_ms: 1,
        started: 0,
    };

    let scenarios: Vec<Value> = serde_json::from_str(scenarios).unwrap();
    let mut expected: BTreeMap<String, Vec<Value>> = BTreeMap::new();
    for line in histories.lines() {
        let line: Value = serde_json::from_str(line).unwrap();
        let file = line["file"].as_str().unwrap().to_owned();
        expected.entry(file).or_default().push(line);
    }

    let mut match_count = 0;
    let mut mismatches = Vec::new();
    // A definition that does not load must be rejected by the corresponding rule of Seata.
    for (file, text) in files {
        match load(text) {
            Ok(_) => harness.define(text),
            Err(error) => {
                let seata = expected.remove(file).unwrap();
                let rule = match *error.what {
                    Fault::NoSuchState(_) => "StateNameExistsRule",
                    Fault::Endless(_) => "FiniteTerminationRule",
                    Fault::Recursive => "NoRecursiveSubStateMachineRule",
                    _ => "none of Seata's",
                };
                assert!(
                    seata[0]["error"]
                        .as_str()
                        .unwrap_or_default()
                        .contains(rule),
                    "{file}: {error}"
                );
                match_count += 1;
            }
        }
    }

    // Run the scenarios of every other definition.
    for (file, text) in files {
        let Some(seata) = expected.get(file) else {
            continue;
        };

        harness.define(text);
        let machine = load(text).unwrap().name.to_string();

        let mut own_scenarios: Vec<Value> = scenarios
            .iter()
            .filter(|scenario| scenario["machine"] == *machine)
            .cloned()
            .collect();
        if own_scenarios.is_empty() {
            own_scenarios.push(json!({"machine": machine, "params": {"a": 1}}));
        }
        assert_eq!(own_scenarios.len(), seata.len(), "{file}");

        for (scenario, seata) in own_scenarios.iter().zip(seata) {
            let diwan = normalize_history(run_scenario(&mut harness, file, scenario));
            let seata = normalize_history(seata.clone());
            if diwan == seata {
                match_count += 1;
                continue;
            }

            mismatches.push(describe_mismatch(&machine, scenario, &seata, &diwan));
        }
    }

    (match_count, mismatches)
}

/// Lists the keys in which the two engines' results of a scenario differ.
fn describe_mismatch(machine: &str, scenario: &Value, seata: &Value, diwan: &Value) -> String {
    let mut line = format!(
        "{machine} {} {}\n",
        scenario["params"],
        scenario["then"].as_str().unwrap_or_default()
    );
    for (key, value) in seata.as_object().unwrap() {
        if diwan.get(key) != Some(value) {
            line += &format!("  {key}\n    Seata's {value}\n    ours    {}\n", diwan[key]);
        }
    }
    for key in diwan
        .as_object()
        .unwrap()
        .keys()
        .filter(|key| seata.get(key).is_none())
    {
        line += &format!("  {key}\n    Seata's none\n    ours    {}\n", diwan[key]);
    }
    line
}

/// Runs a scenario and returns its result in the harness's output format.
fn run_scenario(harness: &mut ComparisonHarness, file: &str, scenario: &Value) -> Value {
    let mut line = Map::new();
    line.insert("file".into(), file.into());
    line.insert("machine".into(), scenario["machine"].clone());
    line.insert("params".into(), scenario["params"].clone());

    harness.started += 1;
    let id = format!("saga-{}", harness.started);
    harness.twin.calls.clear();
    harness
        .apply(Command::Start {
            id: id.as_str().into(),
            machine: scenario["machine"].as_str().unwrap().into(),
            tenant: "000001".into(),
            business_key: None,
            params: scenario["params"].as_object().unwrap().clone().into(),
        })
        .unwrap();
    describe_saga(&mut line, "", harness, &id);

    // A scenario may continue with an operator's action, whose results have the prefix `then_`.
    let Some(then) = scenario["then"]
        .as_str()
        .filter(|_| line.get("threw").is_none())
    else {
        return line.into();
    };

    harness.twin.calls.clear();
    line.insert("then".into(), then.into());
    let params = scenario["thenParams"]
        .as_object()
        .cloned()
        .unwrap_or_default();
    let saga = id.clone();
    let result = harness.apply(if then == "forward" {
        Command::Forward {
            saga,
            params,
            skip: false,
        }
    } else {
        Command::Compensate { saga, params }
    });

    match result {
        Ok(()) => describe_saga(&mut line, "then_", harness, &id),
        Err(Refused::CannotForward(..)) => {
            line.insert("then_threw".into(), "ForwardInvalidException".into());
        }
        Err(other) => panic!("{other}"),
    }
    line.into()
}

fn describe_saga(
    line: &mut Map<String, Value>,
    prefix: &str,
    harness: &ComparisonHarness,
    id: &str,
) {
    let saga = harness.sagas.get(id).unwrap();
    let calls = Value::Array(harness.twin.calls.clone());

    if let Some(exception) = &saga.exception
        && exception.code.is_some()
    {
        // Seata's engine throws this exception to the caller that started the saga.
        line.insert(format!("{prefix}threw"), exception.message.clone().into());
        line.insert(format!("{prefix}calls"), calls);
        return;
    }

    line.insert(format!("{prefix}status"), saga.status.name().into());
    line.insert(
        format!("{prefix}compensation_status"),
        saga.compensation.map(|status| status.name()).into(),
    );
    if let Some(exception) = &saga.exception {
        line.insert(
            format!("{prefix}exception"),
            demo_service::root_cause_text(exception).into(),
        );
    }
    line.insert(format!("{prefix}states"), describe_states(harness, saga));
    line.insert(format!("{prefix}calls"), calls);
}

/// Describes a saga's history, including those of its children, in the harness's output format.
fn describe_states(harness: &ComparisonHarness, saga: &Saga) -> Value {
    let machine: &Machine = harness.sagas.machine(saga.machine).unwrap();
    let name = |number: u32| saga.records[number as usize].name(machine);

    saga.records
        .iter()
        .map(|record| {
            let kind = match &machine.state(record.state).task().unwrap().work {
                Work::Service(_) => "SERVICE_TASK",
                Work::SubMachine(_) => "SUB_STATE_MACHINE",
                Work::CompensateSubMachine => "SUB_MACHINE_COMPENSATION",
                Work::Script(_) => "SCRIPT_TASK",
            };

            let mut entry = Map::new();
            entry.insert("name".into(), record.name(machine).into());
            entry.insert("type".into(), kind.into());
            entry.insert("status".into(), record.status.name().into());
            let compensation = saga.compensation_of(record).map(|status| status.name());
            entry.insert("compensation_status".into(), compensation.into());

            if let Some(related) = record.compensates {
                entry.insert("compensates".into(), name(related).into());
            }
            if let Some(related) = record.retries {
                entry.insert("retries".into(), name(related).into());
            }
            if let Some(child) = record.child {
                let child = harness.sagas.by_key(child).unwrap();
                let related = harness.sagas.machine(child.machine).unwrap();
                let child = json!({
                    "machine": &*related.name, "status": child.status.name(),
                    "compensation_status": child.compensation.map(|status| status.name()),
                    "states": describe_states(harness, child),
                });
                entry.insert("children".into(), json!([child]));
            }
            Value::Object(entry)
        })
        .collect()
}

/// Removes nondeterministic details: `$Sequence` values, and the order and exact end of a parallel
/// loop.
fn normalize_history(mut line: Value) -> Value {
    fn mask_generated_values(value: &mut Value) {
        match value {
            Value::Array(list) => list.iter_mut().for_each(mask_generated_values),
            Value::Object(map) => {
                for (key, value) in map {
                    if key == "fooBusinessKey" {
                        assert!(value.as_str().is_some_and(|key| !key.is_empty()));
                        *value = "*".into();
                    }
                    mask_generated_values(value);
                }
            }
            // Seata appends a number, and Diwan appends the state's name.
            Value::String(text) if text.starts_with("_compensate_sub_machine_state_") => {
                text.truncate("_compensate_sub_machine_state_".len());
            }
            _ => {}
        }
    }

    mask_generated_values(&mut line);
    for (key, value) in line.as_object_mut().unwrap() {
        if let ("threw" | "then_threw", Some(text)) = (key.as_str(), value.as_str()) {
            *value = normalize_error_message(text).into();
        }
    }

    // Where Seata's engine throws, the harness does not print the calls.
    if line.get("then_threw").is_some() {
        line.as_object_mut().unwrap().remove("then_calls");
    }

    // Each loop's completion condition holds after four elements, but more may have started. Keep
    // the first four, in a fixed order.
    if line["machine"] == "simpleLoopTestStateMachine" {
        let states = line["states"].as_array().unwrap().clone();
        let calls = line["calls"].as_array().unwrap().clone();
        assert_eq!(states.len(), calls.len());

        let mut kept = Vec::new();
        for (state, method, required_count) in [("FirstState", "foo", 4), ("SecondState", "bar", 4)]
        {
            let mut state_entries: Vec<Value> = states
                .iter()
                .filter(|entry| entry["name"].as_str().unwrap().starts_with(state))
                .cloned()
                .collect();
            let mut method_calls: Vec<Value> = calls
                .iter()
                .filter(|call| call["method"] == method)
                .cloned()
                .collect();
            state_entries.sort_by_key(|entry| entry["name"].to_string());
            method_calls.sort_by_key(|call| call["input"][0]["loopCounter"].as_u64());
            assert!((required_count..=required_count + LOOP_SLACK).contains(&state_entries.len()));
            kept.extend(state_entries.into_iter().take(required_count));
            kept.extend(method_calls.into_iter().take(required_count));
        }

        line["states"] = kept.into();
        line["calls"] = Value::Null;
    }
    line
}

/// Normalizes error messages that the two engines word differently.
fn normalize_error_message(text: &str) -> &str {
    if text.ends_with("a property access cannot be applied to null")
        || text.ends_with("cannot be found on null")
    {
        return "of null";
    }

    for words in [
        "No choice matched, maybe it is a bug. Choice state name:",
        "cannot matching status",
        "cannot be found",
        "is a service for update data, but no compensateState found",
        "ForwardInvalidException",
    ] {
        if text.contains(words) {
            return words;
        }
    }
    text
}

/// The directory with the saga definitions of Seata's tests.
pub(crate) fn conformance_directory() -> PathBuf {
    let directory = env::var_os("SEATA_SAGA_CONFORMANCE");
    directory.expect("SEATA_SAGA_CONFORMANCE is set").into()
}

/// Returns the name and content of each JSON file, sorted by name.
fn read_json_files(directory: &Path) -> Option<Vec<(String, String)>> {
    let mut files: Vec<(String, String)> = fs::read_dir(directory)
        .ok()?
        .map(|entry| entry.unwrap().path())
        .filter(|path| {
            path.extension()
                .is_some_and(|extension| extension == "json")
        })
        .map(|path| {
            let name = path.file_name().unwrap().to_string_lossy().into_owned();
            (name, fs::read_to_string(&path).unwrap())
        })
        .collect();
    files.sort();
    Some(files)
}
