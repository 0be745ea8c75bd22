//! Ports of Seata's engine tests
//! (`apache/incubator-seata:test/src/test/java/org/apache/seata/saga/engine`), run in virtual time.
//!
//! `data/seata-tests.jsonl` has one line per Java test, under the same name. It lists the
//! definition, the operations and the Java test's assertions after each. The expectations come from
//! Java, not from this engine. Tests that Seata has disabled (`disabled`, with its reason) also run
//! here. In Seata's `db` tests the coordinator recovers sagas, and here the engine does.
//!
//! The definitions are not in this repository and are read from the directory in
//! `SEATA_SAGA_CONFORMANCE`.
#![allow(clippy::unwrap_used, reason = "a test")]

use std::collections::{BTreeMap, VecDeque};
use std::fs;
use std::path::PathBuf;

use diwan_service_saga::engine::{
    Call, CallId, Command, Config, Effect, Outcome, Refused, Saga, Sagas, Status,
};
use serde::Deserialize;
use serde_json::{Map, Value};

use crate::harness::TestError;

use crate::demo_service::{DemoService, demo_exception};

const TENANT: &str = "000001";
/// Number of runs of a case that involves randomness.
const SEEDS: u64 = 16;
/// Virtual time within which every saga must finish, in milliseconds.
const WAIT_TIMEOUT_MS: u64 = 24 * 3_600_000;

/// A test case of Seata.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct SeataTest {
    class: String,
    test: String,
    machine: Option<String>,
    /// Reason why Seata has disabled the test.
    disabled: Option<String>,
    /// Reason why the test does not apply to Diwan.
    not: Option<String>,
    /// Seata's `transOperationTimeout`.
    timeout_ms: Option<u64>,
    #[serde(default)]
    random: bool,
    #[serde(default)]
    cases: Vec<Vec<Step>>,
}

/// An operation, and what is asserted after it.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Step {
    start: Option<Map<String, Value>>,
    business_key: Option<String>,
    /// Number of sagas to start concurrently.
    #[serde(default = "default_times")]
    times: u32,
    forward: Option<Map<String, Value>>,
    compensate: Option<Map<String, Value>>,
    wait_ms: Option<u64>,
    /// Condition to wait for: `done` (SU and finished), `undone` (compensation SU), or either.
    until: Option<String>,
    /// ID of a saga that must not exist.
    unknown: Option<String>,

    status: Option<String>,
    /// Acceptable statuses.
    statuses: Option<Vec<String>>,
    #[serde(default, deserialize_with = "deserialize_nullable")]
    compensation: Option<Option<String>>,
    #[serde(default)]
    exception: bool,
    /// Code of the expected engine exception. If absent, the engine must not throw.
    throws: Option<String>,
    /// Whether the start must be rejected.
    #[serde(default)]
    refused: bool,
    states: Option<usize>,
    /// Expected status of the global transaction.
    global: Option<String>,
    /// Variables that must exist at the end.
    #[serde(default)]
    present: Vec<String>,
    /// Expected variable values, by JSON pointer.
    #[serde(default)]
    values: BTreeMap<String, Value>,
    /// Whether the first state must have a business key that is also stored in a variable.
    #[serde(default)]
    business_key_of_first: bool,
}

fn default_times() -> u32 {
    1
}

/// Distinguishes an explicit `null` from an absent field.
fn deserialize_nullable<'de, D: serde::Deserializer<'de>>(
    from: D,
) -> Result<Option<Option<String>>, D::Error> {
    Deserialize::deserialize(from).map(Some)
}

/// The engine and a model of Seata's demo service, which can sleep, fail, or fail randomly.
struct SeataHarness {
    sagas: Sagas,
    now_ms: u64,
    twin: DemoService,
    random_state: u64,
    calls: VecDeque<Call>,
    /// Delayed responses, by delivery time.
    sleeping: BTreeMap<(u64, CallId), Outcome>,
}

