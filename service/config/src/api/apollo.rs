//! The HTTP API for Apollo clients: reading an application's configurations and long-polling for
//! changes.
//!
//! Source:
//! apolloconfig/apollo:apollo-configservice/src/main/java/com/ctrip/framework/apollo/configservice/controller

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use axum::extract::{ConnectInfo, Path, Query, State};
use axum::http::{HeaderMap, StatusCode, Uri};
use axum::middleware::from_fn_with_state;
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use axum::{Extension, Json, Router};
use diwan_core_auth::{AuthError, Principal, Readable};
use diwan_core_net::OverTls;
use diwan_wire_properties::{self as properties, Pairs};
use serde::Deserialize;
use serde_json::json;
use tokio::time::{Instant, timeout_at};

use super::rejections::count_rejections;
use super::secrets::Recipient;
use super::{ClientValue, Configuration, SecretError, SharedConfiguration, UnconfirmedRead};
use crate::state::{Client, Key, Release};

const LONG_POLL_TIMEOUT: Duration = Duration::from_secs(60);
const DEFAULT_CLUSTER: &str = "default";
const PROPERTIES_SUFFIX: &str = ".properties";

/// Returns the router that implements Apollo's config service.
pub fn apollo_router(configuration: Configuration) -> Router {
    Router::new()
        .route("/services/config", get(list_services))
        .route(
            "/configs/{application}/{cluster}/{namespace}",
            get(read_config),
        )
        .route(
            "/configfiles/{application}/{cluster}/{namespace}",
            get(read_properties_file),
        )
        .route(
            "/configfiles/json/{application}/{cluster}/{namespace}",
            get(read_json_file),
        )
        .route(
            "/configfiles/raw/{application}/{cluster}/{namespace}",
            get(read_raw_file),
        )
        .route("/notifications/v2", get(poll_notifications))
        .layer(from_fn_with_state(
            configuration.rejections.clone(),
            count_rejections,
        ))
        .with_state(Arc::new(configuration))
}

/// Handles Apollo's service discovery request. A client tries the next listed node if one fails.
async fn list_services(
    State(configuration): State<SharedConfiguration>,
    ConnectInfo(peer): ConnectInfo<SocketAddr>,
    tls: Option<Extension<OverTls>>,
    headers: HeaderMap,
) -> Response {
    let scheme = if tls.is_some() { "https" } else { "http" };
    let forwarded = headers.get("x-forwarded-proto");
    let is_behind_tls_proxy = forwarded.is_some_and(|scheme| scheme == "https");

    let addresses = configuration
        .client_addresses(peer, &headers, |endpoints| &endpoints.apollo)
        .await
        .into_iter()
        .enumerate();
    let services = addresses.map(|(index, address)| {
        // Only the first address is the one that the client has used.
        let scheme = if index == 0 && is_behind_tls_proxy {
            "https"
        } else {
            scheme
        };
        json!({
            "appName": "APOLLO-CONFIGSERVICE",
            "instanceId": format!("{address}:apollo-configservice"),
            "homepageUrl": format!("{scheme}://{address}/"),
        })
    });

    Json(Vec::from_iter(services)).into_response()
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct ApolloQuery {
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
    #[serde(default = "unknown_notification_id")]
    notification_id: i64,
}

fn unknown_notification_id() -> i64 {
    -1
}

/// An authenticated application, with the cluster and data centre of its client.
struct KeyResolver<'a> {
    configuration: &'a Configuration,
    caller: Principal,
    cluster: &'a str,
    data_center: &'a str,
}

