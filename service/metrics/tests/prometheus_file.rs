use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::http::{HeaderMap, StatusCode, Uri};
use axum::response::Redirect;
use axum::routing::get;
use diwan_service_metrics::ScrapeOptions;
use diwan_testkit::eventually_value_async;
use parking_lot::Mutex;
use serde_json::json;
use tempfile::TempDir;

use crate::harness::{TestNode, now_ms, serve_on_loopback, start_single_node};
use crate::scrape::{active_targets, wait_for_targets};

/// Starts a node, and returns it with the directory of the files that it may read.
async fn start_scraping_node() -> (TestNode, TempDir) {
    let node = start_single_node(|_| {}).await;
    let directory = tempfile::tempdir().unwrap();
    let options = ScrapeOptions {
        interval: Duration::from_millis(100),
        page_bytes_max: 1 << 20,
        directory: directory.path().into(),
        ..ScrapeOptions::default()
    };
    tokio::spawn(node.metrics.clone().run_scraping(options, Arc::default()));
    (node, directory)
}

async fn apply_jobs(node: &TestNode, jobs: &str) {
    let text = format!("global: {{scrape_interval: 500ms}}\nscrape_configs:\n{jobs}");
    node.metrics
        .apply_prometheus_file(text.into())
        .await
        .unwrap();
}

async fn wait_for_discovery_error(node: &TestNode, expected: &str) {
    let errors = async || node.status().await["discovery_errors"].to_string();
    eventually_value_async(errors, |errors| errors.contains(expected)).await;
}

/// Replaces a file in one step, so that no lookup sees a part of it.
fn replace_file(directory: &TempDir, name: &str, text: &str) {
    std::fs::write(directory.path().join("new"), text).unwrap();
    std::fs::rename(directory.path().join("new"), directory.path().join(name)).unwrap();
}

#[tokio::test]
async fn probes_are_relabelled_and_a_changed_file_applies_without_a_restart() {
    let probe = async |uri: Uri| {
        let is_up = uri.query() == Some("module=http&target=https%3A%2F%2Fshop");
        format!("probe_success{{job=\"own\"}} {}\nnoise 1", u8::from(is_up))
    };
    let address = serve_on_loopback(Router::new().route("/probe", get(probe))).await;
    let job = |sites: &str, options: &str| {
        format!(
            "- job_name: probe
  metrics_path: /probe
  params: {{module: [http]}}
  static_configs: [{{targets: [{sites}], labels: {{team: a}}}}]
  relabel_configs:
  - {{source_labels: [__address__], regex: ignored, action: drop}}
  - {{source_labels: [__address__], target_label: __param_target}}
  - {{source_labels: [__param_target], target_label: instance}}
  - {{target_label: __address__, replacement: '{address}'}}
  {options}"
        )
    };

    let (node, _directory) = start_scraping_node().await;
    apply_jobs(&node, &job("https://payments, https://shop, ignored", "")).await;
    node.wait_for_values(
        "probe_success{job='probe', exported_job='own', team='a'}",
        &[0.0, 1.0],
    )
    .await;
    assert_eq!(
        node.get_data("targets", &[]).await["droppedTargetCounts"]["probe"],
        1
    );

    // The removed site and the series with the former labels end.
    let options = "honor_labels: true\n  metric_relabel_configs: [{source_labels: [__name__], regex: noise, action: drop}]";
    apply_jobs(&node, &job("https://shop", options)).await;
    node.wait_for_values("probe_success{job='own', instance='https://shop'}", &[1.0])
        .await;
    node.wait_for_values(
        "{job='probe', __name__=~'noise|probe.*|scrape_samples.*'}",
        &[1.0, 2.0],
    )
    .await;
}

#[tokio::test]
async fn a_target_with_a_new_path_continues_its_series_without_a_gap() {
    let router = Router::new()
        .route("/old", get("kept 1\ndropped 1"))
        .route("/new", get("kept 2"));
    let address = serve_on_loopback(router).await;
    let job = |path: &str| {
        format!(
            "- {{job_name: a, scrape_interval: 2s, metrics_path: {path}, static_configs: [{{targets: ['{address}']}}]}}"
        )
    };

    let (node, _directory) = start_scraping_node().await;
    apply_jobs(&node, &job("/old")).await;
    node.wait_for_values("kept", &[1.0]).await;
    let changed_ms = now_ms();
    apply_jobs(&node, &job("/new")).await;
    node.wait_for_values("kept", &[2.0]).await;
    node.wait_for_values("dropped", &[]).await;

    let range_ms = now_ms() - changed_ms;
    for name in ["kept", "up"] {
        let gaps = format!("count_over_time(absent({name})[{range_ms}ms:5ms])");
        assert_eq!(node.query_values(&gaps).await, [0.0; 0], "{name}");
    }
}

