//! Tests for the recovery of unsuccessful sagas: Seata's rules, Diwan's additions, and manual
//! operations.
#![allow(clippy::unwrap_used, reason = "a test")]

use std::cell::Cell;
use std::rc::Rc;

use diwan_service_saga::engine::{Command, Config, Effect, Kind, Refused, Reply, Sagas, Status};
use serde_json::{Value, json};

use crate::harness::*;

const MINUTE: u64 = 60_000;

/// Returns two handles to a flag that controls a participant.
fn shared_flag(on: bool) -> (Rc<Cell<bool>>, Rc<Cell<bool>>) {
    let flag = Rc::new(Cell::new(on));
    (Rc::clone(&flag), flag)
}

#[test]
fn commit_failure_retries_commit() {
    let (broken, is_broken) = shared_flag(true);
    let mut harness =
        SagaHarness::with_definition(&two_step_definition(json!(null)), move |call| match &*call
            .service
            .method
        {
            "b" if is_broken.get() => fails_with("Broken"),
            method => succeeds_with(json!(method)),
        });

    harness.start("two", json!({})).unwrap();
    harness.assert_history("UN", &["A SU", "B UN"]);
    assert_eq!(harness.saga().recovery.as_ref().unwrap().due_ms, 1_000);
    assert!(harness.saga().recovery.as_ref().unwrap().is_forward);

    harness.advance_to(10_000);
    assert_eq!(
        harness.calls,
        ["0 a []", "0 b []", "1000 b []", "3000 b []", "7000 b []"]
    );
    assert_eq!(harness.sagas.recovering().count(), 1);

    broken.set(false);
    harness.advance_to(20_000);
    harness.assert_history("SU", &["A SU", "B UN", "B UN", "B UN", "B UN", "B SU"]);
    assert_eq!(harness.sagas.recovering().count(), 0);

    let ids: Vec<String> = (0..6)
        .map(|number| harness.saga().record_id(number))
        .collect();
    assert_eq!(ids, ["0", "1", "1.1", "1.2", "1.3", "1.4"]);
}

#[test]
fn compensation_failure_retries_compensation() {
    let (broken, is_broken) = shared_flag(true);
    let machine = build_definition(
        "two",
        json!(null),
        json!({
            "A": service_task("a", json!({"CompensateState": "UndoA", "Next": "B"})),
            "B": service_task("b", json!({"CompensateState": "UndoB", "Catch": [{"Exceptions": ["java.lang.Throwable"], "Next": "Undo"}]})),
            "UndoA": service_task("undoA", json!(null)), "UndoB": service_task("undoB", json!(null)),
            "Undo": {"Type": "CompensationTrigger", "Next": "Failed"}, "Failed": {"Type": "Fail"},
        }),
    );

    let mut harness =
        SagaHarness::with_definition(&machine, move |call| match &*call.service.method {
            "b" => fails_with("Broken"),
            "undoA" if is_broken.get() => fails_with("Broken"),
            _ => succeeds_with(json!(1)),
        });

    // B fails, and so does the compensation of A.
    harness.start("two", json!({})).unwrap();
    harness.assert_history("UN/UN", &["A SU/UN", "B UN/SU", "UndoB SU", "UndoA UN"]);
    assert!(!harness.saga().recovery.as_ref().unwrap().is_forward);

    // The first retry, after 1 s, fails again. The second one succeeds.
    harness.advance_to(2_000);
    broken.set(false);
    harness.advance_to(MINUTE);
    // A compensated state is not compensated again.
    assert_eq!(
        harness.calls,
        [
            "0 a []",
            "0 b []",
            "0 undoB []",
            "0 undoA []",
            "1000 undoA []",
            "3000 undoA []"
        ]
    );
    harness.assert_history(
        "UN/SU",
        &[
            "A SU/SU", "B UN/SU", "UndoB SU", "UndoA UN", "UndoA UN", "UndoA SU",
        ],
    );
    assert_eq!(harness.saga().record_id(4), "0-2");
}

