use axum::body::{Body, to_bytes};
use axum::http::Request;
use diwan_core_net::admission::MemoryBudget;
use diwan_testkit::eventually_value_async;
use tower::ServiceExt as _;

use crate::harness::{now_ms, start_single_node};

#[tokio::test]
async fn queries_beyond_the_budget_are_rejected_while_ingestion_continues() {
    static BUDGET: MemoryBudget = MemoryBudget::new("test");
    BUDGET.set_limit(8 << 20);
    let node = start_single_node(|options| options.memory = &BUDGET).await;

    let start_s = now_ms() / 1_000 - 300;
    let text = String::from_iter((0..100).map(|id| format!("x{{id=\"{id}\"}} 0.123456789\n")));
    assert_eq!(node.remote_write(&text, start_s * 1_000).await.0, 204);
    let start_query = async |steps: i64| {
        let step = 200.0 / steps as f64;
        let uri = format!(
            "/api/v1/query_range?query=x&start={start_s}&end={}&step={step}",
            start_s + 200
        );
        node.routes()
            .oneshot(Request::get(uri).body(Body::empty()).unwrap())
            .await
            .unwrap()
    };

    // Queries may use 4 MiB, and each value takes 16 bytes.
    assert_eq!(start_query(4_000).await.status(), 422);
    let unread_response = start_query(2_000).await;
    assert_eq!(start_query(2_000).await.status(), 503);
    assert_eq!(node.remote_write("y 1", now_ms()).await.0, 204);

    let body = to_bytes(unread_response.into_body(), usize::MAX)
        .await
        .unwrap();
    let result: serde_json::Value = serde_json::from_slice(&body).unwrap();
    assert_eq!(
        result["data"]["result"][99]["values"]
            .as_array()
            .unwrap()
            .len(),
        2_001
    );
    eventually_value_async(async || BUDGET.used(), |bytes| *bytes == 0).await;
}
