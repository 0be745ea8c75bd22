//! Nacos service management. An explicitly created service exists without instances and has its own
//! metadata, which is stored as a replicated setting.
//!
//! Source:
//! alibaba/nacos:naming/src/main/java/com/alibaba/nacos/naming/{controllers/ServiceController,controllers/v2/ServiceControllerV2,
//! core/ServiceOperatorV2Impl}.java

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use axum::body::Bytes;
use axum::extract::State;
use axum::http::{Method, StatusCode, Uri};
use axum::response::{IntoResponse as _, Response};
use axum::routing::get;
use axum::{Extension, Json, Router};
use diwan_auth::{Principal, Readable, Writable};
use diwan_nacos::{Code, Failure, Parameters};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tokio::time::Instant;

use super::names::Name;
use super::{Http, Shared, full_name, http, persistent};
use crate::state::{ServiceName, Setting};

/// Group of the settings that store service metadata. The rest of the setting's name identifies the
/// service.
pub(super) const GROUP: &str = "nacos.service";
/// Maximum time that a response waits for this node to apply the change.
const SUBMIT_TIMEOUT: Duration = Duration::from_secs(3);
const LOOK: Duration = Duration::from_millis(5);
const NAME_BYTES_MAX: usize = 512;
const PAGE_MAX: usize = 500;

/// Metadata of the explicitly created services.
pub(super) type Described = BTreeMap<ServiceName, About>;

/// Metadata of a Nacos service.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(super) struct About {
    protect_threshold: f64,
    metadata: BTreeMap<String, String>,
    ephemeral: bool,
}

/// Error of a service request: the Nacos error code, its standard message, and details about the
/// service.
///
/// Source: alibaba/nacos:api/src/main/java/com/alibaba/nacos/api/model/v2/ErrorCode.java
struct Refused {
    number: u32,
    reason: &'static str,
    why: String,
    status: StatusCode,
}

impl Refused {
    fn new(number: u32, reason: &'static str, why: String) -> Self {
        Self {
            number,
            reason,
            why,
            status: StatusCode::BAD_REQUEST,
        }
    }

    fn missing(name: &Name) -> Self {
        let why = format!("service {} not found!", full_name(name));
        Self::new(21008, "service not exist", why)
    }
}

impl From<Failure> for Refused {
    fn from(failure: Failure) -> Self {
        match failure.code {
            Code::BadParameter => Self::new(20002, "parameter validate error", failure.message),
            Code::Forbidden => Self {
                status: StatusCode::FORBIDDEN,
                ..Self::new(10001, "access denied", failure.message)
            },
            _ => Self {
                status: StatusCode::INTERNAL_SERVER_ERROR,
                ..Self::new(30000, "server error", failure.message)
            },
        }
    }
}

pub(super) fn routes() -> Router<Http> {
    let one = get(service).post(service).put(service).delete(service);
    Router::new()
        .route("/nacos/v1/ns/service", one.clone())
        .route("/nacos/v2/ns/service", one)
        .route("/nacos/v1/ns/service/list", get(list))
        .route("/nacos/v2/ns/service/list", get(list))
}

fn is_first(uri: &Uri) -> bool {
    uri.path().starts_with("/nacos/v1/")
}

/// Builds the response for the API version in `uri`. Version 1 returns the bare value, and later
/// versions wrap it in an envelope.
fn answer(uri: &Uri, answer: Result<Value, Refused>) -> Response {
    match (is_first(uri), answer) {
        (true, Ok(Value::String(text))) => text.into_response(),
        (true, Ok(value)) => Json(value).into_response(),
        (true, Err(refused)) => (refused.status, refused.why).into_response(),
        (false, Ok(data)) => {
            Json(json!({ "code": 0, "message": "success", "data": data })).into_response()
        }
        (false, Err(refused)) => {
            let answer =
                json!({ "code": refused.number, "message": refused.reason, "data": refused.why });
            (refused.status, Json(answer)).into_response()
        }
    }
}

