use std::time::Duration;

use axum::Router;
use axum::body::Body;
use axum::http::{Request, StatusCode};
use axum::response::Response;
use diwan_service_trace::api::TraceService;
use diwan_service_trace::store::{Retention, SpanStore};
use serde_json::{Value, json};
use tower::ServiceExt as _;

pub fn open_service() -> (TraceService, tempfile::TempDir) {
    let directory = tempfile::tempdir().unwrap();
    let retention = Retention {
        keep: Duration::from_secs(3_600),
        bytes_max: 1 << 30,
    };
    let store = SpanStore::open(directory.path().to_owned(), retention).unwrap();
    (TraceService::new(store), directory)
}

pub async fn send_request(
    router: &Router,
    method: &str,
    path: &str,
    body: impl Into<Body>,
) -> Response {
    let request = Request::builder()
        .method(method)
        .uri(path)
        .header("content-type", "application/json")
        .header("app", "shop")
        .body(body.into());
    router.clone().oneshot(request.unwrap()).await.unwrap()
}

pub async fn request_json(
    router: &Router,
    method: &str,
    path: &str,
    body: impl Into<Body>,
) -> (StatusCode, Value) {
    let response = send_request(router, method, path, body).await;
    let status = response.status();
    let body = axum::body::to_bytes(response.into_body(), 1 << 30)
        .await
        .unwrap();
    (status, serde_json::from_slice(&body).unwrap_or(Value::Null))
}

