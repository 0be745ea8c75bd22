//! Tests for each rule of `check`, and that it rejects Seata's definitions only for fundamental
//! errors.
#![allow(clippy::unwrap_used, reason = "a test")]

use std::path::Path;

use diwan_service_saga::check::{Finding, Rule, Severity, Source, check};
use diwan_service_saga::lang::load;
use serde_json::{Value, json};

use crate::harness::{build_definition, json_object, service_task};

fn check_definitions(machines: &[&Value], strict: bool) -> Vec<Finding> {
    let texts: Vec<String> = machines.iter().map(ToString::to_string).collect();
    let sources: Vec<Source<'_>> = texts
        .iter()
        .map(|text| Source {
            file: "m.json",
            text,
        })
        .collect();
    check(&sources, strict)
}

/// Returns the severity, rule, state and path of each finding.
fn finding_summaries(machine: &Value, strict: bool) -> Vec<String> {
    let summarize = |finding: &Finding| {
        let severity = if finding.severity == Severity::Error {
            "error"
        } else {
            "warning"
        };
        let location = finding.place.path.to_string();
        let state = location.strip_prefix("/States").unwrap_or(&location);
        let path = finding.path.join(" > ");
        format!("{severity} {} {state} {path}", finding.rule.name())
            .trim_end()
            .to_owned()
    };

    check_definitions(&[machine], strict)
        .iter()
        .map(summarize)
        .collect()
}

fn with_attributes(mut value: Value, attributes: Value) -> Value {
    value
        .as_object_mut()
        .unwrap()
        .extend(json_object(attributes));
    value
}

/// A debit state that `Refund` compensates.
fn debit_state(attributes: Value) -> Value {
    let money = json!({"effect": "debit", "account": "$.[from]", "amount": "$.[amount]"});
    let call = json!({"Input": ["$.[from]", "$.[amount]"], "CompensateState": "Refund", "Extensions": money, "Next": "B"});
    with_attributes(service_task("debit", call), attributes)
}

fn credit_state(attributes: Value) -> Value {
    let money = json!({"effect": "credit", "account": "$.[to]", "amount": "$.[amount]"});
    let call = json!({"Input": ["$.[to]", "$.[amount]"], "IsForUpdate": true, "Extensions": money});
    with_attributes(service_task("credit", call), attributes)
}

fn refund_state() -> Value {
    service_task("refund", json!({"Input": ["$.[from]", "$.[amount]"]}))
}

fn pivot_attributes() -> Value {
    json!({"RecoverStrategy": "Forward", "Extensions": {"recover": "Pivot"}})
}

fn transfer_definition(attributes: Value, states: Value) -> Value {
    let mut merged = json_object(
        json!({"A": debit_state(json!({})), "B": credit_state(json!({})), "Refund": refund_state()}),
    );
    merged.extend(json_object(states));
    merged.retain(|_, state| !state.is_null());
    build_definition("transfer", attributes, Value::Object(merged))
}

#[test]
fn a_transfer_with_a_pivot_is_accepted() {
    assert_eq!(
        finding_summaries(&transfer_definition(pivot_attributes(), json!({})), true),
        [""; 0]
    );
}

#[test]
fn a_refund_that_may_have_undone_nothing_is_reported() {
    let not_found = "$Exception{org.springframework.web.client.HttpClientErrorException$NotFound}";
    let lenient = with_attributes(
        refund_state(),
        json!({"Status": {not_found: "SU", "#root == true": "SU"}}),
    );
    let findings = finding_summaries(
        &transfer_definition(pivot_attributes(), json!({"Refund": lenient})),
        true,
    );
    assert_eq!(findings, ["error status /Refund"]);

    let boolean = debit_state(json!({"Status": {"#root == true": "SU", "#root == false": "FA"}}));
    let findings = finding_summaries(
        &transfer_definition(pivot_attributes(), json!({"A": boolean})),
        true,
    );
    assert!(
        findings.contains(&"warning doubtful /A".to_owned()),
        "{findings:?}"
    );
}