impl KeyResolver<'_> {
    /// Returns the keys with a given data ID, in order of precedence.
    ///
    /// The groups are the client's cluster, its data centre and the default cluster. The
    /// application's own keys precede the keys that all applications share.
    fn exact_keys(&self, data_id: &str) -> Vec<Key> {
        let mut groups = vec![self.cluster, self.data_center, DEFAULT_CLUSTER];
        groups.dedup();
        let owners = [self.caller.name().unwrap_or_default(), ""].into_iter();
        let keys = owners.flat_map(|owner| groups.iter().map(move |group| (owner, group)));
        keys.flat_map(|(owner, group)| Key::new(owner, group, data_id))
            .collect()
    }

    /// Returns the keys that may hold an Apollo namespace's values, in order of precedence.
    ///
    /// Apollo ignores letter case and the suffix `.properties`. Each exact key is therefore followed
    /// by the stored keys that differ from it only in these.
    ///
    /// Source:
    /// apolloconfig/apollo:apollo-configservice/src/main/java/com/ctrip/framework/apollo/configservice/util/NamespaceUtil.java
    fn lookup_keys(&self, namespace: &str) -> Vec<Readable<Key>> {
        let mut keys = Vec::new();
        for key in self.exact_keys(without_suffix(namespace)) {
            let suffixed = Key {
                data_id: format!("{}{PROPERTIES_SUFFIX}", key.data_id),
                ..key.clone()
            };

            let mut spellings = self.configuration.key_spellings(&key);
            spellings.retain(|other| *other != key);
            spellings.extend(self.configuration.key_spellings(&suffixed));
            keys.push(key);
            keys.extend(spellings);
        }

        keys.into_iter()
            .flat_map(|key| self.caller.read(key))
            .collect()
    }

    /// Returns the keys whose change wakes a long poll. A configuration that is created in another
    /// letter case is noticed by the next poll.
    fn watched_keys(&self, namespace: &str) -> Vec<Readable<Key>> {
        let suffixed = format!("{}{PROPERTIES_SUFFIX}", without_suffix(namespace));
        let suffixed = self
            .exact_keys(&suffixed)
            .into_iter()
            .flat_map(|key| self.caller.read(key));
        suffixed.chain(self.lookup_keys(namespace)).collect()
    }
}

fn without_suffix(namespace: &str) -> &str {
    let split_at = namespace.len().saturating_sub(PROPERTIES_SUFFIX.len());
    match namespace.split_at_checked(split_at) {
        Some((name, suffix)) if suffix.eq_ignore_ascii_case(PROPERTIES_SUFFIX) => name,
        _ => namespace,
    }
}

