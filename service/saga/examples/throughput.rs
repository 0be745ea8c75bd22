//! Measures sagas per second on one thread, without storage.
//!
//! The definition (three service states) and the input match `saga-bench` in the Seata harness.
//! Every call immediately returns its input. The benchmark prints one JSON line per round and uses
//! the same allocator as `diwan`.
//!
//! The argument is the length of a round in seconds (default 3). With `0`, a round is 1,024 sagas,
//! which is useful for counting instructions.

use std::process::ExitCode;
use std::sync::Arc;
use std::time::{Duration, Instant};

use diwan_service_saga::engine::{Command, Config, Effect, Outcome, Sagas};
use serde_json::{Value, json};

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// Runs four rounds, each for the number of seconds in the first argument, and prints their rates.
fn main() -> ExitCode {
    let seconds: f64 = std::env::args()
        .nth(1)
        .and_then(|text| text.parse().ok())
        .filter(|seconds| (0.0..=1e6).contains(seconds))
        .unwrap_or(3.0);

    let mut sagas = Sagas::new(Config::default());
    let mut effects = Vec::new();
    let define = Command::Define {
        tenant: "t".into(),
        text: three_step_definition(),
    };
    if let Err(error) = sagas.apply(0, define, &mut effects) {
        eprintln!("{error}");
        return ExitCode::FAILURE;
    }

    let [machine, tenant, param_name]: [Arc<str>; 3] = ["three", "t", "a"].map(Into::into);
    for round in 0..4 {
        let start = Instant::now();
        let mut finished = 0_u64;
        let mut number = 0_u64;

        // Start a batch of sagas, and run it to its end with participants that return their
        // argument.
        loop {
            for _ in 0..1_024 {
                number += 1;
                let command = Command::Start {
                    id: format!("{round}-{number}").into(),
                    machine: machine.clone(),
                    tenant: tenant.clone(),
                    business_key: None,
                    params: [(param_name.clone(), Value::from(number).into())]
                        .into_iter()
                        .collect(),
                };
                // Logical time advances by one unit per thousand sagas.
                let _ = sagas.apply(number / 1_000, command, &mut effects);
            }

            while let Some(effect) = effects.pop() {
                match effect {
                    Effect::Call(call) => {
                        let outcome =
                            Outcome::Value(call.args.first().cloned().unwrap_or_default());
                        let returned = Command::Returned {
                            call: call.id,
                            outcome,
                        };
                        let _ = sagas.apply(number / 1_000, returned, &mut effects);
                    }
                    Effect::Ended(_) => finished += 1,
                    Effect::Stopped { .. } => {}
                }
            }

            if start.elapsed() >= Duration::from_secs_f64(seconds) {
                break;
            }
        }

        if finished != number || !sagas.is_empty() {
            eprintln!("not all sagas finished: {number} started, {finished} finished");
            return ExitCode::FAILURE;
        }

        let per_second = finished as f64 / start.elapsed().as_secs_f64();
        println!(
            r#"{{"mode":"saga-bench","steps":3,"threads":1,"in_flight":1024,"sagas_per_s":{per_second:.0}}}"#
        );
    }

    ExitCode::SUCCESS
}

/// Returns a definition that calls a service three times in a row.
fn three_step_definition() -> String {
    let state = |number: u32| {
        let mut state = json!({
            "Type": "ServiceTask", "ServiceName": "demoService", "ServiceMethod": "foo",
            "Input": [{"fooInput": "$.[a]"}], "Output": {(format!("r{number}")): "$.#root"},
        });
        if number < 3 {
            state["Next"] = format!("S{}", number + 1).into();
        }
        state
    };
    let machine = json!({
        "Name": "three", "StartState": "S1", "Version": "1",
        "States": {"S1": state(1), "S2": state(2), "S3": state(3)},
    });
    machine.to_string()
}
