//! Tests of unusual input, and of the fields that survive from ingestion to a query.

use axum::Router;
use axum::body::{Body, Bytes};
use axum::http::Request;
use diwan_wire_otlp::{ExportLogsServiceResponse, RpcStatus};
use prost::Message as _;
use serde_json::{Value, json};
use tower::ServiceExt as _;

use crate::api::{open_service, request_json};

const TRACE_ID: &str = "0000000000000000000000000000000a";
const PROTOBUF: &str = "application/x-protobuf";

async fn post_bytes(router: &Router, path: &str, kind: &str, body: Vec<u8>) -> (u16, Bytes) {
    let request = Request::post(path).header("content-type", kind);
    let response = router
        .clone()
        .oneshot(request.body(Body::from(body)).unwrap());
    let response = response.await.unwrap();
    if path.starts_with("/v1/") {
        assert_eq!(response.headers()["content-type"], kind);
    }
    let status = response.status().as_u16();
    let body = axum::body::to_bytes(response.into_body(), usize::MAX);
    (status, body.await.unwrap())
}

fn span_json(id: &str, name: &str) -> Value {
    json!({ "traceId": TRACE_ID, "spanId": id, "name": name, "startTimeUnixNano": "1700000000000000000" })
}

fn export_request(spans: Value) -> Value {
    json!({ "resourceSpans": [{ "scopeSpans": [{ "spans": spans }] }] })
}

async fn jaeger_spans(jaeger: &Router) -> Vec<Value> {
    let (_, mut trace) = request_json(jaeger, "GET", &format!("/api/traces/{TRACE_ID}"), "").await;
    serde_json::from_value(trace["data"][0]["spans"].take()).unwrap()
}

fn find_tag<'a>(span: &'a Value, key: &str) -> (&'a str, &'a Value) {
    let mut tags = span["tags"].as_array().unwrap().iter();
    let tag = tags.find(|tag| tag["key"] == key).expect(key);
    (tag["type"].as_str().unwrap(), &tag["value"])
}

#[tokio::test]
async fn one_invalid_string_loses_no_span() {
    let otlp = export_request(json!([span_json("1", "good"), span_json("2", "cut@@")])).to_string();
    let zipkin = json!([
        { "traceId": TRACE_ID, "id": "1", "name": "good" },
        { "traceId": TRACE_ID, "id": "2", "name": "cut@@" },
    ]);

    let mut protobuf = diwan_wire_otlp::read_json(otlp.as_bytes())
        .unwrap()
        .encode_to_vec();
    let marker = protobuf
        .windows(2)
        .position(|window| window == b"@@")
        .unwrap();
    protobuf[marker..marker + 2].copy_from_slice(b"\xd6\xd0");
    let with_lone_surrogate = |json: &str| json.replace("@@", r"\ud83d").into_bytes();

    for (path, kind, body) in [
        ("/v1/traces", "application/json", with_lone_surrogate(&otlp)),
        ("/v1/traces", PROTOBUF, protobuf),
        (
            "/api/v2/spans",
            "application/json",
            with_lone_surrogate(&zipkin.to_string()),
        ),
    ] {
        let (observe, _directory) = open_service();
        let router = observe.zipkin_routes().merge(observe.otlp_http_routes());
        assert!(post_bytes(&router, path, kind, body).await.0 < 300);

        let spans = jaeger_spans(&observe.jaeger_routes()).await;
        let names: Vec<&Value> = spans.iter().map(|span| &span["operationName"]).collect();
        assert_eq!(
            json!(names),
            json!(["good", "cut\u{fffd}"]),
            "{path} {kind}"
        );
    }
}

#[tokio::test]
async fn an_invalid_id_rejects_only_its_span() {
    let (observe, _directory) = open_service();
    let body =
        export_request(json!([span_json("1", "good"), span_json("no id", "bad")])).to_string();
    let (_, response) = request_json(&observe.otlp_http_routes(), "POST", "/v1/traces", body).await;
    assert_eq!(response["partialSuccess"]["rejectedSpans"], "1");
    assert_eq!(jaeger_spans(&observe.jaeger_routes()).await.len(), 1);

    let only_invalid = r#"[{"traceId":"x","id":"1"}]"#;
    assert_eq!(
        request_json(
            &observe.zipkin_routes(),
            "POST",
            "/api/v2/spans",
            only_invalid
        )
        .await
        .0,
        400
    );
}