/// Parses metadata given as JSON or as comma-separated `name=value` pairs.
fn metadata(text: &str) -> Option<BTreeMap<String, String>> {
    if let Ok(metadata) = serde_json::from_str(text) {
        return Some(metadata);
    }
    let pairs = text.split(',').filter(|pair| !pair.is_empty());
    let pairs = pairs.map(|pair| {
        let (name, value) = pair.split_once('=')?;
        Some((name.to_owned(), value.to_owned()))
    });
    pairs.collect()
}

fn about(parameters: &Parameters) -> Result<About, Refused> {
    let threshold = match parameters.get("protectThreshold") {
        "" => Some(0.0),
        text => text.parse().ok().filter(|number: &f64| number.is_finite()),
    };
    let wrong = |what: &str| {
        let why = format!("invalid parameter {what}: {:?}", parameters.get(what));
        Refused::from(Failure::new(Code::BadParameter, why))
    };
    let selector = parameters.get("selector");
    diwan_limits::check_json(selector.as_bytes()).map_err(|error| {
        Failure::new(
            Code::BadParameter,
            format!("invalid parameter selector: {error}"),
        )
    })?;
    let selector: Value = match selector {
        "" => json!({ "type": "none" }),
        text => serde_json::from_str(text).map_err(|_| wrong("selector"))?,
    };
    if selector["type"] != "none" {
        let why = "not match any type of selector!".to_owned();
        return Err(Refused::new(21006, "selector error", why));
    }
    Ok(About {
        protect_threshold: threshold.ok_or_else(|| wrong("protectThreshold"))?,
        metadata: metadata(parameters.get("metadata")).ok_or_else(|| wrong("metadata"))?,
        ephemeral: parameters.get("ephemeral") == "true",
    })
}

async fn service(
    State(http): State<Http>,
    caller: Extension<Principal>,
    method: Method,
    uri: Uri,
    body: Bytes,
) -> Response {
    let parameters = Parameters::new(uri.query(), &body);
    let done = async {
        let name = http::name(&parameters)?;
        let is_read = matches!(method, Method::GET | Method::HEAD);
        let writable = (!is_read)
            .then(|| name.clone().writable(&caller))
            .transpose()?;
        let name = name.readable(&caller)?;
        let is_usual = |it: char| !it.is_control() && !it.is_whitespace();
        if name.service.len() > NAME_BYTES_MAX || !name.service.chars().all(is_usual) {
            let why = format!(
                "invalid service name: use at most {NAME_BYTES_MAX} bytes without whitespace or \
                 control characters"
            );
            return Err(Refused::new(21000, "service name error", why));
        }
        let asked = name.clone();
        let known = http.registry.ask(move |edge| edge.service(&asked)).await;
        let stopped = || Failure::new(Code::ServerError, "the registry has stopped");
        let known = known.ok_or_else(stopped)?;
        let Some(name) = writable else {
            let (about, clusters) = known.ok_or_else(|| Refused::missing(&name))?;
            return Ok(detail(&name, &about, &clusters, is_first(&uri)));
        };
        let new = match (method, known) {
            (Method::POST, Some(_)) => {
                let why = format!("specified service {} already exists!", full_name(&name));
                return Err(Refused::new(21007, "service already exist", why));
            }
            (Method::POST, None) | (Method::PUT, Some(_)) => Some(about(&parameters)?),
            (Method::DELETE, Some((_, clusters))) if !clusters.is_empty() => {
                let why = format!(
                    "Service {} is not empty, can't be delete. Please unregister instance first",
                    full_name(&name)
                );
                return Err(Refused::new(21009, "service delete failure", why));
            }
            (_, Some(_)) => None,
            (_, None) => return Err(Refused::missing(&name)),
        };
        http.describe(&name, new).await?;
        Ok("ok".into())
    };
    answer(&uri, done.await)
}

