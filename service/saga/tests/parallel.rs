//! Tests for the `Parallel` state type.
#![allow(clippy::unwrap_used, reason = "a test")]

use std::cell::Cell;
use std::rc::Rc;

use diwan_service_saga::check::{Source, check};
use diwan_service_saga::engine::{Call, Outcome};
use diwan_service_saga::lang::load_named;
use serde_json::{Value, json};

use crate::harness::*;

/// A definition that runs B, C and B again concurrently, then D.
fn parallel_definition(attributes: Value, changes: Value) -> Value {
    let mut first = json_object(
        json!({"Type": "Parallel", "Branches": ["B", "C", "B"], "Output": {"all": "$.#root"}, "Next": "D"}),
    );
    first.extend(json_object(attributes));

    let mut states = json_object(json!({
        "B": service_task("b", json!({"Next": "C", "CompensateState": "UndoB", "Input": ["$.[x]"]})),
        "C": service_task("c", json!({"Output": {"c": "$.#root"}})),
        "D": service_task("d", json!({"Input": ["$.[all]", "$.[c]"]})),
        "UndoB": service_task("undoB", json!(null)),
        "Back": {"Type": "CompensationTrigger", "Next": "Failed"}, "Failed": {"Type": "Fail"},
    }));

    states.insert("A".into(), first.into());
    states.extend(json_object(changes));
    build_definition("parallel", json!(null), states.into())
}

fn start_parallel_saga(
    machine: &Value,
    respond: impl FnMut(&Call) -> Option<Outcome> + 'static,
) -> SagaHarness {
    let mut harness = SagaHarness::with_definition(machine, respond);
    harness
        .start("parallel", json!({"x": 1, "list": [1, 2]}))
        .unwrap();
    harness
}

fn echo_method(call: &Call) -> Option<Outcome> {
    succeeds_with(json!(&*call.service.method))
}

