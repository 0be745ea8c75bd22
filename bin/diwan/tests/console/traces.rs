//! Operations, dependencies, search conditions and details of traces.

use diwan_testkit::raw_http_request;
use serde_json::Value::Null;
use serde_json::json;

use super::{Fixture, field_values};

#[test]
fn traces_have_operations_dependencies_and_details() {
    let node = Fixture::start();
    let now_ms = diwan_core_clock::unix_ms();
    send_sample_traces(&node, now_ms);

    let expected = json!([{ "caller": "shop", "callee": "bank", "calls": 2, "errors": 1 }]);
    node.wait_for_json("/observe/v1/dependencies", |list| {
        list["dependencies"] == expected
    });
    assert_eq!(node.get("/observe/v1/dependencies?to_ms=1000")["total"], 0);
    assert_eq!(
        node.get_column("/observe/v1/operations?service=bank", "operations", "name"),
        json!(["bank.call"])
    );

    let bank = &node.get("/observe/v1/statistics?service=bank")["operations"][0];
    assert_eq!((&bank["calls"], &bank["errors"]), (&json!(2), &json!(1)));
    // Quantiles come from a histogram, so they may be up to a quarter too high.
    for (quantile, exact_us) in [("p50_us", 100_000), ("p99_us", 200_000)] {
        assert!(
            (exact_us..=exact_us * 5 / 4).contains(&bank[quantile].as_u64().unwrap()),
            "{bank}"
        );
    }
    assert_eq!(node.send("GET /observe/v1/statistics", &Null).0, 400);

    for (query, trace) in [
        ("max_duration=150ms".to_owned(), 1),
        (format!("from_ms={}", now_ms - 1_000), 1),
        (format!("to_ms={}", now_ms - 2_000), 2),
    ] {
        let traces = node.get(&format!("/observe/v1/traces?service=shop&{query}"));
        assert_eq!(
            field_values(&traces, "trace"),
            json!([format!("{trace:032x}")]),
            "{query}"
        );
    }
    node.assert_fails(
        "GET /observe/v1/traces?max_duration=long",
        Null,
        400,
        "invalid_query",
    );

    // Spans refer to their resource by index, and keep their events and links.
    let trace = node.get("/observe/v1/traces/1");
    assert_eq!(
        field_values(&trace["resources"], "service.name"),
        json!(["shop", "bank"])
    );
    assert_eq!(field_values(&trace["spans"], "resource"), json!([0, 1]));
    assert_eq!(
        field_values(&trace["spans"], "parent"),
        json!([null, "0000000000000001"])
    );
    assert_eq!(
        trace["spans"][1]["events"][0]["attributes"],
        json!({ "why": "busy" })
    );
    assert_eq!(trace["spans"][1]["links"][0]["span"], "0000000000000008");
    assert_eq!(
        node.get_column(&format!("/search?q={:032x}", 2), "hits", "kind"),
        json!(["trace"])
    );
}

/// Sends two traces in which `shop` calls `bank`. Trace 1 starts 1 s before `now_ms` and takes
/// 100 ms. Trace 2 starts 2 s before it, takes 200 ms, and fails in `bank`.
fn send_sample_traces(node: &Fixture, now_ms: u64) {
    let attribute =
        |key: &str, value: &str| json!([{ "key": key, "value": { "stringValue": value } }]);
    let spans = |service: &str, id: u64, parent: &str| {
        let span = |trace: u64| {
            json!({
                "traceId": format!("{trace:032x}"),
                "spanId": format!("{id:016x}"),
                "parentSpanId": parent,
                "name": format!("{service}.call"),
                "kind": 2,
                "startTimeUnixNano": ((now_ms - trace * 1_000) * 1_000_000).to_string(),
                "endTimeUnixNano": ((now_ms - trace * 900) * 1_000_000).to_string(),
                "status": { "code": if trace == 2 && id == 2 { 2 } else { 0 } },
                "events": [{ "name": "retry", "timeUnixNano": "1", "attributes": attribute("why", "busy") }],
                "links": [{ "traceId": format!("{:032x}", 9), "spanId": format!("{:016x}", 8) }],
            })
        };
        json!({ "resource": { "attributes": attribute("service.name", service) }, "scopeSpans": [{ "spans": [span(1), span(2)] }] })
    };

    let body =
        json!({ "resourceSpans": [spans("shop", 1, ""), spans("bank", 2, "0000000000000001")] });
    let headers = "Host: localhost\r\nContent-Type: application/json\r\n";
    assert_eq!(
        raw_http_request(
            &format!("{}:4318", node.host),
            "POST /v1/traces",
            headers,
            &body.to_string()
        )
        .unwrap()
        .0,
        200
    );
}