#[test]
fn timeout_compensates_by_default() {
    for attributes in [json!(null), json!({"RecoverStrategy": "Compensate"})] {
        let mut harness = SagaHarness::with_definition(&two_step_definition(attributes), |call| {
            match &*call.service.method {
                "b" if call.attempt == 1 => fails_with("Broken"),
                method => succeeds_with(json!(method)),
            }
        });

        harness.start("two", json!({})).unwrap();
        harness.advance_to(29 * MINUTE);
        assert_eq!(harness.saga().compensation, None);

        harness.advance_to(31 * MINUTE);
        assert_eq!(
            (harness.saga().status, harness.saga().compensation),
            (Status::Unknown, Some(Status::Succeeded))
        );
        assert_eq!(harness.calls.last().unwrap(), "1800000 undoA [\"a\"]");
        assert_eq!(harness.sagas.recovering().count(), 0);
    }
}

#[test]
fn saga_timeout_compensates_a_call_without_a_response() {
    let config = Config {
        call_timeout_ms: 60 * MINUTE,
        ..config_retaining_ended()
    };

    let mut harness = SagaHarness::new(config, |call| match &*call.service.method {
        "b" => None,
        method => succeeds_with(json!(method)),
    });

    harness.define(&two_step_definition(json!(null)));
    harness.start("two", json!({})).unwrap();
    harness.advance_to(31 * MINUTE);
    harness.assert_history("UN/SU", &["A SU/SU", "B UN/SU", "UndoB SU", "UndoA SU"]);

    // The response finally arrives.
    let late = harness.unanswered[0];
    assert_eq!(
        harness.deliver_outcome(late, succeeds_with(json!(1)).unwrap()),
        Reply::Late
    );
    harness.assert_history("UN/SU", &["A SU/SU", "B UN/SU", "UndoB SU", "UndoA SU"]);
}

#[test]
fn timeout_goes_forward_with_recover_strategy_forward() {
    let (broken, is_broken) = shared_flag(true);
    let mut harness = SagaHarness::with_definition(
        &two_step_definition(json!({"RecoverStrategy": "Forward"})),
        move |call| match &*call.service.method {
            "b" if is_broken.get() => fails_with("Broken"),
            method => succeeds_with(json!(method)),
        },
    );

    harness.start("two", json!({})).unwrap();
    harness.advance_to(60 * MINUTE);
    assert_eq!(
        (harness.saga().status, harness.saga().compensation),
        (Status::Unknown, None)
    );

    broken.set(false);
    harness.advance_to(70 * MINUTE);
    assert_eq!(
        (harness.saga().status, harness.saga().compensation),
        (Status::Succeeded, None)
    );
    assert!(!harness.calls.iter().any(|call| call.contains("undo")));
}

#[test]
fn operator_can_compensate_a_saga_that_cannot_go_forward() {
    let mut harness = SagaHarness::with_definition(
        &two_step_definition(json!({"RecoverStrategy": "Forward"})),
        |call| match &*call.service.method {
            "b" => fails_with("Broken"),
            method => succeeds_with(json!(method)),
        },
    );

    harness.start("two", json!({})).unwrap();
    harness.advance_to(5_000);
    assert_eq!(harness.sagas.recovering().count(), 1);

    harness.compensate(json!({})).unwrap();
    assert_eq!(
        (harness.saga().status, harness.saga().compensation),
        (Status::Unknown, Some(Status::Succeeded))
    );
    assert_eq!(harness.sagas.recovering().count(), 0);

    let calls = harness.calls.len();
    harness.advance_to(90 * MINUTE);
    assert_eq!(harness.calls.len(), calls);

    // Everything is compensated, so there is no state to resume from.
    assert!(matches!(
        harness.forward(json!({})),
        Err(Refused::CannotForward(..))
    ));
}

