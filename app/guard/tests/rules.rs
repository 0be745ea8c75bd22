//! Tests of shadow rules, rule explanations and rule files.

use std::time::Duration;

use diwan_app_guard::{Call, Decision, Entry, Guard, Resource, Rules, Value, now_ns};
use diwan_testkit::eventually;

const NS_PER_MS: u64 = 1_000_000;
const NOW_NS: u64 = 1_700_000_000_000 * NS_PER_MS;

fn guard_with_rules(rules: &str) -> Guard {
    let guard = Guard::default();
    guard.set_rules(Rules::parse(rules).unwrap());
    guard
}

fn call_passes(resource: &Resource, call: &Call<'_>, now_ns: u64) -> bool {
    let mut entry = Entry::default();
    let decision = resource.check(call, &mut entry, now_ns);
    if decision == Decision::Pass {
        resource.end(call, &entry, now_ns, false);
    }
    decision == Decision::Pass
}

fn call_from<'a>(caller: &'a str) -> Call<'a> {
    Call {
        caller,
        ..Call::default()
    }
}

#[test]
fn shadow_rules_count_calls_without_blocking() {
    for (kind, rule) in [
        (
            "authority",
            r#""resource": "r", "limitApp": "a", "strategy": 1"#,
        ),
        ("system", r#""qps": 0"#),
        ("flow", r#""resource": "r", "count": 0"#),
        ("param", r#""resource": "r", "count": 0, "paramIdx": 0"#),
    ] {
        let rules = |extra_fields| format!(r#"{{"{kind}": [{{{rule}{extra_fields}}}]}}"#);
        let arguments = [Value::from(7)];
        let call = Call {
            arguments: &arguments,
            ..call_from("a")
        };

        assert!(
            !call_passes(&guard_with_rules(&rules("")).resource("r"), &call, NOW_NS),
            "{kind}"
        );

        let shadow_guard = guard_with_rules(&rules(r#", "shadow": true"#));
        let resource = shadow_guard.resource("r");
        assert!(
            (0..3).all(|_| call_passes(&resource, &call, NOW_NS)),
            "{kind}"
        );
        assert_eq!(shadow_guard.report()[0].shadowed, 3, "{kind}");
    }
}

#[test]
fn explain_names_the_blocking_rule_and_caller() {
    // Makes one call that passes, and returns the explanation of what would block the next.
    let explain_after_call = |rules: &str, call: &Call<'_>| {
        let guard = guard_with_rules(rules);
        let resource = guard.resource("r");
        assert!(call_passes(&resource, call, NOW_NS), "{rules}");
        resource.explain(NOW_NS).unwrap_or_default()
    };

    let arguments = [Value::from("x")];
    let call_with_argument = Call {
        arguments: &arguments,
        ..Call::default()
    };

    // An empty text means that no rule blocks.
    for (rules, call, expected) in [
        (
            r#"{"flow": [{"resource": "r", "count": 5}]}"#,
            call_from(""),
            "",
        ),
        (
            r#"{"flow": [{"resource": "r", "count": 1}]}"#,
            call_from(""),
            "flow rule 0: at most 1",
        ),
        (
            r#"{"flow": [{"resource": "r", "count": 1, "limitApp": "a"}]}"#,
            call_from("a"),
            "calls from a: flow rule 0",
        ),
        (
            r#"{"flow": [{"resource": "r", "count": 0, "strategy": 1, "refResource": "r"}, {"resource": "other", "count": 9}]}"#,
            Call {
                count: 0,
                ..call_from("")
            },
            "flow rule 0: at most 0",
        ),
        (
            r#"{"authority": [{"resource": "r", "limitApp": "b", "strategy": 1}]}"#,
            call_from("a"),
            "calls from b: authority rule",
        ),
        (
            r#"{"authority": [{"resource": "r", "limitApp": "a,b"}]}"#,
            call_from("a"),
            "only a, b",
        ),
        (
            r#"{"param": [{"resource": "r", "count": 1, "paramIdx": 0}]}"#,
            call_with_argument,
            r#"calls with "x""#,
        ),
        (r#"{"system": [{"qps": 1}]}"#, call_from(""), "limit of Qps"),
    ] {
        let explanation = explain_after_call(rules, &call);
        assert!(
            explanation.contains(expected) && explanation.is_empty() == expected.is_empty(),
            "{rules}: {explanation}"
        );
    }
}

#[test]
fn watched_file_reloads_rules_and_starts_cpu_monitoring() {
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("rules.json");
    std::fs::write(&file, r#"{"flow": [{"resource": "r", "count": 0}]}"#).unwrap();

    let guard = Guard::default();
    guard.watch_file(&file).unwrap();
    let resource = guard.resource("r");
    let is_passing = || call_passes(&resource, &Call::default(), now_ns());
    assert!(!is_passing());

    std::fs::write(&file, r#"{"flow": []}"#).unwrap();
    eventually("the changed file to apply", is_passing);

    std::fs::write(&file, "{").unwrap();
    std::thread::sleep(Duration::from_millis(1_500));
    assert!(call_passes(&resource, &Call::default(), now_ns()));

    // This test's own CPU usage is enough to exceed the limit.
    std::fs::write(&file, r#"{"system": [{"highestCpuUsage": 0}]}"#).unwrap();
    if cfg!(target_os = "linux") {
        eventually("the CPU limit to block calls", || !is_passing());
        guard.set_host_usage(0.0, 0.0);
        eventually("the reported CPU usage to apply", is_passing);
    }
}

#[test]
fn rules_per_resource_are_limited() {
    let rules: Vec<String> = (0..1_500)
        .map(|count| format!(r#"{{"resource": "r", "count": {count}}}"#))
        .collect();
    let (parsed, skipped) =
        Rules::parse_lenient(&format!(r#"{{"flow": [{}]}}"#, rules.join(","))).unwrap();
    assert_eq!((parsed.count(), skipped.len()), (1_000, 500));
    assert_eq!(
        skipped[0].to_string(),
        "flow rule 1000, resource: the resource has more than 1000 rules"
    );
}