#[tokio::test]
async fn a_failed_lookup_keeps_its_targets_and_is_reported() {
    let response = Arc::new(Mutex::new((StatusCode::OK, String::new())));
    let served = response.clone();
    let router = Router::new().route("/targets", get(async move || served.lock().clone()));
    let address = serve_on_loopback(router.fallback("a 1")).await;
    let groups = |zone| json!([{ "targets": [address], "labels": { "zone": zone } }]).to_string();

    let (node, directory) = start_scraping_node().await;
    response.lock().1 = groups("server");
    replace_file(&directory, "a.json", &format!("\u{feff}{}", groups("file")));
    let job = format!(
        "- job_name: a
  file_sd_configs: [{{files: ['*.json'], refresh_interval: 100ms}}]
  http_sd_configs: [{{url: 'http://{address}/targets?token=secret', refresh_interval: 100ms}}]"
    );
    apply_jobs(&node, &job).await;
    node.wait_for_values("a", &[1.0, 1.0]).await;

    replace_file(&directory, "a.json", "[{");
    response.lock().0 = StatusCode::BAD_GATEWAY;
    wait_for_discovery_error(&node, "a.json: line 1").await;
    wait_for_discovery_error(&node, "502 Bad Gateway").await;
    let targets = active_targets(&node).await;
    assert!(
        targets.len() == 2 && !json!(targets).to_string().contains("secret"),
        "{targets:?}"
    );

    std::fs::remove_file(directory.path().join("a.json")).unwrap();
    *response.lock() = (StatusCode::OK, "[]".to_owned());
    wait_for_targets(&node, <[_]>::is_empty).await;
    node.wait_for_values("a or up", &[]).await;
}

#[tokio::test]
async fn credentials_come_only_from_the_directory_and_reach_only_their_server() {
    let count_credentials = async |headers: HeaderMap| {
        let has_token = headers
            .get("authorization")
            .is_some_and(|value| value == "Bearer token");
        format!(
            "credentials {}",
            u8::from(has_token) + u8::from(headers.contains_key("x-key"))
        )
    };
    let other = serve_on_loopback(Router::new().fallback(count_credentials)).await;
    let router = Router::new()
        .route(
            "/far",
            get(Redirect::temporary(&format!("http://{other}/"))),
        )
        .route("/near", get(Redirect::temporary("page")))
        .route("/page", get(count_credentials));
    let address = serve_on_loopback(router).await;

    let (node, directory) = start_scraping_node().await;
    replace_file(&directory, "token", "\u{feff}token\r\n");
    let job = |name: &str, file: &str| {
        format!(
            "- job_name: {name}
  metrics_path: /{name}
  authorization: {{credentials_file: '{file}'}}
  http_headers: {{X-Key: {{secrets: [a]}}}}
  static_configs: [{{targets: ['{address}']}}]\n"
        )
    };
    let jobs = [
        job("far", "token"),
        job("near", "token"),
        job("outside", "/etc/hostname"),
        job("parent", "../token"),
    ];
    apply_jobs(&node, &jobs.concat()).await;

    node.wait_for_values("credentials", &[0.0, 2.0]).await;
    let is_refused = |report: &serde_json::Value| {
        report["lastError"]
            .to_string()
            .contains("is outside metrics.prometheus_directory")
    };
    wait_for_targets(&node, |reports| {
        reports.len() == 4 && reports[2..].iter().all(is_refused)
    })
    .await;
}

#[tokio::test]
async fn a_scrape_beyond_a_limit_of_its_job_fails() {
    let address =
        serve_on_loopback(Router::new().fallback("a 1\nb{long_label_name=\"1\"} 1")).await;
    let limits = [
        "body_size_limit: 9B",
        "label_limit: 3",
        "label_name_length_limit: 9",
        "label_value_length_limit: 9",
        "sample_limit: 1",
        "target_limit: 1",
    ];
    let job = |limit: &str| {
        let groups =
            ["a", "b"].map(|zone| format!("{{targets: ['{address}'], labels: {{zone: {zone}}}}}"));
        format!(
            "- {{job_name: '{limit}', {limit}, static_configs: [{}]}}\n",
            groups.join(",")
        )
    };

    let (node, _directory) = start_scraping_node().await;
    apply_jobs(&node, &limits.map(job).concat()).await;

    let names_its_limit = |report: &serde_json::Value| {
        let (limit, _) = report["scrapePool"]
            .as_str()
            .unwrap()
            .split_once(':')
            .unwrap();
        report["health"] == "down" && report["lastError"].to_string().contains(limit)
    };
    wait_for_targets(&node, |reports| {
        reports.len() == 12 && reports.iter().all(names_its_limit)
    })
    .await;
}

#[tokio::test]
async fn a_target_that_hangs_for_its_whole_interval_is_scraped_at_each_interval() {
    let address = serve_on_loopback(Router::new().fallback(std::future::pending::<()>)).await;
    let (node, _directory) = start_scraping_node().await;
    let job = format!("- {{job_name: a, static_configs: [{{targets: ['{address}']}}]}}");
    apply_jobs(&node, &job).await;

    // The range is shorter than two intervals.
    let counts = async || {
        node.query_values("count_over_time(up[900ms] offset 1s)")
            .await
    };
    eventually_value_async(counts, |counts| *counts == [2.0]).await;
}
