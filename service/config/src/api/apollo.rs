//! The HTTP API for Apollo clients: reading an application's configurations and long-polling for
//! changes.
//!
//! Source:
//! apolloconfig/apollo:apollo-configservice/src/main/java/com/ctrip/framework/apollo/configservice/controller

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use axum::extract::{ConnectInfo, Path, Query, State};
use axum::http::{HeaderMap, StatusCode, Uri, header};
use axum::middleware::from_fn_with_state;
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use axum::{Extension, Json, Router};
use diwan_auth::{AuthError, Principal, Readable};
use diwan_net::OverTls;
use serde::Deserialize;
use serde_json::json;
use tokio::time::{Instant, timeout_at};

use super::rejections::count_refused;
use super::{ClientValue, Configuration, Shared, Unconfirmed, properties};
use crate::state::{Client, Key, Release};

const HOLD: Duration = Duration::from_secs(60);
const DEFAULT_CLUSTER: &str = "default";

/// Returns the router that implements Apollo's config service.
pub fn apollo(configuration: Configuration) -> Router {
    Router::new()
        .route("/services/config", get(services))
        .route("/configs/{application}/{cluster}/{namespace}", get(read))
        .route(
            "/configfiles/{application}/{cluster}/{namespace}",
            get(file),
        )
        .route(
            "/configfiles/json/{application}/{cluster}/{namespace}",
            get(map),
        )
        .route(
            "/configfiles/raw/{application}/{cluster}/{namespace}",
            get(raw),
        )
        .route("/notifications/v2", get(notifications))
        .layer(from_fn_with_state(
            configuration.refusals.clone(),
            count_refused,
        ))
        .with_state(Arc::new(configuration))
}

