//! Tests for forks and joins.
#![allow(clippy::unwrap_used, reason = "a test")]

use std::cell::Cell;
use std::rc::Rc;

use diwan_service_saga::engine::{Call, Code, Outcome, Reply};
use serde_json::{Value, json};

use crate::harness::*;

/// A definition that runs A, then B concurrently with C and E, then D.
fn fork_definition(fork: Value, changes: Value) -> Value {
    let mut states = json_object(json!({
        "A": service_task("a", json!({"CompensateState": "Undo", "Next": "Fork"})),
        "B": service_task("b", json!({"CompensateState": "UndoB", "Next": "Join"})),
        "C": service_task("c", json!({"CompensateState": "UndoC", "Next": "E"})),
        "E": service_task("e", json!({"CompensateState": "UndoE", "Next": "Join"})),
        "Join": {"Type": "Join", "Next": "D"}, "D": service_task("d", json!(null)),
        "Undo": service_task("undoA", json!(null)), "UndoB": service_task("undoB", json!(null)), "UndoC": service_task("undoC", json!(null)), "UndoE": service_task("undoE", json!(null)),
        "Back": {"Type": "CompensationTrigger", "Next": "Failed"}, "Failed": {"Type": "Fail"},
    }));

    let mut attributes = json_object(json!({"Type": "Fork", "Branches": ["B", "C"]}));
    attributes.extend(json_object(fork));
    states.insert("Fork".into(), attributes.into());
    states.extend(json_object(changes));
    build_definition("fork", json!(null), states.into())
}

fn start_fork_saga(
    machine: &Value,
    respond: impl FnMut(&Call) -> Option<Outcome> + 'static,
) -> SagaHarness {
    let mut harness = SagaHarness::with_definition(machine, respond);
    harness.start("fork", json!({})).unwrap();
    harness
}

fn called_methods(harness: &SagaHarness) -> Vec<&str> {
    harness
        .calls
        .iter()
        .map(|call| call.split(' ').nth(1).unwrap())
        .collect()
}

#[test]
fn branches_run_concurrently_and_the_join_waits_for_all() {
    let mut harness =
        start_fork_saga(
            &fork_definition(json!(null), json!(null)),
            |call| match &*call.service.method {
                "b" | "c" => None,
                method => succeeds_with(json!(method)),
            },
        );
    assert_eq!(called_methods(&harness), ["a", "b", "c"]);

    let b = harness.unanswered[0];
    let c = harness.unanswered[1];
    harness.deliver_outcome(b, succeeds_with(json!(1)).unwrap());
    harness.assert_history("RU", &["A SU", "B SU", "C RU"]);

    harness.deliver_outcome(c, succeeds_with(json!(1)).unwrap());
    harness.assert_history("SU", &["A SU", "B SU", "C SU", "E SU", "D SU"]);
}

#[test]
fn fork_respects_its_concurrency_limit() {
    let mut harness = start_fork_saga(
        &fork_definition(json!({"Parallel": 1}), json!(null)),
        |call| match &*call.service.method {
            "b" => None,
            method => succeeds_with(json!(method)),
        },
    );
    assert_eq!(called_methods(&harness), ["a", "b"]);
    let b = harness.unanswered[0];
    harness.deliver_outcome(b, succeeds_with(json!(1)).unwrap());
    assert_eq!(called_methods(&harness), ["a", "b", "c", "e", "d"]);
}

#[test]
fn failed_branch_waits_for_the_others_and_is_retried_alone() {
    let broken = Rc::new(Cell::new(true));
    let is_broken = Rc::clone(&broken);

    let mut harness =
        start_fork_saga(
            &fork_definition(json!(null), json!(null)),
            move |call| match &*call.service.method {
                "b" if is_broken.get() => fails_with("E"),
                "c" => None,
                method => succeeds_with(json!(method)),
            },
        );
    harness.assert_history("RU", &["A SU", "B UN", "C RU"]);

    let c = harness.unanswered[0];
    harness.deliver_outcome(c, succeeds_with(json!(1)).unwrap());
    harness.assert_history("UN", &["A SU", "B UN", "C SU", "E SU"]);

    broken.set(false);
    harness.advance_to(1_000);
    harness.assert_history("SU", &["A SU", "B UN", "C SU", "E SU", "B SU", "D SU"]);
    assert_eq!(called_methods(&harness), ["a", "b", "c", "e", "b", "d"]);
}

