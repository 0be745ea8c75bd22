use axum::http::Request;
use diwan_storage_spool::Endpoint;
use serde_json::json;

use crate::harness::{TestNode, now_ms, serve_on_loopback, start_single_node};

/// A query that reads no sample, and would add up ten billion values.
const SLOW_QUERY: &str = "sum_over_time(sum_over_time(vector(1)[1h:10ms])[1h:100ms])";

/// Stores two series with samples at the returned second and 15 seconds later.
async fn write_two_series(node: &TestNode) -> i64 {
    let start = now_ms() / 1_000 - 60;
    for (offset, value) in [(0, "1"), (15, "+Inf")] {
        let text = format!(
            "a{{\"b.c\"=\"<\\\"&\"}} {value} # {{trace_id=\"t{offset}\"}} 0.5\nd{{e=\"f\"}} 2"
        );
        assert_eq!(
            node.remote_write(&text, (start + offset) * 1_000).await,
            (204, String::new())
        );
    }
    start
}

async fn assert_prometheus_response_shapes(node: &TestNode, start: i64) {
    let labels = json!({ "__name__": "a", "b.c": "<\"&" });
    let [first, last] = [start, start + 15].map(|second| second.to_string());

    let range = node
        .get_data(
            "query_range",
            &[
                ("query", "a"),
                ("start", &first),
                ("end", &last),
                ("step", "15s"),
            ],
        )
        .await;
    assert_eq!(
        range,
        json!({ "resultType": "matrix", "result": [{ "metric": labels, "values": [[start, "1"], [start + 15, "+Inf"]] }] })
    );

    let instant = node
        .get_data("query", &[("query", "a"), ("time", &format!("{start}.25"))])
        .await;
    assert_eq!(
        instant,
        json!({ "resultType": "vector", "result": [{ "metric": labels, "value": [start as f64 + 0.25, "1"] }] })
    );

    let scalar = node
        .get_data(
            "query",
            &[("query", "1+1"), ("time", "1970-01-01T00:00:04Z")],
        )
        .await;
    assert_eq!(
        scalar,
        json!({ "resultType": "scalar", "result": [4, "2"] })
    );

    assert_eq!(
        node.get_data("series", &[("match[]", "a"), ("match[]", "{'b.c'!=''}")])
            .await,
        json!([labels])
    );

    assert_eq!(
        node.get_data("labels", &[]).await,
        json!(["__name__", "b.c", "e"])
    );
    assert_eq!(
        node.get_data("labels", &[("match[]", "d")]).await,
        json!(["__name__", "e"])
    );
    assert_eq!(node.get_data("labels", &[("end", "1")]).await, json!([]));
    assert_eq!(
        node.get_data("label/U__b_2e_c/values", &[("start", &first)])
            .await,
        json!(["<\"&"])
    );

    let exemplars = node
        .get_data(
            "query_exemplars",
            &[("query", "rate(a[1m]) + d"), ("start", &last)],
        )
        .await;
    let exemplar =
        json!({ "labels": { "trace_id": "t15" }, "value": "0.5", "timestamp": start + 15 });
    assert_eq!(
        exemplars,
        json!([{ "seriesLabels": labels, "exemplars": [exemplar] }])
    );

    let (_, limited) = node
        .get("/api/v1/label/__name__/values", &[("limit", "1")])
        .await;
    assert_eq!(
        (&limited["data"], &limited["warnings"]),
        (&json!(["a"]), &json!(["results truncated due to limit"]))
    );

    let form =
        Request::post("/api/v1/query").header("content-type", "application/x-www-form-urlencoded");
    assert!(node.send(form, "query=d+%2B+1").await.1.contains(r#""3"]"#));

    let (_, admin) = node
        .get(
            "/metrics/v1/query",
            &[
                ("query", "d"),
                ("time_ms", &format!("{last}000")),
                ("since_ms", "20000"),
                ("step_ms", "15000"),
            ],
        )
        .await;
    let series = json!({ "labels": { "__name__": "d", "e": "f" }, "times_ms": [start * 1_000, start * 1_000 + 15_000], "values": ["2", "2"] });
    assert_eq!(admin, json!({ "series": [series], "warnings": [] }));

    let period = [
        ("query", "rate(a[1m])"),
        ("time_ms", &format!("{last}000")),
        ("since_ms", "10000"),
    ];
    let (_, admin) = node.get("/metrics/v1/exemplars", &period).await;
    let exemplar = json!({ "labels": labels, "trace": "t15", "time_ms": start * 1_000 + 15_000, "value": 0.5 });
    assert_eq!(admin, json!({ "exemplars": [exemplar], "warnings": [] }));

    let (status, invalid) = node.get("/api/v1/query", &[("query", "sum(")]).await;
    assert_eq!((status, &invalid["errorType"]), (400, &json!("bad_data")));
}

#[tokio::test]
async fn responses_have_the_shapes_of_prometheus() {
    let node = start_single_node(|_| {}).await;
    assert_prometheus_response_shapes(&node, write_two_series(&node).await).await;
}

#[tokio::test]
async fn remote_query_returns_the_responses_of_the_remote_server() {
    let remote = start_single_node(|_| {}).await;
    let address = serve_on_loopback(axum::Router::new().nest("/base", remote.routes())).await;
    let start_node = |path: &str| {
        let remote = Endpoint::parse(&format!("http://{address}{path}"), "").unwrap();
        start_single_node(|options| {
            options.remote_query = Some(remote);
        })
    };

    assert_prometheus_response_shapes(&start_node("/base/").await, write_two_series(&remote).await)
        .await;

    let (status, body) = start_node("/other")
        .await
        .get("/api/v1/query", &[("query", "a")])
        .await;
    assert!(
        status == 502 && body["error"].as_str().unwrap().contains("404"),
        "{body}"
    );
}

#[tokio::test]
async fn invalid_and_excessive_queries_get_clear_errors() {
    let node = start_single_node(|options| options.query_samples_max = 3).await;
    write_two_series(&node).await;

    for (route, parameters, expected, expected_message) in [
        (
            "query",
            &[("query", "{e=~'.+'} or a or d")][..],
            422,
            "reads more than 3 samples",
        ),
        (
            "query",
            &[("query", SLOW_QUERY), ("timeout", "50ms")],
            503,
            "timed out",
        ),
        (
            "query",
            &[("query", "a"), ("time", "noon")],
            400,
            "invalid parameter \"time\"",
        ),
        (
            "query",
            &[("query", "histogram_count(a)")],
            400,
            "histogram_count, which is for native histograms",
        ),
        (
            "query",
            &[("query", "sort_by_label(a, 'b')")],
            400,
            "experimental function sort_by_label",
        ),
        (
            "query_range",
            &[
                ("query", "a"),
                ("start", "0"),
                ("end", "99999"),
                ("step", "1"),
            ],
            400,
            "11,000 points",
        ),
        (
            "query_range",
            &[("query", "a"), ("start", "0")],
            400,
            "invalid parameter \"end\"",
        ),
        ("series", &[], 400, "match[]"),
        (
            "labels",
            &[("match[]", "rate(a[1m])")],
            400,
            "series selector",
        ),
        ("admin/tsdb/delete_series", &[], 404, "unknown route"),
    ] {
        let (status, body) = node.get(&format!("/api/v1/{route}"), parameters).await;
        assert!(
            status == expected && body["error"].as_str().unwrap().contains(expected_message),
            "{parameters:?}: {status} {body}"
        );
    }
}
