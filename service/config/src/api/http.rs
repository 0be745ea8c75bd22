//! The configuration endpoints of the Nacos HTTP open API, which scripts and older clients use.
//!
//! Source: alibaba/nacos:config/src/main/java/com/alibaba/nacos/config/server/controller

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use axum::body::Bytes;
use axum::extract::{ConnectInfo, State};
use axum::http::{HeaderMap, HeaderName, StatusCode, Uri};
use axum::response::{IntoResponse as _, Response};
use axum::routing::{get, post};
use axum::{Extension, Json, Router};
use diwan_auth::Principal;
use diwan_nacos::{Code, Failure, ListeningError, Parameters, read_listening, write_changed};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::json;
use tokio::time::{Instant, timeout_at};

use super::login::forbidden;
use super::nacos::{
    BETA, TAG, about, gray, labels, listened_key, publish_or_create, remove_release, remove_tagged,
};
use super::operations::{query_beta, reject_others, show_all};
use super::{ClientValue, Configuration, NACOS_BODY_BYTES_MAX, Shared, console};
use crate::state::{Client, Key, Publish, Release};

/// Maximum time for which a long poll is held. The client then gets a response and polls again.
const HOLD_MAX: Duration = Duration::from_secs(60);
/// Margin by which a long poll is completed before the client's timeout. Nacos uses the same
/// margin.
const BEFORE_TIMEOUT: Duration = Duration::from_millis(500);
/// Characters that Java's `URLEncoder` escapes. Clients compare responses with that encoding.
const FORM: &AsciiSet = &NON_ALPHANUMERIC
    .remove(b'-')
    .remove(b'_')
    .remove(b'.')
    .remove(b'*');

/// Returns the router for the configuration endpoints under `/nacos`.
pub fn nacos(configuration: Configuration) -> Router {
    let flat = get(read_flat).post(publish_flat).delete(remove_flat);
    let enveloped = get(read).post(publish).delete(remove);
    Router::new()
        .route("/nacos/v1/cs/configs", flat)
        .route("/nacos/v1/cs/configs/listener", post(poll))
        .route("/nacos/v2/cs/config", enveloped.clone())
        .route("/nacos/v3/admin/cs/config", enveloped)
        .route("/nacos/v3/client/cs/config", get(read_whole))
        .merge(console::routes())
        .layer(axum::extract::DefaultBodyLimit::max(NACOS_BODY_BYTES_MAX))
        .with_state(Arc::new(configuration))
}

/// A parsed configuration request, independent of the API version.
struct ConfigRequest {
    key: Key,
    client: Client,
    parameters: Parameters,
}

type Extracted = (
    State<Shared>,
    Extension<Principal>,
    ConnectInfo<SocketAddr>,
    HeaderMap,
    Uri,
    Bytes,
);

fn read_request(
    peer: SocketAddr,
    headers: &HeaderMap,
    uri: &Uri,
    body: &Bytes,
) -> Result<ConfigRequest, Failure> {
    request_from(peer, headers, Parameters::new(uri.query(), body))
}

/// Reads a plain publish or delete. Its parameters must not select another operation.
fn read_write_request(
    peer: SocketAddr,
    headers: &HeaderMap,
    parameters: Parameters,
) -> Result<ConfigRequest, Failure> {
    reject_others(&parameters, "")?;
    request_from(peer, headers, parameters)
}

fn request_from(
    peer: SocketAddr,
    headers: &HeaderMap,
    parameters: Parameters,
) -> Result<ConfigRequest, Failure> {
    let namespace = parameters.any(["tenant", "namespaceId"]);
    let group = parameters.any(["group", "groupName"]);
    let key = Key::new(namespace, group, parameters.get("dataId"));
    let header = |name: &str| headers.get(name).and_then(|value| value.to_str().ok());
    Ok(ConfigRequest {
        key: key.map_err(|error| Failure::new(Code::BadParameter, error))?,
        client: Client {
            ip: peer.ip().to_string(),
            application: parameters.get("appName").to_owned(),
            labels: labels(
                header(TAG).or(Some(parameters.get("tag")).filter(|tag| !tag.is_empty())),
            ),
        },
        parameters,
    })
}

async fn found(
    configuration: &Configuration,
    caller: &Principal,
    asked: Result<ConfigRequest, Failure>,
) -> Result<Release, Failure> {
    let asked = asked?;
    let key = caller.read(asked.key).map_err(forbidden)?;
    let lookup = || configuration.release(&key, &asked.client);
    let release = configuration.find(lookup).await?;
    release.ok_or_else(|| Failure::new(Code::NotFound, "config data not exist"))
}