#[test]
fn compensation_waits_for_the_other_branches_and_undoes_them_all() {
    let changes = json!({"B": service_task("b", json!({"CompensateState": "UndoB", "Next": "Join", "Catch": [{"Exceptions": ["E"], "Next": "Back"}]}))});

    let mut harness = start_fork_saga(&fork_definition(json!(null), changes), |call| match &*call
        .service
        .method
    {
        "b" => fails_with("E"),
        "c" => None,
        method => succeeds_with(json!(method)),
    });
    assert_eq!(called_methods(&harness), ["a", "b", "c"]);

    let c = harness.unanswered[0];
    harness.deliver_outcome(c, succeeds_with(json!(1)).unwrap());
    harness.assert_history(
        "UN/SU",
        &[
            "A SU/SU", "B UN/SU", "C SU/SU", "E SU/SU", "UndoE SU", "UndoC SU", "UndoB SU",
            "Undo SU",
        ],
    );
}

#[test]
fn join_timeout_stops_the_saga() {
    let mut harness = start_fork_saga(
        &fork_definition(json!({"AwaitTimeout": 5_000}), json!(null)),
        |call| match &*call.service.method {
            "e" => None,
            method => succeeds_with(json!(method)),
        },
    );

    harness.advance_to(4_999);
    harness.assert_history("RU", &["A SU", "B SU", "C SU", "E RU"]);

    harness.advance_to(5_000);
    harness.assert_history("UN", &["A SU", "B SU", "C SU", "E UN"]);
    assert_eq!(
        harness.saga().exception.as_ref().unwrap().code,
        Some(Code::Timeout)
    );
    assert!(harness.saga().recovery.is_some());
}

/// Branch B is a nested fork of F and G, followed by H.
fn start_nested_fork_saga(respond: impl FnMut(&Call) -> Option<Outcome> + 'static) -> SagaHarness {
    let changes = json!({
        "B": {"Type": "Fork", "Branches": ["F", "G"], "Parallel": 1},
        "F": service_task("f", json!({"CompensateState": "UndoB", "Next": "Inner"})), "G": service_task("g", json!({"CompensateState": "UndoC", "Next": "Inner"})),
        "Inner": {"Type": "Join", "Next": "H"}, "H": service_task("h", json!({"Next": "Join"})),
    });
    start_fork_saga(&fork_definition(json!(null), changes), respond)
}

#[test]
fn nested_forks_run_and_recover() {
    let harness = start_nested_fork_saga(|call| succeeds_with(json!(&*call.service.method)));
    harness.assert_history(
        "SU",
        &["A SU", "C SU", "F SU", "E SU", "G SU", "H SU", "D SU"],
    );

    let broken = Rc::new(Cell::new(true));
    let is_broken = Rc::clone(&broken);
    let mut harness = start_nested_fork_saga(move |call| match &*call.service.method {
        "g" if is_broken.get() => fails_with("E"),
        method => succeeds_with(json!(method)),
    });
    harness.assert_history("UN", &["A SU", "C SU", "F SU", "E SU", "G UN"]);

    broken.set(false);
    harness.advance_to(1_000);
    harness.assert_history(
        "SU",
        &[
            "A SU", "C SU", "F SU", "E SU", "G UN", "G SU", "H SU", "D SU",
        ],
    );
}

#[test]
fn skip_continues_after_the_failed_state_of_a_branch() {
    let mut harness = start_nested_fork_saga(|call| match &*call.service.method {
        "g" => fails_with("E"),
        method => succeeds_with(json!(method)),
    });
    harness.skip().unwrap();
    harness.assert_history(
        "SU",
        &["A SU", "C SU", "F SU", "E SU", "G SK", "H SU", "D SU"],
    );
}

#[test]
fn a_branch_may_end_the_machine() {
    let changes = json!({"B": {"Type": "Choice", "Choices": [{"Expression": "true", "Next": "Failed"}], "Default": "Join"}});
    let harness = start_fork_saga(&fork_definition(json!(null), changes), |call| {
        succeeds_with(json!(&*call.service.method))
    });
    harness.assert_history("UN", &["A SU", "C SU", "E SU"]);
}

/// Branch B is a loop.
fn start_fork_saga_with_loop(
    respond: impl FnMut(&Call) -> Option<Outcome> + 'static,
    params: Value,
) -> SagaHarness {
    let element = json!({"CompensateState": "UndoB", "Next": "Join", "Input": ["$.[one]"], "Loop": {"Collection": "$.[all]", "ElementVariableName": "one", "Parallel": 2}});
    let changes = json!({"B": service_task("b", element), "UndoB": service_task("undoB", json!({"Input": ["$.[one]"]}))});
    let mut harness = SagaHarness::with_definition(&fork_definition(json!(null), changes), respond);
    harness.start("fork", params).unwrap();
    harness
}