/// Handles Apollo's service discovery request. The response lists this server as the only config
/// service.
async fn services(tls: Option<Extension<OverTls>>, headers: HeaderMap) -> Response {
    let scheme = if tls.is_some() { "https" } else { "http" };
    let host = headers
        .get(header::HOST)
        .and_then(|host| host.to_str().ok());
    let host = host.unwrap_or("127.0.0.1:8080");
    Json(json!([{
        "appName": "APOLLO-CONFIGSERVICE",
        "instanceId": format!("{host}:apollo-configservice"),
        "homepageUrl": format!("{scheme}://{host}/"),
    }]))
    .into_response()
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct Parameters {
    release_key: String,
    ip: String,
    label: String,
    data_center: String,
    messages: String,
    app_id: String,
    cluster: String,
    notifications: String,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct Messages {
    details: BTreeMap<String, i64>,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Notification {
    namespace_name: String,
    #[serde(default = "unknown")]
    notification_id: i64,
}

fn unknown() -> i64 {
    -1
}

/// Returns the keys that may hold an Apollo namespace's values, in order of precedence.
///
/// The groups are the client's cluster, its data centre and the default cluster. The application's
/// own keys precede the keys that all applications share.
fn keys(
    caller: &Principal,
    application: &str,
    cluster: &str,
    data_center: &str,
    namespace: &str,
) -> Vec<Readable<Key>> {
    let namespace = namespace.strip_suffix(".properties").unwrap_or(namespace);
    let mut groups = vec![cluster, data_center, DEFAULT_CLUSTER];
    groups.retain(|group| !group.is_empty());
    groups.dedup();
    let of = |owner: &str| {
        let keys = groups.iter().map(|group| Key::new(owner, group, namespace));
        keys.flatten()
            .flat_map(|key| caller.read(key))
            .collect::<Vec<_>>()
    };
    [of(application), of("")].concat()
}

impl Parameters {
    fn client(&self, application: &str, peer: SocketAddr) -> Client {
        let labels = [("label", &self.label), ("zone", &self.data_center)];
        let labels = labels.into_iter().filter(|(_, value)| !value.is_empty());
        Client {
            ip: if self.ip.is_empty() {
                peer.ip().to_string()
            } else {
                self.ip.clone()
            },
            application: application.to_owned(),
            labels: labels
                .map(|(name, value)| (name.to_owned(), value.clone()))
                .collect(),
        }
    }
}

/// Returns the keys that determine a client's values, each with its release if it has one.
///
/// The search covers the application's own keys and then the shared keys. In each set it stops at
/// the first key that has a release.
fn found(
    configuration: &Configuration,
    keys: &[Readable<Key>],
    client: &Client,
) -> Vec<(Readable<Key>, Option<Release>)> {
    let mut last: Option<&str> = None;
    let mut found = Vec::new();
    for key in keys {
        if last != Some(&key.namespace) {
            let release = configuration.release(key, client);
            last = release.is_some().then_some(&*key.namespace).or(last);
            found.push((key.clone(), release));
        }
    }
    found
}

fn md5(release: Option<&Release>) -> String {
    release.map_or_else(String::new, |release| release.md5.clone())
}

/// Converts releases to Apollo's key-value map. A properties file yields its entries. Any other
/// format yields the single entry `content`.
fn values(namespace: &str, releases: &[Release]) -> BTreeMap<String, String> {
    let is_file = [".yaml", ".yml", ".json", ".xml", ".txt"]
        .iter()
        .any(|end| namespace.ends_with(end));
    if is_file {
        let content = releases.first().map(|release| release.content.to_string());
        return content
            .map(|content| ("content".to_owned(), content))
            .into_iter()
            .collect();
    }
    let all = releases
        .iter()
        .rev()
        .flat_map(|release| properties::read(&release.content));
    all.collect()
}

/// The axum extractors of an Apollo read request.
type Request = (
    State<Shared>,
    ConnectInfo<SocketAddr>,
    Path<(String, String, String)>,
    Query<Parameters>,
    HeaderMap,
    Uri,
);

struct Namespace {
    releases: Vec<Release>,
    values: BTreeMap<String, String>,
}

impl IntoResponse for Unconfirmed {
    fn into_response(self) -> Response {
        (StatusCode::SERVICE_UNAVAILABLE, self.to_string()).into_response()
    }
}

/// Error from reading an Apollo namespace.
#[derive(Debug, thiserror::Error)]
enum ReadError {
    #[error(
        "Unauthorized: sign the request with the application's access key (diwan config access-key add)"
    )]
    Unauthorized(#[from] AuthError),
    #[error(transparent)]
    Unconfirmed(#[from] Unconfirmed),
}

impl IntoResponse for ReadError {
    fn into_response(self) -> Response {
        match self {
            Self::Unauthorized(_) => (StatusCode::UNAUTHORIZED, self.to_string()).into_response(),
            Self::Unconfirmed(error) => error.into_response(),
        }
    }
}

async fn find(request: &Request) -> Result<Option<Namespace>, ReadError> {
    let (State(configuration), ConnectInfo(peer), Path(place), Query(asked), headers, uri) =
        request;
    let (application, cluster, namespace) = place;
    let caller = configuration.apollo_caller(application, headers, uri)?;
    // Another node may have notified the client of a change that this node has not applied yet.
    let messages: Messages = serde_json::from_str(&asked.messages).unwrap_or_default();
    let newest = messages.details.values().copied().max();
    if let Some(newest) = newest.and_then(|newest| u64::try_from(newest).ok()) {
        configuration.wait_applied(newest).await;
    }
    let keys = keys(&caller, application, cluster, &asked.data_center, namespace);
    let client = asked.client(application, *peer);
    let any_release = || {
        keys.iter()
            .find_map(|key| configuration.release(key, &client))
    };
    configuration.find(any_release).await?;
    let found = found(configuration, &keys, &client);
    let held = found
        .iter()
        .map(|(key, release)| (Key::clone(key), Some(md5(release.as_ref()))));
    configuration.visitors.heard(&client, held.collect());
    let releases: Vec<Release> = found.into_iter().filter_map(|(_, one)| one).collect();
    let values = values(namespace, &releases);
    Ok((!releases.is_empty()).then_some(Namespace { releases, values }))
}

async fn read(request: Request) -> Result<Response, ReadError> {
    let (_, _, Path((application, cluster, namespace)), Query(asked), ..) = &request;
    let Some(found) = find(&request).await? else {
        let why = format!(
            "Could not load configurations with appId: {application}, clusterName: {cluster}, namespace: {namespace}"
        );
        return Ok((StatusCode::NOT_FOUND, why).into_response());
    };
    let release_keys = found
        .releases
        .iter()
        .map(|release| format!("{}-{}", release.number, release.md5));
    let release_key = release_keys.collect::<Vec<_>>().join("+");
    if release_key == asked.release_key {
        return Ok(StatusCode::NOT_MODIFIED.into_response());
    }
    Ok(Json(json!({
        "appId": application,
        "cluster": cluster,
        "namespaceName": namespace,
        "configurations": found.values,
        "releaseKey": release_key,
    }))
    .into_response())
}

async fn file(request: Request) -> Result<Response, ReadError> {
    Ok(match find(&request).await? {
        None => StatusCode::NOT_FOUND.into_response(),
        Some(found) => properties::write(&found.values).into_response(),
    })
}

async fn map(request: Request) -> Result<Response, ReadError> {
    Ok(match find(&request).await? {
        None => StatusCode::NOT_FOUND.into_response(),
        Some(found) => Json(found.values).into_response(),
    })
}

async fn raw(request: Request) -> Result<Response, ReadError> {
    let found = find(&request).await?;
    Ok(
        match found.and_then(|mut found| found.releases.drain(..).next()) {
            None => StatusCode::NOT_FOUND.into_response(),
            Some(release) => release.content.to_string().into_response(),
        },
    )
}

/// Handles Apollo's long poll. Responds as soon as a namespace is newer than the client's
/// notification ID, or with 304 on timeout.
async fn notifications(
    State(configuration): State<Shared>,
    ConnectInfo(peer): ConnectInfo<SocketAddr>,
    Query(asked): Query<Parameters>,
    headers: HeaderMap,
    uri: Uri,
) -> Response {
    let caller = match configuration.apollo_caller(&asked.app_id, &headers, &uri) {
        Ok(caller) => caller,
        Err(error) => return ReadError::from(error).into_response(),
    };
    let known: Vec<Notification> = match serde_json::from_str(&asked.notifications) {
        Ok(known) => known,
        Err(error) => {
            return (
                StatusCode::BAD_REQUEST,
                format!("invalid notifications parameter: {error}"),
            )
                .into_response();
        }
    };
    let until = Instant::now() + HOLD;
    let client = asked.client(&asked.app_id, peer);
    let client = configuration.visitors.recognised(client);
    let watcher = configuration.watchers().wait();
    let mut held = Vec::new();
    let watched: Vec<(Notification, Vec<Readable<Key>>)> = known
        .into_iter()
        .map(|one| {
            let keys = keys(
                &caller,
                &asked.app_id,
                &asked.cluster,
                &asked.data_center,
                &one.namespace_name,
            );
            for key in &keys {
                watcher.hold(key.clone(), ClientValue::default());
            }
            for (key, release) in found(&configuration, &keys, &client) {
                // A client that was notified of the latest change reads the value immediately,
                // possibly from another node. Assume that it has the value.
                let revision = i64::try_from(configuration.revision_of(&key));
                let knows = revision.is_ok_and(|revision| revision <= one.notification_id);
                held.push((Key::clone(&key), knows.then(|| md5(release.as_ref()))));
            }
            (one, keys)
        })
        .collect();
    configuration.visitors.heard(&client, held);
    loop {
        let changed: Vec<_> = watched
            .iter()
            .filter_map(|(one, keys)| news(&configuration, one, keys))
            .collect();
        if !changed.is_empty() {
            return Json(changed).into_response();
        }
        if timeout_at(until, watcher.next()).await.is_err() {
            return StatusCode::NOT_MODIFIED.into_response();
        }
    }
}

/// Returns the notification for a namespace, or `None` if the client is up to date.
///
/// Notification IDs are global revisions. They only increase and are the same on every node.
fn news(
    configuration: &Configuration,
    known: &Notification,
    keys: &[Readable<Key>],
) -> Option<serde_json::Value> {
    let revision = |key: &Readable<Key>| {
        let name = format!("{}+{}+{}", key.namespace, key.group, key.data_id);
        Some((name, configuration.item(key)?.revision))
    };
    let details: BTreeMap<String, u64> = keys.iter().filter_map(revision).collect();
    let newest = details.values().copied().max()?;
    let is_new = i64::try_from(newest).is_ok_and(|newest| newest > known.notification_id);
    is_new.then(|| {
        json!({
            "namespaceName": known.namespace_name,
            "notificationId": newest,
            "messages": { "details": details },
        })
    })
}