#[test]
fn each_rule_reports_the_path_that_violates_it() {
    let undo = json!({"Type": "CompensationTrigger", "Next": "Failed"});
    let failed = json!({"Type": "Fail"});
    let any = json!(["java.lang.Throwable"]);

    // Each case has a description, a flawed definition, and the prefixes of the expected findings:
    // severity, rule, state, and the path that leads to the violation.
    let cases = [
        (
            "without a pivot the time may be over when the credit is paid",
            transfer_definition(json!({}), json!({})),
            vec![
                "error credit-undone /B A > B is executed but does not respond > the saga times out",
            ],
        ),
        (
            "and a Catch may lead to compensation",
            transfer_definition(
                json!({"RecoverStrategy": "Forward"}),
                json!({
            "B": credit_state(json!({"CompensateState": "TakeBack", "Catch": [{"Exceptions": any, "Next": "Undo"}]})),
            "TakeBack": service_task("takeBack", json!({"Input": ["$.[to]", "$.[amount]"]})), "Undo": undo, "Failed": failed}),
            ),
            vec!["error credit-undone /B A > B is executed but does not respond > Undo"],
        ),
        (
            "the credit comes first",
            transfer_definition(
                pivot_attributes(),
                json!({"A": credit_state(json!({"Next": "B"})), "B": debit_state(json!({"Next": null}))}),
            ),
            vec!["error credit-first /A", "error credit-first /B A"],
        ),
        (
            "the saga continues after a rejected debit",
            transfer_definition(
                pivot_attributes(),
                json!({
            "A": debit_state(json!({"Status": {"#root == true": "SU", "#root == false": "FA", "$Exception{java.lang.Throwable}": "UN"}}))}),
            ),
            vec!["error credit-first /B A returns false"],
        ),
        (
            "a failure ends the saga, and the debit stays",
            transfer_definition(
                pivot_attributes(),
                json!({
            "B": credit_state(json!({"Catch": [{"Exceptions": any, "Next": "Failed"}]})), "Failed": failed}),
            ),
            vec!["error debit-lost /A A > B is unreachable > Failed"],
        ),
        (
            "the debit cannot be undone",
            transfer_definition(
                pivot_attributes(),
                json!({"A": debit_state(json!({"CompensateState": null, "IsForUpdate": true})), "Refund": null}),
            ),
            vec!["error uncompensated /A A > the saga times out and is compensated"],
        ),
        (
            "two credits, or one of them",
            transfer_definition(
                pivot_attributes(),
                json!({
            "B": {"Type": "Choice", "Choices": [{"Expression": "[fee] > 0", "Next": "Fee"}], "Default": "C"},
            "Fee": credit_state(json!({"Next": "C"})), "C": credit_state(json!({}))}),
            ),
            vec!["error unbalanced /C A > B chooses C > C"],
        ),
        (
            "no answer is no failure",
            transfer_definition(
                pivot_attributes(),
                json!({"B": credit_state(json!({"Status": {"#root == true": "SU", "$Exception{java.lang.Throwable}": "FA"}}))}),
            ),
            vec![
                "error unbalanced /B A > B is executed but does not respond",
                "error status /B",
            ],
        ),
        (
            "a retry without bound",
            transfer_definition(
                pivot_attributes(),
                json!({"A": debit_state(json!({"Retry": [{"MaxAttempts": 1000}]}))}),
            ),
            vec!["error retry /A"],
        ),
        (
            "a compensation of another account",
            transfer_definition(
                pivot_attributes(),
                json!({
            "Refund": with_attributes(refund_state(), json!({"Extensions": {"effect": "credit", "account": "$.[to]", "amount": "$.[amount]"}}))}),
            ),
            vec!["error call /A"],
        ),
        (
            "an asynchronous debit",
            transfer_definition(
                pivot_attributes(),
                json!({"A": debit_state(json!({"IsAsync": true}))}),
            ),
            vec![
                "error call /A",
                "error credit-first /B A is called asynchronously",
            ],
        ),
        (
            "a misspelt key",
            transfer_definition(
                pivot_attributes(),
                json!({"B": credit_state(json!({"Catches": []}))}),
            ),
            vec!["error unknown-key /B/Catches"],
        ),
        (
            "a state that nothing leads to",
            transfer_definition(pivot_attributes(), json!({"C": {"Type": "Succeed"}})),
            vec!["warning unreachable /C"],
        ),
        (
            "work that nothing leads to",
            transfer_definition(
                pivot_attributes(),
                json!({"C": {"Type": "ServiceTask", "ServiceName": "s", "ServiceMethod": "m"}}),
            ),
            vec!["error unreachable /C"],
        ),
        (
            "it is done, but does not know it",
            transfer_definition(
                json!({"RecoverStrategy": "Forward"}),
                json!({
            "B": credit_state(json!({"Catch": [{"Exceptions": any, "Next": "B"}], "Next": "C"})), "C": {"Type": "Succeed"}}),
            ),
            vec!["error stuck /A A > B rejects the call"],
        ),
    ];

    assert_findings(cases);
}