async fn change_published(
    configuration: &Configuration,
    caller: &Principal,
    asked: ConfigRequest,
    headers: &HeaderMap,
) -> Result<(), Failure> {
    let said = |name: &str| asked.parameters.get(name).to_owned();
    let header = |name: &str| headers.get(name).and_then(|value| value.to_str().ok());
    let content = asked.parameters.get("content");
    if content.is_empty() {
        return Err(Failure::new(Code::BadParameter, "content is missing"));
    }
    let expected = header("casMd5").or(Some(asked.parameters.get("casMd5")));
    let publish = Publish {
        about: about(said, &asked.client),
        expected_md5: expected.filter(|md5| !md5.is_empty()).map(str::to_owned),
        gray: gray(
            header("betaIps").unwrap_or_default(),
            asked.parameters.get("tag"),
        )?,
        content: content.into(),
        key: asked.key,
    };
    publish_or_create(configuration, caller, publish).await?;
    Ok(())
}

async fn change_removed(
    configuration: &Configuration,
    caller: &Principal,
    asked: ConfigRequest,
) -> Result<(), Failure> {
    remove_tagged(
        configuration,
        caller,
        asked.key,
        asked.parameters.get("tag"),
    )
    .await
}

fn status(failure: &Failure) -> StatusCode {
    match failure.code {
        Code::NotFound => StatusCode::NOT_FOUND,
        Code::Forbidden => StatusCode::FORBIDDEN,
        Code::BadParameter | Code::TooLarge | Code::TooMany => StatusCode::BAD_REQUEST,
        Code::Conflict => StatusCode::CONFLICT,
        Code::Unavailable => StatusCode::SERVICE_UNAVAILABLE,
        Code::Unregistered | Code::NoHandler | Code::ServerError => {
            StatusCode::INTERNAL_SERVER_ERROR
        }
    }
}

/// Builds a plain-text error response. The failure code is attached as an extension for the
/// middleware that counts rejections.
pub(super) fn refused(failure: Failure) -> Response {
    let reason = Extension(failure.code);
    (status(&failure), reason, failure.message).into_response()
}

// API version 1: responses are plain text.

async fn read_flat((configuration, caller, peer, headers, uri, body): Extracted) -> Response {
    let parameters = Parameters::new(uri.query(), &body);
    if !parameters.get("search").is_empty() {
        return json_or_error(console::search(&configuration, &caller, &parameters).await);
    }
    let asked = match request_from(peer.0, &headers, parameters) {
        Ok(asked) => asked,
        Err(failure) => return refused(failure),
    };
    let is_beta = asked.parameters.get("beta") == "true";
    if is_beta || asked.parameters.get("show") == "all" {
        let key = match caller.read(asked.key) {
            Ok(key) => key,
            Err(denied) => return refused(forbidden(denied)),
        };
        if is_beta {
            return json_or_error(query_beta(&configuration, &key).await);
        }
        // Nacos responds with an empty body if the configuration does not exist.
        let all = show_all(&configuration, &key).await.transpose();
        return all.map_or_else(|| ().into_response(), json_or_error);
    }
    let release = found(&configuration, &caller, Ok(asked)).await;
    match release {
        Ok(release) => {
            let kind = match &*release.about.kind {
                "" => "text",
                kind => kind,
            };
            let headers = [
                ("config-type", kind),
                ("content-md5", &release.md5),
                ("encrypted-data-key", &release.about.encrypted_data_key),
                ("content-type", "text/plain;charset=UTF-8"),
            ];
            let mut response = release.content.to_string().into_response();
            for (name, value) in headers {
                if let Ok(value) = value.parse() {
                    response
                        .headers_mut()
                        .insert(HeaderName::from_static(name), value);
                }
            }
            response
        }
        Err(failure) => refused(failure),
    }
}

fn json_or_error(result: Result<serde_json::Value, Failure>) -> Response {
    result.map_or_else(refused, |value| Json(value).into_response())
}

fn flat(result: Result<(), Failure>) -> Response {
    match result {
        Ok(()) => "true".into_response(),
        // A failed compare-and-set is reported as `false`, not as an HTTP error.
        Err(failure) if failure.code == Code::Conflict => "false".into_response(),
        Err(failure) => refused(failure),
    }
}

async fn publish_flat((configuration, caller, peer, headers, uri, body): Extracted) -> Response {
    let parameters = Parameters::new(uri.query(), &body);
    flat(match read_write_request(peer.0, &headers, parameters) {
        Ok(asked) => change_published(&configuration, &caller, asked, &headers).await,
        Err(failure) => Err(failure),
    })
}

async fn remove_flat((configuration, caller, peer, headers, uri, body): Extracted) -> Response {
    let parameters = Parameters::new(uri.query(), &body);
    if parameters.get("beta") == "true" {
        let stopped = async {
            reject_others(&parameters, "beta")?;
            let key = request_from(peer.0, &headers, parameters)?.key;
            remove_release(&configuration, &caller, key, Some(BETA.to_owned())).await?;
            Ok(json!({ "code": 200, "message": "stop beta ok", "data": true }))
        };
        return json_or_error(stopped.await);
    }
    flat(match read_write_request(peer.0, &headers, parameters) {
        Ok(asked) => change_removed(&configuration, &caller, asked).await,
        Err(failure) => Err(failure),
    })
}

// API versions 2 and 3: responses are wrapped in a JSON envelope.

