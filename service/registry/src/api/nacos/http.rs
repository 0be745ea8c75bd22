//! The Nacos naming API over HTTP, for scripts and for clients that keep instances alive with
//! heartbeats.
//!
//! Source:
//! alibaba/nacos:naming/src/main/java/com/alibaba/nacos/naming/controllers/InstanceController.java

use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use axum::body::Bytes;
use axum::extract::State;
use axum::http::{StatusCode, Uri};
use axum::response::{IntoResponse as _, Response};
use axum::routing::{get, put};
use axum::{Extension, Json, Router};
use diwan_auth::{Principal, Writable};
use diwan_nacos::{Code, Failure, Instance, Parameters};
use serde_json::{Value, json};
use tokio::time::Instant;

use super::names::{self, Name};
use super::{Http, Shared, services};
use crate::state::{ConnectionId, ServiceName};

/// Heartbeat interval that clients are given, in milliseconds.
const BEAT_MS: u64 = 5_000;
/// Interval at which HTTP clients refresh an instance list, in milliseconds.
const CACHE_MS: u64 = 3_000;
/// Time without a heartbeat after which an instance is removed.
const SILENCE: Duration = Duration::from_secs(30);

/// Instances kept alive by heartbeats, each with its virtual connection and the time of its last
/// heartbeat.
pub(super) type Beating = BTreeMap<(ServiceName, String), (ConnectionId, Instant)>;

impl Http {
    /// Returns Nacos' naming API. Each request needs its caller's [`Principal`] as an extension.
    pub fn nacos(self) -> Router {
        let instance = get(find).post(register).put(register).delete(deregister);
        let list = get(list);
        Router::new()
            .route("/nacos/v1/ns/instance", instance)
            .route("/nacos/v1/ns/instance/list", list)
            .route("/nacos/v1/ns/instance/beat", put(beat))
            .route(
                "/nacos/v1/ns/operator/metrics",
                get(async || Json(json!({ "status": "UP" }))),
            )
            .route(
                "/nacos/v2/ns/instance",
                get(find)
                    .post(register_enveloped)
                    .put(register_enveloped)
                    .delete(deregister_enveloped),
            )
            .route("/nacos/v2/ns/instance/list", get(list_enveloped))
            .route(
                "/nacos/v3/client/ns/instance",
                get(find)
                    .post(register_or_renew)
                    .delete(deregister_enveloped),
            )
            .route("/nacos/v3/client/ns/instance/list", get(list_enveloped))
            .merge(services::routes())
            .with_state(self)
    }
}

pub(super) fn name(parameters: &Parameters) -> Result<Name, Failure> {
    match parameters.get("serviceName") {
        "" => Err(Failure::new(Code::BadParameter, "serviceName is missing")),
        service => Ok(Name::new(
            parameters.get("namespaceId"),
            parameters.get("groupName"),
            service,
        )),
    }
}

fn instance(parameters: &Parameters) -> Result<Instance, Failure> {
    let wrong = |what: &str| {
        Failure::new(
            Code::BadParameter,
            format!("invalid parameter {what}: {:?}", parameters.get(what)),
        )
    };
    let is = |names: [&str; 2], or: bool| match parameters.any(names) {
        "" => or,
        text => text.eq_ignore_ascii_case("true"),
    };
    let ip = parameters.get("ip");
    if ip.is_empty() {
        return Err(wrong("ip"));
    }
    Ok(Instance {
        ip: ip.to_owned(),
        port: parameters.get("port").parse().map_err(|_| wrong("port"))?,
        weight: match parameters.get("weight") {
            "" => 1.0,
            text => text.parse().map_err(|_| wrong("weight"))?,
        },
        healthy: is(["healthy", ""], true),
        enabled: is(["enabled", "enable"], true),
        ephemeral: is(["ephemeral", ""], true),
        cluster_name: parameters.any(["clusterName", "cluster"]).to_owned(),
        metadata: match parameters.get("metadata") {
            "" => BTreeMap::new(),
            text => serde_json::from_str(text).map_err(|_| wrong("metadata"))?,
        },
        ..Instance::default()
    })
}

impl Http {
    async fn take(
        &self,
        caller: &Principal,
        uri: &Uri,
        body: &Bytes,
        stays: bool,
    ) -> Result<(), Failure> {
        let parameters = Parameters::new(uri.query(), body);
        let (name, instance) = (name(&parameters)?.writable(caller)?, instance(&parameters)?);
        if !instance.ephemeral {
            return self.keep(&name, &instance, stays).await;
        }
        let taken = self.registry.ask(move |edge| {
            if stays {
                edge.beats(&name, instance)
            } else {
                edge.silent(&name.to_service(), &names::id(&instance), true);
                Ok(())
            }
        });
        taken
            .await
            .unwrap_or_else(|| Err(Failure::new(Code::ServerError, "the registry has stopped")))
    }

