//! Tests for the engine's handling of each attribute of a definition.
#![allow(clippy::unwrap_used, reason = "a test")]

use std::cell::{Cell, RefCell};
use std::rc::Rc;

use diwan_service_saga::engine::{
    Code, Command, Config, Exception, Kind, Outcome, Refused, Reply, Sagas, Status,
};
use diwan_service_saga::expr::Vars;
use serde_json::{Value, json};

use crate::harness::*;

#[test]
fn input_and_output_are_evaluated_and_nulls_are_omitted() {
    let states = json!({
        "A": service_task("a", json!({"Input": [{"x": "$.[x]", "none": "$.[none]", "list": ["$.[none]", "$.[x]"], "fix": "a"}, "$.[none]"], "Output": {"r": "$.#root", "code": "$.code", "y": 1}, "Next": "B"})),
        "B": service_task("b", json!({"Input": ["$.[r]", "$.[code] + 1", "$.[y]"]})),
    });

    let harness = run_saga(states, json!({"x": 1, "none": null}), |call| {
        match &*call.service.method {
            "a" => succeeds_with(json!({"code": 7})),
            _ => succeeds_with(Value::Null),
        }
    });

    assert_eq!(
        harness.calls,
        [
            r#"0 a [{"x":1,"list":[null,1],"fix":"a"},null]"#,
            r#"0 b [{"code":7},8,1]"#
        ]
    );
    harness.assert_history("SU", &["A SU", "B SU"]);
}

#[test]
fn an_input_that_cannot_be_evaluated_ends_the_saga_before_the_call() {
    let states = json!({"A": service_task("a", json!({"Next": "B"})), "B": service_task("b", json!({"Input": ["$.[none].x"]}))});
    let harness = run_saga(states, json!({}), echo_method_name);
    harness.assert_history("FA", &["A SU"]);
    assert_eq!(
        harness.saga().exception.as_ref().unwrap().code,
        Some(Code::VariablesAssign)
    );
    assert_eq!(harness.calls, ["0 a []"]);
}

#[test]
fn state_that_ran_before_an_input_error_is_still_compensated() {
    let should_fail = Cell::new(true);
    let states = json!({
        "A": service_task("a", json!({"CompensateState": "Undo", "Input": ["$.[x].y"]})), "Undo": service_task("undo", json!(null)),
    });

    let mut harness = run_saga(states, json!({"x": {"y": 1}}), move |call| {
        match &*call.service.method {
            "a" if should_fail.replace(false) => network_failure(Kind::ReadTimeout),
            method => succeeds_with(json!(method)),
        }
    });
    harness.assert_history("UN", &["A UN"]);

    harness.forward(json!({"x": null})).unwrap();
    harness.assert_history("UN", &["A UN"]);
    harness.compensate(json!({})).unwrap();
    harness.assert_history("UN/SU", &["A UN/SU", "Undo SU"]);
}

#[test]
fn choice_takes_the_first_true_condition() {
    let states = json!({
        "A": {"Type": "Choice", "Choices": [{"Expression": "[x] > 5", "Next": "B"}, {"Expression": "[x] > 1", "Next": "C"}], "Default": "D"},
        "B": service_task("b", json!(null)), "C": service_task("c", json!(null)), "D": {"Type": "Fail", "ErrorCode": "E", "Message": "m"},
    });

    for (x, status, history) in [
        (9, "SU", vec!["B SU"]),
        (3, "SU", vec!["C SU"]),
        (0, "FA", vec![]),
    ] {
        let harness = run_saga(states.clone(), json!({"x": x}), echo_method_name);
        harness.assert_history(status, &history);
    }

    let harness = run_saga(states, json!({"x": 0}), echo_method_name);
    assert_eq!(
        harness.saga().vars.get("_statemachine_error_code_"),
        Some(&json!("E"))
    );
}