#[tokio::test]
async fn all_otlp_fields_survive_ingestion() {
    let (observe, _directory) = open_service();

    let attribute = |key: &str, value: Value| json!({ "key": key, "value": value });
    let mut span = span_json("1", "pay");
    span["status"] = json!({ "code": 1 });
    span["attributes"] = json!([
        attribute("order", json!({ "intValue": "-9007199254740992" })),
        attribute("safe", json!({ "intValue": "9007199254740991" })),
        attribute("ratio", json!({ "doubleValue": "Infinity" })),
        attribute("bytes", json!({ "bytesValue": "AQI=" })),
    ]);

    let entities = json!([{ "type": "host", "idKeys": ["host.id"] }]);
    let sent = json!({ "resourceSpans": [{
        "schemaUrl": "https://example.com/1",
        "resource": { "droppedAttributesCount": 2, "entityRefs": entities },
        "scopeSpans": [{
            "schemaUrl": "https://example.com/2",
            "scope": { "name": "lib", "version": "1.2", "droppedAttributesCount": 3 },
            "spans": [span],
        }],
    }] });

    request_json(
        &observe.otlp_http_routes(),
        "POST",
        "/v1/traces",
        sent.to_string(),
    )
    .await;

    let (_, fetched) = request_json(
        &observe.jaeger_routes(),
        "GET",
        &format!("/api/v3/traces/{TRACE_ID}"),
        "",
    )
    .await;
    for pointer in [
        "/resourceSpans/0/schemaUrl",
        "/resourceSpans/0/resource/droppedAttributesCount",
        "/resourceSpans/0/resource/entityRefs",
        "/resourceSpans/0/scopeSpans/0/schemaUrl",
        "/resourceSpans/0/scopeSpans/0/scope/droppedAttributesCount",
    ] {
        assert_eq!(
            fetched["result"].pointer(pointer),
            sent.pointer(pointer),
            "{pointer}"
        );
    }

    let spans = jaeger_spans(&observe.jaeger_routes()).await;
    for (key, kind, value) in [
        ("order", "int64", json!("-9007199254740992")),
        ("safe", "int64", json!(9_007_199_254_740_991_i64)),
        ("ratio", "float64", json!("+Inf")),
        ("bytes", "binary", json!("AQI=")),
        ("otel.status_code", "string", json!("OK")),
        ("otel.scope.version", "string", json!("1.2")),
    ] {
        assert_eq!(find_tag(&spans[0], key), (kind, &value));
    }
}

#[tokio::test]
async fn late_parts_of_a_zipkin_span_are_merged_and_dated() {
    let (observe, _directory) = open_service();
    let local = json!({ "serviceName": "shop", "ipv4": "192.0.2.1", "ipv6": "::2", "port": 80 });
    let part = |id: &str, annotated: u64, timestamp: Option<u64>| {
        let annotations = json!([{ "timestamp": annotated, "value": "retry" }]);
        json!([{ "traceId": TRACE_ID, "id": id, "timestamp": timestamp, "localEndpoint": local, "annotations": annotations }])
    };

    for part in [
        part("1", 6_000, Some(5_000)),
        part("1", 9_000, None),
        part("2", 7_000, None),
    ] {
        request_json(
            &observe.zipkin_routes(),
            "POST",
            "/api/v2/spans",
            part.to_string(),
        )
        .await;
    }

    let spans = jaeger_spans(&observe.jaeger_routes()).await;
    let times = |span: &Value| {
        let logs = span["logs"].as_array().unwrap().iter();
        json!([
            span["startTime"],
            Vec::from_iter(logs.map(|log| &log["timestamp"]))
        ])
    };
    let expected = json!([[5_000, [6_000, 9_000]], [7_000, [7_000]]]);
    assert_eq!(spans.iter().map(times).collect::<Value>(), expected);
    assert_eq!(find_tag(&spans[0], "network.local.address").1, "192.0.2.1");
    assert_eq!(find_tag(&spans[0], "network.local.ipv6").1, "::2");
    assert_eq!(find_tag(&spans[0], "network.local.port").1, 80);

    let search = "/api/traces?service=shop&start=6500&end=7500";
    assert_eq!(
        request_json(&observe.jaeger_routes(), "GET", search, "")
            .await
            .1["total"],
        1
    );
}

#[tokio::test]
async fn otlp_errors_use_the_encoding_of_the_request() {
    let (observe, _directory) = open_service();
    let too_large = vec![0; diwan_service_trace::api::REQUEST_BYTES_MAX + 1];
    for (path, body, status, text) in [
        ("/v1/metrics", Vec::new(), 404, "OTEL_METRICS_EXPORTER=none"),
        ("/v1/traces", vec![0xff], 400, "malformed"),
        ("/v1/logs", vec![0xff], 400, "malformed"),
        ("/v1/traces", too_large, 413, "smaller batches"),
    ] {
        let response = post_bytes(&observe.otlp_http_routes(), path, PROTOBUF, body).await;
        assert_eq!(response.0, status, "{path}");
        assert!(
            RpcStatus::decode(response.1)
                .unwrap()
                .message
                .contains(text)
        );
    }
}

#[tokio::test]
async fn logs_are_declined_without_an_error_status() {
    let (observe, _directory) = open_service();
    // One resource with one scope and two empty records.
    let request = vec![0x0a, 6, 0x12, 4, 0x12, 0, 0x12, 0];
    let (status, body) =
        post_bytes(&observe.otlp_http_routes(), "/v1/logs", PROTOBUF, request).await;
    let declined = ExportLogsServiceResponse::decode(body)
        .unwrap()
        .partial_success
        .unwrap();
    assert_eq!((status, declined.rejected_log_records), (200, 2));
    assert!(declined.error_message.contains("OTEL_LOGS_EXPORTER=none"));

    let scopes = json!([{ "logRecords": [{ "body": {} }, {}] }, { "logRecords": null }]);
    let request = json!({ "resourceLogs": [{ "scopeLogs": scopes }] }).to_string();
    let (_, response) =
        request_json(&observe.otlp_http_routes(), "POST", "/v1/logs", request).await;
    assert_eq!(response["partialSuccess"]["rejectedLogRecords"], "2");
}
