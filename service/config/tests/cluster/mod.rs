//! An in-process test cluster whose nodes share one log. Tests call the nodes' routers directly and
//! run in virtual time.

use std::collections::VecDeque;
use std::net::SocketAddr;
use std::sync::Arc;

use axum::Router;
use axum::body::{Body, Bytes};
use axum::extract::ConnectInfo;
use axum::http::Request;
use diwan_core_auth::{Authenticator, Principal};
use diwan_service_config::api::{self, Configuration};
use diwan_service_config::state::{About, Audience, Command, Configs, Key, Publish};
use diwan_storage_archive::Archive;
use diwan_storage_log::{Command as Entry, LogTime, StateMachine};
use diwan_storage_service_host::{Options, Service as _, State, barrier_fn, proposer_fn};
use parking_lot::Mutex;
use tower::ServiceExt as _;

/// A node's copy of the log.
struct Replica {
    machine: Box<dyn StateMachine>,
    pending_entries: VecDeque<(u64, LogTime, Bytes)>,
    is_cut_off: bool,
    version: u32,
}

impl Replica {
    fn catch_up(&mut self) -> Option<Bytes> {
        let mut last_response = None;
        while !self.is_cut_off
            && let Some((index, time, data)) = self.pending_entries.pop_front()
        {
            last_response = Some(self.machine.apply(Entry {
                index,
                epoch: 1,
                time,
                version: self.version,
                data: &data,
            }));
        }
        last_response
    }
}

#[derive(Clone, Default)]
pub struct ClusterOptions {
    /// Requires a login, and runs the latest version of the log.
    pub has_login: bool,
    /// Runs this version of the log instead.
    pub version: Option<u32>,
    pub archive: Option<Archive>,
}

#[derive(Default)]
struct SharedLog {
    replicas: Vec<Replica>,
    index: u64,
    options: ClusterOptions,
    /// Timestamps for the next log entries. They may go backwards, because leaders' clocks can
    /// differ.
    times: VecDeque<u64>,
}

pub struct Cluster {
    log: Arc<Mutex<SharedLog>>,
    pub nodes: Vec<Node>,
}

pub struct Node {
    pub configuration: Configuration,
    state: State<Configs>,
    routes: Router,
}

impl Cluster {
    pub fn new(count: usize) -> Self {
        Self::with_options(count, ClusterOptions::default())
    }

    pub fn with_version(count: usize, version: u32) -> Self {
        let options = ClusterOptions {
            version: Some(version),
            ..ClusterOptions::default()
        };
        Self::with_options(count, options)
    }

    pub fn with_options(count: usize, options: ClusterOptions) -> Self {
        let log = Arc::new(Mutex::new(SharedLog {
            options,
            ..SharedLog::default()
        }));
        let nodes = (0..count)
            .map(|index| Self::start_node(&log, index, Configs::default()))
            .collect();
        Self { log, nodes }
    }

    /// Adds a replica with the state `configs` to the shared log, and starts a service on it. Its
    /// read barrier fails while the replica is cut off.
    fn start_node(log: &Arc<Mutex<SharedLog>>, index: usize, configs: Configs) -> Node {
        let options = log.lock().options.clone();
        let (state, signals) = State::new(configs, options.archive);
        let login = options.has_login.then(Authenticator::default);

        log.lock().replicas.push(Replica {
            machine: state.machine(),
            pending_entries: VecDeque::new(),
            is_cut_off: false,
            version: options.version.unwrap_or(if options.has_login {
                Configs::version()
            } else {
                1
            }),
        });

        let propose_log = log.clone();
        let barrier_log = log.clone();
        let configuration = Configuration::start(
            Options {
                state: state.clone(),
                signals,
                propose: proposer_fn(move |entry, _| {
                    let response = propose_log.lock().append(&entry);
                    async { Ok(response) }
                }),
                barrier: barrier_fn(move || !barrier_log.lock().replicas[index].is_cut_off),
            },
            true,
            login.clone(),
        );

        if let Some(login) = login {
            login.attach(configuration.user_store());
        }

        let nacos = api::nacos_router(configuration.clone());
        let routes = api::with_login(configuration.clone(), nacos)
            .merge(api::nacos_public_router(configuration.clone()))
            .merge(api::apollo_router(configuration.clone()))
            .merge(
                configuration
                    .clone()
                    .admin_router()
                    .layer(axum::Extension(unrestricted_caller())),
            );

        Node {
            configuration,
            state,
            routes,
        }
    }

