//! Property tests: invariants that rules must uphold for random calls.

use diwan_app_guard::{Call, Decision, Entry, Guard, Rules};
use proptest::prelude::*;

const NS_PER_MS: u64 = 1_000_000;

/// Generates calls as (gap since the previous call, duration, failed), with times in milliseconds.
fn calls() -> impl Strategy<Value = Vec<(u64, u64, bool)>> {
    let gap = prop_oneof![8 => 0..20_u64, 1 => 0..2_000_u64];
    proptest::collection::vec((gap, 0..300_u64, any::<bool>()), 1..200)
}

fn guard_with_rules(rules: &str) -> Guard {
    let guard = Guard::default();
    guard.set_rules(Rules::parse(rules).unwrap());
    guard
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(3_500))]

    #[test]
    fn no_window_is_over_its_limit(calls in calls(), limit in 1..50_u64, start in 0..1_000_u64) {
        let guard = guard_with_rules(&format!(r#"{{"flow": [{{"resource": "r", "count": {limit}}}]}}"#));
        let resource = guard.resource("r");
        let mut now = 1_700_000_000_000 + start;
        let mut passed: Vec<u64> = Vec::new();
        for (gap, ..) in calls {
            now += gap;
            let mut entry = Entry::default();
            if resource.check(&Call::default(), &mut entry, now * NS_PER_MS) == Decision::Pass {
                resource.end(&Call::default(), &entry, now * NS_PER_MS, false);
                passed.push(now);
            }
            // Two buckets of half a second, aligned to the clock.
            let from = now / 500 * 500 - 500;
            let count = passed.iter().rev().take_while(|at| **at >= from).count() as u64;
            prop_assert!(count <= limit);
        }
    }

    #[test]
    fn no_call_waits_longer_than_the_queue_limit(calls in calls(), pace in 1..2_000_u64, queue in 1..1_000_u64) {
        let rule = format!(r#"{{"resource": "r", "count": {pace}, "controlBehavior": 2, "maxQueueingTimeMs": {queue}}}"#);
        let guard = guard_with_rules(&format!(r#"{{"flow": [{rule}]}}"#));
        let resource = guard.resource("r");
        let mut now = 1_700_000_000_000;
        let mut last = 0;
        for (gap, ..) in calls {
            now += gap;
            let begins = match resource.check(&Call::default(), &mut Entry::default(), now * NS_PER_MS) {
                Decision::Refused(_) => continue,
                Decision::Pass => now * NS_PER_MS,
                Decision::Wait(wait) => {
                    let wait = wait.as_nanos() as u64;
                    prop_assert!(wait <= queue * NS_PER_MS);
                    now * NS_PER_MS + wait
                }
            };
            // Allow 1 ms of slack, because some rates are paced in whole milliseconds.
            prop_assert!(last == 0 || begins + NS_PER_MS >= last + 1_000 * NS_PER_MS / pace);
            last = begins;
        }
    }

    #[test]
    fn half_open_breaker_allows_only_one_probe(calls in calls(), errors in 0..5_u64) {
        let rule = format!(r#"{{"resource": "r", "grade": 2, "count": {errors}, "timeWindow": 1, "minRequestAmount": 1}}"#);
        let guard = guard_with_rules(&format!(r#"{{"degrade": [{rule}]}}"#));
        let resource = guard.resource("r");
        let mut now = 1_700_000_000_000_u64;
        let mut running = Vec::new();
        for (gap, lasts, fails) in calls {
            now += gap;
            running.sort_unstable_by_key(|(ends, ..): &(u64, bool, Entry)| *ends);
            while running.first().is_some_and(|(ends, ..)| *ends <= now) {
                let (ends, fails, entry) = running.remove(0);
                resource.end(&Call::default(), &entry, ends * NS_PER_MS, fails);
            }
            let was_open = breaker_state(&guard) == "Open";
            let mut entry = Entry::default();
            let passed = resource.check(&Call::default(), &mut entry, now * NS_PER_MS) == Decision::Pass;
            if passed {
                running.push((now + lasts, fails, entry));
            }
            if was_open && passed {
                prop_assert_eq!(breaker_state(&guard), "HalfOpen");
                let second = resource.check(&Call::default(), &mut Entry::default(), now * NS_PER_MS);
                prop_assert!(matches!(second, Decision::Refused(_)));
            }
        }
    }
}

fn breaker_state(guard: &Guard) -> String {
    format!("{:?}", guard.report()[0].breakers[0])
}

#[test]
fn invalid_rules_are_reported_and_extreme_rules_still_work() {
    for (rules, expected_error) in [
        (
            r#"{"flow": [{"resource": "r", "count": -1}]}"#,
            "flow rule 0, count",
        ),
        (r#"{"flow": [{"count": 1}]}"#, "flow rule 0, resource"),
        (
            r#"{"flow": [{"resource": "r", "count": "NaN"}]}"#,
            "flow rule 0, count",
        ),
        (
            r#"{"flow": [{"resource": "r", "count": 1e999}]}"#,
            "number out of range",
        ),
        (
            r#"{"flow": [{"resource": "(", "count": 1, "regex": true}]}"#,
            "flow rule 0, resource",
        ),
        (
            r#"{"degrade": [{"resource": "r", "grade": 1, "count": 2, "timeWindow": 1}]}"#,
            "degrade rule 0, count",
        ),
        (
            r#"{"param": [{"resource": "r", "count": 1}]}"#,
            "param rule 0, paramIdx",
        ),
        (
            r#"{"system": [{"highestCpuUsage": 80}]}"#,
            "system rule 0, highestCpuUsage",
        ),
        (r#"{"fow": []}"#, "unknown rule kind"),
        ("[]", "rules must be a JSON object"),
    ] {
        let error = Rules::parse(rules).unwrap_err().to_string();
        assert!(error.contains(expected_error), "{rules}: {error}");
    }

    // A pattern that causes catastrophic backtracking in other regex engines.
    let rules = r#"{"flow": [{"resource": "(a+)+b", "count": 1, "regex": true}]}"#;
    guard_with_rules(rules).resource(&"a".repeat(2_000));

    // The last of 100,000 rules takes effect.
    let many_rules: Vec<String> = (0..100_000)
        .map(|number| format!(r#"{{"resource": "r{number}", "count": 1}}"#))
        .collect();
    let guard = guard_with_rules(&format!(r#"{{"flow": [{}]}}"#, many_rules.join(",")));
    let resource = guard.resource("r99999");
    let check_at =
        |ms: u64| resource.check(&Call::default(), &mut Entry::default(), ms * NS_PER_MS);
    assert_eq!(check_at(1_700_000_000_000), Decision::Pass);
    assert!(matches!(check_at(1_700_000_000_001), Decision::Refused(_)));

    // A clock jump of an hour in either direction must not block calls.
    assert_eq!(check_at(1_700_003_600_000), Decision::Pass);
    assert_eq!(check_at(1_700_000_000_000), Decision::Pass);
}

#[test]
fn a_million_distinct_argument_values_all_pass() {
    let guard = guard_with_rules(r#"{"param": [{"resource": "r", "paramIdx": 0, "count": 1}]}"#);
    let resource = guard.resource("r");
    for number in 0..1_000_000 {
        let arguments = [number.into()];
        let call = Call {
            arguments: &arguments,
            ..Call::default()
        };
        let mut entry = Entry::default();
        assert_eq!(resource.check(&call, &mut entry, NS_PER_MS), Decision::Pass);
    }
}