impl SeataHarness {
    fn new(machines: &[String], config: Config, seed: u64) -> Self {
        let mut harness = Self {
            sagas: Sagas::new(config),
            now_ms: 1_000,
            twin: DemoService::default(),
            random_state: seed.wrapping_mul(0x9e37_79b9_7f4a_7c15) | 1,
            calls: VecDeque::new(),
            sleeping: BTreeMap::new(),
        };

        for text in machines {
            let tenant = TENANT.into();
            let text = text.clone();
            harness.apply(Command::Define { tenant, text }).unwrap();
        }
        harness
    }

    fn apply(&mut self, command: Command) -> Result<(), Refused> {
        let mut effects = Vec::new();
        self.sagas.apply(self.now_ms, command, &mut effects)?;
        self.calls
            .extend(effects.into_iter().filter_map(|effect| match effect {
                Effect::Call(call) => Some(call),
                _ => None,
            }));
        Ok(())
    }

    /// Returns a number between 0 and 1, like Java's `Math.random`.
    fn random(&mut self) -> f64 {
        self.random_state ^= self.random_state << 13;
        self.random_state ^= self.random_state >> 7;
        self.random_state ^= self.random_state << 17;
        (self.random_state >> 11) as f64 / (1_u64 << 53) as f64
    }

    /// Handles a call as Seata's `DemoService.java` does.
    fn handle_call(&mut self, call: &Call) {
        let method = call.service.method.to_string();
        let input = call.args.first().cloned().unwrap_or_default();
        let mut outcome = self.twin.respond(call);

        let bound = if method.starts_with("compensate") {
            0.8
        } else {
            0.5
        };
        if input["throwExceptionRandomly"] == "true" && self.random() > bound {
            outcome = Outcome::Exception(demo_exception(&format!("{method} execute failed")));
        }

        let takes_ms = input["sleepTime"].as_u64().unwrap_or(0);
        self.sleeping
            .insert((self.now_ms + takes_ms, call.id), outcome);
    }

    /// Runs until `until_ms` or until the condition is true.
    fn run_until(&mut self, until_ms: u64, is_reached: impl Fn(&Sagas) -> bool) -> bool {
        loop {
            while let Some(call) = self.calls.pop_front() {
                self.handle_call(&call);
            }

            if is_reached(&self.sagas) {
                return true;
            }

            let response_ms = self.sleeping.keys().next().map(|(at_ms, _)| *at_ms);
            let due_ms = self.sagas.due_ms();
            let next_ms = response_ms.into_iter().chain(due_ms).min();
            let Some(next_ms) = next_ms.filter(|next_ms| *next_ms <= until_ms) else {
                self.now_ms = self.now_ms.max(until_ms);
                return false;
            };

            self.now_ms = self.now_ms.max(next_ms);
            // Fire timers first, so that a response at exactly the saga's deadline is late.
            if due_ms.is_some_and(|due_ms| due_ms <= self.now_ms) {
                self.apply(Command::Tick).unwrap();
            } else if let Some(((_, call), outcome)) = self.sleeping.pop_first() {
                self.apply(Command::Returned { call, outcome }).unwrap();
            }
        }
    }

    /// Runs until all sagas have stopped. Like Seata's caller, it does not wait for recovery.
    fn run_until_stopped(&mut self) {
        let has_stopped = self.run_until(self.now_ms + WAIT_TIMEOUT_MS, |sagas| {
            sagas.iter().all(|saga| !saga.is_running)
        });
        assert!(has_stopped);
    }

    fn saga(&self) -> &Saga {
        self.sagas.get("saga-1").unwrap()
    }
}

/// Returns the global status that Seata's coordinator would have
/// (`DbAndReportTcStateLogStore.reportTransactionFinished`).
fn global_status(saga: &Saga) -> &'static str {
    match &saga.recovery {
        None => "Finished",
        Some(recovery) if recovery.is_forward => "CommitRetrying",
        Some(_) => "RollbackRetrying",
    }
}