    /// Sets the log timestamps of the next entries, in seconds.
    pub fn set_entry_timestamps(&self, seconds: &[u64]) {
        self.log.lock().times.extend(seconds);
    }

    pub fn set_cut_off(&self, node: usize, is_cut_off: bool) {
        let mut log = self.log.lock();
        log.replicas[node].is_cut_off = is_cut_off;
        log.replicas[node].catch_up();
    }

    /// Replaces a node with a new one that is restored from a snapshot of its state.
    pub fn restart(&mut self, node: usize) {
        let mut snapshot = Vec::new();
        let old_state = &self.nodes[node].state;
        Configs::snapshot(old_state)(&mut snapshot).unwrap();
        let configs =
            Configs::restore(old_state, &mut snapshot.as_slice(), &mut Vec::new()).unwrap();
        self.nodes[node] = Self::start_node(&self.log, node, configs);
        let mut log = self.log.lock();
        let new_replica = log.replicas.pop().unwrap();
        log.replicas[node] = new_replica;
    }
}

impl SharedLog {
    fn append(&mut self, entry: &Bytes) -> Bytes {
        self.index += 1;
        let seconds = self.times.pop_front().unwrap_or(self.index);
        let mut response = None;
        for replica in &mut self.replicas {
            let entry = (self.index, LogTime(seconds * 1_000_000), entry.clone());
            replica.pending_entries.push_back(entry);
            response = replica.catch_up().or(response);
        }
        response.expect("a majority is there")
    }
}

pub fn unrestricted_caller() -> Principal {
    Principal::unrestricted()
}

pub fn test_key() -> Key {
    Key::new("public", "g", "limits").unwrap()
}

impl Node {
    /// Publishes a value to all clients, or as a gray release if `gray_audience` is set.
    pub async fn publish(&self, content: &str, gray_audience: Option<Audience>) {
        let publish = Publish {
            key: test_key(),
            about: About::default(),
            kept: Default::default(),
            expected_md5: None,
            gray: gray_audience.map(|audience| ("rollout".to_owned(), audience)),
            content: content.into(),
        };

        let caller = unrestricted_caller();
        let published = self
            .configuration
            .apply_change(&caller, Command::Publish(publish));
        published.await.unwrap();
    }

    /// Sends an HTTP request from the address `ip` and returns the response's status and body.
    pub async fn request_text(
        &self,
        ip: &str,
        method: &str,
        path: &str,
        headers: &[(&str, &str)],
        body: &str,
    ) -> (u16, String) {
        let (status, body) = self
            .request_bytes(ip, method, path, headers, body.into())
            .await;
        (status, String::from_utf8(body.to_vec()).unwrap())
    }

    /// Sends `METHOD ROUTE` with a JSON body to the admin API, and returns the status and the body.
    pub async fn request_admin(
        &self,
        request: &str,
        body: serde_json::Value,
    ) -> (u16, serde_json::Value) {
        let (method, route) = request.split_once(' ').unwrap();
        let path = format!("/config/v1/{route}");
        let (status, text) = self
            .request_text("10.0.0.1", method, &path, &[], &body.to_string())
            .await;
        (status, serde_json::from_str(&text).unwrap())
    }

    /// Sends a request without a body. A response that is not JSON is returned as a string.
    pub async fn request_json(&self, method: &str, path: &str) -> serde_json::Value {
        let (_, body) = self.request_text("10.0.0.1", method, path, &[], "").await;
        serde_json::from_str(&body).unwrap_or(body.into())
    }

    pub async fn request_bytes(
        &self,
        ip: &str,
        method: &str,
        path: &str,
        headers: &[(&str, &str)],
        body: Vec<u8>,
    ) -> (u16, Bytes) {
        let request = Request::builder().method(method).uri(path);
        let request = headers.iter().fold(request, |request, (name, value)| {
            request.header(*name, *value)
        });
        let mut request = request.body(Body::from(body)).unwrap();
        let peer = SocketAddr::new(ip.parse().unwrap(), 1);
        request.extensions_mut().insert(ConnectInfo(peer));

        let response = self.routes.clone().oneshot(request).await.unwrap();
        let status = response.status().as_u16();
        let body = axum::body::to_bytes(response.into_body(), usize::MAX)
            .await
            .unwrap();
        (status, body)
    }

    pub async fn read_value(&self, ip: &str) -> String {
        let path = "/nacos/v1/cs/configs?dataId=limits&group=g";
        self.request_text(ip, "GET", path, &[], "").await.1
    }
}