#[test]
fn loop_in_a_branch_runs_concurrently_with_other_branches() {
    let mut harness = start_fork_saga_with_loop(|_| None, json!({"all": [1, 2, 3]}));
    assert_eq!(called_methods(&harness), ["a"]);

    let a = harness.unanswered[0];
    harness.deliver_outcome(a, succeeds_with(json!(1)).unwrap());
    assert_eq!(called_methods(&harness)[1..], ["b", "b", "c"]);

    let first = harness.unanswered[1];
    let second = harness.unanswered[2];
    let c = harness.unanswered[3];
    harness.deliver_outcome(c, succeeds_with(json!(1)).unwrap());
    let e = harness.unanswered[4];
    harness.deliver_outcome(e, succeeds_with(json!(1)).unwrap());
    harness.deliver_outcome(second, succeeds_with(json!(1)).unwrap());
    harness.deliver_outcome(first, succeeds_with(json!(1)).unwrap());
    assert_eq!(called_methods(&harness)[4..], ["e", "b"]);

    let last = harness.unanswered[5];
    harness.deliver_outcome(last, succeeds_with(json!(1)).unwrap());
    harness.assert_history(
        "RU",
        &[
            "A SU",
            "B-loop-0 SU",
            "B-loop-1 SU",
            "C SU",
            "E SU",
            "B-loop-2 SU",
            "D RU",
        ],
    );
}

#[test]
fn recovery_retries_only_the_failed_loop_elements_of_a_branch() {
    let broken = Rc::new(Cell::new(true));
    let is_broken = Rc::clone(&broken);

    let mut harness = start_fork_saga_with_loop(
        move |call| match (&*call.service.method, call.element) {
            ("b", Some(1)) if is_broken.get() => fails_with("E"),
            (method, _) => succeeds_with(json!(method)),
        },
        json!({"all": [1, 2]}),
    );
    harness.assert_history(
        "UN",
        &["A SU", "B-loop-0 SU", "B-loop-1 UN", "C SU", "E SU"],
    );

    broken.set(false);
    harness.advance_to(1_000);
    harness.assert_history(
        "SU",
        &[
            "A SU",
            "B-loop-0 SU",
            "B-loop-1 UN",
            "C SU",
            "E SU",
            "B-loop-1 SU",
            "D SU",
        ],
    );
}

#[test]
fn loop_elements_in_a_branch_are_compensated_in_reverse_order() {
    let mut harness = start_fork_saga_with_loop(
        |call| match &*call.service.method {
            "c" => fails_with("E"),
            method => succeeds_with(json!(method)),
        },
        json!({"all": [1, 2]}),
    );
    harness.assert_history("UN", &["A SU", "B-loop-0 SU", "B-loop-1 SU", "C UN"]);

    harness.compensate(json!({})).unwrap();
    let undone: Vec<&str> = harness
        .calls
        .iter()
        .map(|call| call.split_once(' ').unwrap().1)
        .filter(|call| call.starts_with("undo"))
        .collect();
    assert_eq!(undone, ["undoC []", "undoB [2]", "undoB [1]", "undoA []"]);
}

#[test]
fn loops_in_two_branches_are_independent() {
    let element = |method: &str| {
        service_task(
            method,
            json!({"Next": "Join", "Input": ["$.[one]"], "Loop": {"Collection": format!("$.[{method}s]"), "ElementVariableName": "one"}}),
        )
    };

    let changes = json!({"B": element("b"), "C": element("c")});
    let mut harness =
        SagaHarness::with_definition(&fork_definition(json!(null), changes), |_| None);
    harness
        .start("fork", json!({"bs": [1, 2], "cs": ["x"]}))
        .unwrap();

    for _ in 0..4 {
        let next = *harness.unanswered.last().unwrap();
        harness.deliver_outcome(next, succeeds_with(json!(1)).unwrap());
    }
    let calls: Vec<&str> = harness
        .calls
        .iter()
        .map(|call| call.split_once(' ').unwrap().1)
        .collect();
    assert_eq!(calls, ["a []", "b [1]", "c [\"x\"]"]);

    let b = harness.unanswered[1];
    harness.deliver_outcome(b, succeeds_with(json!(1)).unwrap());
    let b = *harness.unanswered.last().unwrap();
    harness.deliver_outcome(b, succeeds_with(json!(1)).unwrap());
    harness.assert_history(
        "RU",
        &["A SU", "B-loop-0 SU", "C-loop-0 SU", "B-loop-1 SU", "D RU"],
    );
}

#[test]
fn join_timeout_abandons_a_running_loop() {
    let element =
        json!({"Next": "Join", "CompensateState": "UndoB", "Loop": {"Collection": "$.[all]"}});
    let machine = fork_definition(
        json!({"AwaitTimeout": 5_000}),
        json!({"B": service_task("b", element)}),
    );

    let mut harness = SagaHarness::with_definition(&machine, |call| match &*call.service.method {
        "b" => None,
        method => succeeds_with(json!(method)),
    });

    harness.start("fork", json!({"all": [1, 2]})).unwrap();
    harness.advance_to(5_000);
    harness.assert_history("UN", &["A SU", "B-loop-0 UN", "C SU", "E SU"]);

    let b = harness.unanswered[0];
    assert_eq!(
        harness.deliver_outcome(b, succeeds_with(json!(1)).unwrap()),
        Reply::Late
    );
}