#[test]
fn statuses_are_decided_by_rules_exceptions_and_updates() {
    let states_with = |attributes: Value| json!({"A": service_task("a", attributes)});
    let rules = json!({"Status": {"#root.code == 'S'": "SU", "#root.code == 'U'": "UN", "$Exception{Known}": "FA", "$Exception{java.lang.Throwable}": "UN"}});

    // Each row has a task's attributes, the outcome of its call, and the expected status.
    for (attributes, outcome, status) in [
        (rules.clone(), succeeds_with(json!({"code": "S"})), "SU"),
        (rules.clone(), succeeds_with(json!({"code": "U"})), "UN"),
        // No rule matches.
        (
            json!({"Status": {"#root == 1": "SU"}}),
            succeeds_with(json!(2)),
            "FA",
        ),
        (
            json!({"Status": {"#root == 1": "SU"}, "IsForUpdate": true}),
            succeeds_with(json!(2)),
            "UN",
        ),
        // An expression on a null result cannot be evaluated, so an updating task is unknown.
        (
            json!({"Status": {"#root.code == 1": "SU"}, "IsForUpdate": true}),
            succeeds_with(json!(null)),
            "UN",
        ),
        (
            json!({"Status": {"$Exception{Known}": "FA"}, "IsForUpdate": true}),
            fails_with("Known"),
            "FA",
        ),
        (
            json!({"Status": {"$Exception{Known}": "FA"}, "IsForUpdate": true}),
            fails_with("Other"),
            "UN",
        ),
        // Without rules, a failed update is unknown, unless the connection was refused.
        (json!(null), fails_with("Any"), "FA"),
        (json!({"IsForUpdate": true}), fails_with("Any"), "UN"),
        (
            json!({"IsForUpdate": true}),
            network_failure(Kind::Connect),
            "FA",
        ),
        (
            json!({"IsForUpdate": true}),
            network_failure(Kind::ConnectTimeout),
            "UN",
        ),
        (
            json!({"IsForUpdate": true}),
            network_failure(Kind::ReadTimeout),
            "UN",
        ),
        (json!(null), network_failure(Kind::ReadTimeout), "FA"),
    ] {
        let context = format!("{attributes} {outcome:?}");
        let harness = run_saga(states_with(attributes), json!({}), move |_| outcome.clone());
        assert_eq!(harness.saga().records[0].status.name(), status, "{context}");
        assert_eq!(harness.saga().status.name(), status, "{context}");
    }
}

#[test]
fn caught_exception_does_not_affect_the_next_states_status() {
    let states = json!({
        "A": service_task("a", json!({"Catch": [{"Exceptions": ["Other"], "Next": "C"}, {"Exceptions": ["Base"], "Next": "B"}], "Next": "C"})),
        "B": service_task("b", json!({"CompensateState": "Undo", "Next": "C"})), "C": service_task("c", json!(null)), "Undo": service_task("undo", json!(null)),
    });

    let harness = run_saga(states, json!({}), |call| match &*call.service.method {
        "a" => Some(Outcome::Exception(Exception {
            ancestors: vec!["Base".into()],
            ..Exception::business("Derived", "m")
        })),
        method => succeeds_with(json!(method)),
    });

    harness.assert_history("UN", &["A FA", "B SU", "C SU"]);
    assert_eq!(
        &*harness.saga().exception.as_ref().unwrap().class,
        "Derived"
    );
}

#[test]
fn retries_follow_the_backoff_of_their_rule() {
    let retry = json!([{"Exceptions": ["Business"], "IntervalSeconds": 2, "MaxAttempts": 1, "BackoffRate": 1.0}, {"IntervalSeconds": 1.5, "MaxAttempts": 4, "BackoffRate": 2}]);
    let states = json!({"A": service_task("a", json!({"Retry": retry, "IsForUpdate": true}))});

    let mut harness = run_saga(states, json!({}), |call| {
        if call.attempt == 2 {
            fails_with("Business")
        } else {
            network_failure(Kind::Connect)
        }
    });

    assert!(harness.saga().is_running);
    harness.advance_to(17_499);
    assert!(harness.saga().is_running);
    harness.advance_to(18_000);

    let times: Vec<u64> = harness
        .calls
        .iter()
        .map(|call| call.split(' ').next().unwrap().parse().unwrap())
        .collect();
    // Connect +1.5, Business +2, Connect +3, +6, +9: interval * rate * count.
    assert_eq!(times[..5], [0, 1_500, 3_500, 6_500, 12_500]);

    harness.advance_to(21_500);
    assert_eq!(harness.calls.len(), 6);
    // The second attempt may have been executed.
    harness.assert_history("UN", &["A UN"]);
}

