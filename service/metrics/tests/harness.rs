//! Nodes in one process. Their requests to each other are function calls.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::body::{Body, to_bytes};
use axum::http::Request;
use diwan_service_metrics::{Metrics, Options, Peers};
use diwan_storage_service_host::{CallError, caller_fn};
use diwan_testkit::eventually_value_async;
use diwan_wire_samples::exposition::{self, Scrape};
use diwan_wire_samples::remote_write;
use parking_lot::Mutex;
use serde_json::Value;
use tempfile::TempDir;
use tokio::sync::watch;
use tower::ServiceExt as _;

/// The nodes that can be reached, by name.
#[derive(Clone, Default)]
pub struct TestNetwork(pub Arc<Mutex<BTreeMap<String, Metrics>>>);

pub struct TestNode {
    pub metrics: Metrics,
    pub directory: TempDir,
}

pub fn now_ms() -> i64 {
    diwan_core_clock::unix_ms() as i64
}

impl TestNetwork {
    /// Starts a node of the cluster `node_names`. `adjust` can change its options.
    pub async fn start_node(
        &self,
        name: &str,
        node_names: &[&str],
        adjust: impl FnOnce(&mut Options),
    ) -> TestNode {
        let directory = tempfile::tempdir().unwrap();
        let store = diwan_storage_tsdb::Options {
            directory: directory.path().into(),
            keep_ms: 86_400_000,
            bytes_max: 1 << 30,
            series_max: 100_000,
            series_per_job_max: usize::MAX,
            series_per_metric_max: 50_000,
            head_bytes_max: 1 << 30,
        };
        let mut options = Options {
            store,
            query_timeout: Duration::from_secs(60),
            query_samples_max: 1_000_000,
            remote_write: None,
            remote_query: None,
            promoted_attributes: Vec::new(),
            memory: &diwan_core_net::admission::TELEMETRY_MEMORY,
        };
        adjust(&mut options);

        let network = self.clone();
        let caller = caller_fn(move |node, request| {
            let node = network.0.lock().get(node).cloned();
            async move {
                Ok(node
                    .ok_or(CallError::NotSent("down".to_owned()))?
                    .handle_peer(&request)
                    .await
                    .unwrap())
            }
        });

        let others = node_names
            .iter()
            .filter(|node_name| **node_name != name)
            .map(|node_name| node_name.to_string());
        let peers = Peers {
            own_name: name.to_owned(),
            others: watch::channel(others.collect()).1,
            voters: watch::channel(Vec::new()).1,
            maintenance_caller: caller.clone(),
            caller,
        };

        let metrics = Metrics::open(options, peers).await.unwrap();
        self.0.lock().insert(name.to_owned(), metrics.clone());
        TestNode { metrics, directory }
    }
}

pub async fn start_single_node(adjust: impl FnOnce(&mut Options)) -> TestNode {
    TestNetwork::default().start_node("a", &[], adjust).await
}

/// Serves `router` on loopback, and returns its address.
pub async fn serve_on_loopback(router: Router) -> String {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    tokio::spawn(async { axum::serve(listener, router).await });
    address
}

impl TestNode {
    pub fn routes(&self) -> Router {
        self.metrics
            .write_routes()
            .merge(self.metrics.query_routes())
            .merge(self.metrics.admin_routes())
    }

    pub async fn send(
        &self,
        request: axum::http::request::Builder,
        body: impl Into<Body>,
    ) -> (u16, String) {
        let response = self
            .routes()
            .oneshot(request.body(body.into()).unwrap())
            .await
            .unwrap();

        let status = response.status().as_u16();
        let body = to_bytes(response.into_body(), usize::MAX).await.unwrap();
        (status, String::from_utf8_lossy(&body).into_owned())
    }

    /// Sends samples in the text format by remote write.
    pub async fn remote_write(&self, text: &str, time_ms: i64) -> (u16, String) {
        let batch = exposition::decode(
            text.as_bytes(),
            Scrape {
                time_ms,
                is_open_metrics: false,
                labels: &[],
                ..Scrape::default()
            },
        )
        .unwrap();

        let mut request = Vec::new();
        remote_write::encode_v1(&batch, &Default::default(), |part| {
            request.extend_from_slice(part)
        });
        let body = snap::raw::Encoder::new().compress_vec(&request).unwrap();

        self.send(
            Request::post("/api/v1/write").header("content-encoding", "snappy"),
            body,
        )
        .await
    }

    pub async fn get(&self, path: &str, parameters: &[(&str, &str)]) -> (u16, Value) {
        let query = form_urlencoded::Serializer::new(String::new())
            .extend_pairs(parameters)
            .finish();
        let (status, body) = self.send(Request::get(format!("{path}?{query}")), "").await;
        (status, serde_json::from_str(&body).expect(&body))
    }

    pub async fn get_data(&self, route: &str, parameters: &[(&str, &str)]) -> Value {
        let (status, mut body) = self.get(&format!("/api/v1/{route}"), parameters).await;
        assert_eq!((status, &body["warnings"]), (200, &Value::Null), "{body}");
        body["data"].take()
    }

    /// Returns the values of an instant query.
    pub async fn query_values(&self, query: &str) -> Vec<f64> {
        let (status, body) = self.get("/api/v1/query", &[("query", query)]).await;
        assert_eq!(status, 200, "{body}");
        let rows = body["data"]["result"].as_array().unwrap().iter();
        rows.map(|row| row["value"][1].as_str().unwrap().parse().unwrap())
            .collect()
    }

    #[track_caller]
    pub fn wait_for_values(&self, query: &str, expected: &[f64]) -> impl Future<Output = Vec<f64>> {
        eventually_value_async(
            async move || self.query_values(query).await,
            move |values| values == expected,
        )
    }

    pub async fn status(&self) -> Value {
        self.get("/metrics/v1/status", &[]).await.1["nodes"][0].take()
    }
}