/// Checks that each definition has a finding for each of the expected prefixes, and reports all
/// cases that do not.
fn assert_findings<'a>(cases: impl IntoIterator<Item = (&'a str, Value, Vec<&'a str>)>) {
    let mut mismatches = Vec::new();
    for (description, machine, expected) in cases {
        let summaries = finding_summaries(&machine, false);
        let fits = summaries.len() >= expected.len()
            && expected
                .iter()
                .all(|prefix| summaries.iter().any(|summary| summary.starts_with(prefix)));
        if !fits {
            mismatches.push(format!(
                "{description}:\n    {}\n  not\n    {}",
                summaries.join("\n    "),
                expected.join("\n    ")
            ));
        }
    }

    assert!(mismatches.is_empty(), "{}", mismatches.join("\n"));
}

#[test]
fn definitions_without_money_get_warnings_unless_strict() {
    let states = json!({
        "A": service_task("a", json!({"IsForUpdate": true, "Catches": [], "Retry": [{"MaxAttempts": 1000}],
            "Status": {"#root == true": "SU", "$Exception{java.lang.Throwable}": "FA"}})),
    });
    let machine = build_definition("m", json!({}), states);

    let rules = |strict| {
        finding_summaries(&machine, strict)
            .into_iter()
            .map(|summaries| summaries.split(" >").next().unwrap().to_owned())
    };
    let expected = [
        "unknown-key /A/Catches",
        "retry /A",
        "status /A",
        "uncompensated /A A returns a result that matches no Status rule",
    ];

    assert_eq!(
        rules(false).collect::<Vec<_>>(),
        expected.map(|suffix| format!("warning {suffix}"))
    );
    assert_eq!(
        rules(true).collect::<Vec<_>>(),
        expected.map(|suffix| format!("error {suffix}"))
    );
}

#[test]
fn passes_of_a_cycle_are_compensated_with_the_last_variables() {
    let machine = build_definition(
        "m",
        json!({}),
        json!({
            "A": service_task("a", json!({"CompensateState": "Undo", "Next": "B"})),
            "B": {"Type": "Choice", "Choices": [{"Expression": "[more] == true", "Next": "A"}], "Default": "C"},
            "C": {"Type": "Succeed"}, "Undo": service_task("undo", json!({"Input": ["$.[number]"]})),
        }),
    );

    assert_eq!(
        finding_summaries(&machine, true),
        ["warning cycle-variables /A A > B > A"]
    );
}

#[test]
fn child_definitions_are_resolved_among_the_checked_files() {
    let start = |name: &str, child: &str| {
        build_definition(
            name,
            json!({}),
            json!({"A": {"Type": "SubStateMachine", "StateMachineName": child}}),
        )
    };
    let first = start("one", "other");
    let second = start("other", "one");

    let rules = |machines: &[&Value]| -> Vec<(Rule, Vec<String>)> {
        let findings = check_definitions(machines, false);
        findings
            .into_iter()
            .map(|finding| (finding.rule, finding.path))
            .collect()
    };
    let recursion = |names: [&str; 3]| (Rule::Recursion, names.map(str::to_owned).to_vec());

    assert_eq!(rules(&[&first]), [(Rule::Name, vec![])]);
    assert_eq!(
        rules(&[&first, &second]),
        [
            recursion(["one", "other", "one"]),
            recursion(["other", "one", "other"])
        ]
    );
}