/// A Zipkin call with a shared span ID and the server's OTLP child span form one trace.
#[tokio::test]
async fn zipkin_and_otlp_spans_form_one_trace_in_all_query_apis() {
    let (observe, _directory) = open_service();
    // Zipkin: the client and the server report one call with the same span ID.
    let call = |service: &str, kind: &str, duration: u32| {
        json!({ "traceId": "00000000000000000000000000000abc", "id": "2", "kind": kind, "name": "pay",
        "timestamp": 1_700_000_000_000_000_u64, "duration": duration, "localEndpoint": { "serviceName": service } })
    };
    let spans = json!([call("shop", "CLIENT", 900), call("bank", "SERVER", 800)]);
    let (status, _) = request_json(
        &observe.zipkin_routes(),
        "POST",
        "/api/v2/spans",
        spans.to_string(),
    )
    .await;
    assert_eq!(status, StatusCode::ACCEPTED);

    // OTLP: a child span of the server, and a span without an ID, which is rejected.
    let span = |id: &str| {
        json!({ "traceId": "00000000000000000000000000000abc", "spanId": id, "parentSpanId": "0000000000000002", "name": "book",
        "kind": 1, "startTimeUnixNano": "1700000000000100000", "endTimeUnixNano": "1700000000000200000",
        "attributes": [{ "key": "amount", "value": { "intValue": "7" } }], "status": { "code": 2, "message": "no money" } })
    };
    let resource =
        json!({ "attributes": [{ "key": "service.name", "value": { "stringValue": "bank" } }] });
    let request = json!({ "resourceSpans": [{ "resource": resource, "scopeSpans": [{ "spans": [span("0000000000000003"), span("")] }] }] });
    let (status, response) = request_json(
        &observe.otlp_http_routes(),
        "POST",
        "/v1/traces",
        request.to_string(),
    )
    .await;
    assert_eq!(
        (status, &response["partialSuccess"]["rejectedSpans"]),
        (StatusCode::OK, &json!("1"))
    );

    // Jaeger's first API returns the three spans as a chain.
    let jaeger = observe.jaeger_routes();
    let get = async |path: &str| request_json(&jaeger, "GET", path, "").await;
    assert_eq!(
        get("/api/services").await.1["data"],
        json!(["bank", "shop"])
    );
    let operations = json!([{ "name": "book", "spanKind": "internal" }, { "name": "pay", "spanKind": "server" }]);
    assert_eq!(
        get("/api/operations?service=bank").await.1["data"],
        operations
    );

    let parameters = "service=bank&start=1600000000000000&tags=%7B%22error%22%3A%22true%22%2C%22amount%22%3A%227%22%7D&minDuration=50us";
    let (_, found) = get(&format!("/api/traces?{parameters}")).await;
    let trace = &found["data"][0];
    assert_eq!(trace["traceID"], "00000000000000000000000000000abc");
    let spans = trace["spans"].as_array().unwrap();
    let process = |span: &Value| {
        trace["processes"][span["processID"].as_str().unwrap()]["serviceName"].clone()
    };
    assert_eq!(
        spans.iter().map(process).collect::<Vec<_>>(),
        ["shop", "bank", "bank"]
    );
    for pair in spans.windows(2) {
        assert_eq!(pair[1]["references"][0]["spanID"], pair[0]["spanID"]);
    }
    assert_eq!(get("/api/traces/abc").await.1["data"], found["data"]);

    let (_, calls) = get("/api/dependencies?endTs=1700000001000&lookback=10000").await;
    assert_eq!(
        calls["data"],
        json!([{ "parent": "shop", "child": "bank", "callCount": 1 }])
    );

    // Jaeger's third API accepts both spellings of its parameters.
    let times = "query.start_time_min=2023-01-01T00:00:00Z&query.startTimeMax=2024-01-01T00:00:00Z";
    let (_, summaries) = get(&format!(
        "/api/v3/trace-summaries?{times}&query.serviceName=shop"
    ))
    .await;
    let summary = &summaries["summaries"][0];
    assert_eq!(
        (
            &summary["rootServiceName"],
            &summary["spanCount"],
            &summary["errorSpanCount"]
        ),
        (&json!("shop"), &json!(3), &json!(1))
    );
    // Search with a filter expression: {"op":"and","args":[{"call":..service eq
    // bank..},{"call":..amount gte 7..}]}
    let filter = |value: &str| {
        let compare = |op: &str, operand: Value, value: &str| json!({ "call": { "op": op, "args": [operand, { "scalar": { "value": value } }] } });
        let service = json!({ "field": { "name": "service", "level": "resource" } });
        let filter = json!({ "op": "and", "args": [compare("eq", service, "bank"),
            compare("gte", json!({ "attr": { "key": "amount" } }), value)] });
        let encoded = filter.to_string().into_bytes().into_iter();
        encoded
            .map(|byte| format!("%{byte:02x}"))
            .collect::<String>()
    };

    for (value, status) in [("7", 200), ("8", 404)] {
        let filter = filter(value);
        let found = get(&format!("/api/v3/traces?{times}&query.filter={filter}")).await;
        assert_eq!(found.0, status, "{found:?}");
        let conflicting =
            format!("/api/v3/traces?{times}&query.serviceName=a&query.filter={filter}");
        let (status, rejection) = get(&conflicting).await;
        let message = rejection["error"]["message"].as_str().unwrap();
        assert!(
            status == 400 && message.contains("cannot be combined"),
            "{message}"
        );
    }

    let (_, services) = get("/api/v3/services").await;
    assert_eq!(services["services"], json!(["bank", "shop"]));
    let (_, operations) = get("/api/v3/operations?service=shop").await;
    assert_eq!(operations["operations"][0]["name"], "pay");
    let (_, v3) = get("/api/v3/traces/abc").await;
    let request = diwan_wire_otlp::read_json(v3["result"].to_string().as_bytes()).unwrap();
    assert_eq!(request.resource_spans.len(), 3);

    // Invalid queries and malformed spans get the status that Jaeger or the protocol prescribes.
    for (path, status) in [
        ("/api/traces", 400),
        ("/api/traces?service=a&minDuration=5", 400),
        ("/api/traces?service=a&tags=no", 400),
        ("/api/traces/xyz", 400),
        ("/api/traces/77", 404),
        ("/api/v3/traces?query.serviceName=a", 400),
        ("/api/v3/traces/77", 404),
        ("/other", 404),
    ] {
        assert_eq!(get(path).await.0, status, "{path}");
    }

    let (status, response) = request_json(
        &observe.otlp_http_routes(),
        "POST",
        "/v1/traces",
        "{\"resourceSpans\":7}",
    )
    .await;
    assert_eq!(
        (status, &response["code"]),
        (StatusCode::BAD_REQUEST, &json!(3))
    );
    assert_eq!(
        request_json(&observe.zipkin_routes(), "POST", "/api/v2/spans", "[")
            .await
            .0,
        StatusCode::BAD_REQUEST
    );
}

/// Every API returns a very deep and wide trace in full.
#[tokio::test]
#[ignore = "slow test of a size limit"]
async fn every_api_returns_a_trace_of_100_000_spans() {
    const SPANS: u64 = 100_000;
    let (observe, _directory) = open_service();
    let store = observe.store();

    let numbered_span = |number: u64| diwan_wire_otlp::Span {
        trace_id: vec![7; 16].into(),
        span_id: number.to_be_bytes().to_vec().into(),
        // Each span has ten children.
        parent_span_id: match number {
            1 => Vec::new().into(),
            number => ((number + 8) / 10).to_be_bytes().to_vec().into(),
        },
        name: "step".into(),
        start_time_unix_nano: number,
        end_time_unix_nano: SPANS + number,
        ..diwan_wire_otlp::Span::default()
    };

    for first in (1..=SPANS).step_by(10_000) {
        let spans = (first..first + 10_000).map(numbered_span).collect();
        store
            .add(crate::store::spans_of_service("shop", spans))
            .await
            .unwrap();
    }

    let trace = "07".repeat(16);
    let jaeger = observe.jaeger_routes();
    let admin = observe.admin_routes();
    // The admin API also returns the name of the root span in the summary.
    for (router, path, names) in [
        (&jaeger, "/api/traces/", SPANS),
        (&jaeger, "/api/v3/traces/", SPANS),
        (&admin, "/observe/v1/traces/", SPANS + 1),
    ] {
        let response = send_request(router, "GET", &format!("{path}{trace}"), "").await;
        assert_eq!(response.status(), StatusCode::OK);
        let body = axum::body::to_bytes(response.into_body(), 1 << 30)
            .await
            .unwrap();
        // The response is large, so count the span names instead of parsing it.
        let text = std::str::from_utf8(&body).unwrap();
        assert_eq!(text.matches("\"step\"").count(), names as usize, "{path}");
    }
}

