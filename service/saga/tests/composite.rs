//! Tests for loops and child sagas.
#![allow(clippy::unwrap_used, reason = "a test")]

use std::cell::Cell;
use std::rc::Rc;

use diwan_service_saga::engine::{Call, Code, Command, Outcome, Refused, Status};
use serde_json::{Value, json};

use crate::harness::*;

fn loop_states(parallel: u32, attributes: Value) -> Value {
    let mut repeat = json_object(
        json!({"Parallel": parallel, "Collection": "$.[list]", "ElementVariableName": "element", "ElementIndexName": "index"}),
    );
    repeat.extend(json_object(attributes));
    json!({
        "A": service_task("a", json!({"Loop": repeat, "CompensateState": "Undo", "Input": ["$.[index]", "$.[element]"], "Output": {"r": "$.#root"}, "Catch": [{"Exceptions": ["java.lang.Throwable"], "Next": "Back"}], "Next": "B"})),
        "B": service_task("b", json!({"Input": ["$.[loopResult]"]})),
        "Undo": service_task("undo", json!({"Input": ["$.[index]", "$.[element]", "$.[r]"]})),
        "Back": {"Type": "CompensationTrigger"},
    })
}

#[test]
fn loop_runs_elements_up_to_its_concurrency_limit() {
    let mut harness = run_saga(
        loop_states(2, json!({})),
        json!({"list": ["x", "y", "z"]}),
        |_| None,
    );
    assert_eq!(harness.calls, ["0 a [0,\"x\"]", "0 a [1,\"y\"]"]);

    let first = harness.unanswered[0];
    let second = harness.unanswered[1];
    harness.deliver_outcome(second, succeeds_with(json!("R1")).unwrap());
    assert_eq!(harness.calls[2..], ["0 a [2,\"z\"]"]);

    harness.deliver_outcome(first, succeeds_with(json!("R0")).unwrap());
    let third = harness.unanswered[2];
    harness.deliver_outcome(third, succeeds_with(json!("R2")).unwrap());

    assert_eq!(
        harness.calls[3..],
        [r#"0 b [[{"r":"R0"},{"r":"R1"},{"r":"R2"}]]"#]
    );
    harness.assert_history("RU", &["A-loop-0 SU", "A-loop-1 SU", "A-loop-2 SU", "B RU"]);
}

#[test]
fn failed_loop_is_compensated_with_its_elements() {
    let harness = run_saga(
        loop_states(3, json!({})),
        json!({"list": ["x", "y", "z"]}),
        |call| match (&*call.service.method, call.element) {
            ("a", Some(1)) => fails_with("E"),
            ("a", index) => succeeds_with(json!({"id": index})),
            (method, _) => succeeds_with(json!(method)),
        },
    );

    harness.assert_history(
        "UN/SU",
        &[
            "A-loop-0 SU/SU",
            "A-loop-1 UN/SU",
            "A-loop-2 SU/SU",
            "Undo SU",
            "Undo SU",
            "Undo SU",
        ],
    );
    assert_eq!(
        harness.calls[3..],
        [
            r#"0 undo [2,"z",{"id":2}]"#,
            r#"0 undo [1,"y",null]"#,
            r#"0 undo [0,"x",{"id":0}]"#
        ]
    );
}

#[test]
fn a_loop_ends_when_its_condition_holds() {
    let condition =
        json!({"CompletionCondition": "[nrOfCompletedInstances] / [nrOfInstances] >= 0.5"});
    let harness = run_saga(
        loop_states(1, condition),
        json!({"list": [1, 2, 3, 4]}),
        echo_method_name,
    );
    harness.assert_history("SU", &["A-loop-0 SU", "A-loop-1 SU", "B SU"]);
    let invalid = json!({"CompletionCondition": "[none] / 2"});
    let harness = run_saga(
        loop_states(1, invalid),
        json!({"list": [1, 2]}),
        echo_method_name,
    );
    harness.assert_history("FA", &[]);
}

#[test]
fn loop_without_a_list_runs_once_and_an_oversized_one_fails() {
    for list in [json!([]), json!("text"), json!(null)] {
        let harness = run_saga(
            loop_states(2, json!({})),
            json!({"list": list}),
            echo_method_name,
        );
        harness.assert_history("SU", &["A SU", "B SU"]);
    }
    let long: Vec<u32> = (0..5_000).collect();
    let harness = run_saga(
        loop_states(2, json!({})),
        json!({"list": long}),
        echo_method_name,
    );
    assert_eq!(
        harness.saga().exception.as_ref().unwrap().code,
        Some(Code::TooLarge)
    );
}

#[test]
fn forward_skips_the_loop_elements_that_succeeded() {
    let broken = Rc::new(Cell::new(true));
    let is_broken = Rc::clone(&broken);
    let mut states = loop_states(1, json!({}));
    states["A"]["Catch"] = json!([]);

    let mut harness = run_saga(
        states,
        json!({"list": ["x", "y", "z", "w"]}),
        move |call| match (&*call.service.method, call.element) {
            ("a", Some(1)) if is_broken.get() => fails_with("E"),
            (method, _) => succeeds_with(json!(method)),
        },
    );
    harness.assert_history("UN", &["A-loop-0 SU", "A-loop-1 UN"]);

    broken.set(false);
    let calls_before = harness.calls.len();
    harness.forward(json!({})).unwrap();
    assert_eq!(
        harness.calls[calls_before..calls_before + 3],
        [r#"0 a [1,"y"]"#, r#"0 a [2,"z"]"#, r#"0 a [3,"w"]"#]
    );

    harness.assert_history(
        "SU",
        &[
            "A-loop-0 SU",
            "A-loop-1 UN",
            "A-loop-1 SU",
            "A-loop-2 SU",
            "A-loop-3 SU",
            "B SU",
        ],
    );
    assert_eq!(harness.saga().record_id(2), "1.1");
}

/// An oversized input of a loop element ends the saga.
#[test]
fn an_element_whose_input_is_too_large_ends_the_saga() {
    let mut states = loop_states(1, json!({}));
    states["A"]["Input"] = json!([{"x": "$.[list]", "y": "$.[list]", "z": ["$.[list]"]}]);
    let list: Vec<String> = (0..4_000).map(|number| format!("{number:0100}")).collect();
    let wide = run_saga(states, json!({"list": list}), |call| {
        succeeds_with(Value::clone(&call.args[0]))
    });
    assert_eq!(
        wide.saga().exception.as_ref().unwrap().code,
        Some(Code::TooLarge)
    );
}

fn start_with_child(respond: impl FnMut(&Call) -> Option<Outcome> + 'static) -> SagaHarness {
    let child = build_definition(
        "child",
        json!(null),
        json!({
            "A": service_task("x", json!({"CompensateState": "UndoX", "Next": "Y", "Input": ["$.[p]"], "Output": {"x": "$.#root"}})),
            "Y": service_task("y", json!({"CompensateState": "UndoY"})),
            "UndoX": service_task("undoX", json!({"Input": ["$.[q]"]})), "UndoY": service_task("undoY", json!(null)),
        }),
    );

    let parent = build_definition(
        "parent",
        json!(null),
        json!({
            "A": service_task("a", json!({"CompensateState": "UndoA", "Next": "B"})),
            "B": {"Type": "SubStateMachine", "StateMachineName": "child", "Input": [{"p": "$.[x]"}], "Output": {"fromChild": "$.#root"}, "CompensateState": "UndoB", "Next": "C"},
            "C": service_task("c", json!({"Input": ["$.[fromChild].x"]})),
            "UndoA": service_task("undoA", json!(null)), "UndoB": {"Type": "CompensateSubMachine", "Input": [{"q": 5}]},
        }),
    );

    let mut harness = SagaHarness::with_definition(&child, respond);
    harness.define(&parent);
    harness.start("parent", json!({"x": 4})).unwrap();
    harness
}

#[test]
fn sub_machine_runs_as_a_separate_child_saga() {
    let mut harness = start_with_child(echo_method_name);
    harness.assert_history("SU", &["A SU", "B SU", "C SU"]);
    assert_eq!(
        harness.calls,
        ["0 a []", "0 x [4]", "0 y []", "0 c [\"x\"]"]
    );
    let child = harness.sagas.get("s:0").unwrap();
    assert_eq!(harness.history_of(child).0, "SU");

    harness.compensate(json!({})).unwrap();
    assert_eq!(
        harness.calls[4..],
        ["0 undoY []", "0 undoX [5]", "0 undoA []"]
    );
    harness.assert_history(
        "SU/SU",
        &["A SU/SU", "B SU/SU", "C SU", "UndoB SU", "UndoA SU"],
    );
    assert_eq!(
        harness.history_of(harness.sagas.get("s:0").unwrap()).0,
        "SU/SU"
    );

    assert!(matches!(
        harness.apply(Command::Forget { saga: "s:0".into() }),
        Err(Refused::NotARoot(..))
    ));

    // The parent and its children are archived together.
    harness.apply(Command::Forget { saga: "s".into() }).unwrap();
    assert_eq!(
        (harness.sagas.len(), harness.ended[0].children.len()),
        (0, 1)
    );
}

#[test]
fn archived_saga_can_be_reloaded_and_compensated() {
    let mut harness = start_with_child(echo_method_name);
    harness.apply(Command::Forget { saga: "s".into() }).unwrap();
    let ended = Box::new(harness.ended.pop().unwrap());

    let mut changed = ended.clone();
    changed.saga.records.clear();
    changed.saga.machine.0 = 7;
    assert_eq!(
        harness.apply(Command::Reload(changed)),
        Err(Refused::NotAnEnd("s".into()))
    );

    harness.start_as("other", "child", json!({})).unwrap();
    harness.apply(Command::Reload(ended.clone())).unwrap();
    assert_eq!(
        harness.apply(Command::Reload(ended)),
        Err(Refused::SagaExists("s".into()))
    );
    harness.assert_history("SU", &["A SU", "B SU", "C SU"]);

    let calls_before = harness.calls.len();
    harness.compensate(json!({})).unwrap();
    assert_eq!(
        harness.calls[calls_before..],
        ["0 undoY []", "0 undoX [5]", "0 undoA []"]
    );
    harness.assert_history(
        "SU/SU",
        &["A SU/SU", "B SU/SU", "C SU", "UndoB SU", "UndoA SU"],
    );
    assert_eq!(harness.sagas.len(), 3);
}

#[test]
fn compensation_undoes_a_failed_or_running_child_saga() {
    let broken = Rc::new(Cell::new(true));
    let is_broken = Rc::clone(&broken);

    let mut harness = start_with_child(move |call| match &*call.service.method {
        "y" if is_broken.get() => fails_with("E"),
        method => succeeds_with(json!(method)),
    });
    // A failed child saga throws no exception, so the parent continues, as in Seata.
    harness.assert_history("UN", &["A SU", "B UN", "C SU"]);

    broken.set(false);
    harness.compensate(json!({})).unwrap();
    harness.assert_history(
        "UN/SU",
        &["A SU/SU", "B UN/SU", "C SU", "UndoB SU", "UndoA SU"],
    );

    let broken = Rc::new(Cell::new(true));
    let is_broken = Rc::clone(&broken);
    let mut harness = start_with_child(move |call| match &*call.service.method {
        "y" if is_broken.get() => None,
        method => succeeds_with(json!(method)),
    });
    harness.compensate(json!({})).unwrap();
    harness.assert_history("UN/SU", &["A SU/SU", "B UN/SU", "UndoB SU", "UndoA SU"]);
    assert_eq!(
        harness.history_of(harness.sagas.get("s:0").unwrap()),
        (
            "UN/SU".into(),
            ["A SU/SU", "Y UN/SU", "UndoY SU", "UndoX SU"]
                .map(Into::into)
                .to_vec()
        )
    );
}

#[test]
fn retried_child_saga_resumes_at_its_failed_state() {
    let broken = Rc::new(Cell::new(true));
    let is_broken = Rc::clone(&broken);

    let child = build_definition(
        "child",
        json!(null),
        json!({"A": service_task("x", json!({"IsForUpdate": true, "Next": "Y"})), "Y": service_task("y", json!({"IsForUpdate": true}))}),
    );
    let parent = build_definition(
        "parent",
        json!(null),
        json!({"A": {"Type": "SubStateMachine", "StateMachineName": "child"}}),
    );

    let mut harness =
        SagaHarness::with_definition(&child, move |call| match &*call.service.method {
            "y" if is_broken.get() => fails_with("E"),
            method => succeeds_with(json!(method)),
        });
    harness.define(&parent);
    harness.start("parent", json!({})).unwrap();
    harness.assert_history("UN", &["A UN"]);

    broken.set(false);
    harness.advance_to(1_000);
    harness.assert_history("SU", &["A UN", "A SU"]);
    assert_eq!(harness.calls, ["0 x []", "0 y []", "1000 y []"]);
}

#[test]
fn recursive_or_missing_child_sagas_stop_the_parent() {
    let first = build_definition(
        "one",
        json!(null),
        json!({"A": {"Type": "SubStateMachine", "StateMachineName": "other"}}),
    );
    let second = build_definition(
        "other",
        json!(null),
        json!({"A": {"Type": "SubStateMachine", "StateMachineName": "one"}}),
    );

    // Two definitions start each other until the nesting limit: the root and 16 levels of children.
    let mut harness = SagaHarness::with_definition(&first, echo_method_name);
    harness.define(&second);
    harness.start("one", json!({})).unwrap();
    assert_eq!(harness.sagas.len(), 17);
    assert!(!harness.saga().is_running);

    // A child whose definition does not exist fails the parent's state.
    let missing = build_definition(
        "missing",
        json!(null),
        json!({"A": {"Type": "SubStateMachine", "StateMachineName": "none"}}),
    );
    harness.define(&missing);
    harness.start_as("x", "missing", json!({})).unwrap();
    let saga = harness.sagas.get("x").unwrap();
    assert_eq!(
        saga.exception.as_ref().unwrap().code,
        Some(Code::SubMachine)
    );

    // A child that never started needs no compensation.
    let compensate = Command::Compensate {
        saga: "x".into(),
        params: json_object(json!({})),
    };
    harness.apply(compensate).unwrap();
    assert_eq!(
        harness.sagas.get("x").unwrap().compensation,
        Some(Status::Succeeded)
    );
}
