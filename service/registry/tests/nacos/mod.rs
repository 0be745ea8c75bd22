//! Tests of the Nacos naming service against running registries.

mod edits;
mod health;
mod instances;
mod nodes;
mod pushes;
mod responses;
mod services;

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use axum::body::Body;
use axum::extract::ConnectInfo;
use axum::http::Request as HttpRequest;
use bytes::Bytes;
use diwan_core_auth::Principal;
use diwan_service_registry::api::{self, Handle, NodeTransport, Options, RegistryHttp};
use diwan_service_registry::settings::{SettingChange, Settings};
use diwan_service_registry::state::{Config, ServiceName};
use diwan_service_role::NacosPeer;
use diwan_storage_log::{Command, LogTime, StateMachine};
use diwan_storage_service_host::{CallError, barrier_fn, caller_fn, proposer_fn};
use diwan_testkit::{eventually_value_async, wait_timeout};
use diwan_wire_nacos::{Failure, Payload, Request};
use parking_lot::Mutex;
use serde_json::{Value, json};
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::Instant;
use tower::ServiceExt as _;

const INSTANCE: &str = "/nacos/v1/ns/instance?serviceName=orders&ip=127.0.0.5&port=80";
const BEAT: &str = "/nacos/v1/ns/instance/beat?serviceName=orders&ip=127.0.0.5&port=80";

fn url_encoded_json(value: &Value) -> String {
    percent_encoding::utf8_percent_encode(&value.to_string(), percent_encoding::NON_ALPHANUMERIC)
        .to_string()
}

/// Polls until `read` returns `expected`.
#[track_caller]
fn wait_for_json(expected: Value, read: impl AsyncFn() -> Value) -> impl Future<Output = Value> {
    eventually_value_async(read, move |actual| *actual == expected)
}

/// A log that commits immediately. A replica that joins later receives all earlier entries.
#[derive(Default)]
struct InstantLog {
    entries: Vec<Bytes>,
    replicas: Vec<Box<dyn StateMachine>>,
}

fn apply_entry(replica: &mut dyn StateMachine, index: usize, data: &Bytes) -> Bytes {
    replica.apply(Command {
        index: index as u64 + 1,
        epoch: 1,
        time: LogTime(1_800_000_000_000_000 + 1_000 * index as u64),
        version: replica.version(),
        data,
    })
}

/// Registries that share a log and can reach each other.
#[derive(Clone)]
struct TestCluster {
    config: Config,
    names: watch::Sender<Vec<String>>,
    log: Arc<Mutex<InstantLog>>,
    handles: Arc<Mutex<BTreeMap<String, Handle>>>,
}

impl TestCluster {
    fn new(names: &[&str]) -> Self {
        Self {
            config: Config {
                grace: Duration::ZERO,
                health_interval: Duration::from_millis(50),
                start_wait: Duration::from_millis(100),
                ..Config::default()
            },
            names: watch::Sender::new(names.iter().map(ToString::to_string).collect()),
            log: Arc::default(),
            handles: Arc::default(),
        }
    }

    fn transport(&self, name: &str, is_admin: bool) -> NodeTransport {
        let handles = self.handles.clone();
        let caller = caller_fn(move |node, request| {
            let (sender, response) = oneshot::channel();
            let respond = |content| drop(sender.send(content));
            match handles.lock().get(node) {
                Some(handle) if is_admin => handle.handle_admin_request(&request, respond),
                Some(handle) => handle.handle_node_message(request, respond),
                None => drop(respond),
            }
            async {
                response
                    .await
                    .map_err(|error| CallError::NoResponse(error.to_string()))
            }
        });

        NodeTransport {
            name: name.to_owned(),
            members: self.names.subscribe(),
            voters: self.names.subscribe(),
            caller,
        }
    }

    /// Starts a node with everything that the log holds.
    fn start(&self, name: &str) -> TestNode {
        let (settings, signals) = Settings::new();
        let mut replica = settings.machine();
        let mut log = self.log.lock();
        for (index, entry) in log.entries.iter().enumerate() {
            apply_entry(&mut *replica, index, entry);
        }
        log.replicas.push(replica);

        // A proposal is applied to all replicas immediately.
        let log = self.log.clone();
        let propose = proposer_fn(move |data: Bytes, _| {
            let log = &mut *log.lock();
            let mut response = Bytes::new();
            for replica in &mut log.replicas {
                response = apply_entry(&mut **replica, log.entries.len(), &data);
            }
            log.entries.push(data);
            async { Ok(response) }
        });

        let host = settings.start(signals, propose, barrier_fn(|| true));
        let registry = api::start_registry(Options {
            listen: "127.0.0.1:0".parse().unwrap(),
            advertise: name.to_owned(),
            config: self.config.clone(),
            server: Default::default(),
            settings,
            nodes: Some(self.transport(name, false)),
            directory: None,
            access_keys: None,
        });

        let http = RegistryHttp {
            registry: registry.unwrap(),
            settings: host,
            nodes: Some(self.transport(name, true)),
            users: None,
            configs: Default::default(),
        };
        http.start_nacos(Default::default());

        let handle = http.registry.clone();
        self.handles.lock().insert(name.to_owned(), handle);
        TestNode(http)
    }