#[test]
fn unknown_outcome_survives_a_later_connection_failure() {
    let retry = json!([{"Exceptions": ["java.lang.Throwable"], "IntervalSeconds": 1, "MaxAttempts": 1, "BackoffRate": 1}]);
    let rules = json!({"$Exception{Known}": "FA"});

    for (first, last, status) in [
        (
            network_failure(Kind::ReadTimeout),
            network_failure(Kind::Connect),
            "UN",
        ),
        (fails_with("Unknown"), network_failure(Kind::Connect), "UN"),
        (
            network_failure(Kind::Connect),
            network_failure(Kind::Connect),
            "FA",
        ),
        // By the state's rules, the first attempt definitely failed.
        (fails_with("Known"), network_failure(Kind::Connect), "FA"),
        // The participant's own response takes precedence over the earlier timeout.
        (
            network_failure(Kind::ReadTimeout),
            fails_with("Known"),
            "FA",
        ),
    ] {
        let context = format!("{first:?} {last:?}");
        let states = json!({"A": service_task("a", json!({"Retry": retry, "IsForUpdate": true, "Status": rules}))});
        let mut harness = run_saga(states, json!({}), move |call| {
            if call.attempt == 1 {
                first.clone()
            } else {
                last.clone()
            }
        });
        harness.advance_to(1_000);
        assert_eq!(harness.saga().records[0].status.name(), status, "{context}");
    }
}

#[test]
fn call_without_a_response_times_out_as_unknown() {
    let states = json!({"A": service_task("a", json!({"IsForUpdate": true}))});
    let mut harness = run_saga(states, json!({}), |_| None);
    harness.advance_to(299_999);
    harness.assert_history("RU", &["A RU"]);
    harness.advance_to(300_000);
    harness.assert_history("UN", &["A UN"]);
    let call = harness.unanswered[0];
    assert_eq!(
        harness.deliver_outcome(call, succeeds_with(json!(1)).unwrap()),
        Reply::Late
    );
    harness.assert_history("UN", &["A UN"]);
}

#[test]
fn duplicate_and_unknown_responses_are_ignored() {
    let states =
        json!({"A": service_task("a", json!({"Next": "B"})), "B": service_task("b", json!(null))});
    let mut harness = run_saga(states, json!({}), |_| None);
    let a = harness.unanswered[0];
    assert_eq!(
        harness.deliver_outcome(a, succeeds_with(json!(1)).unwrap()),
        Reply::Done
    );
    assert_eq!(
        harness.deliver_outcome(a, succeeds_with(json!(2)).unwrap()),
        Reply::Late
    );

    let mut unknown_call = a;
    unknown_call.saga.slot = 77;
    assert_eq!(
        harness.deliver_outcome(unknown_call, succeeds_with(json!(2)).unwrap()),
        Reply::Late
    );
    harness.assert_history("RU", &["A SU", "B RU"]);
}

#[test]
fn a_running_saga_keeps_the_definition_with_which_it_started() {
    let definition_ending_with = |method: &str| {
        let states = json!({
            "A": service_task("debit", json!({"Next": "B"})),
            "B": service_task(method, json!(null)),
        });
        build_definition("transfer", json!(null), states)
    };
    let mut harness = SagaHarness::with_definition(&definition_ending_with("oldCredit"), |_| None);
    harness.start("transfer", json!({})).unwrap();

    // The definition is replaced while the first call is open.
    harness.define(&definition_ending_with("newCredit"));
    let running_debit = harness.unanswered[0];
    harness.deliver_outcome(running_debit, succeeds_with(json!(1)).unwrap());
    assert_eq!(harness.calls, ["0 debit []", "0 oldCredit []"]);

    // A saga that starts now uses the new definition.
    harness.start_as("later", "transfer", json!({})).unwrap();
    let later_debit = harness.unanswered[2];
    harness.deliver_outcome(later_debit, succeeds_with(json!(1)).unwrap());
    assert_eq!(harness.calls[2..], ["0 debit []", "0 newCredit []"]);
}