    /// Extends the lease of an instance without changing it. Returns false if this node does not
    /// have the instance, in which case the client registers it again.
    async fn renew(&self, caller: &Principal, parameters: &Parameters) -> Result<bool, Failure> {
        let key = (
            name(parameters)?.writable(caller)?.to_service(),
            names::id(&instance(parameters)?),
        );
        let renewed = self.registry.ask(move |edge| {
            let mut clients = edge.nacos.borrow_mut();
            let known = clients.beating.get_mut(&key);
            known.map(|(_, heard)| *heard = Instant::now()).is_some()
        });
        let stopped = || Failure::new(Code::ServerError, "the registry has stopped");
        renewed.await.ok_or_else(stopped)
    }

    async fn info(&self, caller: &Principal, uri: &Uri) -> Result<Value, Failure> {
        let parameters = Parameters::new(uri.query(), &[]);
        let name = name(&parameters)?.readable(caller)?;
        let asked = name.clone();
        let clusters = parameters
            .any(["clusters", "clusterName", "cluster"])
            .to_owned();
        let healthy_only = parameters.get("healthyOnly") == "true";
        let info = self
            .registry
            .ask(move |edge| edge.nacos_info(&name, &clusters))
            .await;
        let mut info = info.unwrap_or_default();
        info.hosts.retain(|host| host.healthy || !healthy_only);
        // Over HTTP, the name is prefixed with the group. The cache time is shorter, because these
        // clients get no pushes.
        info.name = super::full_name(&asked);
        info.cache_millis = CACHE_MS;
        for host in &mut info.hosts {
            let id = format!(
                "{}#{}#{}#{}",
                host.ip, host.port, host.cluster_name, host.service_name
            );
            host.instance_id = Some(id);
        }
        Ok(json!(info))
    }
}

impl Shared {
    /// Registers or refreshes an instance that is kept alive by heartbeats.
    fn beats(self: &Rc<Self>, name: &Writable<Name>, instance: Instance) -> Result<(), Failure> {
        let key = (name.to_service(), names::id(&instance));
        let known = self.nacos.borrow().beating.get(&key).copied();
        let connection = known.map_or_else(
            || {
                let id = ConnectionId(self.next_connection.get());
                self.next_connection.set(id.0 + 1);
                self.act(|registry, _| registry.connected(id));
                id
            },
            |(connection, _)| connection,
        );
        self.nacos_publish(connection, name, vec![instance])?;
        self.nacos
            .borrow_mut()
            .beating
            .insert(key.clone(), (connection, Instant::now()));
        if known.is_none() {
            let edge = self.clone();
            tokio::task::spawn_local(async move {
                loop {
                    let known = edge.nacos.borrow().beating.get(&key).copied();
                    match known {
                        Some((_, heard)) if heard.elapsed() < SILENCE => {
                            tokio::time::sleep_until(heard + SILENCE).await;
                        }
                        Some(_) => return edge.silent(&key.0, &key.1, false),
                        None => return,
                    }
                }
            });
        }
        Ok(())
    }

    /// Removes a heartbeat instance. `said_so` is true for a deregistration and false for a
    /// timeout.
    fn silent(&self, service: &ServiceName, id: &str, said_so: bool) {
        let beating = self
            .nacos
            .borrow_mut()
            .beating
            .remove(&(service.clone(), id.to_owned()));
        if let Some((connection, _)) = beating {
            if said_so {
                self.nacos_withdraw(connection, service, id);
            }
            self.act(|registry, now| registry.disconnected(connection, now));
        }
    }
}

fn flat(result: Result<(), Failure>) -> Response {
    match result {
        Ok(()) => "ok".into_response(),
        Err(failure) => refused(&failure),
    }
}

fn refused(failure: &Failure) -> Response {
    let status = match failure.code {
        Code::BadParameter => StatusCode::BAD_REQUEST,
        Code::Forbidden => StatusCode::FORBIDDEN,
        _ => StatusCode::INTERNAL_SERVER_ERROR,
    };
    (status, failure.message.clone()).into_response()
}

fn enveloped(result: Result<Value, Failure>) -> Response {
    match result {
        Ok(data) => Json(json!({ "code": 0, "message": "success", "data": data })).into_response(),
        Err(failure) => {
            let status = refused(&failure).status();
            let code = if status.is_client_error() {
                10001
            } else {
                30000
            };
            (
                status,
                Json(json!({ "code": code, "message": failure.message, "data": null })),
            )
                .into_response()
        }
    }
}

async fn register(
    State(http): State<Http>,
    caller: Extension<Principal>,
    uri: Uri,
    body: Bytes,
) -> Response {
    flat(http.take(&caller, &uri, &body, true).await)
}

async fn deregister(
    State(http): State<Http>,
    caller: Extension<Principal>,
    uri: Uri,
    body: Bytes,
) -> Response {
    flat(http.take(&caller, &uri, &body, false).await)
}

