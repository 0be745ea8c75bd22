//! Tests for the Rust builder of definitions and for their diagrams.
#![allow(clippy::unwrap_used, reason = "a test")]

use diwan_service_saga::build::{Machine, Recover, Status, Task};
use diwan_service_saga::check::{Rule, Source, check};
use diwan_service_saga::draw;
use diwan_service_saga::lang::{Money, StateKind, StatusWhen, Work, load};
use serde_json::{Value, json};

const ANY: &[&str] = &["java.lang.Throwable"];

/// Builds a definition that uses every builder feature.
fn build_transfer(check_task: Task) -> Value {
    let mut machine = Machine::new("transfer", "2")
        .comment("A & B")
        .recover(Recover::Pivot);

    // A state can refer only to existing ones, so the definition is built from its end.
    let succeed = machine.succeed("Succeed");
    let failed = machine.fail("Failed", "NOT_ENOUGH", "there is <too little>");
    let undo = machine.compensate("Undo", &failed);
    let refund = machine.task(
        "Refund",
        Task::call("bank", "refund").input(json!(["$.[part]", 10])),
    );

    let net = Task::call("bank", "credit")
        .input("$.[to]")
        .changes()
        .credits("$.[to]", "$.[net]");
    let fee = Task::call("bank", "credit")
        .input("$.[bank]")
        .changes()
        .credits("$.[bank]", "$.[fee]");
    let join = machine.join("Join", &succeed);
    let net = machine.task("Net", net.next(&join));
    let fee = machine.task("Fee", fee.next(&join));
    let pay = machine.fork("Pay", &[&net, &fee], 2);

    // The check is repeated while its result is `wait`.
    let check_state = machine.again("Ask", |machine, check_state| {
        let may = machine.choice(
            "May",
            &[("[may] == 'wait'", check_state), ("[may] == 'yes'", &pay)],
            &undo,
        );
        check_task.catch(ANY, &undo).next(&may)
    });
    let script = machine.task(
        "Script",
        Task::script("if (a > 1) { return a }").next(&check_state),
    );

    let debit = Task::call("bank", "debit")
        .input(json!(["$.[part]", 10]))
        .status("#root == true", Status::Succeeded)
        .status("$Exception{java.lang.Throwable}", Status::Unknown)
        .retry(&[], 2, 1.0, 1.5)
        .for_each("$.[parts]", "part", 3)
        .undone_by(&refund)
        .debits("$.[part]", "10")
        .catch(ANY, &undo)
        .next(&script);

    let debit = machine.task("Debit", debit);
    machine.start(&debit)
}

#[test]
fn built_definition_loads_with_all_its_attributes() {
    let json = build_transfer(
        Task::machine("asks")
            .input(json!({"of": "$.[from]"}))
            .output("may", "$.#root[may]"),
    );

    let machine = load(&json.to_string()).unwrap();
    assert_eq!(machine.warnings, []);
    assert_eq!(machine.recover, Some(Recover::Pivot));
    assert_eq!((&*machine.name, &*machine.version), ("transfer", "2"));

    let state = |name: &str| machine.state(machine.by_name[name]);
    assert_eq!(&*machine.state(machine.start).name, "Debit");
    let debit = state("Debit");
    assert_eq!(
        (debit.money, state("Net").money),
        (Some(Money::Debit), Some(Money::Credit))
    );

    let task = debit.task().unwrap();
    assert_eq!(task.compensate, Some(machine.by_name["Refund"]));
    assert_eq!(
        (task.retry[0].attempts_max, task.catch[0].next),
        (2, Some(machine.by_name["Undo"]))
    );
    assert_eq!(task.repeat.as_ref().unwrap().parallel, 3);

    // Status rules keep the order in which they were added.
    assert!(matches!(task.status[0].when, StatusWhen::Expr(_)));
    assert_eq!(task.status[1].status, Status::Unknown);
    assert!(
        matches!(&state("Ask").task().unwrap().work, Work::SubMachine(name) if &**name == "asks")
    );

    let StateKind::Fork(fork) = &state("Pay").kind else {
        panic!()
    };
    assert_eq!(
        (fork.branches.len(), fork.join),
        (2, machine.by_name["Join"])
    );
}

#[test]
fn built_definition_passes_the_strict_check() {
    let ask = Task::call("bank", "ask")
        .input("$.[from]")
        .output("may", "$.#root");
    let text = build_transfer(ask).to_string();

    let source = Source {
        file: "m.json",
        text: &text,
    };
    let findings = check(&[source], true);
    let rules: Vec<Rule> = findings.iter().map(|finding| finding.rule).collect();
    // The repeated check is a cycle, but none of its states has a compensation.
    assert_eq!(rules, [], "{findings:?}");
}

#[test]
fn terminal_drawing_shows_states_and_transitions() {
    let machine = load(
        &build_transfer(
            Task::machine("asks")
                .input(json!({"of": "$.[from]"}))
                .output("may", "$.#root[may]"),
        )
        .to_string(),
    )
    .unwrap();

    let text = draw::text(&machine);
    let title =
        "transfer 2: recovery compensates before the first credit and retries forward after it";
    assert_eq!(text.lines().next(), Some(title));

    for line in [
        "[Debit]  debit 10 from $.[part], bank.debit, for each, up to 2 retries  ↶ Refund",
        "{Undo}  compensates ◄",
        "  ├ if [may] == 'wait' ─",
        "=Pay= ◄",
        "[[Ask]]  saga asks ◄",
    ] {
        assert!(
            text.lines().any(|drawn| drawn.starts_with(line)),
            "{line}\n{text}"
        );
    }

    // Each lane has a start and an end.
    let count = |symbols: &[char]| text.matches(symbols).count();
    assert_eq!(count(&['┐']), count(&['┘']));
}

#[test]
fn svg_drawing_is_self_contained_and_escapes_names() {
    let machine = load(
        &build_transfer(
            Task::machine("asks")
                .input(json!({"of": "$.[from]"}))
                .output("may", "$.#root[may]"),
        )
        .to_string(),
    )
    .unwrap();

    let svg = draw::svg(&machine);
    assert!(svg.starts_with("<svg xmlns=") && svg.ends_with("</svg>\n"));
    assert!(!svg.contains("href"), "it needs no other file");

    let unusual_names = r#"{"Name": "<a>&\"", "StartState": "<&>\u0000", "States": {"<&>\u0000": {"Type": "Succeed"}}}"#;
    let svg = draw::svg(&load(unusual_names).unwrap());
    assert!(
        svg.contains("&lt;&amp;&gt; ") && !svg.contains("<&"),
        "{svg}"
    );
}