    /// Starts all nodes and waits until they serve.
    async fn start_all(&self) -> Vec<TestNode> {
        let names = self.names.borrow().clone();
        let nodes: Vec<TestNode> = names.iter().map(|name| self.start(name)).collect();
        for node in &nodes {
            let status = async || node.send_ok("GET /nacos/v1/ns/operator/metrics").await;
            wait_for_json(json!({ "status": "UP" }), status).await;
        }
        nodes
    }
}

struct TestNode(RegistryHttp);

impl TestNode {
    fn standalone() -> Self {
        TestCluster::new(&["a"]).start("a")
    }

    /// Sends `METHOD PATH` as Nacos' Java client, and returns the status and body.
    async fn send(&self, request: &str) -> (u16, Value) {
        let (method, path) = request.split_once(' ').unwrap();
        let request = HttpRequest::builder()
            .method(method)
            .uri(path)
            .header("user-agent", "Nacos-Java-Client:v1.4.6")
            .extension(ConnectInfo(SocketAddr::from(([127, 0, 0, 1], 1))))
            .extension(Principal::unrestricted());
        let request = request.body(Body::empty()).unwrap();

        let routes = self
            .0
            .clone()
            .nacos_router()
            .merge(self.0.clone().admin_routes());
        let response = routes.oneshot(request).await.unwrap();

        let status = response.status().as_u16();
        let body = axum::body::to_bytes(response.into_body(), usize::MAX).await;
        let text = String::from_utf8(body.unwrap().to_vec()).unwrap();
        (status, serde_json::from_str(&text).unwrap_or(text.into()))
    }

    async fn send_ok(&self, request: &str) -> Value {
        let (status, body) = self.send(request).await;
        assert_eq!(status, 200, "{request}: {body}");
        body
    }

    /// Returns the values of `field` in the instance list of `orders`.
    async fn listed_values(&self, field: &str) -> Value {
        let list = self
            .send_ok("GET /nacos/v1/ns/instance/list?serviceName=orders")
            .await;
        field_values(&list["hosts"], field)
    }

    /// Writes a setting directly, as an earlier release did.
    async fn store_setting(&self, [data_id, instance_id, group]: [&str; 3], value: &str) {
        let name = ServiceName::new(data_id, Some(instance_id), Some(group));
        let change = SettingChange::new(name, Some(value.to_owned())).unwrap();
        self.0.settings.submit(Some(change)).await.unwrap();
    }

    fn connect(&self) -> TestGrpcClient {
        static NEXT: AtomicU64 = AtomicU64::new(1);
        let (sender, pushes) = mpsc::unbounded_channel();
        let peer = NacosPeer {
            connection: NEXT.fetch_add(1, Ordering::Relaxed),
            address: "127.0.0.7:1".parse().unwrap(),
            application: "shop".to_owned(),
            agent: "Nacos-Java-Client:v2.4.2".to_owned(),
            identity: Arc::default(),
            push: Arc::new(move |payload| sender.send(payload).is_ok()),
            confirmed_push: Arc::new(|_, _| Box::pin(async { false })),
        };
        let http = self.0.clone();
        TestGrpcClient { http, peer, pushes }
    }
}

fn field_values(list: &Value, field: &str) -> Value {
    let items = list.as_array().unwrap().iter();
    items.map(|item| item[field].clone()).collect()
}

/// A gRPC client of the service `orders`.
struct TestGrpcClient {
    http: RegistryHttp,
    peer: NacosPeer,
    pushes: mpsc::UnboundedReceiver<Payload>,
}

impl TestGrpcClient {
    async fn send(&self, class: &str, mut content: Value) -> Result<Value, Failure> {
        content["serviceName"] = "orders".into();
        let request = Request::read(&Payload::new(class, content.to_string().into())).unwrap();
        let caller = Principal::unrestricted();
        let response = self
            .http
            .handle_nacos(self.peer.clone(), caller, request)
            .await?;
        Ok(serde_json::from_slice(response.json()).unwrap())
    }

    async fn send_instance_request(&self, kind: &str, instance: Value) -> Result<Value, Failure> {
        self.send(
            "InstanceRequest",
            json!({ "type": kind, "instance": instance }),
        )
        .await
    }

    /// Registers `127.0.0.5:80` with further fields.
    async fn register(&self, mut instance: Value) {
        (instance["ip"], instance["port"]) = ("127.0.0.5".into(), 80.into());
        self.send_instance_request("registerInstance", instance)
            .await
            .unwrap();
    }

    async fn subscribe(&self, clusters: &str) -> Value {
        let content = json!({ "subscribe": true, "clusters": clusters });
        self.send("SubscribeServiceRequest", content).await.unwrap()["serviceInfo"].take()
    }

    /// Returns the first pushed list in which `field` has the `expected` values.
    async fn wait_for_push(&mut self, field: &str, expected: Value) -> Value {
        loop {
            let push = tokio::time::timeout(wait_timeout(), self.pushes.recv()).await;
            let mut push: Value = serde_json::from_slice(push.unwrap().unwrap().json()).unwrap();
            if field_values(&push["serviceInfo"]["hosts"], field) == expected {
                return push["serviceInfo"].take();
            }
        }
    }
}