/// Runs one operation and checks its assertions.
fn run_step(harness: &mut SeataHarness, row: &SeataTest, step: &Step) -> Result<(), TestError> {
    if let Some(id) = &step.unknown {
        return match harness.sagas.get(id) {
            None => Ok(()),
            Some(_) => Err(format!("{id} is known").into()),
        };
    }

    if let Some(params) = &step.start {
        let first_number = 1 + harness
            .sagas
            .iter()
            .filter(|saga| saga.parent.is_none())
            .count();
        for number in 0..step.times as usize {
            let started = harness.apply(Command::Start {
                id: format!("saga-{}", first_number + number).into(),
                machine: row.machine.as_deref().unwrap().into(),
                tenant: TENANT.into(),
                business_key: step.business_key.clone(),
                params: params.clone().into(),
            });
            match (started, step.refused) {
                (Ok(()), false) => {}
                (Err(Refused::BusinessKeyInUse(_)), true) => return Ok(()),
                (other, _) => return Err(format!("start: {other:?}").into()),
            }
        }
        harness.run_until_stopped();
    }

    // All later operations concern the first saga.
    let saga = "saga-1".to_owned();
    if let Some(params) = step.forward.clone() {
        let skip = false;
        let command = Command::Forward { saga, params, skip };
        harness.apply(command)?;
        harness.run_until_stopped();
    } else if let Some(params) = step.compensate.clone() {
        let command = Command::Compensate { saga, params };
        harness.apply(command)?;
        harness.run_until_stopped();
    }

    if let Some(wait_ms) = step.wait_ms {
        harness.run_until(harness.now_ms + wait_ms, |_| false);
    }

    if let Some(until) = &step.until {
        let is_reached = |sagas: &Sagas| {
            let saga = sagas.get("saga-1").unwrap();
            let done = saga.status == Status::Succeeded && global_status(saga) == "Finished";
            let undone = saga.compensation == Some(Status::Succeeded);
            !saga.is_running
                && match until.as_str() {
                    "done" => done,
                    "undone" => undone,
                    "done or undone" => done || undone,
                    other => panic!("{other}"),
                }
        };
        if !harness.run_until(harness.now_ms + WAIT_TIMEOUT_MS, is_reached) {
            return Err(format!("never {until}").into());
        }
    }

    // A test that starts many sagas only asserts that the engine has failed in none.
    if step.times > 1 {
        let failed = harness.sagas.iter().find(|saga| {
            saga.exception
                .as_ref()
                .is_some_and(|exception| exception.code.is_some())
        });
        return failed.map_or(Ok(()), |saga| Err(format!("{:?}", saga.exception).into()));
    }

    check_assertions(harness, row, step)
}

/// Compares the saga with what the Java test asserts after a step, and reports all differences.
fn check_assertions(harness: &SeataHarness, row: &SeataTest, step: &Step) -> Result<(), TestError> {
    let saga = harness.saga();
    let mut mismatches = Vec::new();
    let mut compare = |label: &str, expected: String, actual: String| {
        if expected != actual {
            mismatches.push(format!(
                "{label}: Java asserts {expected}, here it is {actual}"
            ));
        }
    };

    let status = saga.status.name();
    if let Some(expected) = &step.status {
        compare("status", expected.clone(), status.into());
    }
    if let Some(expected) = &step.statuses {
        let is_listed = expected.iter().any(|item| item == status);
        compare(
            "status",
            format!("one of {expected:?}: true"),
            format!("one of {expected:?}: {is_listed}"),
        );
    }

    if let Some(expected) = &step.compensation {
        let actual = saga.compensation.map(Status::name);
        compare(
            "compensation",
            format!("{expected:?}"),
            format!("{actual:?}"),
        );
    }
    if step.exception {
        compare(
            "exception",
            "true".into(),
            saga.exception.is_some().to_string(),
        );
    }

    let code = saga
        .exception
        .as_ref()
        .and_then(|exception| exception.code)
        .map(|code| format!("{code:?}"));
    if row.timeout_ms.is_none() {
        // Seata's timeout tests accept the exception as a result.
        compare("throws", format!("{:?}", step.throws), format!("{code:?}"));
    }
    if let Some(expected) = step.states {
        compare(
            "states",
            expected.to_string(),
            saga.records.len().to_string(),
        );
    }
    if let Some(expected) = &step.global {
        compare("global", expected.clone(), global_status(saga).into());
    }

    compare_variables(harness, step, &mut compare);

    if mismatches.is_empty() {
        Ok(())
    } else {
        Err(mismatches.join("; ").into())
    }
}

