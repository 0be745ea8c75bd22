use std::io::Write as _;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

use axum::Router;
use axum::body::Bytes;
use axum::http::{Request, StatusCode};
use diwan_storage_spool::Endpoint;
use diwan_testkit::eventually_value_async;
use diwan_wire_samples::remote_write;
use serde_json::{Value, json};

use crate::harness::{TestNetwork, TestNode, now_ms, serve_on_loopback, start_single_node};

async fn export_otlp_metric(node: &TestNode, metric: Value) -> (u16, String) {
    export_otlp_metrics(node, &[metric]).await
}

async fn export_otlp_metrics(node: &TestNode, metrics: &[Value]) -> (u16, String) {
    let resource =
        json!({ "attributes": [{ "key": "service.name", "value": { "stringValue": "shop" } }] });
    let request = json!({ "resourceMetrics": [{ "resource": resource, "scopeMetrics": [{ "metrics": metrics }] }] });
    node.send(
        Request::post("/api/v1/otlp/v1/metrics")
            .header("user-agent", "Micrometer-OTLP-Exporter-Java/1.15.0"),
        request.to_string(),
    )
    .await
}

fn delta_counter(time_ms: i64, value: u64) -> Value {
    let point = json!({ "timeUnixNano": (time_ms * 1_000_000).to_string(), "asInt": value });
    json!({ "name": "orders", "description": "Orders placed", "sum": { "isMonotonic": true, "aggregationTemporality": 1, "dataPoints": [point] } })
}

#[tokio::test]
async fn a_gauge_is_not_counted_twice_after_its_sender_creates_its_first_counter() {
    let node = start_single_node(|_| {}).await;
    let start_ms = now_ms() - 100_000;
    let nanoseconds = |offset_s: i64| ((start_ms + offset_s * 1_000) * 1_000_000).to_string();
    let gauge = |name: &str, offset_s| {
        let point = json!({ "startTimeUnixNano": nanoseconds(0), "timeUnixNano": nanoseconds(offset_s), "asInt": 7 });
        json!({ "name": name, "gauge": { "dataPoints": [point] } })
    };
    let counter = |offset_s| {
        let point = json!({ "startTimeUnixNano": nanoseconds(1), "timeUnixNano": nanoseconds(offset_s), "asInt": 1 });
        json!({ "name": "orders", "sum": { "aggregationTemporality": 2, "dataPoints": [point] } })
    };

    // Two senders have only gauges, so nothing tells them apart. The first one then creates a
    // counter, whose start time becomes its instance.
    for metrics in [
        vec![gauge("queue", 0), gauge("shared", 0)],
        vec![gauge("shared", 30)],
        vec![
            gauge("queue", 60),
            gauge("shared", 60),
            gauge("new", 60),
            counter(60),
        ],
        vec![gauge("queue", 90), counter(90)],
    ] {
        let response = export_otlp_metrics(&node, &metrics).await;
        assert_eq!(response, (200, "{}".to_owned()));
    }

    assert_eq!(node.query_values("sum(queue)").await, [7.0]);
    assert_eq!(node.query_values("sum(queue offset 70s)").await, [7.0]);
    // The series of the second sender continues, and no series exists only for its marker.
    assert_eq!(node.query_values("sum(shared)").await, [14.0]);
    let series = node.get_data("series", &[("match[]", "new")]).await;
    assert_eq!(series.as_array().unwrap().len(), 1);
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

    // A request that arrives late still counts.
    assert_eq!(
        export_otlp_metric(&node, delta_counter(start, 1)).await.1,
        "{}"
    );
    assert_eq!(node.query_values("orders_total").await, [10.0]);
}

#[tokio::test]
async fn a_delta_that_is_repeated_next_to_a_newer_gauge_counts_once() {
    let node = start_single_node(|_| {}).await;
    let start_ms = now_ms() - 10_000;
    for gauge_ms in [start_ms, start_ms + 1_000] {
        let point = json!({ "timeUnixNano": (gauge_ms * 1_000_000).to_string(), "asInt": 7 });
        let gauge = json!({ "name": "queue", "gauge": { "dataPoints": [point] } });
        export_otlp_metrics(&node, &[gauge, delta_counter(start_ms, 2)]).await;
    }
    assert_eq!(node.query_values("orders_total").await, [2.0]);
}

