use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::time::Duration;

use axum::Router;
use axum::http::{HeaderMap, StatusCode};
use axum::routing::get;
use diwan_service_metrics::{ScrapeOptions, StaticTarget};
use diwan_testkit::eventually_value_async;
use parking_lot::Mutex;
use serde_json::Value;

use crate::harness::{TestNetwork, TestNode, serve_on_loopback, start_single_node};

fn spawn_scraping(
    node: &TestNode,
    address: &str,
    paths: &[impl AsRef<str>],
) -> tokio::task::JoinHandle<()> {
    let target = |path: &str| {
        StaticTarget::parse(&format!("{path}=http://{address}/{path}"), "X-Key: secret").unwrap()
    };
    let targets = paths.iter().map(|path| target(path.as_ref())).collect();
    let options = ScrapeOptions {
        interval: Duration::from_millis(300),
        targets,
        page_bytes_max: 16 << 20,
        ..ScrapeOptions::default()
    };
    tokio::spawn(node.metrics.clone().run_scraping(options, Arc::default()))
}

pub async fn active_targets(node: &TestNode) -> Vec<Value> {
    serde_json::from_value(node.get("/api/v1/targets", &[]).await.1["data"]["activeTargets"].take())
        .unwrap()
}

#[track_caller]
pub fn wait_for_targets(
    node: &TestNode,
    is_done: impl Fn(&[Value]) -> bool,
) -> impl Future<Output = Vec<Value>> {
    eventually_value_async(
        async move || active_targets(node).await,
        move |reports| is_done(reports),
    )
}

#[tokio::test]
async fn series_end_when_a_target_drops_them_or_fails() {
    let page = Arc::new(Mutex::new((StatusCode::OK, "a 1\nb 2\n")));
    let served_page = page.clone();
    let respond = async move |headers: HeaderMap| {
        assert_eq!(headers["x-key"], "secret");
        *served_page.lock()
    };

    let node = start_single_node(|_| {}).await;
    let address = serve_on_loopback(Router::new().route("/shop", get(respond))).await;
    spawn_scraping(&node, &address, &["shop"]);

    let query = format!("{{__name__=~'a|b|up', job='shop', instance='{address}'}}");
    for (next, expected) in [
        ((StatusCode::OK, "a 3\n"), &[1.0, 2.0, 1.0][..]),
        ((StatusCode::NOT_FOUND, ""), &[3.0, 1.0]),
        ((StatusCode::OK, "b 4\n"), &[0.0]),
    ] {
        node.wait_for_values(&query, expected).await;
        *page.lock() = next;
    }

    node.wait_for_values(&query, &[4.0, 1.0]).await;
}

#[tokio::test]
async fn bad_targets_are_reported_and_do_not_affect_a_good_one() {
    let bomb = snap::raw::Encoder::new()
        .compress_vec(&vec![b'\n'; 17 << 20])
        .unwrap();
    let router = Router::new()
        .route("/bomb", get(([("content-encoding", "snappy")], bomb)))
        .route("/garbage", get("a 1\n<html>"))
        .route("/good", get("a 1"))
        .route("/hanging", get(std::future::pending::<()>));

    let node = start_single_node(|_| {}).await;
    spawn_scraping(
        &node,
        &serve_on_loopback(router).await,
        &["bomb", "garbage", "good", "hanging"],
    );

    let expected = [
        ("down", "exceeds 16777216 bytes"),
        ("down", "line 2: expected a metric name"),
        ("up", ""),
        ("down", "no response within 5s"),
    ];
    for (index, (health, expected_error)) in expected.into_iter().enumerate() {
        let is_reported = |report: &Value| {
            report["health"] == health
                && report["lastError"]
                    .as_str()
                    .unwrap()
                    .contains(expected_error)
        };
        wait_for_targets(&node, |reports| reports.get(index).is_some_and(is_reported)).await;
    }

    node.wait_for_values("a or up{job!='good'} + 5", &[1.0, 5.0, 5.0, 5.0])
        .await;
}

#[tokio::test]
async fn hanging_targets_do_not_keep_others_waiting_until_their_timeout() {
    static WAITING_REQUESTS: AtomicUsize = AtomicUsize::new(0);
    struct WaitingRequest;
    impl Drop for WaitingRequest {
        fn drop(&mut self) {
            WAITING_REQUESTS.fetch_sub(1, Relaxed);
        }
    }
    let hang = async || {
        WAITING_REQUESTS.fetch_add(1, Relaxed);
        let _request = WaitingRequest;
        std::future::pending::<()>().await
    };

    let node = start_single_node(|_| {}).await;
    let address = serve_on_loopback(Router::new().fallback(hang)).await;
    let paths = Vec::from_iter((0..300).map(|index| format!("job{index}")));
    spawn_scraping(&node, &address, &paths);

    let waiting_requests = async || WAITING_REQUESTS.load(Relaxed);
    eventually_value_async(waiting_requests, |count| *count >= paths.len()).await;
}

#[tokio::test]
async fn nodes_share_the_targets_and_take_over_those_of_a_failed_node() {
    let network = TestNetwork::default();
    let all = ["a", "b"];
    let address = serve_on_loopback(Router::new().fallback("a 1")).await;
    let paths = Vec::from_iter((0..40).map(|index| format!("job{index}")));

    let [first, second] = [
        network.start_node("a", &all, |_| {}).await,
        network.start_node("b", &all, |_| {}).await,
    ];
    let _running = [&first, &second].map(|node| spawn_scraping(node, &address, &paths));

    let target_counts = async || {
        [
            first.status().await["targets"].as_u64().unwrap(),
            second.status().await["targets"].as_u64().unwrap(),
        ]
    };
    eventually_value_async(target_counts, |counts| {
        counts[0] + counts[1] == 40 && !counts.contains(&0)
    })
    .await;

    network.0.lock().remove("b");
    wait_for_targets(&first, |all| all.len() == 40).await;
}

#[tokio::test]
async fn pages_of_one_job_and_address_get_their_own_series() {
    let probe = async |uri: axum::http::Uri, headers: HeaderMap| {
        assert_eq!(headers["authorization"], "Basic bWU6cEBzcw==");
        format!(
            "probe_success {}",
            u8::from(uri.query() == Some("site=shop"))
        )
    };
    let address = serve_on_loopback(Router::new().fallback(probe)).await;
    let target = |site| {
        StaticTarget::parse(
            &format!("probe=http://me:p%40ss@{address}/?site={site}"),
            "",
        )
        .unwrap()
    };
    let options = ScrapeOptions {
        interval: Duration::from_millis(300),
        targets: vec![target("payments"), target("shop")],
        page_bytes_max: 1 << 20,
        ..ScrapeOptions::default()
    };

    let node = start_single_node(|_| {}).await;
    tokio::spawn(node.metrics.clone().run_scraping(options, Arc::default()));

    node.wait_for_values("probe_success", &[0.0, 1.0]).await;
    assert_eq!(
        active_targets(&node).await[1]["labels"]["instance"],
        format!("{address}/?site=shop")
    );
}
