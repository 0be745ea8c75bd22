//! The engine rejects an operator's command that can create money, lose money or pay twice.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;

use diwan_service_saga::engine::{Command, Request, RequestError};
use serde_json::{Value, json};

use crate::harness::*;

/// The exception with which each failing method fails.
type Failures = Rc<RefCell<BTreeMap<&'static str, &'static str>>>;

const REJECTED: &str = "Rejected";
const UNKNOWN: &str = "Unknown";

/// Returns a transfer that debits, converts the amount, checks the payee, and credits.
fn transfer_definition(credit_compensation: Option<&str>) -> Value {
    let status =
        json!({"#root != null": "SU", "$Exception{Rejected}": "FA", "$Exception{Unknown}": "UN"});
    let states = json!({
        "A": service_task("debit", json!({
            "Input": ["$.[from]", "$.[cents]"], "CompensateState": "Refund", "Status": status,
            "Extensions": {"effect": "debit"}, "Next": "Convert",
        })),
        "Convert": service_task("convert", json!({"Input": ["$.[rate]"], "Output": {"net": "$.#root"}, "Next": "Check"})),
        "Check": service_task("check", json!({"Input": ["$.[memo]"], "Next": "Credit"})),
        "Credit": service_task("credit", json!({
            "Input": ["$.[to]", "$.[net]"], "IsForUpdate": true, "CompensateState": credit_compensation,
            "Status": status, "Extensions": {"effect": "credit"},
        })),
        "Refund": service_task("refund", json!({"Input": ["$.[from]", "$.[cents]"]})),
        "Block": service_task("block", json!({"Status": status})),
    });
    build_definition("transfer", json!({"RecoverStrategy": "Pivot"}), states)
}

fn run_transfer(
    credit_compensation: Option<&str>,
    failing: &[(&'static str, &'static str)],
) -> (SagaHarness, Failures) {
    let failures = Failures::new(RefCell::new(failing.iter().copied().collect()));
    let participant = {
        let failures = failures.clone();
        move |call: &diwan_service_saga::engine::Call| match failures
            .borrow()
            .get(&*call.service.method)
        {
            Some(class) => fails_with(class),
            None => echo_method_name(call),
        }
    };

    let mut harness =
        SagaHarness::with_definition(&transfer_definition(credit_compensation), participant);
    let params = json!({"from": "A", "to": "B", "cents": 500, "rate": 2});
    harness.start("transfer", params).unwrap();
    (harness, failures)
}

fn command(operation: &str, params: Value) -> Command {
    let saga = "s".to_owned();
    let params = json_object(params);
    match operation {
        "compensate" => Command::Compensate { saga, params },
        "forget" => Command::Forget { saga },
        _ => {
            let skip = operation == "skip";
            Command::Forward { saga, params, skip }
        }
    }
}

/// Applies a command, and returns the reason if it is unsafe. The saga must then be unchanged.
fn hazard_of(harness: &mut SagaHarness, operation: &str, params: Value) -> Option<&'static str> {
    let before = harness.saga().clone();
    match harness.execute(Request::Command(command(operation, params))) {
        Err(RequestError::Unbalanced { reason, .. }) => {
            assert_eq!(*harness.saga(), before);
            Some(reason)
        }
        result => {
            result.unwrap();
            None
        }
    }
}

#[test]
fn each_command_is_checked_against_the_history() {
    // The failures, the time that passes, and the reasons against forward, skip, compensate and
    // forget.
    let started = "compensation has started";
    let skips = "the step moves money";
    let in_transit = "may be in effect";
    let cases: [(&[_], u64, [&str; 4]); 8] = [
        (&[], 0, ["", "", "has been paid", ""]),
        (&[("debit", REJECTED)], 0, ["", skips, "", ""]),
        (&[("debit", UNKNOWN)], 0, ["", skips, "", in_transit]),
        (&[("convert", UNKNOWN)], 0, ["", skips, "", in_transit]),
        (&[("check", UNKNOWN)], 0, ["", "", "", in_transit]),
        (
            &[("credit", UNKNOWN)],
            0,
            ["", skips, "may have been paid", in_transit],
        ),
        (&[("credit", REJECTED)], 1_000, [started, started, "", ""]),
        (
            &[("credit", REJECTED), ("refund", UNKNOWN)],
            1_000,
            [started, started, "", in_transit],
        ),
    ];

    for (failing, now_ms, reasons) in cases {
        for (operation, expected) in ["forward", "skip", "compensate", "forget"]
            .into_iter()
            .zip(reasons)
        {
            let (mut harness, _) = run_transfer(None, failing);
            harness.advance_to(now_ms);

            let reason = hazard_of(&mut harness, operation, json!({}));
            let case = format!("{operation} after {failing:?}: {reason:?}");
            assert_eq!(reason.is_some(), !expected.is_empty(), "{case}");
            assert!(reason.unwrap_or_default().contains(expected), "{case}");
        }
    }
}