fn detail(name: &Name, about: &About, clusters: &BTreeSet<String>, is_first: bool) -> Value {
    let namespace = match &*name.namespace {
        "" => "public",
        namespace => namespace,
    };
    let cluster = |label: &str, cluster: &String| json!({ label: cluster, "healthChecker": { "type": "TCP" }, "metadata": {} });
    let mut detail = json!({
        "groupName": name.group,
        "protectThreshold": about.protect_threshold,
        "metadata": about.metadata,
        "selector": { "type": "none", "contextType": "NONE" },
    });
    if is_first {
        detail["namespaceId"] = namespace.into();
        detail["name"] = (&*name.service).into();
        let clusters = clusters.iter().map(|one| cluster("name", one));
        detail["clusters"] = clusters.collect();
    } else {
        detail["namespace"] = namespace.into();
        detail["serviceName"] = (&*name.service).into();
        detail["ephemeral"] = about.ephemeral.into();
        let clusters = clusters.iter();
        let clusters = clusters.map(|one| (one.clone(), cluster("clusterName", one)));
        detail["clusterMap"] = Value::Object(clusters.collect());
    }
    detail
}

async fn list(State(http): State<Http>, caller: Extension<Principal>, uri: Uri) -> Response {
    let parameters = Parameters::new(uri.query(), &[]);
    let number = |name: &str, or: usize| parameters.get(name).parse().unwrap_or(or);
    let (page, size) = if is_first(&uri) {
        (number("pageNo", 1), number("pageSize", 10))
    } else {
        (number("pageNo", 1), number("pageSize", 20).min(PAGE_MAX))
    };
    let group = Name::new(
        parameters.get("namespaceId"),
        parameters.get("groupName"),
        "",
    );
    let group = match group.readable(&caller) {
        Ok(group) => group,
        Err(failure) => return answer(&uri, Err(failure.into())),
    };
    let names = http
        .registry
        .ask(move |edge| edge.nacos_services(&group))
        .await;
    let names = names.unwrap_or_default();
    let skipped = page.saturating_sub(1).saturating_mul(size);
    let shown: Vec<_> = names.iter().skip(skipped).take(size).collect();
    let word = if is_first(&uri) { "doms" } else { "services" };
    answer(&uri, Ok(json!({ "count": names.len(), word: shown })))
}

impl Http {
    /// Stores a service's metadata, or deletes it if `about` is `None`.
    async fn describe(&self, name: &Writable<Name>, about: Option<About>) -> Result<(), Failure> {
        let service = name.to_service();
        let setting = ServiceName {
            data_id: service.to_string(),
            instance_id: "service".to_owned(),
            group: GROUP.to_owned(),
        };
        let value = about.as_ref().map(|about| json!(about).to_string());
        persistent::set(self, setting, value).await?;
        // Wait until this node has applied the change, because the caller may read the service
        // next.
        let until = Instant::now() + SUBMIT_TIMEOUT;
        while Instant::now() < until {
            let (service, about) = (service.clone(), about.clone());
            let look = self
                .registry
                .ask(move |edge| edge.nacos.borrow().described.get(&service) == about.as_ref());
            if look.await != Some(false) {
                break;
            }
            tokio::time::sleep(LOOK).await;
        }
        Ok(())
    }
}

impl Shared {
    /// Returns a service's metadata and the clusters in which it has instances, or `None` if the
    /// service does not exist.
    fn service(&self, name: &Readable<Name>) -> Option<(About, BTreeSet<String>)> {
        let hosts = self.nacos_info(name, "").hosts.into_iter();
        let clusters: BTreeSet<String> = hosts.map(|host| host.cluster_name).collect();
        let nacos = self.nacos.borrow();
        match nacos.described.get(&name.to_service()) {
            Some(about) => Some((about.clone(), clusters)),
            None if clusters.is_empty() => None,
            None => {
                let about = About {
                    ephemeral: true,
                    ..About::default()
                };
                Some((about, clusters))
            }
        }
    }

    /// Updates or removes a service's metadata after its setting has changed.
    pub(super) fn described(&self, name: &ServiceName, setting: &Setting) {
        let service = ServiceName::parse(&name.data_id);
        let described = &mut self.nacos.borrow_mut().described;
        match setting.value.as_deref().map(serde_json::from_str) {
            Some(Ok(about)) => drop(described.insert(service, about)),
            None => drop(described.remove(&service)),
            Some(Err(error)) => {
                tracing::warn!(%error, service = name.data_id, "cannot parse the stored metadata of a Nacos service");
            }
        }
    }
}