#[tokio::test]
async fn deltas_that_are_repeated_after_a_restart_count_once_if_they_are_in_a_block() {
    let start_ms = now_ms() - 10_000;
    let delta = |step: i64| delta_counter(start_ms + step * 1_000, 10);
    let stopped = start_single_node(|_| {}).await;
    for step in 0..3 {
        export_otlp_metric(&stopped, delta(step)).await;
    }

    // A shutdown turns a log of this size into a block.
    let padding = "x".repeat(10_000);
    let lines = (0..1_000).map(|id| format!("large{{id=\"{id}\",text=\"{padding}\"}} 1\n"));
    let text = String::from_iter(lines);
    assert_eq!(stopped.remote_write(&text, start_ms).await.0, 204);
    stopped.metrics.close().await;

    let directory = stopped.directory.path().into();
    let node = start_single_node(|options| options.store.directory = directory).await;
    for step in [1, 2, 3] {
        export_otlp_metric(&node, delta(step)).await;
    }

    // The only reset is that to the zero before the last delta.
    let total = "max_over_time(orders_total[1m]) + orders_total";
    assert_eq!(node.query_values(total).await, [30.0 + 10.0]);
    let samples = node.query_values("count_over_time(orders_total[1m])").await;
    assert_eq!(samples, [6.0]);
}

#[tokio::test]
async fn deltas_through_a_load_balancer_add_up_also_while_nodes_fail() {
    let network = TestNetwork::default();
    let names = ["a", "b", "c"];
    let mut nodes = Vec::new();
    for name in names {
        nodes.push(network.start_node(name, &names, |_| {}).await);
    }

    // Each request is also retried on the next node.
    let mut time_ms = now_ms() - 100_000;
    for index in 0..6 {
        time_ms += 1_000;
        for node in [&nodes[index % 3], &nodes[(index + 1) % 3]] {
            assert_eq!(
                export_otlp_metric(node, delta_counter(time_ms, 50)).await.1,
                "{}"
            );
        }
    }
    assert_eq!(nodes[0].query_values("orders_total").await, [300.0]);

    // Each node is down for one request, and back for the next one.
    for (index, name) in names.into_iter().enumerate() {
        let stopped = network.0.lock().remove(name).unwrap();
        export_otlp_metric(&nodes[(index + 1) % 3], delta_counter(time_ms + 1_000, 10)).await;
        network.0.lock().insert(name.to_owned(), stopped);
        export_otlp_metric(&nodes[index], delta_counter(time_ms + 2_000, 10)).await;
        time_ms += 2_000;
    }

    assert_eq!(sum_order_increases(&nodes[0]).await, 360);
}

/// Returns the exact increase of `orders_total`. The function `increase` extrapolates.
async fn sum_order_increases(node: &TestNode) -> u64 {
    let data = node
        .get_data("query", &[("query", "orders_total[5m]")])
        .await;
    let points = data["result"][0]["values"].as_array().unwrap().iter();
    let totals =
        Vec::from_iter(points.map(|point| point[1].as_str().unwrap().parse::<u64>().unwrap()));
    let increases = totals
        .windows(2)
        .map(|pair| pair[1].checked_sub(pair[0]).unwrap_or(pair[1]));
    increases.sum()
}

#[tokio::test]
async fn a_repeated_failure_of_the_owner_counts_no_delta_twice() {
    let network = TestNetwork::default();
    let names = ["a", "b", "c"];
    let mut nodes = Vec::new();
    for name in names {
        nodes.push(network.start_node(name, &names, |_| {}).await);
    }

    let mut time_ms = now_ms() - 200_000;
    let mut export = async |node: &TestNode| {
        let mut delta = delta_counter(time_ms + 5_000, 10);
        delta["sum"]["dataPoints"][0]["startTimeUnixNano"] = json!(time_ms * 1_000_000);
        time_ms += 5_000;
        assert_eq!(export_otlp_metric(node, delta).await.1, "{}");
    };

    // Each node is down twice, for two of three requests.
    for index in [0, 1, 2, 0, 1, 2] {
        export(&nodes[index]).await;
        let stopped = network.0.lock().remove(names[index]).unwrap();
        export(&nodes[(index + 1) % 3]).await;
        export(&nodes[(index + 2) % 3]).await;
        network.0.lock().insert(names[index].to_owned(), stopped);
    }

    assert_eq!(sum_order_increases(&nodes[0]).await, 180);
}

#[tokio::test]
async fn an_owner_that_hangs_after_storing_a_delta_repeats_only_that_delta() {
    let names = ["a", "b", "c"];
    for hanging in 0..names.len() {
        let network = TestNetwork::default();
        let mut nodes = Vec::new();
        for name in names {
            nodes.push(network.start_node(name, &names, |_| {}).await);
        }

        let start_ms = now_ms() - 100_000;
        let export = async |step: i64, value| {
            let time_ms = start_ms + step * 5_000;
            let mut delta = delta_counter(time_ms + 5_000, value);
            delta["sum"]["dataPoints"][0]["startTimeUnixNano"] = json!(time_ms * 1_000_000);
            export_otlp_metric(&nodes[(hanging + 1) % 3], delta).await;
        };

        export(0, 1_000).await;
        export(1, 10).await;
        let stopped = network.0.lock().remove(names[hanging]).unwrap();
        export(1, 10).await;
        export(2, 10).await;
        network.0.lock().insert(names[hanging].to_owned(), stopped);

        let increase = sum_order_increases(&nodes[0]).await;
        assert!(matches!(increase, 1_020 | 1_030), "{hanging}: {increase}");
    }
}