/// Calls `compare` with a label, the expected and the actual value for each assertion about the
/// saga's variables and business keys.
fn compare_variables(
    harness: &SeataHarness,
    step: &Step,
    compare: &mut impl FnMut(&str, String, String),
) {
    let saga = harness.saga();
    let vars = Value::Object(saga.vars.to_map());
    for name in &step.present {
        let is_present = vars.get(name).is_some_and(|value| !value.is_null());
        compare(name, "true".into(), is_present.to_string());
    }
    for (pointer, expected) in &step.values {
        let actual = vars.pointer(pointer).unwrap_or(&Value::Null);
        compare(pointer, expected.to_string(), actual.to_string());
    }

    if step.business_key_of_first {
        let machine = harness.sagas.machine(saga.machine).unwrap();
        let first = &saga.records[0];
        let name = format!("{}_business_key_", first.name(machine));
        let actual = vars[&name].as_str();
        compare(
            "business key",
            "true".into(),
            first.business_key.is_some().to_string(),
        );
        compare(
            &name,
            format!("{:?}", first.business_key.as_deref()),
            format!("{actual:?}"),
        );
    }

    if let Some(key) = &step.business_key {
        let mut sagas = harness.sagas.iter();
        let found = sagas.find(|saga| saga.business_key.as_deref() == Some(key.as_str()));
        compare(
            "by business key",
            saga.id.to_string(),
            found.unwrap().id.to_string(),
        );
    }
}

#[test]
#[ignore = "needs SEATA_SAGA_CONFORMANCE"]
fn seata_engine_tests_pass() {
    let machines = engine_test_definitions();
    let rows: Vec<SeataTest> = include_str!("data/seata-tests.jsonl")
        .lines()
        .map(|line| serde_json::from_str(line).unwrap())
        .collect();

    let mut passed = 0;
    let mut mismatches = Vec::new();
    let mut not_applicable = Vec::new();
    for row in &rows {
        if let Some(reason) = &row.not {
            not_applicable.push(format!("{}.{}: {reason}", row.class, row.test));
            continue;
        }

        // Seata's `db` tests run with a coordinator, whose recovery the engine does here.
        let has_coordinator = row.class == "db.StateMachineDBTests";
        let mut has_passed = true;
        for (number, case) in row.cases.iter().enumerate() {
            for seed in 0..if row.random { SEEDS } else { 1 } {
                let default = Config::default();
                let config = Config {
                    recovers: has_coordinator,
                    retention_ms: u64::MAX / 2,
                    transaction_timeout_ms: row
                        .timeout_ms
                        .unwrap_or(default.transaction_timeout_ms),
                    ..default
                };

                let mut harness = SeataHarness::new(&machines, config, seed);
                for step in case {
                    if let Err(reason) = run_step(&mut harness, row, step) {
                        has_passed = false;
                        mismatches.push(format!(
                            "{}.{} case {number} seed {seed}: {reason}",
                            row.class, row.test
                        ));
                        break;
                    }
                }
            }
        }

        passed += usize::from(has_passed);
    }

    let disabled = rows.iter().filter(|row| row.disabled.is_some()).count();
    println!(
        "{passed} of {} hold, {disabled} of them are disabled in Seata",
        rows.len()
    );
    println!("none here: {}", not_applicable.join("\n"));

    assert!(mismatches.is_empty(), "{}", mismatches.join("\n"));
    // 91 with `@Test`, and one that is disabled without it.
    assert_eq!((rows.len(), disabled, not_applicable.len()), (92, 11, 1));
    assert_eq!(passed, 91);
}

/// The saga definitions that the tests of Seata's engine use.
fn engine_test_definitions() -> Vec<String> {
    let entries = fs::read_dir(crate::histories::conformance_directory()).unwrap();
    let mut paths: Vec<PathBuf> = entries.map(|entry| entry.unwrap().path()).collect();

    // The other files belong to Seata's parser tests and reuse some names.
    let is_engine_test = |path: &PathBuf| {
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        name.starts_with("simple_statelang") || name.starts_with("designer_")
    };
    paths.retain(is_engine_test);
    paths.sort();
    paths
        .iter()
        .map(|path| fs::read_to_string(path).unwrap())
        .collect()
}