#[test]
fn asynchronous_state_does_not_block_the_saga() {
    let states = json!({"A": service_task("a", json!({"IsAsync": true, "Output": {"r": "$.#root"}, "Next": "B"})), "B": service_task("b", json!(null))});

    let mut harness = SagaHarness::new(Config::default(), |call| {
        if &*call.service.method == "a" {
            None
        } else {
            succeeds_with(json!(1))
        }
    });
    harness.define(&build_definition("m", json!(null), states));
    harness.start("m", json!({})).unwrap();

    // The saga stays in the engine until the call has an outcome.
    harness.assert_history("SU", &["A SU", "B SU"]);
    assert_eq!(harness.sagas.outstanding().count(), 1);
    let forget = Command::Forget { saga: "s".into() };
    assert_eq!(harness.apply(forget), Err(Refused::Running("s".into())));

    let a = harness.unanswered[0];
    harness.deliver_outcome(a, succeeds_with(json!(1)).unwrap());
    assert_eq!((harness.ended.len(), harness.sagas.len()), (1, 0));
    assert_eq!(harness.ended[0].saga.vars.get("r"), None);
}

#[test]
fn update_without_a_compensation_stops_compensation() {
    let states = json!({
        "A": service_task("a", json!({"IsForUpdate": true, "Next": "B"})), "B": service_task("b", json!({"Catch": [{"Exceptions": ["java.lang.Exception"], "Next": "C"}]})),
        "C": {"Type": "CompensationTrigger"},
    });

    let harness = run_saga(states, json!({}), |call| {
        if &*call.service.method == "b" {
            fails_with("E")
        } else {
            succeeds_with(json!(1))
        }
    });

    harness.assert_history("UN", &["A SU", "B FA"]);
    assert_eq!(
        harness.saga().exception.as_ref().unwrap().code,
        Some(Code::CompensationNotFound)
    );
}

#[test]
fn missing_compensation_state_leaves_the_compensation_unknown() {
    let states = json!({"A": service_task("a", json!({"CompensateState": "Nowhere"}))});
    let mut harness = run_saga(states, json!({}), echo_method_name);
    harness.compensate(json!({})).unwrap();
    harness.assert_history("SU/UN", &["A SU"]);
}

#[test]
fn persist_mode_update_overwrites_retried_records() {
    let both = json!({"IsRetryPersistModeUpdate": true, "IsCompensatePersistModeUpdate": true});
    let count = Rc::new(Cell::new(0));
    let counter = Rc::clone(&count);

    let mut harness = SagaHarness::with_definition(&two_step_definition(both), move |call| {
        counter.set(counter.get() + 1);
        match &*call.service.method {
            "b" if counter.get() < 5 => fails_with("E"),
            "undoA" if counter.get() < 9 => fails_with("E"),
            method => succeeds_with(json!(method)),
        }
    });

    harness.start("two", json!({})).unwrap();
    for _ in 0..3 {
        let _ = harness.forward(json!({}));
    }
    harness.assert_history("SU", &["A SU", "B SU"]);

    for _ in 0..4 {
        harness.compensate(json!({})).unwrap();
    }
    harness.assert_history("SU/SU", &["A SU/SU", "B SU/SU", "UndoB SU", "UndoA SU"]);
}

#[test]
fn script_task_runs_without_a_participant_call() {
    let states = json!({
        "A": {"Type": "ScriptTask", "ScriptContent": "if (x > 3) { throw new IllegalStateException('large') }; return 'x' + x", "Input": [{"x": "$.[x]"}], "Output": {"y": "$.#root"}, "Next": "B", "Catch": [{"Exceptions": ["java.lang.RuntimeException"], "Next": "C"}]},
        "B": service_task("b", json!({"Input": ["$.[y]"]})), "C": {"Type": "Fail"},
    });

    let harness = run_saga(states.clone(), json!({"x": 1}), echo_method_name);
    assert_eq!(harness.calls, ["0 b [\"x1\"]"]);

    let harness = run_saga(states.clone(), json!({"x": 4}), echo_method_name);
    harness.assert_history("FA", &[]);
    assert_eq!(
        &*harness.saga().exception.as_ref().unwrap().class,
        "java.lang.IllegalStateException"
    );

    let harness = run_saga(states, json!({}), echo_method_name);
    assert_eq!(harness.calls, ["0 b [\"xnull\"]"]);
}