#[tokio::test]
async fn both_sides_of_a_partition_count_their_deltas_once() {
    let names = ["a", "b", "c"];
    let [majority, minority] = [(); 2].map(|()| TestNetwork::default());
    let first = majority.start_node("a", &names, |_| {}).await;
    let _second = majority.start_node("b", &names, |_| {}).await;
    let cut_off = minority.start_node("c", &names, |_| {}).await;

    let start = now_ms() - 10_000;
    for (step, node) in (0..6).zip([&first, &cut_off].into_iter().cycle()) {
        let delta = delta_counter(start + step * 1_000, 1 << step);
        assert_eq!(export_otlp_metric(node, delta).await.0, 200);
    }

    majority
        .0
        .lock()
        .insert("c".into(), cut_off.metrics.clone());
    assert_eq!(first.query_values("sum(orders_total)").await, [63.0]);
    assert_eq!(
        first.query_values("sum(resets(orders_total[1m]))").await,
        [0.0]
    );
}

#[tokio::test]
async fn an_export_that_a_collector_has_divided_stays_one_sender() {
    let node = start_single_node(|_| {}).await;
    let counter = |name: &str, start_ns: u64, time_ms: i64| {
        let point = json!({ "startTimeUnixNano": start_ns, "timeUnixNano": time_ms * 1_000_000, "asInt": 1 });
        json!({ "name": name, "sum": { "aggregationTemporality": 2, "dataPoints": [point] } })
    };

    let time_ms = now_ms() - 5_000;
    for metrics in [
        vec![counter("early", 1, time_ms), counter("late", 2, time_ms)],
        vec![counter("late", 2, time_ms + 1)],
    ] {
        let body = json!({ "resourceMetrics": [{ "scopeMetrics": [{ "metrics": metrics }] }] });
        let request =
            Request::post("/api/v1/otlp/v1/metrics").header("user-agent", "otelcol/0.158.0");
        assert_eq!(node.send(request, body.to_string()).await.0, 200);
    }
    assert_eq!(node.query_values("count(late)").await, [1.0]);
}

#[tokio::test]
async fn an_owner_ignores_deltas_that_arrive_after_their_deadline() {
    let node = start_single_node(|_| {}).await;
    let sample = (now_ms(), 10.0_f64.to_bits());
    let series = json!({ "key": "__name__\0orders_total\0", "samples": [sample], "exemplars": [], "delta": [null, true] });

    for (deadline_ms, expected) in [(now_ms() - 1, &[][..]), (i64::MAX, &[10.0])] {
        let request = json!({ "Deltas": { "series": [series], "deadline_ms": deadline_ms } });
        node.metrics
            .handle_peer(&Bytes::from(request.to_string()))
            .await
            .unwrap();
        assert_eq!(node.query_values("orders_total").await, expected);
    }
}

#[tokio::test]
async fn a_sample_that_the_remote_target_rejects_costs_no_other_sample() {
    // Like Prometheus, the target rolls back a whole request for one old sample.
    let accepted = Arc::new(AtomicUsize::new(0));
    let counter = accepted.clone();
    let receive = async move |body: Bytes| {
        let request = snap::raw::Decoder::new().decompress_vec(&body).unwrap();
        let batch = remote_write::decode_v1(&request).unwrap();
        if batch.series().any(|series| series.key.contains("late")) {
            return StatusCode::BAD_REQUEST;
        }
        counter.fetch_add(batch.sample_count(), Relaxed);
        StatusCode::NO_CONTENT
    };
    let address = serve_on_loopback(Router::new().fallback(receive)).await;
    let endpoint = Endpoint::parse(&address, "").unwrap();
    let node = start_single_node(|options| options.remote_write = Some((endpoint, 1 << 20))).await;

    let line = |id| {
        format!(
            "orders{{id=\"{id}\",state=\"{}\"}} 1\n",
            if id % 50 == 7 { "late" } else { "ok" }
        )
    };
    assert_eq!(
        node.remote_write(&String::from_iter((0..200).map(line)), now_ms())
            .await
            .0,
        204
    );

    let forwarding = eventually_value_async(
        async || node.status().await["remote_write"].take(),
        |forwarding| forwarding["queued_bytes"] == 0,
    )
    .await;
    assert_eq!(
        (accepted.load(Relaxed), &forwarding["rejected_requests"]),
        (196, &json!(4))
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