impl ApolloQuery {
    fn client(&self, application: &str, peer: SocketAddr) -> Client {
        let labels = [("label", &self.label), ("zone", &self.data_center)]
            .into_iter()
            .filter(|(_, value)| !value.is_empty());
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
fn resolve_releases(
    configuration: &Configuration,
    keys: &[Readable<Key>],
    client: &Client,
) -> Vec<(Readable<Key>, Option<Release>)> {
    let mut namespace_with_release: Option<&str> = None;
    let mut resolved = Vec::new();
    for key in keys {
        if namespace_with_release != Some(&key.namespace) {
            let release = configuration.stored_release(key, client);
            namespace_with_release = release
                .is_some()
                .then_some(&*key.namespace)
                .or(namespace_with_release);
            resolved.push((key.clone(), release));
        }
    }
    resolved
}

fn md5_or_empty(release: Option<&Release>) -> String {
    release.map_or_else(String::new, |release| release.md5.clone())
}

/// Converts releases to Apollo's key-value map. A properties file yields its entries. Any other
/// format yields the single entry `content`.
fn to_apollo_values(namespace: &str, releases: &[Release]) -> Pairs {
    let namespace = namespace.to_ascii_lowercase();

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

    let entries = releases
        .iter()
        .rev()
        .flat_map(|release| properties::parse(&release.content));
    entries.collect()
}

/// The axum extractors of an Apollo read request.
type ReadRequest = (
    State<SharedConfiguration>,
    ConnectInfo<SocketAddr>,
    Path<(String, String, String)>,
    Query<ApolloQuery>,
    HeaderMap,
    Uri,
);

struct ResolvedNamespace {
    releases: Vec<Release>,
    values: Pairs,
}

impl IntoResponse for UnconfirmedRead {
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
    Unconfirmed(#[from] UnconfirmedRead),
    #[error(transparent)]
    Secret(#[from] SecretError),
}

impl IntoResponse for ReadError {
    fn into_response(self) -> Response {
        match self {
            Self::Unauthorized(_) => (StatusCode::UNAUTHORIZED, self.to_string()).into_response(),
            Self::Unconfirmed(error) => error.into_response(),
            Self::Secret(error) => super::open_api::rejection_response(error.into()),
        }
    }
}

/// Authenticates an Apollo read and returns the releases and values that the client gets for the
/// namespace, or `None` if it has no release. Records the client as a listener.
async fn resolve_namespace(request: &ReadRequest) -> Result<Option<ResolvedNamespace>, ReadError> {
    let (State(configuration), ConnectInfo(peer), Path(path), Query(query), headers, uri) = request;
    let (application, cluster, namespace) = path;
    let caller = configuration.authenticate_apollo_caller(application, headers, uri)?;

    // Another node may have notified the client of a change that this node has not applied yet.
    let messages: Messages = serde_json::from_str(&query.messages).unwrap_or_default();
    let notified_revision = messages.details.values().copied().max();
    if let Some(notified_revision) =
        notified_revision.and_then(|notified_revision| u64::try_from(notified_revision).ok())
    {
        configuration.wait_applied(notified_revision).await;
    }

    let resolver = KeyResolver {
        configuration,
        caller,
        cluster,
        data_center: &query.data_center,
    };
    let client = query.client(application, *peer);

    // If no key has a release, `find` catches up with the log and tries again. After a confirmed
    // miss, the keys are still needed to record the client.
    let lookup = || resolve_releases(configuration, &resolver.lookup_keys(namespace), &client);
    let lookup_if_released =
        || Some(lookup()).filter(|releases| releases.iter().any(|(_, release)| release.is_some()));
    let resolved = configuration
        .find(lookup_if_released)
        .await?
        .unwrap_or_else(lookup);

    let recipient = Recipient::Apollo(resolver.caller.name().unwrap_or_default());
    let mut releases = Vec::new();
    for (key, release) in &resolved {
        if let Some(stored) = release {
            let served = configuration.replace_secrets(recipient, key, Cow::Borrowed(stored))?;
            releases.push(served.into_owned());
        }
    }

    let client_md5s = resolved
        .iter()
        .map(|(key, release)| (Key::clone(key), Some(md5_or_empty(release.as_ref()))));
    configuration
        .polling_clients
        .record_request(&client, client_md5s.collect());

    let values = to_apollo_values(namespace, &releases);
    Ok((!releases.is_empty()).then_some(ResolvedNamespace { releases, values }))
}

async fn read_config(request: ReadRequest) -> Result<Response, ReadError> {
    let (_, _, Path((application, cluster, namespace)), Query(query), ..) = &request;
    let Some(resolved) = resolve_namespace(&request).await? else {
        let message = format!(
            "Could not load configurations with appId: {application}, clusterName: {cluster}, namespace: {namespace}"
        );
        return Ok((StatusCode::NOT_FOUND, message).into_response());
    };

    let release_keys = resolved
        .releases
        .iter()
        .map(|release| format!("{}-{}", release.number, release.md5));
    let release_key = release_keys.collect::<Vec<_>>().join("+");

    if release_key == query.release_key {
        return Ok(StatusCode::NOT_MODIFIED.into_response());
    }

    Ok(Json(json!({
        "appId": application,
        "cluster": cluster,
        "namespaceName": namespace,
        "configurations": resolved.values,
        "releaseKey": release_key,
    }))
    .into_response())
}

async fn read_properties_file(request: ReadRequest) -> Result<Response, ReadError> {
    Ok(match resolve_namespace(&request).await? {
        None => StatusCode::NOT_FOUND.into_response(),
        Some(resolved) => properties::write(&resolved.values).into_response(),
    })
}

async fn read_json_file(request: ReadRequest) -> Result<Response, ReadError> {
    Ok(match resolve_namespace(&request).await? {
        None => StatusCode::NOT_FOUND.into_response(),
        Some(resolved) => Json(resolved.values).into_response(),
    })
}

async fn read_raw_file(request: ReadRequest) -> Result<Response, ReadError> {
    let resolved = resolve_namespace(&request).await?;
    Ok(
        match resolved.and_then(|mut resolved| resolved.releases.drain(..).next()) {
            None => StatusCode::NOT_FOUND.into_response(),
            Some(release) => release.content.to_string().into_response(),
        },
    )
}

/// Handles Apollo's long poll. Responds as soon as a namespace is newer than the client's
/// notification ID, or with 304 on timeout.
async fn poll_notifications(
    State(configuration): State<SharedConfiguration>,
    ConnectInfo(peer): ConnectInfo<SocketAddr>,
    Query(query): Query<ApolloQuery>,
    headers: HeaderMap,
    uri: Uri,
) -> Response {
    let caller = match configuration.authenticate_apollo_caller(&query.app_id, &headers, &uri) {
        Ok(caller) => caller,
        Err(error) => return ReadError::from(error).into_response(),
    };

    let subscriptions: Vec<Notification> = match serde_json::from_str(&query.notifications) {
        Ok(subscriptions) => subscriptions,
        Err(error) => {
            return (
                StatusCode::BAD_REQUEST,
                format!("invalid notifications parameter: {error}"),
            )
                .into_response();
        }
    };

    let deadline = Instant::now() + LONG_POLL_TIMEOUT;
    let client = query.client(&query.app_id, peer);
    let client = configuration.polling_clients.with_recorded_labels(client);

    // Watch the keys before the first check, so that a change in between is not missed.
    let watcher = configuration.watchers().register_long_poll();
    let mut client_md5s = Vec::new();
    let resolver = KeyResolver {
        configuration: &configuration,
        caller,
        cluster: &query.cluster,
        data_center: &query.data_center,
    };

    for subscription in &subscriptions {
        for key in resolver.watched_keys(&subscription.namespace_name) {
            watcher.watch_key(key, ClientValue::default());
        }
        for (key, release) in resolve_releases(
            &configuration,
            &resolver.lookup_keys(&subscription.namespace_name),
            &client,
        ) {
            // A client that was notified of the latest change reads the value immediately,
            // possibly from another node. Assume that it has the value.
            let revision = i64::try_from(configuration.item_revision(&key));
            let has_latest =
                revision.is_ok_and(|revision| revision <= subscription.notification_id);
            client_md5s.push((
                Key::clone(&key),
                has_latest.then(|| md5_or_empty(release.as_ref())),
            ));
        }
    }

    // The record lists the client as a listener. It does not affect the response.
    configuration
        .polling_clients
        .record_request(&client, client_md5s);

    loop {
        let changed: Vec<_> = subscriptions
            .iter()
            .filter_map(|subscription| {
                notification_if_newer(
                    &configuration,
                    subscription,
                    &resolver.lookup_keys(&subscription.namespace_name),
                )
            })
            .collect();
        if !changed.is_empty() {
            return Json(changed).into_response();
        }
        if timeout_at(deadline, watcher.next_changes()).await.is_err() {
            return StatusCode::NOT_MODIFIED.into_response();
        }
    }
}

/// Returns the notification for a namespace, or `None` if the client is up to date.
///
/// Notification IDs are global revisions. They only increase and are the same on every node.
fn notification_if_newer(
    configuration: &Configuration,
    subscription: &Notification,
    keys: &[Readable<Key>],
) -> Option<serde_json::Value> {
    let revision = |key: &Readable<Key>| {
        let name = format!("{}+{}+{}", key.namespace, key.group, key.data_id);
        Some((name, configuration.item(key)?.revision))
    };

    let details: BTreeMap<String, u64> = keys.iter().filter_map(revision).collect();
    let newest = details.values().copied().max()?;
    let is_new = i64::try_from(newest).is_ok_and(|newest| newest > subscription.notification_id);
    is_new.then(|| {
        json!({
            "namespaceName": subscription.namespace_name,
            "notificationId": newest,
            "messages": { "details": details },
        })
    })
}