#[test]
fn endless_cycle_stops_at_the_step_or_history_limit() {
    let states = json!({
        "A": {"Type": "ScriptTask", "ScriptContent": "1", "Next": "B"},
        "B": {"Type": "Choice", "Choices": [{"Expression": "[never] == 1", "Next": "C"}], "Default": "A"}, "C": {"Type": "Succeed"},
    });
    let harness = run_saga(states, json!({}), echo_method_name);
    assert_eq!(
        harness.saga().exception.as_ref().unwrap().code,
        Some(Code::TooLarge)
    );

    let states = json!({
        "A": service_task("a", json!({"Next": "B"})),
        "B": {"Type": "Choice", "Choices": [{"Expression": "[never] == 1", "Next": "C"}], "Default": "A"}, "C": {"Type": "Succeed"},
    });
    let harness = run_saga(states, json!({}), echo_method_name);
    assert_eq!(
        (harness.saga().records.len(), harness.saga().is_running),
        (10_000, false)
    );
}

#[test]
fn exceeding_a_limit_is_rejected_with_a_specific_error() {
    let config = Config {
        sagas_max: 2,
        value_bytes_max: 100,
        machines_max: 1,
        ..config_retaining_ended()
    };

    let big = "x".repeat(200);
    let result = big.clone();
    let mut harness = SagaHarness::new(config, move |_| succeeds_with(json!(result)));
    harness.define(&two_step_definition(json!(null)));

    let second_definition = Command::Define {
        tenant: TENANT.into(),
        text: build_definition("other", json!(null), json!({"A": {"Type": "Succeed"}})).to_string(),
    };
    assert_eq!(
        harness.apply(second_definition),
        Err(Refused::TooMuch("saga definitions", 1))
    );
    assert_eq!(
        harness.start("two", json!({"x": big})),
        Err(Refused::TooMuch("size of the parameters in bytes", 100))
    );
    assert_eq!(
        harness.start("none", json!({})),
        Err(Refused::NoSuchMachine("none".into()))
    );

    harness.start("two", json!({})).unwrap();
    // A call with an oversized result was still executed.
    harness.assert_history("UN", &["A UN"]);
    assert_eq!(
        harness.start("two", json!({})),
        Err(Refused::SagaExists("s".into()))
    );

    // Ended sagas are retained, so they count against the limit until they are forgotten.
    harness.start_as("t", "two", json!({})).unwrap();
    assert_eq!(
        harness.start_as("u", "two", json!({})),
        Err(Refused::TooMuch("live sagas", 2))
    );

    let forget = |saga: &str| Command::Forget { saga: saga.into() };
    assert_eq!(
        harness.apply(forget("u")),
        Err(Refused::NoSuchSaga("u".into()))
    );
    harness.apply(forget("t")).unwrap();
    harness.start_as("u", "two", json!({})).unwrap();

    assert!(matches!(
        harness.apply(Command::Define {
            tenant: TENANT.into(),
            text: "{".into()
        }),
        Err(Refused::Machine(_))
    ));
}

#[test]
fn value_nesting_and_variable_count_are_limited() {
    let states = json!({
        "A": service_task("a", json!({"Input": [{"p": "$.[p]"}], "Output": {"p": "$.#root"}, "Next": "B"})),
        "B": {"Type": "Choice", "Choices": [{"Expression": "[never] == 1", "Next": "C"}], "Default": "A"}, "C": {"Type": "Succeed"},
    });

    let deep = run_saga(states, json!({"p": 1}), |call| {
        succeeds_with(Value::clone(&call.args[0]))
    });
    assert_eq!(
        deep.saga().exception.as_ref().unwrap().code,
        Some(Code::TooLarge)
    );
    assert!(deep.saga().records.len() < 110);

    let many: serde_json::Map<String, Value> = (0..1_001)
        .map(|number| (number.to_string(), json!(1)))
        .collect();
    let mut harness =
        SagaHarness::with_definition(&two_step_definition(json!(null)), echo_method_name);
    assert_eq!(
        harness.start("two", many.into()),
        Err(Refused::TooMuch("variables", 1_000))
    );
}

