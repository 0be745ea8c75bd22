use std::io::Write as _;

use axum::http::Request;
use diwan_storage_spool::Endpoint;
use serde_json::{Value, json};

use crate::harness::{TestNode, now_ms, serve_on_loopback, start_single_node};

async fn export_otlp_metric(node: &TestNode, metric: Value) -> (u16, String) {
    let resource =
        json!({ "attributes": [{ "key": "service.name", "value": { "stringValue": "shop" } }] });
    let request = json!({ "resourceMetrics": [{ "resource": resource, "scopeMetrics": [{ "metrics": [metric] }] }] });
    node.send(
        Request::post("/api/v1/otlp/v1/metrics"),
        request.to_string(),
    )
    .await
}

fn delta_counter(time_ms: i64, value: u64) -> Value {
    let point = json!({ "timeUnixNano": (time_ms * 1_000_000).to_string(), "asInt": value });
    json!({ "name": "orders", "description": "Orders placed", "sum": { "isMonotonic": true, "aggregationTemporality": 1, "dataPoints": [point] } })
}

#[tokio::test]
async fn deltas_are_accumulated_once_locally_and_for_remote_write() {
    let remote = start_single_node(|_| {}).await;
    let url = format!(
        "http://{}/api/v1/write",
        serve_on_loopback(remote.routes()).await
    );
    let node = start_single_node(|options| {
        options.remote_write = Some((Endpoint::parse(&url, "").unwrap(), 1 << 20))
    })
    .await;

    let start = now_ms() - 10_000;
    for (offset, value) in [(0, 2), (1_000, 3), (1_000, 3), (2_000, 4)] {
        assert_eq!(
            export_otlp_metric(&node, delta_counter(start + offset, value)).await,
            (200, "{}".to_owned())
        );
    }

    assert_eq!(node.query_values("orders_total{job='shop'}").await, [9.0]);
    remote
        .wait_for_values("sum_over_time(orders_total[1m])", &[16.0])
        .await;

    let expected_metadata =
        json!({ "orders_total": [{ "type": "counter", "help": "Orders placed", "unit": "" }] });
    assert_eq!(node.get_data("metadata", &[]).await, expected_metadata);

    let (status, late_response) = export_otlp_metric(&node, delta_counter(start, 1)).await;
    assert!(
        status == 200
            && late_response.contains(r#""rejectedDataPoints":"1""#)
            && late_response.contains("out of order"),
        "{late_response}"
    );
}

#[tokio::test]
async fn remote_write_stores_valid_samples_and_reports_the_first_dropped() {
    let node = start_single_node(|options| options.store.series_per_metric_max = 100).await;
    let flood = String::from_iter((0..150).map(|id| format!("flood{{id=\"{id}\"}} 1\n")));

    let (status, message) = node
        .remote_write(
            &format!("{flood}calm 1\nearly 1 {}", now_ms() + 3_600_000),
            now_ms(),
        )
        .await;
    assert_eq!(status, 400);
    assert!(
        message.starts_with(
            "51 samples were dropped; the first: flood{id=\"100\"}: its metric has reached"
        ),
        "{message}"
    );

    assert_eq!(
        node.query_values("count({__name__=~'flood|calm|early'})")
            .await,
        [101.0]
    );

    let status = node.status().await;
    assert_eq!(
        (
            &status["dropped"]["series_limit"],
            &status["dropped"]["in_future"]
        ),
        (&json!(50), &json!(1))
    );
    assert_eq!(status["largest"], json!({ "flood": 100, "calm": 1 }));
}

#[tokio::test]
async fn malformed_requests_and_bombs_are_rejected_and_counted() {
    let node = start_single_node(|_| {}).await;
    let zeros = vec![0; 17 << 20];
    let mut gzip = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
    gzip.write_all(&zeros).unwrap();
    let snappy = |plain: &[u8]| snap::raw::Encoder::new().compress_vec(plain).unwrap();
    let write = || Request::post("/api/v1/write");
    let otlp = || Request::post("/api/v1/otlp/v1/metrics");

    for (request, body, expected, expected_message) in [
        (write(), b"not snappy".to_vec(), 400, "malformed snappy"),
        (write(), snappy(b"\x0a\x7f"), 400, "protocol buffers"),
        (write(), snappy(&zeros), 413, "smaller batches"),
        (
            write().header("content-type", "application/x-protobuf;proto=other"),
            Vec::new(),
            415,
            "unknown message type",
        ),
        (
            otlp(),
            b"{\"resourceMetrics\":7}".to_vec(),
            400,
            "line 1 column",
        ),
        (
            otlp().header("content-encoding", "gzip"),
            gzip.finish().unwrap(),
            413,
            "smaller batches",
        ),
    ] {
        let (status, text) = node.send(request, body).await;
        assert!(
            status == expected && text.contains(expected_message),
            "{status}: {text}"
        );
    }

    let sources = &node.status().await["sources"];
    assert_eq!(
        (
            &sources["remote_write"]["malformed"],
            &sources["otlp"]["malformed"]
        ),
        (&json!(3), &json!(2))
    );

    node.metrics.close().await;
    assert_eq!(node.remote_write("a 1", now_ms()).await.0, 503);
}