/// Wraps a result in the JSON envelope of Nacos API versions 2 and 3.
///
/// Source of the error codes:
/// alibaba/nacos:api/src/main/java/com/alibaba/nacos/api/model/v2/ErrorCode.java
pub(super) fn enveloped(result: Result<serde_json::Value, Failure>) -> Response {
    match result {
        Ok(data) => Json(json!({ "code": 0, "message": "success", "data": data })).into_response(),
        Err(failure) => {
            let code = match failure.code {
                Code::NotFound => 20004,
                Code::BadParameter | Code::TooLarge | Code::TooMany => 20002,
                Code::Conflict => 20005,
                Code::Forbidden => 10001,
                Code::Unregistered | Code::NoHandler | Code::ServerError | Code::Unavailable => {
                    30000
                }
            };
            let answer = json!({ "code": code, "message": failure.message, "data": null });
            (status(&failure), Extension(failure.code), Json(answer)).into_response()
        }
    }
}

async fn read((configuration, caller, peer, headers, uri, body): Extracted) -> Response {
    let release = found(
        &configuration,
        &caller,
        read_request(peer.0, &headers, &uri, &body),
    )
    .await;
    enveloped(release.map(|release| release.content.as_ref().into()))
}

async fn read_whole((configuration, caller, peer, headers, uri, body): Extracted) -> Response {
    let release = found(
        &configuration,
        &caller,
        read_request(peer.0, &headers, &uri, &body),
    )
    .await;
    enveloped(release.map(|release| {
        json!({
            "content": &*release.content,
            "contentType": release.about.kind,
            "md5": release.md5,
            "encryptedDataKey": release.about.encrypted_data_key,
            "lastModified": release.at_ms,
            "success": true,
        })
    }))
}

async fn publish((configuration, caller, peer, headers, uri, body): Extracted) -> Response {
    let parameters = Parameters::new(uri.query(), &body);
    let result = match read_write_request(peer.0, &headers, parameters) {
        Ok(asked) => change_published(&configuration, &caller, asked, &headers).await,
        Err(failure) => Err(failure),
    };
    enveloped(result.map(|()| true.into()))
}

async fn remove((configuration, caller, peer, headers, uri, body): Extracted) -> Response {
    let parameters = Parameters::new(uri.query(), &body);
    let result = match read_write_request(peer.0, &headers, parameters) {
        Ok(asked) => change_removed(&configuration, &caller, asked).await,
        Err(failure) => Err(failure),
    };
    enveloped(result.map(|()| true.into()))
}

/// Handles a Nacos long poll. Responds as soon as one of the client's configurations is outdated,
/// or on timeout.
async fn poll((configuration, caller, peer, headers, uri, body): Extracted) -> Response {
    let parameters = Parameters::new(uri.query(), &body);
    let listened = match read_listening(parameters.get("Listening-Configs")) {
        Ok(listened) => listened,
        Err(error) => {
            let code = match error {
                ListeningError::TooMany => Code::TooMany,
                ListeningError::Parts { .. } => Code::BadParameter,
            };
            return refused(Failure::new(code, error));
        }
    };
    let header = |name: &str| headers.get(name).and_then(|value| value.to_str().ok());
    let hold = header("Long-Pulling-Timeout").and_then(|text| text.parse().ok());
    let hold = Duration::from_millis(hold.unwrap_or(0));
    let until = Instant::now() + hold.saturating_sub(BEFORE_TIMEOUT).min(HOLD_MAX);
    let hangs = header("Long-Pulling-Timeout-No-Hangup") != Some("true") && !hold.is_zero();
    let client = Client {
        ip: peer.0.ip().to_string(),
        application: header("Client-AppName").unwrap_or_default().to_owned(),
        labels: labels(header(TAG)),
    };
    let watcher = configuration.watchers().wait();
    let mut keys = Vec::new();
    for one in &listened {
        let namespace = one.tenant.clone().unwrap_or_default();
        match listened_key(&caller, &namespace, &one.group, &one.data_id) {
            Ok(Some(key)) => {
                let md5 = one.md5.clone();
                watcher.hold(key.clone(), ClientValue { md5, namespace });
                keys.push((key, one));
            }
            Ok(None) => {}
            Err(failure) => return refused(failure),
        }
    }
    let held = keys
        .iter()
        .map(|(key, one)| (Key::clone(key), Some(one.md5.clone())));
    configuration.visitors.heard(&client, held.collect());
    let held: Vec<_> = keys.iter().map(|(key, one)| (key, &*one.md5)).collect();
    loop {
        let outdated = match configuration.outdated(&client, &held).await {
            Ok(outdated) => outdated,
            Err(error) => return refused(error.into()),
        };
        let changed = keys
            .iter()
            .zip(outdated)
            .filter(|(_, is_outdated)| *is_outdated);
        let changed: Vec<_> = changed.map(|((_, one), _)| *one).collect();
        if !changed.is_empty() || !hangs || timeout_at(until, watcher.next()).await.is_err() {
            let text = write_changed(changed);
            return utf8_percent_encode(&text, FORM).to_string().into_response();
        }
    }
}