#[test]
fn the_override_applies_a_rejected_command() {
    let (mut harness, _) = run_transfer(None, &[("credit", UNKNOWN)]);
    let skip = command("skip", json!({}));
    harness.execute(Request::AllowUnbalanced(skip)).unwrap();
    harness.assert_history("SU", &["A SU", "Convert SU", "Check SU", "Credit SK"]);
}

#[test]
fn a_forced_compensation_omits_a_credit_that_has_none() {
    let failing = [("credit", UNKNOWN), ("refund", UNKNOWN)];
    let (mut harness, failures) = run_transfer(None, &failing);
    let compensate = command("compensate", json!({}));
    harness
        .execute(Request::AllowUnbalanced(compensate))
        .unwrap();

    failures.borrow_mut().remove("refund");
    harness.advance_to(1_000);
    let history = [
        "A SU/SU",
        "Convert SU",
        "Check SU",
        "Credit UN",
        "Refund UN",
        "Refund SU",
    ];
    harness.assert_history("UN/SU", &history);
}

#[test]
fn only_variables_on_which_no_transfer_depends_can_be_changed() {
    for (failing, params, is_allowed) in [
        (
            ("debit", REJECTED),
            json!({"from": "C", "cents": 400}),
            false,
        ),
        (("debit", UNKNOWN), json!({"cents": 400}), false),
        (
            ("check", UNKNOWN),
            json!({"memo": "new", "cents": 500}),
            true,
        ),
        (("check", UNKNOWN), json!({"to": "C"}), false),
        (("check", UNKNOWN), json!({"net": 9_999}), false),
        (("check", UNKNOWN), json!({"from": null}), false),
        (("convert", UNKNOWN), json!({"rate": 3}), false),
    ] {
        for operation in ["forward", "compensate"] {
            let (mut harness, _) = run_transfer(None, &[failing]);
            let reason = hazard_of(&mut harness, operation, params.clone());
            assert_eq!(
                reason.is_none(),
                is_allowed,
                "{operation} {failing:?} {params}"
            );
        }
    }
}

#[test]
fn a_credit_in_doubt_is_blocked_before_the_refund() {
    let (mut harness, failures) = run_transfer(Some("Block"), &[("credit", UNKNOWN)]);
    failures.borrow_mut().insert("credit", REJECTED);
    harness.advance_to(1_000);

    assert_eq!(hazard_of(&mut harness, "compensate", json!({})), None);
    let history = [
        "A SU/SU",
        "Convert SU",
        "Check SU",
        "Credit UN",
        "Credit FA/SU",
        "Block SU",
        "Refund SU",
    ];
    harness.assert_history("UN/SU", &history);
}

#[test]
fn a_credit_that_cannot_be_blocked_is_completed_forward() {
    let failing = [("credit", UNKNOWN), ("block", REJECTED)];
    let (mut harness, failures) = run_transfer(Some("Block"), &failing);
    assert_eq!(hazard_of(&mut harness, "compensate", json!({})), None);

    failures.borrow_mut().remove("credit");
    assert_eq!(hazard_of(&mut harness, "forward", json!({})), None);
    assert_eq!(
        (harness.history().0, &harness.saga().recovery),
        ("SU/FA".into(), &None)
    );
    assert!(hazard_of(&mut harness, "compensate", json!({})).is_some());
}

#[test]
fn a_forgotten_saga_moves_no_more_money() {
    let (mut harness, _) = run_transfer(None, &[("check", UNKNOWN)]);
    let forget = command("forget", json!({}));
    harness.execute(Request::AllowUnbalanced(forget)).unwrap();
    let record = Box::new(harness.ended[0].clone());
    harness.apply(Command::Reload(record)).unwrap();

    for operation in ["forward", "skip", "compensate"] {
        let reason = hazard_of(&mut harness, operation, json!({}));
        assert!(reason.unwrap().contains("settled by other means"));
    }
}

#[test]
fn the_rules_cover_sub_sagas() {
    let (mut harness, _) = run_transfer(None, &[("credit", UNKNOWN)]);
    let start = json!({"Type": "SubStateMachine", "StateMachineName": "transfer", "Input": [{"cents": "$.[sum]"}]});
    harness.define(&build_definition("outer", json!(null), json!({"A": start})));
    harness
        .execute(Request::AllowUnbalanced(command("forget", json!({}))))
        .unwrap();
    harness.advance_to(8 * 86_400_000);
    harness.start("outer", json!({"sum": 500})).unwrap();

    for operation in ["skip", "compensate", "forget"] {
        assert!(
            hazard_of(&mut harness, operation, json!({})).is_some(),
            "{operation}"
        );
    }
    assert!(hazard_of(&mut harness, "forward", json!({"sum": 900})).is_some());
    assert_eq!(hazard_of(&mut harness, "forward", json!({})), None);
}