#[test]
fn business_keys_are_unique_among_live_and_remembered_sagas() {
    let names = Rc::new(RefCell::new(Vec::new()));
    let mut harness = SagaHarness::new(Config::default(), |_| None);
    harness.define(&build_definition("m", json!(null), json!({"A": service_task("a", json!({"Input": ["$.[_business_key_]", {"n": "$Sequence.BUSINESS_KEY|SIMPLE"}]}))})));

    let start = |id: &str| Command::Start {
        id: id.into(),
        machine: "m".into(),
        tenant: TENANT.into(),
        business_key: Some("order 1".into()),
        params: Vars::default(),
    };

    harness.apply(start("s")).unwrap();
    names.borrow_mut().push(harness.calls[0].clone());
    assert_eq!(*names.borrow(), [r#"0 a ["order 1",{"n":"s-0"}]"#]);

    assert_eq!(
        harness.apply(start("t")),
        Err(Refused::BusinessKeyInUse("order 1".into()))
    );
    assert_eq!(
        harness.saga().vars.get("A_business_key_"),
        Some(&json!("s-0"))
    );

    let call = harness.unanswered[0];
    harness.deliver_outcome(call, succeeds_with(json!(1)).unwrap());
    harness.advance_to(7 * 86_400_000);
    harness.apply(start("t")).unwrap();
}

/// A log keeps the old semantics while it has members of older releases. After the version is
/// raised, the new semantics also apply to live sagas.
#[test]
fn new_semantics_apply_only_after_the_log_version_is_raised() {
    let choice = r#"{"Name": "m", "StartState": "A", "States": {
        "A": {"Type": "Choice", "Choices": [{"Expression": "[order].amount > 100", "Next": "B"}], "Default": "C"},
        "B": {"Type": "Succeed"}, "C": {"Type": "Fail"}}}"#;
    let mut harness = SagaHarness::new(config_retaining_ended(), |_| None);
    let define = |text: &str| Command::Define {
        tenant: TENANT.into(),
        text: text.into(),
    };

    harness.sagas.in_version(1);
    let commented = choice.replace("{\"Name\"", "{/* larger */ \"Name\"");
    assert!(harness.apply(define(&commented)).is_err());
    harness.apply(define(choice)).unwrap();

    let params = json!({"order": {"amount": {"$decimal": "199.90"}}});
    harness.start_as("old", "m", params.clone()).unwrap();
    assert_eq!(harness.sagas.get("old").unwrap().status, Status::Failed);
    let snapshot = serde_json::to_string(&harness.sagas.snapshot()).unwrap();
    assert!(
        !snapshot.contains("\"version\":2"),
        "an older release reads it"
    );

    harness.sagas.in_version(2);
    harness.start_as("new", "m", params).unwrap();
    assert_eq!(harness.sagas.get("new").unwrap().status, Status::Succeeded);
    harness.apply(define(&commented)).unwrap();
    let snapshot = serde_json::to_string(&harness.sagas.snapshot()).unwrap();
    let restored = Sagas::restore(serde_json::from_str(&snapshot).unwrap()).unwrap();
    assert_eq!(restored.snapshot(), harness.sagas.snapshot());
}

#[test]
fn the_list_of_definitions_continues_after_any_entry() {
    let definitions = [("", "b"), ("x", "a"), ("x", "c"), ("y", "a")];
    let mut sagas = Sagas::new(Config::default());

    for (tenant, name) in definitions {
        let text = json!({"Name": name, "StartState": "s", "States": {"s": {"Type": "Succeed"}}});
        let define = Command::Define {
            tenant: tenant.into(),
            text: text.to_string(),
        };
        sagas.apply(0, define, &mut Vec::new()).unwrap();
    }

    for listed in 0..=definitions.len() {
        let rest = sagas.latest_machines(definitions[..listed].last().copied());
        let rest: Vec<_> = rest
            .map(|(tenant, machine)| (&**tenant, &*machine.name))
            .collect();
        assert_eq!(rest, definitions[listed..]);
    }
}