#[test]
fn operator_can_compensate_a_running_saga_only_once() {
    let mut harness = SagaHarness::with_definition(&two_step_definition(json!(null)), |call| {
        match &*call.service.method {
            "b" | "undoB" => None,
            method => succeeds_with(json!(method)),
        }
    });

    harness.start("two", json!({})).unwrap();
    harness.compensate(json!({})).unwrap();
    harness.assert_history("UN/RU", &["A SU", "B UN/RU", "UndoB RU"]);

    assert_eq!(
        harness.compensate(json!({})),
        Err(Refused::Running("s".into()))
    );
    assert_eq!(
        harness.forward(json!({})),
        Err(Refused::Running("s".into()))
    );

    let undo = harness.unanswered[1];
    assert_eq!(
        harness.deliver_outcome(undo, succeeds_with(json!(1)).unwrap()),
        Reply::Done
    );
    harness.assert_history("UN/SU", &["A SU/SU", "B UN/SU", "UndoB SU", "UndoA SU"]);
}

#[test]
fn skip_continues_without_repeating_the_failed_call() {
    let machine = build_definition(
        "three",
        json!(null),
        json!({
            "A": service_task("a", json!({"CompensateState": "Undo", "Next": "B"})),
            "B": service_task("b", json!({"CompensateState": "Undo", "Next": "C"})),
            "C": service_task("c", json!(null)), "Undo": service_task("undo", json!(null)),
        }),
    );

    let mut harness = SagaHarness::with_definition(&machine, |call| match &*call.service.method {
        "b" => fails_with("Broken"),
        method => succeeds_with(json!(method)),
    });

    harness.start("three", json!({})).unwrap();
    harness.skip().unwrap();
    harness.assert_history("SU", &["A SU", "B SK", "C SU"]);
    assert_eq!(harness.calls, ["0 a []", "0 b []", "0 c []"]);
    assert_eq!(harness.forward(json!({})), Ok(Reply::Done));

    // B was skipped, so it may have been executed.
    harness.compensate(json!({})).unwrap();
    harness.assert_history(
        "SU/SU",
        &["A SU/SU", "B SK/SU", "C SU", "Undo SU", "Undo SU"],
    );
}

#[test]
fn skipping_the_last_state_ends_the_saga() {
    let mut harness = SagaHarness::with_definition(&two_step_definition(json!(null)), |call| {
        match &*call.service.method {
            "b" => fails_with("Broken"),
            method => succeeds_with(json!(method)),
        }
    });
    harness.start("two", json!({})).unwrap();
    harness.skip().unwrap();
    harness.assert_history("SU", &["A SU", "B SK"]);
    assert_eq!(harness.sagas.recovering().count(), 0);
}

#[test]
fn recovery_continues_indefinitely_with_a_bounded_history() {
    let mut harness = SagaHarness::with_definition(
        &two_step_definition(json!({"RecoverStrategy": "Forward"})),
        |call| match &*call.service.method {
            "b" => fails_with("Broken"),
            method => succeeds_with(json!(method)),
        },
    );

    harness.start("two", json!({})).unwrap();
    harness.advance_to(100 * 24 * 60 * MINUTE);

    // Recovery runs once every five minutes.
    assert!(
        (28_000..30_000).contains(&harness.calls.len()),
        "{}",
        harness.calls.len()
    );
    assert_eq!(harness.saga().records.len(), 256);
    let recovery = harness.saga().recovery.clone().unwrap();
    assert!(recovery.due_ms - harness.now_ms <= 5 * MINUTE);
    assert!(recovery.tries > 28_000);

    harness.apply(Command::Forget { saga: "s".into() }).unwrap();
    assert_eq!(harness.ended.len(), 1);
    assert_eq!((harness.sagas.len(), harness.sagas.due_ms()), (0, None));
}

#[test]
fn without_recovery_a_timed_out_saga_stops_before_its_next_call() {
    let config = Config {
        recovers: false,
        ..config_retaining_ended()
    };

    // A slow call within the saga's timeout lets the saga continue.
    let mut harness = SagaHarness::new(config, |call| match &*call.service.method {
        "a" => None,
        method => succeeds_with(json!(method)),
    });

    harness.define(&two_step_definition(json!(null)));
    harness.start("two", json!({})).unwrap();
    harness.advance_to(4 * MINUTE);
    let a = harness.unanswered[0];
    harness.deliver_outcome(a, succeeds_with(json!("a")).unwrap());
    harness.assert_history("SU", &["A SU", "B SU"]);

    // A response after the timeout is recorded, but B is not called.
    let config = Config {
        recovers: false,
        call_timeout_ms: 60 * MINUTE,
        ..config_retaining_ended()
    };

    let mut harness = SagaHarness::new(config, |_| None);
    harness.define(&two_step_definition(json!(null)));
    harness.start("two", json!({})).unwrap();
    harness.advance_to(40 * MINUTE);
    let a = harness.unanswered[0];
    harness.deliver_outcome(a, succeeds_with(json!("a")).unwrap());
    harness.assert_history("UN", &["A SU"]);
    assert!(
        harness
            .saga()
            .exception
            .as_ref()
            .unwrap()
            .message
            .contains("has timed out")
    );
}