#[test]
fn each_branch_runs_one_task_and_the_results_form_a_list() {
    let harness = start_parallel_saga(&parallel_definition(json!(null), json!(null)), echo_method);

    harness.assert_history(
        "SU",
        &[
            "A-parallel-0-B SU",
            "A-parallel-1-C SU",
            "A-parallel-2-B SU",
            "D SU",
        ],
    );
    assert_eq!(
        harness.calls,
        ["0 b [1]", "0 c []", "0 b [1]", r#"0 d [["b","c","b"],"c"]"#]
    );
}

#[test]
fn parallel_state_respects_its_concurrency_limit() {
    let mut harness = start_parallel_saga(
        &parallel_definition(json!({"Parallel": 2}), json!(null)),
        |_| None,
    );
    assert_eq!(harness.calls.len(), 2);
    let c = harness.unanswered[1];
    harness.deliver_outcome(c, succeeds_with(json!(1)).unwrap());
    assert_eq!(harness.calls.len(), 3);
}

#[test]
fn branch_task_can_also_run_as_a_regular_state() {
    let harness = start_parallel_saga(
        &parallel_definition(json!({"Next": "B"}), json!(null)),
        echo_method,
    );
    harness.assert_history(
        "SU",
        &[
            "A-parallel-0-B SU",
            "A-parallel-1-C SU",
            "A-parallel-2-B SU",
            "B SU",
            "C SU",
        ],
    );
}

#[test]
fn catch_in_a_branch_leaves_the_parallel_after_the_others_finish() {
    let caught = |next: &str| json!({"C": service_task("c", json!({"Catch": [{"Exceptions": ["E"], "Next": next}]}))});
    let respond = |call: &Call| match &*call.service.method {
        "c" => fails_with("E"),
        _ => echo_method(call),
    };

    let harness = start_parallel_saga(&parallel_definition(json!(null), caught("D")), respond);
    harness.assert_history(
        "UN",
        &[
            "A-parallel-0-B SU",
            "A-parallel-1-C FA",
            "A-parallel-2-B SU",
            "D SU",
        ],
    );

    let harness = start_parallel_saga(
        &parallel_definition(json!({"Parallel": 1}), caught("Back")),
        respond,
    );
    harness.assert_history(
        "UN/SU",
        &["A-parallel-0-B SU/SU", "A-parallel-1-C FA", "UndoB SU"],
    );
}

#[test]
fn recovery_retries_the_failed_branch_and_starts_the_queued_ones() {
    let broken = Rc::new(Cell::new(true));
    let is_broken = Rc::clone(&broken);

    let mut harness = start_parallel_saga(
        &parallel_definition(json!({"Parallel": 1}), json!(null)),
        move |call| match &*call.service.method {
            "c" if is_broken.get() => fails_with("E"),
            _ => echo_method(call),
        },
    );
    harness.assert_history("UN", &["A-parallel-0-B SU", "A-parallel-1-C FA"]);

    broken.set(false);
    harness.advance_to(1_000);
    harness.assert_history(
        "SU",
        &[
            "A-parallel-0-B SU",
            "A-parallel-1-C FA",
            "A-parallel-1-C SU",
            "A-parallel-2-B SU",
            "D SU",
        ],
    );
    assert_eq!(
        harness.calls.last().unwrap(),
        r#"1000 d [["b","c","b"],"c"]"#
    );
}

#[test]
fn a_branch_may_loop() {
    let changes = json!({"C": service_task("c", json!({"Loop": {"Collection": "$.[list]"}}))});
    let harness = start_parallel_saga(&parallel_definition(json!(null), changes), echo_method);
    assert_eq!(
        harness.calls.last().unwrap(),
        r#"0 d [["b",["c","c"],"b"],null]"#
    );
}

#[test]
fn branch_errors_are_reported_at_their_source_location() {
    let load_error = |attributes: Value, changes: Value| {
        let text = serde_json::to_string_pretty(&parallel_definition(attributes, changes)).unwrap();
        load_named(Some("m.json"), &text).unwrap_err().to_string()
    };

    // Each error names the state in the source, not the copy that is generated for a branch.
    for (attributes, changes, expected) in [
        (
            json!({"Branches": ["B", "Back"]}),
            json!(null),
            "/States/A/Branches/1: invalid fork: `Back` is not a task, but every branch of a Parallel must be one",
        ),
        (
            json!({"Branches": ["Nowhere"]}),
            json!(null),
            "/States/A/Branches/0: state `Nowhere` does not exist",
        ),
        (
            json!({"Branches": []}),
            json!(null),
            "/States/A: `Branches` is missing",
        ),
        (
            json!(null),
            json!({"C": service_task("c", json!({"Output": {"c": "$.[c"}}))}),
            "/States/C/Output/c: invalid expression",
        ),
        (
            json!(null),
            json!({"A-parallel-0-B": service_task("c", json!(null))}),
            "state `A-parallel-0-B` conflicts with",
        ),
        (
            json!({"Branches": ["0-parallel-1-B"]}),
            json!({
                "0-parallel-1-B": service_task("b", json!(null)),
                "A-parallel-0-0": {"Type": "Parallel", "Branches": ["C", "B"]},
            }),
            "two Parallel branches have the same generated name `A-parallel-0-0-parallel-1-B`",
        ),
    ] {
        let messages = load_error(attributes, changes);
        assert!(messages.contains(expected), "{messages}");
    }

    // A warning about a branch is reported once.
    let text = parallel_definition(
        json!({"Loop": {}}),
        json!({"B": service_task("b", json!({"Catches": []}))}),
    )
    .to_string();
    let machine = load_named(None, &text).unwrap();
    let messages: Vec<String> = machine
        .warnings
        .iter()
        .map(|warning| warning.what.to_string())
        .collect();
    assert_eq!(
        messages,
        [
            "unknown key `Loop` is ignored",
            "unknown key `Catches` is ignored; did you mean `Catch`?"
        ]
    );
}

#[test]
fn checker_covers_the_branches_of_a_parallel_state() {
    let findings = |machine: &Value| {
        let file = "m.json";
        let text = serde_json::to_string_pretty(machine).unwrap();
        let findings = check(&[Source { file, text: &text }], true);
        let messages = findings.iter().map(ToString::to_string);
        messages.collect::<Vec<_>>()
    };

    let caught = json!({"C": service_task("c", json!({"Catch": [{"Exceptions": ["java.lang.Throwable"], "Next": "Back"}]}))});
    assert_eq!(
        findings(&parallel_definition(json!(null), caught.clone())),
        [""; 0]
    );

    let mut moving = parallel_definition(json!(null), caught);
    moving["States"]["B"]["Extensions"] = json!({"effect": "debit"});
    let messages = findings(&moving);
    let twice = "`B` moves money and is called more than once with the same input: an idempotent \
         participant executes only one of the calls";
    assert!(
        messages.iter().any(|message| message.contains(twice)),
        "{messages:?}"
    );
}
