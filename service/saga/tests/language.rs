//! Tests for loading valid and invalid definitions, and for the resulting errors and warnings.
#![allow(clippy::unwrap_used, reason = "a test")]

use diwan_service_saga::lang::{Fault, Recover, WarningKind, load, load_named};

fn definition_with_states(states: &str) -> String {
    format!(r#"{{"Name": "m", "Version": "1", "StartState": "A", "States": {{{states}}}}}"#)
}

fn load_fault(states: &str) -> (String, Fault) {
    let error = load(&definition_with_states(states)).unwrap_err();
    (error.place.path.to_string(), *error.what)
}

#[test]
fn reference_to_a_missing_state_is_reported_with_its_location() {
    let text = "{\"Name\": \"m\", \"StartState\": \"A\",\n \"States\": {\n  \"A\": {\"Type\": \"Succeed\",\n   \"Next\": \"B\"}}}";
    let error = load_named(Some("m.json"), text).unwrap_err();
    assert_eq!(
        error.to_string(),
        "m.json:4:12: /States/A/Next: state `B` does not exist"
    );

    // Seata does not validate compensation states, and one of its own definitions names a missing
    // one.
    let machine = load(&definition_with_states(
        r#""A": {"Type": "ServiceTask", "CompensateState": "C"}"#,
    ))
    .unwrap();
    let warnings: Vec<&WarningKind> = machine
        .warnings
        .iter()
        .map(|warning| &warning.what)
        .collect();
    assert!(
        warnings.contains(&&WarningKind::NoSuchState("C".into())),
        "{warnings:?}"
    );
}

/// Seata's default parser is fastjson. Reported lines and columns refer to the original file.
#[test]
fn definition_with_comments_is_parsed_as_by_fastjson() {
    let text = |next: &str| {
        format!(
            "{{\n  // who\n  Name: 'm', /* where */ \"StartState\": 'A',,\n  \"States\": {{ /* it's\n  two */ 'A': {{\"Type\": 'Choice', \"Choices\": [],\n    /* x */ 'Default': '{next}', }},\n    \"B\": {{\"Type\": \"Succeed\"}} }} }} // end"
        )
    };

    let machine = load(&text("B")).unwrap();
    assert_eq!((&*machine.name, machine.states.len()), ("m", 2));
    assert!(machine.warnings.is_empty(), "{:?}", machine.warnings);

    let error = load_named(Some("m.json"), &text("C")).unwrap_err();
    assert_eq!(
        error.to_string(),
        "m.json:6:24: /States/A/Default: state `C` does not exist"
    );

    for (text, message) in [
        (
            "{\n /* Name",
            "2:2: /: invalid JSON: unterminated comment at line 2 column 2",
        ),
        (
            "{'Name': // m\n :1}",
            "2:2: /: invalid JSON: expected value at line 2 column 2",
        ),
    ] {
        assert_eq!(load(text).unwrap_err().to_string(), message);
    }

    let large = format!("{{\"Name\": \"{}\"}}", "x".repeat(10 << 20));
    assert!(matches!(
        *load(&large).unwrap_err().what,
        Fault::TooLarge(_)
    ));
}

#[test]
fn cycle_without_an_exit_is_rejected() {
    let cycle =
        r#""A": {"Type": "ServiceTask", "Next": "B"}, "B": {"Type": "ServiceTask", "Next": "A""#;
    let (path, cause) = load_fault(&format!("{cycle}}}"));
    assert_eq!(
        (path.as_str(), cause),
        ("/States/A", Fault::Endless(vec!["A".into(), "B".into()]))
    );

    let exit = r#", "Catch": [{"Exceptions": ["E"], "Next": "C"}]}, "C": {"Type": "Fail"}"#;
    load(&definition_with_states(&format!("{cycle}{exit}"))).unwrap();

    assert!(matches!(
        load_fault(r#""A": {"Type": "ScriptTask", "ScriptContent": "1", "Next": "A"}"#).1,
        Fault::Endless(_)
    ));
}

#[test]
fn definition_that_starts_itself_is_rejected() {
    let (path, cause) = load_fault(r#""A": {"Type": "SubStateMachine", "StateMachineName": "m"}"#);
    assert_eq!(
        (path.as_str(), cause),
        ("/States/A/StateMachineName", Fault::Recursive)
    );
}

#[test]
fn unknown_key_warning_suggests_the_nearest_valid_key() {
    let text = definition_with_states(
        r#""A": {"Type": "ServiceTask", "ServiceName": "s", "ServiceMethod": "m", "Catches": [], "listener": "", "Retry": [{"MaxAttempt": 1, "MaxAttempts": 2}]}"#,
    );

    let machine = load(&text).unwrap();
    let warnings: Vec<String> = machine.warnings.iter().map(ToString::to_string).collect();
    assert_eq!(
        warnings,
        [
            "1:188: /States/A/Retry/0/MaxAttempt: unknown key `MaxAttempt` is ignored; did you mean `MaxAttempts`?",
            "1:143: /States/A/Catches: unknown key `Catches` is ignored; did you mean `Catch`?",
            "1:159: /States/A/listener: unknown key `listener` is ignored",
        ]
    );
}

#[test]
fn duplicate_key_causes_a_warning() {
    let text = definition_with_states(r#""A": {"Type": "Succeed"}, "A": {"Type": "Fail"}"#);
    let machine = load(&text).unwrap();
    assert_eq!(machine.warnings.len(), 1);
    assert_eq!(
        machine.warnings[0].what,
        WarningKind::DuplicateKey("A".into())
    );
}

#[test]
fn invalid_definitions_are_rejected_with_a_path_and_a_reason() {
    for (states, path, cause) in [
        (
            r#""A": {"Type": "Loop"}"#,
            "/States/A/Type",
            "state type `Loop` is not supported",
        ),
        (
            r#""A": {"Type": "Parallel"}"#,
            "/States/A",
            "`Branches` is missing",
        ),
        (r#""A": {"Next": "A"}"#, "/States/A", "`Type` is missing"),
        (
            r#""A": 1"#,
            "/States/A",
            "expected an object, found a number",
        ),
        (
            r##""A": {"Type": "ServiceTask", "Status": {"#root": "OK"}}"##,
            "/States/A/Status/#root",
            "`OK` is not a status (SU, FA, UN, SK or RU)",
        ),
        (
            r#""A": {"Type": "ServiceTask", "Input": ["$.[a"]}"#,
            "/States/A/Input/0",
            "invalid expression `$.[a`: at byte 2: expected `]`",
        ),
        (
            r#""A": {"Type": "ServiceTask", "Input": ["$.T(java.lang.Runtime)"]}"#,
            "/States/A/Input/0",
            "invalid expression `$.T(java.lang.Runtime)`: at byte 0: `T` is not supported: write a literal such as `1.50` or `'PAID'`",
        ),
        (
            r#""A": {"Type": "ScriptTask", "ScriptContent": "def x = 1"}"#,
            "/States/A/ScriptContent",
            "invalid script: at byte 0: `def` is not supported in scripts",
        ),
        (
            r#""A": {"Type": "ScriptTask", "ScriptType": "python", "ScriptContent": "1"}"#,
            "/States/A/ScriptType",
            "`scripts in python` is not supported by this engine yet",
        ),
        (
            r#""A": {"Type": "ServiceTask", "CompensateState": "B"}, "B": {"Type": "Succeed"}"#,
            "/States/A/CompensateState",
            "`B` is not a task, but a compensation state must be one",
        ),
    ] {
        let error = load(&definition_with_states(states)).unwrap_err();
        assert_eq!(
            (
                error.place.path.to_string().as_str(),
                error.what.to_string().as_str()
            ),
            (path, cause)
        );
    }

    // Invalid JSON has a position, and the size and the nesting of a definition are limited.
    let error = load("{\n \"Name\": }").unwrap_err();
    assert_eq!(error.place.line, Some((2, 10)));

    assert!(matches!(
        *load(&" ".repeat((1 << 20) + 1)).unwrap_err().what,
        Fault::TooLarge(_)
    ));
    let deep = "[".repeat(100_000);
    assert!(matches!(*load(&deep).unwrap_err().what, Fault::Json(_)));
}

#[test]
fn fork_branches_must_meet_at_a_single_join() {
    let fork = |rest: &str| {
        load_fault(&format!(
            r#""A": {{"Type": "Fork", "Branches": ["B", "C"]}}, {rest}"#
        ))
        .1
        .to_string()
    };
    let task = r#"{"Type": "ServiceTask", "Next": "#;

    assert_eq!(
        fork(&format!(
            r#""B": {task}"D"}}, "C": {task}"D"}}, "D": {{"Type": "Succeed"}}"#
        )),
        "invalid fork: no branch leads to a Join"
    );
    assert_eq!(
        fork(&format!(
            r#""B": {task}"J"}}, "C": {task}"K"}}, "J": {{"Type": "Join"}}, "K": {{"Type": "Join"}}"#
        )),
        "invalid fork: the branches lead to more than one Join"
    );
    assert_eq!(
        fork(&format!(
            r#""B": {task}"D"}}, "C": {task}"D"}}, "D": {task}"J"}}, "J": {{"Type": "Join"}}"#
        )),
        "invalid fork: state `D` is in more than one branch"
    );
    assert_eq!(
        fork(&format!(
            r#""B": {task}"A"}}, "C": {task}"J"}}, "J": {{"Type": "Join"}}"#
        )),
        "invalid fork: the fork contains itself or is nested too deeply"
    );
    assert_eq!(
        load_fault(r#""A": {"Type": "Fork"}"#).1.to_string(),
        "`Branches` is missing"
    );
}

#[test]
fn pivot_recovery_is_accepted_in_both_spellings() {
    let load_with = |attributes: &str| {
        load(&format!(
            r#"{{"Name": "m", "StartState": "A", {attributes}, "States": {{"A": {{"Type": "Succeed"}}}}}}"#
        ))
    };

    let portable =
        load_with(r#""RecoverStrategy": "Forward", "Extensions": {"recover": "Pivot"}"#).unwrap();
    assert_eq!(
        (portable.recover, portable.warnings.len()),
        (Some(Recover::Pivot), 0)
    );

    let bare = load_with(r#""RecoverStrategy": "Pivot""#).unwrap();
    assert_eq!(bare.recover, Some(Recover::Pivot));
    assert!(matches!(bare.warnings[0].what, WarningKind::NotSeata(_)));

    assert!(load_with(r#""RecoverStrategy": "Backward""#).is_err());
}
