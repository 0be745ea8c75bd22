//! Compare-and-set, validation and replay of traffic rules, and the statistics of Rust processes.

use diwan_testkit::raw_http_request;
use serde_json::Value::Null;
use serde_json::{Value, json};

use super::{Fixture, field_values};

fn flow_rules(count: i32) -> Value {
    json!({ "flow": [{ "resource": "pay", "count": count }] })
}

#[test]
fn rules_are_checked_and_stored_only_at_the_expected_revision() {
    let node = Fixture::start();
    let put = |revision: &Value| {
        format!("PUT /quota/v1/rules/shop?strict=true&expected_revision={revision}")
    };
    // Revision 0 means that no rules exist yet, so it is accepted only once.
    let first_revision =
        node.send_ok(&put(&json!(0)), json!({ "local": flow_rules(1) }))["revision"].clone();
    node.assert_fails(
        &put(&json!(0)),
        json!({ "local": flow_rules(2) }),
        409,
        "edit_conflict",
    );

    // An invalid rule is reported with its kind, index and field.
    let error_details = node.assert_fails(
        &put(&first_revision),
        json!({ "local": flow_rules(-1) }),
        400,
        "invalid_rule",
    );
    assert_eq!(
        [
            &error_details["kind"],
            &error_details["index"],
            &error_details["field"]
        ],
        ["flow", "0", "count"]
    );

    // A successful update keeps the previous rules as history.
    node.send_ok(
        &put(&first_revision),
        json!({ "local": flow_rules(2), "flow": [] }),
    );
    let rules = node.get("/quota/v1/rules/shop");
    assert_eq!(
        rules["earlier"],
        json!([[first_revision, { "local": [flow_rules(1)] }]])
    );
    assert!(
        rules["earlier_ms"][first_revision.to_string()].is_u64(),
        "{rules}"
    );

    // A missing field is an error, while a misspelt one is a warning.
    let check = node.send_ok(
        "POST /quota/v1/check",
        json!({ "flow": [{ "resource": "a", "cuont": 1 }, { "count": 1 }] }),
    );
    assert!(
        field_values(&check["errors"], "field")
            .as_array()
            .unwrap()
            .contains(&json!("resource")),
        "{check}"
    );
    assert_eq!(field_values(&check["warnings"], "index"), json!([0]));

    // Replaying five simultaneous calls against a limit of two blocks three of them.
    let replay = |rules: Value, call: Value| json!({ "resource": "pay", "rules": rules, "recordings": [{ "app": "shop", "calls": vec![call; 5] }] });
    let call = json!({ "at": 1_000, "resource": "pay" });
    assert_eq!(
        node.send_ok("POST /quota/v1/replay", replay(flow_rules(2), call.clone())),
        json!({ "calls": 5, "blocked": 3 })
    );
    node.assert_fails(
        "POST /quota/v1/replay",
        replay(flow_rules(-1), call),
        400,
        "invalid_rule",
    );
    node.assert_fails(
        "POST /quota/v1/replay",
        replay(flow_rules(2), json!({ "times": 1_000_000 })),
        400,
        "invalid_field",
    );
}

#[test]
fn reports_of_rust_processes_reach_the_metrics_store() {
    let node = Fixture::start();
    let query = |query: &str| format!("/metrics/v1/query?query={query}");
    node.get(&query("1"));

    // An application sends the same report twice.
    for _ in 0..2 {
        let resources = json!([
            { "resource": "pay", "pass": 7, "refused": 2, "p99_us": 1_500, "breakers": ["open"] },
            { "resource": "view", "pass": 1, "breakers": ["closed"] },
        ]);
        let report = json!({ "app": "shop", "process": 1, "resources": resources }).to_string();
        assert_eq!(
            raw_http_request(
                &format!("{}:8719", node.host),
                "POST /guard/report",
                "Host: localhost\r\n",
                &report
            )
            .unwrap()
            .0,
            200
        );
        // Two samples of a series need different times.
        std::thread::sleep(std::time::Duration::from_millis(5));
    }

    // The counters add up over both reports and all resources. The quantile is a gauge.
    for (name, value) in [
        ("passed_total", "16"),
        ("blocked_total", "4"),
        ("response_p99_seconds", "0.0015"),
    ] {
        node.wait_for_json(&query(&format!("sum(sentinel_{name})")), |result| {
            result["series"][0]["values"][0] == value
        });
    }

    // The resources can be filtered by the state of their breakers, and sorted and paged.
    for (query, expected) in [
        ("open=true", json!(["pay"])),
        ("resource=view", json!(["view"])),
        ("app=other", json!([])),
    ] {
        assert_eq!(
            field_values(&node.get(&format!("/quota/v1/guarded?{query}")), "resource"),
            expected,
            "{query}"
        );
    }

    for (query, expected) in [
        ("sort=pass", json!(["view", "pay"])),
        ("sort=-pass&limit=1", json!(["pay"])),
        ("sort=resource&offset=1", json!(["view"])),
        ("contains=PA&ignore_case=true", json!(["pay"])),
    ] {
        let path = format!("/quota/v1/resources?{query}");
        assert_eq!(
            node.get_column(&path, "resources", "resource"),
            expected,
            "{query}"
        );
    }

    node.assert_fails("GET /quota/v1/resources?sort=x", Null, 400, "invalid_field");
    node.assert_fails(
        &format!("GET {}", query("sum(")),
        Null,
        400,
        "invalid_query",
    );
}