/// Metrics from the SOFALookout Java client appear in the Prometheus output.
#[tokio::test]
async fn lookout_metrics_are_exposed_in_prometheus_format() {
    let (observe, _directory) = open_service();
    let lookout = observe.lookout_routes();

    assert_eq!(
        request_json(&lookout, "GET", "/datas", "").await.0,
        StatusCode::OK
    );
    let report = r#"{"time":"2026-12-20T05:37:38+00:00","tags":{"app":"shop","_type_":"c"},"shop.orders":{"rate":27.0,"count":54}}"#;
    assert_eq!(
        request_json(&lookout, "POST", "/datas", report).await.0,
        StatusCode::OK
    );
    assert_eq!(
        request_json(&lookout, "POST", "/datas", "{").await.0,
        StatusCode::BAD_REQUEST
    );

    let unnamed = Request::post("/datas").body(Body::empty()).unwrap();
    let rejection = lookout.clone().oneshot(unnamed).await.unwrap();
    assert_eq!(
        (rejection.status(), &rejection.headers()["wait-minutes"]),
        (StatusCode::FORBIDDEN, &"5".parse().unwrap())
    );

    let exposition = send_request(&lookout, "GET", "/metrics", "")
        .await
        .into_body();
    let exposition = axum::body::to_bytes(exposition, 1 << 20).await.unwrap();
    let exposition = String::from_utf8(exposition.to_vec()).unwrap();
    assert!(
        exposition.contains("shop_orders_total{app=\"shop\"} 54\n"),
        "{exposition}"
    );
}

/// An application polls for kept traces and receives those in which a third-party library reported
/// a failure.
#[tokio::test]
async fn third_party_failure_is_kept_and_future_spans_are_not_listed_first() {
    let (observe, _directory) = open_service();
    let now_us = diwan_core_call::now_ns() / 1_000;

    let span = |trace: &str, at_us: u64, tags: Value| json!({ "traceId": trace, "id": "1", "kind": "SERVER", "timestamp": at_us, "tags": tags, "localEndpoint": { "serviceName": "shop" } });
    let spans = json!([
        span("a", now_us, json!({ "error": "no money" })),
        span("b", now_us - 1, json!({})),
        span("c", now_us + 86_400_000_000, json!({})),
    ]);

    request_json(
        &observe.zipkin_routes(),
        "POST",
        "/api/v2/spans",
        spans.to_string(),
    )
    .await;

    let failed = format!("{:0>32}", "a");
    let (_, response) =
        request_json(&observe.otlp_http_routes(), "POST", "/diwan/v1/kept", "{}").await;
    assert_eq!(response["kept"], json!([failed]));

    let (_, found) = request_json(
        &observe.admin_routes(),
        "GET",
        "/observe/v1/traces?limit=1&came=1m",
        "",
    )
    .await;
    assert_eq!(found[0]["trace"], failed);

    for (kind, count) in [("server", 2), ("client", 0)] {
        let path = format!("/api/traces?service=shop&limit=0&minDuration=0&tag=span.kind:{kind}");
        assert_eq!(
            request_json(&observe.jaeger_routes(), "GET", &path, "")
                .await
                .1["total"],
            count
        );
    }

    let metrics = diwan_core_metrics::Meter::global().text(diwan_core_metrics::Format::Text, &[]);
    assert!(
        metrics.contains("diwan_observe_odd_spans_total{why=\"future\"} "),
        "{metrics}"
    );
}