async fn register_enveloped(
    State(http): State<Http>,
    caller: Extension<Principal>,
    uri: Uri,
    body: Bytes,
) -> Response {
    enveloped(
        http.take(&caller, &uri, &body, true)
            .await
            .map(|()| "ok".into()),
    )
}

/// Registers an instance, or only renews it if `heartBeat=true`. A heartbeat carries no weight or
/// metadata and must not overwrite them.
///
/// Source:
/// alibaba/nacos:naming/src/main/java/com/alibaba/nacos/naming/controllers/v3/InstanceOpenApiController.java
async fn register_or_renew(
    State(http): State<Http>,
    caller: Extension<Principal>,
    uri: Uri,
    body: Bytes,
) -> Response {
    let parameters = Parameters::new(uri.query(), &body);
    match parameters.get("heartBeat").to_ascii_lowercase().as_str() {
        "" | "false" => register_enveloped(State(http), caller, uri, body).await,
        "true" => match http.renew(&caller, &parameters).await {
            Ok(false) => {
                let missing =
                    json!({ "code": 21003, "message": "instance not found", "data": null });
                Json(missing).into_response()
            }
            renewed => enveloped(renewed.map(|_| "ok".into())),
        },
        _ => enveloped(Err(Failure::new(
            Code::BadParameter,
            "heartBeat must be true or false",
        ))),
    }
}

async fn deregister_enveloped(
    State(http): State<Http>,
    caller: Extension<Principal>,
    uri: Uri,
    body: Bytes,
) -> Response {
    enveloped(
        http.take(&caller, &uri, &body, false)
            .await
            .map(|()| "ok".into()),
    )
}

async fn list(State(http): State<Http>, caller: Extension<Principal>, uri: Uri) -> Response {
    match http.info(&caller, &uri).await {
        Ok(info) => Json(info).into_response(),
        Err(failure) => refused(&failure),
    }
}

async fn list_enveloped(
    State(http): State<Http>,
    caller: Extension<Principal>,
    uri: Uri,
) -> Response {
    enveloped(http.info(&caller, &uri).await)
}

/// Returns the instance of a service that has the given IP address and port.
async fn find(State(http): State<Http>, caller: Extension<Principal>, uri: Uri) -> Response {
    let parameters = Parameters::new(uri.query(), &[]);
    let (ip, port) = (parameters.get("ip"), parameters.get("port"));
    let number: Option<u16> = port.parse().ok();
    let info = match http.info(&caller, &uri).await {
        Ok(info) => info,
        Err(failure) => return refused(&failure),
    };
    let hosts = info["hosts"].as_array().into_iter().flatten();
    let mut found =
        hosts.filter(|host| host["ip"] == ip && number.is_some_and(|port| host["port"] == port));
    match found.next() {
        Some(host) => Json(host).into_response(),
        None => (
            StatusCode::NOT_FOUND,
            format!("instance {ip}:{port} does not exist"),
        )
            .into_response(),
    }
}

/// Handles a heartbeat. An unknown instance is registered again if the heartbeat describes it.
async fn beat(
    State(http): State<Http>,
    caller: Extension<Principal>,
    uri: Uri,
    body: Bytes,
) -> Response {
    let parameters = Parameters::new(uri.query(), &body);
    let is_registered = async {
        let name = name(&parameters)?.writable(&caller)?;
        // A beat without a description must not reset the instance's weight and metadata.
        if parameters.get("beat").is_empty() {
            return http.renew(&caller, &parameters).await;
        }
        let instance = described_instance(&parameters)?;
        let heard = http.registry.ask(move |edge| edge.beats(&name, instance));
        let stopped = || Failure::new(Code::ServerError, "the registry has stopped");
        heard.await.ok_or_else(stopped)?.map(|()| true)
    };
    let code = match is_registered.await {
        Ok(true) => 10200,
        Ok(false) => 20404,
        Err(failure) => return refused(&failure),
    };
    Json(json!({ "clientBeatInterval": BEAT_MS, "code": code, "lightBeatEnabled": false }))
        .into_response()
}

/// Reads the parameter `beat`, in which the cluster's name is `cluster` instead of `clusterName`.
/// Source: alibaba/nacos:naming/src/main/java/com/alibaba/nacos/naming/healthcheck/RsInfo.java
fn described_instance(parameters: &Parameters) -> Result<Instance, Failure> {
    #[derive(serde::Deserialize)]
    struct Beat {
        cluster: Option<String>,
    }
    let text = parameters.get("beat");
    let invalid = |error| {
        Failure::new(
            Code::BadParameter,
            format!("invalid parameter beat: {error}"),
        )
    };
    let mut instance: Instance = serde_json::from_str(text).map_err(invalid)?;
    let Beat { cluster } = serde_json::from_str(text).map_err(invalid)?;
    if instance.cluster_name.is_empty() {
        let cluster = cluster.filter(|cluster| !cluster.is_empty());
        instance.cluster_name = cluster.unwrap_or_else(|| parameters.get("clusterName").to_owned());
    }
    Ok(instance)
}