/// A transfer between two accounts. The credited money may be spent immediately.
fn transfer_definition(states: Value) -> Value {
    let mut merged = json_object(json!({
        "A": service_task("debit", json!({"CompensateState": "Refund", "Extensions": {"effect": "debit"}, "Next": "Credit"})),
        "Credit": service_task("credit", json!({"IsForUpdate": true, "CompensateState": "TakeBack", "Extensions": {"effect": "credit"}, "Next": "Tell"})),
        "Tell": service_task("tell", json!({"IsForUpdate": true})),
        "Refund": service_task("refund", json!({"Extensions": {"effect": "credit"}})),
        "TakeBack": service_task("takeBack", json!(null)),
    }));
    merged.extend(json_object(states));
    let attributes = json!({"RecoverStrategy": "Forward", "Extensions": {"recover": "Pivot"}});
    build_definition("transfer", attributes, merged.into())
}

#[test]
fn pivot_before_the_credit_is_called_recovery_compensates() {
    let mut harness = SagaHarness::with_definition(&transfer_definition(json!(null)), |call| {
        match &*call.service.method {
            "debit" => fails_with("Broken"),
            method => succeeds_with(json!(method)),
        }
    });
    harness.start("transfer", json!({})).unwrap();
    harness.advance_to(MINUTE);
    assert_eq!(harness.calls, ["0 debit []", "1000 refund []"]);
    harness.assert_history("UN/SU", &["A UN/SU", "Refund SU"]);
}

#[test]
fn pivot_once_the_credit_is_called_recovery_goes_forward() {
    let (broken, is_broken) = shared_flag(true);
    let mut harness =
        SagaHarness::with_definition(&transfer_definition(json!(null)), move |call| match &*call
            .service
            .method
        {
            "credit" | "tell" if is_broken.get() => network_failure(Kind::ReadTimeout),
            method => succeeds_with(json!(method)),
        });

    harness.start("transfer", json!({})).unwrap();
    harness.advance_to(40 * MINUTE);
    assert_eq!(harness.saga().compensation, None);

    broken.set(false);
    harness.advance_to(50 * MINUTE);
    assert_eq!(
        (harness.saga().status, harness.saga().compensation),
        (Status::Succeeded, None)
    );
    assert!(
        !harness
            .calls
            .iter()
            .any(|call| call.contains("refund") || call.contains("takeBack"))
    );
}

#[test]
fn pivot_compensates_after_a_credit_that_definitely_failed() {
    let mut harness =
        SagaHarness::with_definition(&transfer_definition(json!(null)), move |call| match &*call
            .service
            .method
        {
            "credit" => network_failure(Kind::Connect),
            method => succeeds_with(json!(method)),
        });
    harness.start("transfer", json!({})).unwrap();
    harness.advance_to(MINUTE);
    harness.assert_history("UN/SU", &["A SU/SU", "Credit FA", "Refund SU"]);
}

#[test]
fn pivot_goes_forward_if_an_earlier_credit_attempt_was_unknown() {
    let calls = Cell::new(0);
    let mut harness =
        SagaHarness::with_definition(&transfer_definition(json!(null)), move |call| match &*call
            .service
            .method
        {
            "credit" => {
                calls.set(calls.get() + 1);
                network_failure(if calls.get() == 1 {
                    Kind::ReadTimeout
                } else {
                    Kind::Connect
                })
            }
            method => succeeds_with(json!(method)),
        });

    harness.start("transfer", json!({})).unwrap();
    harness.advance_to(60 * MINUTE);
    assert_eq!(
        (harness.saga().status, harness.saga().compensation),
        (Status::Unknown, None)
    );
    assert!(harness.saga().recovery.as_ref().unwrap().is_forward);
}

