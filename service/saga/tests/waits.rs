//! `Wait` states, signals, and payments that complete after their call.

use std::cell::RefCell;
use std::rc::Rc;

use diwan_service_saga::check::{Rule, Severity, Source, advice, check};
use diwan_service_saga::engine::SignalOutcome::{Delivered, Kept, Repeated};
use diwan_service_saga::engine::{
    Command, Config, Kind, Request, RequestError, Response, SagaName, Sagas, SignalError,
    SignalOutcome,
};
use diwan_service_saga::failure::Superclasses;
use diwan_service_saga::lang::load;
use serde_json::{Value, json};

use crate::harness::*;

const HOUR: u64 = 3_600_000;

/// Returns the example of the guide.
fn payout() -> Value {
    let guide = include_str!("../../../docs/guides/saga-waits.md");
    let mut blocks = guide
        .split("```json")
        .skip(1)
        .map(|block| block.split("```").next().unwrap());
    let example = blocks.find(|block| block.contains(r#""Name": "payout""#));
    serde_json::from_str(example.unwrap()).unwrap()
}

fn wait_state(signal: &str, next: &str, on_timeout: &str) -> Value {
    json!({
        "Type": "Wait", "Signal": signal, "TimeoutSeconds": 7_200, "Output": {"by": "$.[user]"},
        "Next": next, "OnTimeout": on_timeout,
    })
}

fn approval(attributes: Value) -> Value {
    let states = json!({
        "A": service_task("ask", json!({"CompensateState": "Withdraw", "Next": "Approval"})),
        "Approval": wait_state("approve", "Do", "Escalate"),
        "Do": service_task("do", json!({"Input": ["$.[by]"], "IsForUpdate": true})),
        "Escalate": service_task("escalate", json!({"Input": ["$.[by]"], "IsForUpdate": true})),
        "Withdraw": service_task("withdraw", json!({})),
    });
    build_definition("approval", attributes, states)
}

fn started(definition: &Value) -> SagaHarness {
    let mut harness = SagaHarness::with_definition(definition, echo_method_name);
    let name = definition["Name"].as_str().unwrap();
    harness.start(name, json!({"by": "the caller"})).unwrap();
    harness
}

fn signal_to(
    harness: &mut SagaHarness,
    saga: SagaName,
    name: &str,
    value: Value,
) -> Result<SignalOutcome, SignalError> {
    let name = name.to_owned();
    let value = value.into();
    match harness.execute(Request::Signal { saga, name, value }) {
        Ok(Response::Signal(outcome)) => Ok(outcome),
        Err(RequestError::Signal(error)) => Err(error),
        other => panic!("{other:?}"),
    }
}

fn signal(
    harness: &mut SagaHarness,
    name: &str,
    value: Value,
) -> Result<SignalOutcome, SignalError> {
    signal_to(harness, SagaName::Id("s".into()), name, value)
}

fn is_late(result: Result<SignalOutcome, SignalError>) -> bool {
    matches!(result, Err(SignalError::Late { .. }))
}

#[test]
fn a_signal_continues_the_saga_once() {
    let mut harness = started(&approval(json!(null)));
    harness.advance_to(HOUR);
    harness.sagas = Sagas::restore(harness.sagas.snapshot()).unwrap();
    harness.assert_history("RU", &["A SU", "Approval RU"]);

    let waits = harness.sagas.open_waits(harness.saga());
    assert_eq!(
        (&*waits[0].signal, waits[0].deadline_ms),
        ("approve", 2 * HOUR)
    );

    assert_eq!(
        signal(&mut harness, "approve", json!({"user": "ann"})),
        Ok(Delivered)
    );
    assert_eq!(
        signal(&mut harness, "approve", json!({"user": "ann"})),
        Ok(Repeated)
    );
    assert!(is_late(signal(
        &mut harness,
        "approve",
        json!({"user": "bob"})
    )));
    harness.assert_history("SU", &["A SU", "Approval SU", "Do SU"]);
    assert_eq!(harness.calls[1..], [r#"3600000 do ["ann"]"#]);
}

#[test]
fn recovery_after_the_deadline_stays_on_the_deadlines_path() {
    let mut definition = approval(json!(null));
    definition["States"]["Approval"]["OnTimeout"] = "Check".into();
    definition["States"]["Check"] = json!({"Type": "Choice", "Choices": [{"Expression": "[ready] == true", "Next": "Escalate"}]});

    let mut harness = started(&definition);
    harness.advance_to(2 * HOUR + 5_000);
    harness.assert_history("UN", &["A SU", "Approval SK"]);
    assert!(is_late(signal(&mut harness, "approve", json!({}))));

    harness.forward(json!({"ready": true})).unwrap();
    assert_eq!(harness.calls[1..], ["7205000 escalate [null]"]);
}

#[test]
fn an_early_signal_is_kept() {
    let mut harness = SagaHarness::with_definition(&approval(json!(null)), |_| None);
    harness.start("approval", json!({})).unwrap();

    assert_eq!(
        signal(&mut harness, "approve", json!({"user": "ann"})),
        Ok(Kept)
    );
    assert_eq!(
        signal(&mut harness, "approve", json!({"user": "ann"})),
        Ok(Repeated)
    );
    assert!(is_late(signal(
        &mut harness,
        "approve",
        json!({"user": "bob"})
    )));

    harness.deliver_outcome(harness.unanswered[0], succeeds_with(json!(1)).unwrap());
    assert_eq!(harness.calls[1..], [r#"0 do ["ann"]"#]);
}

#[test]
fn an_invalid_signal_changes_nothing() {
    let mut harness = started(&approval(json!(null)));
    let before = harness.sagas.snapshot();

    for (name, value, expected) in [
        (
            "aprove",
            json!({}),
            r#"has no signal `aprove`; its signals are ["approve"]"#,
        ),
        ("approve", json!(null), "state `Approval` cannot read"),
        (
            "approve",
            json!({"user": "x".repeat(70_000)}),
            "at most 65536 bytes",
        ),
    ] {
        let error = signal(&mut harness, name, value).unwrap_err().to_string();
        assert!(error.contains(expected), "{error}");
    }
    assert_eq!(harness.sagas.snapshot(), before);
}

#[test]
fn a_business_key_selects_the_saga_also_after_its_end() {
    let mut harness = SagaHarness::new(Config::default(), echo_method_name);
    harness.define(&approval(json!(null)));
    for (id, key) in [("s", "order"), ("t", "s")] {
        let start = Command::Start {
            id: id.into(),
            machine: "approval".into(),
            tenant: TENANT.into(),
            business_key: Some(key.into()),
            params: Default::default(),
        };
        harness.apply(start).unwrap();
    }

    let mut send = |name: &str, user: &str| {
        let saga = SagaName::IdOrBusinessKey {
            tenant: TENANT.into(),
            name: name.into(),
        };
        signal_to(&mut harness, saga, "approve", json!({"user": user}))
    };
    assert_eq!(send("s", "ann"), Err(SignalError::Ambiguous("s".into())));
    assert_eq!(send("u", "ann"), Err(SignalError::NoSuchSaga("u".into())));
    assert_eq!(send("order", "ann"), Ok(Delivered));
    assert_eq!(send("order", "ann"), Ok(Repeated));
    assert!(is_late(send("order", "bob")));
    assert_eq!(harness.sagas.len(), 1);
}

#[test]
fn a_definitions_own_timeout_includes_its_waits() {
    let mut harness = started(&approval(json!({"Extensions": {"saga_timeout_ms": HOUR}})));
    harness.advance_to(HOUR);
    harness.assert_history("UN/SU", &["A SU/SU", "Approval FA", "Withdraw SU"]);
    assert!(is_late(signal(&mut harness, "approve", json!({}))));
}

#[test]
fn the_default_timeout_starts_again_after_a_wait() {
    let mut harness = started(&approval(json!(null)));
    harness.participant = Box::new(|_| fails_with("Broken"));
    harness.advance_to(HOUR);
    signal(&mut harness, "approve", json!({})).unwrap();

    harness.advance_to(HOUR + HOUR / 2 - 1);
    assert!(!harness.saga().is_timed_out);
    harness.advance_to(HOUR + HOUR / 2);
    assert!(harness.saga().is_timed_out);
}

#[test]
fn a_saga_that_recovers_into_a_wait_is_not_stuck() {
    let mut harness =
        SagaHarness::with_definition(&approval(json!(null)), |_| fails_with("Broken"));
    harness.start("approval", json!({})).unwrap();
    harness.participant = Box::new(echo_method_name);
    harness.advance_to(1_000);

    harness.assert_history("RU", &["A UN", "A SU", "Approval RU"]);
    assert_eq!(harness.sagas.recovering().count(), 0);
}

#[test]
fn signals_reach_branches_and_sub_sagas() {
    let states = json!({
        "A": {"Type": "Fork", "Branches": ["Inner", "Second"]},
        "Inner": {"Type": "SubStateMachine", "StateMachineName": "approval", "Next": "Join"},
        "Second": wait_state("confirm", "Join", "Join"),
        "Join": {"Type": "Join"},
    });
    let mut harness = SagaHarness::with_definition(&approval(json!(null)), echo_method_name);
    harness.define(&build_definition("outer", json!(null), states));
    harness.start("outer", json!({})).unwrap();
    harness.advance_to(HOUR);

    let waits = harness.sagas.open_waits(harness.saga()).into_iter();
    assert_eq!(
        Vec::from_iter(waits.map(|wait| wait.state)),
        ["Inner/Approval", "Second"]
    );
    for name in ["approve", "confirm"] {
        assert_eq!(signal(&mut harness, name, json!({})), Ok(Delivered));
    }
    harness.assert_history("SU", &["Inner SU", "Second SU"]);
}

#[test]
fn waiting_sagas_do_not_use_up_the_limit_on_live_ones() {
    let config = Config {
        sagas_max: 2,
        ..Config::default()
    };
    let mut harness = SagaHarness::new(config, echo_method_name);
    harness.define(&approval(json!(null)));

    let starts = (0..20).map(|number| harness.start_as(&number.to_string(), "approval", json!({})));
    assert_eq!(starts.filter(Result::is_ok).count(), 10);
}

/// Starts the guide's example. The provider's responses to queries are taken from the end of the
/// list, and `None` is an error.
fn started_payout(responses: Vec<Option<&'static str>>) -> SagaHarness {
    let responses = Rc::new(RefCell::new(responses));
    let mut harness =
        SagaHarness::with_definition(&payout(), move |call| match &*call.service.state {
            "Query" => match responses.borrow_mut().pop().unwrap() {
                Some(state) => succeeds_with(json!({"state": state})),
                None => fails_with("Broken"),
            },
            _ => succeeds_with(json!({})),
        });
    harness
        .start("payout", json!({"order": "o", "cents": 500}))
        .unwrap();
    harness
}

#[test]
fn a_callback_settles_a_payment() {
    let mut paid = started_payout(Vec::new());
    paid.assert_history("RU", &["Debit SU", "Pay UN", "AwaitResult RU"]);
    assert!(paid.compensate(json!({})).is_err());
    for state in ["PROCESSING", "PAID"] {
        assert_eq!(
            signal(&mut paid, "result", json!({"state": state})),
            Ok(Delivered)
        );
    }
    paid.assert_history(
        "SU",
        &["Debit SU", "Pay SU", "AwaitResult SU", "AwaitResult SU"],
    );

    let mut failed = started_payout(Vec::new());
    signal(&mut failed, "result", json!({"state": "FAILED"})).unwrap();
    failed.assert_history(
        "UN/SU",
        &["Debit SU/SU", "Pay FA", "AwaitResult SU", "Refund SU"],
    );
}

#[test]
fn queries_settle_a_payment_whose_callback_is_lost() {
    for (last, expected) in [("PAID", "SU"), ("FAILED", "UN/SU")] {
        let mut harness = started_payout(vec![Some(last), Some("PROCESSING"), None]);
        harness.advance_to(HOUR);
        assert_eq!(harness.history().0, expected);
        assert_eq!(harness.saga().recovery, None);
    }
}

#[test]
fn a_result_settles_a_payment_whose_call_keeps_failing() {
    for (state, expected) in [("PAID", "SU"), ("FAILED", "UN/SU")] {
        let mut harness =
            SagaHarness::with_definition(&payout(), |call| match &*call.service.state {
                "Pay" => fails_with("Broken"),
                _ => succeeds_with(json!({})),
            });
        harness.start("payout", json!({"order": "o"})).unwrap();

        signal(&mut harness, "result", json!({"state": "PROCESSING"})).unwrap();
        harness.advance_to(60_000);
        assert_eq!(harness.history().0, "UN");

        assert_eq!(
            signal(&mut harness, "result", json!({"state": state})),
            Ok(Kept)
        );
        harness.advance_to(HOUR);
        assert_eq!(harness.history().0, expected);
        assert_eq!(harness.saga().recovery, None);
    }
}

#[test]
fn a_payment_is_settled_after_its_cancellation_was_rejected() {
    let mut definition = payout();
    definition["States"]["Pay"]["CompensateState"] = "Cancel".into();
    definition["States"]["Cancel"] = service_task(
        "cancel",
        json!({"Status": {"$Exception{TooLate}": "FA", "#root != null": "SU"}}),
    );

    for (state, is_refunded) in [("PAID", false), ("FAILED", true)] {
        let mut harness =
            SagaHarness::with_definition(&definition, |call| match &*call.service.state {
                "Cancel" => fails_with("TooLate"),
                _ => succeeds_with(json!({})),
            });
        harness.start("payout", json!({"order": "o"})).unwrap();
        for _ in 0..2 {
            harness.compensate(json!({})).unwrap();
            harness.forward(json!({})).unwrap();
        }

        assert_eq!(
            signal(&mut harness, "result", json!({"state": state})),
            Ok(Delivered)
        );
        let (status, history) = harness.history();
        assert_eq!(
            history.contains(&"Refund SU".to_owned()),
            is_refunded,
            "{history:?}"
        );
        assert_eq!(status.starts_with("SU"), !is_refunded, "{status}");
        assert!(!harness.saga().is_running && harness.saga().recovery.is_none());
    }
}

#[test]
fn a_failed_branch_keeps_its_early_signal() {
    let states = json!({
        "A": {"Type": "Fork", "Branches": ["Approval", "Submit"]},
        "Approval": wait_state("approve", "Join", "Join"),
        "Submit": service_task("submit", json!({"IsForUpdate": true, "Next": "Risk"})),
        "Risk": wait_state("risk", "Join", "Join"),
        "Join": {"Type": "Join"},
    });
    let definition = build_definition("fork", json!(null), states);
    let attempts = std::cell::Cell::new(0);
    let mut harness =
        SagaHarness::with_definition(&definition, move |_| match attempts.replace(1) {
            0 => fails_with("Broken"),
            _ => succeeds_with(json!({})),
        });
    harness.start("fork", json!({})).unwrap();

    assert_eq!(signal(&mut harness, "risk", json!({})), Ok(Kept));
    assert_eq!(signal(&mut harness, "approve", json!({})), Ok(Delivered));
    harness.advance_to(60_000);
    assert_eq!(harness.history().0, "SU");
}

#[test]
fn a_restored_saga_that_moves_money_leaves_its_wait_only_after_a_command() {
    let plain: Value = serde_json::from_str(include_str!("data/safe/approval.json")).unwrap();
    let mut forked = plain.clone();
    forked["States"]["Debit"]["Next"] = "Fork".into();
    forked["States"]["Fork"] = json!({"Type": "Fork", "Branches": ["Both"], "AwaitTimeout": 8_000});
    forked["States"]["Both"] = wait_state("approve", "Join", "Join");
    forked["States"]["Join"] = json!({"Type": "Join", "Next": "Credit"});

    for (definition, is_approved) in [(&plain, true), (&plain, false), (&forked, true)] {
        let mut harness = SagaHarness::with_definition(definition, |_| succeeds_with(json!(true)));
        let params = json!({"from": "a", "to": "b", "amount": 5});
        harness.start("approval", params.clone()).unwrap();
        harness.execute(Request::Restored(7)).unwrap();
        harness.sagas = Sagas::restore(harness.sagas.snapshot()).unwrap();

        harness.advance_to(1_000);
        harness.start_as("later", "approval", params).unwrap();
        harness.advance_to(1_000 * HOUR);
        let refunds = harness.calls.iter().filter(|call| call.contains("refund"));
        assert_eq!(refunds.count(), 1, "only the later saga is refunded");

        if is_approved {
            let value = if definition == &plain {
                json!(true)
            } else {
                json!({})
            };
            assert_eq!(signal(&mut harness, "approve", value), Ok(Kept));
        }
        assert_eq!(harness.history().0, "RU");
        let reason = &harness.saga().exception.as_ref().unwrap().message;
        assert!(reason.contains("Continue after a restore"), "{reason}");

        harness.forward(json!({})).unwrap();
        harness.advance_to(1_000 * HOUR + 1);
        assert_eq!(
            harness.history().0,
            if is_approved { "SU" } else { "UN/SU" }
        );
    }
}

#[test]
fn a_restored_saga_that_moves_money_repeats_its_call_only_after_a_command() {
    let is_slow = Rc::new(std::cell::Cell::new(true));
    let was_slow = is_slow.clone();
    let mut harness = SagaHarness::with_definition(&payout(), move |_| {
        succeeds_with(json!({})).filter(|_| !was_slow.get())
    });
    harness.start("payout", json!({"order": "o"})).unwrap();
    harness.execute(Request::Restored(7)).unwrap();

    is_slow.set(false);
    harness.advance_to(1_000 * HOUR);
    harness.assert_history("UN", &["Debit UN"]);

    harness.forward(json!({})).unwrap();
    harness.advance_to(1_000 * HOUR + 1_000);
    assert_eq!(
        signal(&mut harness, "result", json!({"state": "PAID"})),
        Ok(Delivered)
    );
    assert_eq!(harness.history().0, "SU");
}

#[test]
fn a_restored_saga_with_a_pending_debit_is_held_and_can_be_closed() {
    let mut definition = payout();
    definition["States"]["Pay"]["Extensions"]["effect"] = "debit".into();
    let mut harness = started(&definition);
    harness.execute(Request::Restored(7)).unwrap();
    assert_eq!(
        signal(&mut harness, "result", json!({"state": "PAID"})),
        Ok(Kept)
    );

    let forget = || Command::Forget { saga: "s".into() };
    assert!(harness.apply(forget()).is_err());
    harness.execute(Request::AllowUnbalanced(forget())).unwrap();
    assert!(harness.sagas.is_empty());
}

#[test]
fn a_rejected_repetition_of_a_payment_does_not_refund_it() {
    let mut definition = payout();
    definition["States"]["Pay"]["Retry"] = json!([{"IntervalSeconds": 1, "MaxAttempts": 1}]);
    let attempts = std::cell::Cell::new(0);
    let mut harness = SagaHarness::with_definition(&definition, move |call| {
        if &*call.service.state != "Pay" {
            succeeds_with(json!({}))
        } else if attempts.replace(1) == 0 {
            network_failure(Kind::ReadTimeout)
        } else {
            fails_with("org.springframework.web.client.HttpClientErrorException")
        }
    });
    harness.start("payout", json!({"order": "o"})).unwrap();

    harness.advance_to(HOUR);
    assert_eq!(
        signal(&mut harness, "result", json!({"state": "PAID"})),
        Ok(Kept)
    );
    harness.advance_to(2 * HOUR);
    let (status, history) = harness.history();
    assert_eq!(status, "SU", "{history:?}");
}

#[test]
fn a_saga_that_has_waited_keeps_its_sub_sagas_version_and_displaces_no_other_saga() {
    let child = |method: &str| {
        build_definition(
            "child",
            json!(null),
            json!({"A": service_task(method, json!({}))}),
        )
    };
    let states = json!({
        "A": wait_state("approve", "Sub", "Sub"),
        "Sub": {"Type": "SubStateMachine", "StateMachineName": "child"},
    });
    let mut harness = started(&build_definition("parent", json!(null), states));
    harness.define(&child("first"));
    harness.start_as("early", "parent", json!({})).unwrap();
    harness.define(&child("second"));
    harness.start_as("early:0", "parent", json!({})).unwrap();

    for id in ["early", "early:0"] {
        let outcome = signal_to(&mut harness, SagaName::Id(id.into()), "approve", json!({}));
        assert_eq!(outcome, Ok(Delivered));
    }
    assert_eq!(harness.calls, ["0 first []", "0 second []"]);
}

#[test]
fn the_checker_rejects_a_signal_that_can_belong_to_another_payment() {
    let mut with_approval = payout();
    with_approval["States"]["Debit"]["Next"] = "Approval".into();
    with_approval["States"]["Approval"] = wait_state("result", "Pay", "Undo");
    let mut with_retry = payout();
    with_retry["States"]["Decide"]["Choices"][1]["Next"] = "Pay".into();
    let each = json!({
        "Type": "SubStateMachine", "StateMachineName": "payout",
        "Loop": {"Collection": "$.[orders]", "ElementVariableName": "order"},
    });
    let batch = build_definition("batch", json!(null), json!({"A": each}));

    for (definitions, expected) in [
        (vec![with_approval], "`Approval` waits for it too"),
        (vec![with_retry], "can repeat that payment"),
        (vec![batch, payout()], "`A` can run several times"),
    ] {
        let texts = Vec::from_iter(definitions.iter().map(Value::to_string));
        let sources = Vec::from_iter(texts.iter().map(|text| Source { file: "", text }));
        let findings = check(&sources, false);
        let is_found = findings.iter().any(|finding| {
            finding.severity == Severity::Error && finding.message.contains(expected)
        });
        assert!(is_found, "{findings:?}");
    }
}

#[test]
fn the_checker_accepts_a_choice_on_a_signals_value() {
    let mut definition = payout();
    definition["States"]["Debit"]["Next"] = "Approval".into();
    definition["States"]["Approval"] = wait_state("approve", "Check", "Undo");
    definition["States"]["Check"] = json!({
        "Type": "Choice", "Choices": [{"Expression": "[by] == true", "Next": "Pay"}], "Default": "Undo",
    });
    assert_eq!(findings_of(&definition), []);
}

fn findings_of(definition: &Value) -> Vec<(Rule, String)> {
    let text = definition.to_string();
    let sources = [Source {
        file: "payout.json",
        text: &text,
    }];
    let mut findings = check(&sources, true);
    findings.extend(advice(&sources, &Superclasses::default()));
    Vec::from_iter(
        findings
            .into_iter()
            .map(|finding| (finding.rule, finding.message)),
    )
}

#[test]
fn the_checker_accepts_the_example_and_rejects_its_unsafe_variants() {
    assert_eq!(findings_of(&payout()), []);

    let unnoticed = "may still succeed unnoticed";
    for (path, value, expected) in [
        ("/States/AwaitResult/OnTimeout", json!("Undo"), unnoticed),
        ("/States/Decide/Default", json!("Undo"), unnoticed),
        ("/States/Query/Catch/0/Next", json!("Undo"), unnoticed),
        (
            "/States/Decide/Choices/1/Next",
            json!("Done"),
            "neither credited nor refunded",
        ),
        (
            "/States/AwaitResult/OnTimeout",
            json!("Done"),
            "unreachable",
        ),
        (
            "/States/Refund/Input/0",
            json!("$.[iban]"),
            "but the account of `Debit` is",
        ),
        (
            "/States/Refund/Input/1",
            json!("$.[cents] * 2"),
            "but the amount of `Debit` is",
        ),
        (
            "/Extensions",
            json!({"recover": "Pivot"}),
            "plain_parameters",
        ),
    ] {
        let mut definition = payout();
        *definition.pointer_mut(path).unwrap() = value;
        let findings = findings_of(&definition);
        let is_found = findings
            .iter()
            .any(|(_, message)| message.contains(expected));
        assert!(is_found, "{path}: {findings:?}");
    }

    let mut overwritten = payout();
    overwritten["States"]["Query"]["Output"] = json!({"cents": "$.[cents]"});
    assert!(
        findings_of(&overwritten)[0]
            .1
            .contains("may get another amount")
    );
}

#[test]
fn an_invalid_wait_does_not_load() {
    for (state, key, value, expected) in [
        (
            "AwaitResult",
            "Signal",
            json!("a/b"),
            "a name of at most 100",
        ),
        (
            "AwaitResult",
            "TimeoutSeconds",
            json!(0),
            "a number of seconds",
        ),
        (
            "AwaitResult",
            "OnTimeout",
            json!(null),
            "`OnTimeout` is missing",
        ),
        ("AwaitResult", "Extensions", json!({}), "but has `Status`"),
        (
            "AwaitResult",
            "Extensions",
            json!({"effect": "credit"}),
            "neither move money",
        ),
        (
            "Query",
            "Extensions",
            json!({"settles": "Nothing"}),
            "`settles` must name",
        ),
        (
            "Query",
            "Output",
            json!({"Pay_status_": "SU"}),
            "to assign the variable",
        ),
        ("Query", "Status", json!({}), "without `Status` rules"),
        (
            "Debit",
            "CompensateState",
            json!("AwaitResult"),
            "nor compensate",
        ),
    ] {
        let mut definition = payout();
        definition["States"][state][key] = value;
        let error = load(&definition.to_string()).unwrap_err().to_string();
        assert!(error.contains(expected), "{error}");
    }
}