/// Rules whose violation is an error in any definition.
const FUNDAMENTAL_RULES: &[Rule] = &[
    Rule::Load,
    Rule::Name,
    Rule::Unreachable,
    Rule::Endless,
    Rule::Recursion,
];

#[test]
#[ignore = "needs SEATA_SAGA_CONFORMANCE"]
fn seata_definitions_have_only_fundamental_errors() {
    assert_only_fundamental_errors(&crate::histories::conformance_directory());
}

#[test]
fn own_definitions_have_only_fundamental_errors() {
    let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/data/machines");
    assert_only_fundamental_errors(&directory);
}

/// Checks the definitions in a directory: only rules from `FUNDAMENTAL_RULES` may report an error.
fn assert_only_fundamental_errors(directory: &Path) {
    let files = std::fs::read_dir(directory)
        .unwrap()
        .map(|file| file.unwrap().path());
    let mut texts: Vec<(String, String)> = files
        .map(|file| {
            (
                file.display().to_string(),
                std::fs::read_to_string(file).unwrap(),
            )
        })
        .filter(|(_, text)| load(text).is_ok())
        .collect();
    texts.sort();

    let sources: Vec<Source<'_>> = texts
        .iter()
        .map(|(file, text)| Source { file, text })
        .collect();

    let findings = check(&sources, false);
    let errors = findings
        .iter()
        .filter(|finding| finding.severity == Severity::Error);
    for finding in errors {
        assert!(FUNDAMENTAL_RULES.contains(&finding.rule), "{finding}");
        println!("{finding}");
    }

    assert!(
        !texts.is_empty(),
        "no definitions in {}",
        directory.display()
    );
}

#[test]
fn a_definition_without_a_successful_path_is_an_error() {
    let step = |next: Value| {
        let catch = json!([{"Exceptions": ["java.lang.Throwable"], "Next": "Undo"}]);
        service_task("step", json!({"Next": next, "Catch": catch}))
    };
    let error = "error unreachable /A";
    let warning = "warning unreachable /Done";

    let cases = [
        (json!("A"), json!("Failed"), vec![error, warning]),
        (json!("Failed"), json!("Failed"), vec![error, warning]),
        // A saga that has been compensated has not succeeded, whichever state follows.
        (json!("A"), json!("Done"), vec![error]),
        (json!("A"), Value::Null, vec![error, warning]),
        (Value::Null, json!("Failed"), vec![warning]),
        (json!("Done"), json!("Failed"), vec![]),
    ];

    for (after_b, after_undo, expected) in cases {
        let states = json!({
            "A": step(json!("B")), "B": step(after_b),
            "Undo": {"Type": "CompensationTrigger", "Next": after_undo},
            "Failed": {"Type": "Fail"}, "Done": {"Type": "Succeed"},
        });
        let mut findings =
            finding_summaries(&build_definition("m", json!({}), states.clone()), false);
        findings.retain(|finding| finding == error || finding.contains("/Done"));
        assert_eq!(findings, expected, "{states}");
    }
}

#[test]
#[ignore = "slow test of a size limit"]
fn too_large_definition_stops_the_check_with_a_warning() {
    let mut states = serde_json::Map::new();
    for number in 0..4_000 {
        let next = format!("S{}", number + 1);
        states.insert(
            format!("S{number}"),
            service_task("x", json!({"CompensateState": "Undo", "Next": next})),
        );
    }

    states.insert("S4000".into(), json!({"Type": "Succeed"}));
    states.insert("Undo".into(), service_task("undo", json!({})));
    let machine = with_attributes(
        build_definition("m", json!({}), Value::Object(states)),
        json!({"StartState": "S0"}),
    );

    let findings = check_definitions(&[&machine], true);
    let rules: Vec<(Severity, Rule)> = findings
        .iter()
        .map(|finding| (finding.severity, finding.rule))
        .collect();
    assert_eq!(rules, [(Severity::Warning, Rule::TooLarge)]);
}