#[test]
fn pivot_ignores_a_compensation_trigger_after_the_credit() {
    let (broken, is_broken) = shared_flag(true);
    let states = json!({
        "Tell": service_task("tell", json!({"IsForUpdate": true, "Catch": [{"Exceptions": ["java.lang.Throwable"], "Next": "Undo"}]})),
        "Undo": {"Type": "CompensationTrigger"},
    });

    let mut harness = SagaHarness::with_definition(&transfer_definition(states), move |call| {
        match &*call.service.method {
            "tell" if is_broken.get() => fails_with("Broken"),
            method => succeeds_with(json!(method)),
        }
    });

    harness.start("transfer", json!({})).unwrap();
    harness.assert_history("UN", &["A SU", "Credit SU", "Tell UN"]);

    broken.set(false);
    harness.advance_to(MINUTE);
    harness.assert_history("SU", &["A SU", "Credit SU", "Tell UN", "Tell SU"]);
}

#[test]
fn pivot_includes_the_credits_of_child_sagas() {
    let child = build_definition(
        "pay",
        json!(null),
        json!({"A": service_task("credit", json!({"IsForUpdate": true, "Extensions": {"effect": "credit"}, "CompensateState": "Undo"})), "Undo": service_task("takeBack", json!(null))}),
    );
    let states =
        json!({"Credit": {"Type": "SubStateMachine", "StateMachineName": "pay", "Next": "Tell"}});

    let mut harness =
        SagaHarness::with_definition(&child, move |call| match &*call.service.method {
            "credit" => network_failure(Kind::ReadTimeout),
            method => succeeds_with(json!(method)),
        });

    harness.define(&transfer_definition(states));
    harness.start("transfer", json!({})).unwrap();
    harness.advance_to(60 * MINUTE);

    assert_eq!(harness.saga().compensation, None);
    assert!(harness.saga().recovery.as_ref().unwrap().is_forward);
    assert!(
        !harness
            .calls
            .iter()
            .any(|call| call.contains("refund") || call.contains("takeBack"))
    );
}

#[test]
fn restored_snapshot_lists_the_outstanding_calls() {
    let mut harness = SagaHarness::with_definition(&two_step_definition(json!(null)), |call| {
        match &*call.service.method {
            "b" => None,
            method => succeeds_with(json!(method)),
        }
    });

    harness.start("two", json!({})).unwrap();
    let restored = Sagas::restore(harness.sagas.snapshot()).unwrap();
    let calls: Vec<_> = restored.outstanding().collect();
    assert_eq!(calls.len(), 1);
    assert_eq!(
        (&*calls[0].service.method, calls[0].id),
        ("b", harness.unanswered[0])
    );

    let mut effects = Vec::new();
    let mut restored = restored;
    let returned = Command::Returned {
        call: calls[0].id,
        outcome: succeeds_with(json!(1)).unwrap(),
    };
    restored.apply(1, returned.clone(), &mut effects).unwrap();
    assert!(matches!(
        effects[..],
        [Effect::Stopped {
            status: Status::Succeeded,
            ..
        }]
    ));

    assert_eq!(restored.apply(2, returned, &mut effects), Ok(Reply::Late));
    assert_eq!(restored.outstanding().count(), 0);
}

/// A new leader resends the calls that have no outcome. If its attempt cannot connect, the earlier
/// attempt may still have debited the money.
#[test]
fn connection_failure_after_a_leader_change_is_unknown() {
    for (epochs, status) in [([1, 1], Status::Failed), ([1, 2], Status::Unknown)] {
        let mut harness = SagaHarness::with_definition(&two_step_definition(json!({})), |_| None);
        harness.sagas.in_leadership(epochs[0]);
        harness.start("two", json!({})).unwrap();
        let call = harness.unanswered[0];
        harness.sagas.in_leadership(epochs[1]);
        harness.deliver_outcome(call, network_failure(Kind::Connect).unwrap());
        assert_eq!(harness.saga().records[0].status, status);
    }
}