#[tokio::test]
async fn synthetic_jaeger_tags_are_searchable() {
    let (observe, _directory) = open_service();
    let text = |key: &str, value: &str| json!({ "key": key, "value": { "stringValue": value } });
    let span = |trace: &str, extra_fields: Value| {
        let mut span = json!({ "traceId": trace.repeat(32), "spanId": "1".repeat(16), "name": "pay", "startTimeUnixNano": "1000" });
        span.as_object_mut()
            .unwrap()
            .extend(extra_fields.as_object().unwrap().clone());
        span
    };

    let event = json!({ "name": "exception", "attributes": [text("exception.type", "IOError")] });
    let failed = span(
        "a",
        json!({ "status": { "code": 2, "message": "boom" }, "events": [event] }),
    );
    let marked = span(
        "b",
        json!({ "kind": 2, "attributes": [{ "key": "error", "value": { "boolValue": true } }] }),
    );

    let scopes = [
        json!({ "scope": { "name": "lib" }, "spans": [failed] }),
        json!({ "spans": [marked, span("c", json!({ "kind": 3 }))] }),
    ];
    let request = json!({ "resourceSpans": [{ "resource": { "attributes": [text("service.name", "s")] }, "scopeSpans": scopes }] });
    request_json(
        &observe.otlp_http_routes(),
        "POST",
        "/v1/traces",
        request.to_string(),
    )
    .await;

    for (tag, expected) in [
        ("error:true", "ab"),
        ("otel.status_code:ERROR", "a"),
        ("otel.status_description:boom", "a"),
        ("otel.scope.name:lib", "a"),
        ("span.kind:internal", "a"),
        ("span.kind:client", "c"),
        ("event:exception", "a"),
        ("exception.type:IOError", "a"),
        ("exception.type:Other", ""),
    ] {
        let path = format!("/api/traces?service=s&start=0&tag={tag}");
        let (_, found) = request_json(&observe.jaeger_routes(), "GET", &path, "").await;
        let found = found["data"].as_array().unwrap().iter();
        let found: String = found
            .map(|trace| &trace["traceID"].as_str().unwrap()[..1])
            .collect();
        assert_eq!(found, expected, "{tag}");
    }
}

#[tokio::test]
async fn dependency_graph_excludes_calls_outside_the_time_range() {
    let (observe, _directory) = open_service();
    let call = |trace: &str, service: &str, kind: &str, ms: u64| json!({ "traceId": trace.repeat(32), "id": "2", "kind": kind, "timestamp": ms * 1_000, "localEndpoint": { "serviceName": service } });
    let calls = [("a", "old", 1_000), ("b", "new", 9_000)];
    let spans = calls.map(|(trace, to, ms)| {
        [
            call(trace, "shop", "CLIENT", ms),
            call(trace, to, "SERVER", ms),
        ]
    });

    request_json(
        &observe.zipkin_routes(),
        "POST",
        "/api/v2/spans",
        json!(spans.concat()).to_string(),
    )
    .await;

    let path = "/api/dependencies?endTs=10000&lookback=5000";
    let (_, found) = request_json(&observe.jaeger_routes(), "GET", path, "").await;
    assert_eq!(
        found["data"],
        json!([{ "parent": "shop", "child": "new", "callCount": 1 }])
    );
}

#[tokio::test]
async fn zipkin_span_sent_in_parts_is_merged() {
    let (observe, _directory) = open_service();
    let parts = r#"[
        {"traceId":"a","id":"2","kind":"SERVER","name":"pay","timestamp":5000.0,"tags":null,"annotations":null},
        {"traceId":"a","id":"2","kind":"SERVER","timestamp":5000,"duration":7,"tags":{"error":"late"}},
        {"traceId":"a","id":"2","tags":{"code":200}}]"#;
    request_json(&observe.zipkin_routes(), "POST", "/api/v2/spans", parts).await;

    let (_, trace) = request_json(&observe.admin_routes(), "GET", "/observe/v1/traces/a", "").await;
    let [span] = &trace["spans"].as_array().unwrap()[..] else {
        panic!("{trace}");
    };
    let fields = ["name", "start_ns", "duration_ns", "message", "attributes"].map(|key| &span[key]);
    assert_eq!(
        json!(fields),
        json!(["pay", 5_000_000, 7_000, "late", { "code": "200" }])
    );
}

#[tokio::test]
async fn otlp_json_accepts_enum_names_nulls_and_quoted_numbers() {
    let (observe, _directory) = open_service();
    let span = json!({ "traceId": "a".repeat(32), "spanId": "1".repeat(16), "kind": "SPAN_KIND_SERVER", "flags": "256",
        "traceState": null, "events": null, "status": { "code": "STATUS_CODE_ERROR", "message": null } });
    let request = json!({ "resourceSpans": [{ "scopeSpans": [{ "spans": [span] }] }] });
    request_json(
        &observe.otlp_http_routes(),
        "POST",
        "/v1/traces",
        request.to_string(),
    )
    .await;

    let path = format!("/observe/v1/traces/{}", "a".repeat(32));
    let (_, trace) = request_json(&observe.admin_routes(), "GET", &path, "").await;
    let span = &trace["spans"][0];
    assert_eq!(
        (&span["kind"], &span["error"]),
        (&json!("server"), &json!(true)),
        "{trace}"
    );
}
