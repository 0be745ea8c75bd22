//! What operators ask and change, through the administration of a node.

use std::collections::BTreeMap;

use axum::body::Bytes;
use axum::extract::{DefaultBodyLimit, Path, Query, State};
use axum::http::StatusCode;
use axum::response::Response;
use axum::routing::{get, post};
use axum::{Extension, Json, Router};
use diwan_auth::{Denied, Principal};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use super::{ADMIN_BODY_BYTES_MAX, ChangeError, Configuration};
use crate::state::{About, Audience, Command, Item, Key, KeyError, Publish, Rejection, Release};

/// The name of the release that `diwan config rollout` gives to some clients.
const ROLLOUT: &str = "rollout";

impl Configuration {
    /// Returns the admin API. Each request needs its caller's [`Principal`] as an extension.
    pub fn operator(self) -> Router {
        let item = get(read).put(publish).delete(remove);
        Router::new()
            .route("/config/v1/items", get(list))
            .route("/config/v1/items/{namespace}/{group}/{data_id}", item)
            .route(
                "/config/v1/items/{namespace}/{group}/{data_id}/watchers",
                get(watchers),
            )
            .route(
                "/config/v1/items/{namespace}/{group}/{data_id}/{action}",
                post(act),
            )
            .layer(DefaultBodyLimit::max(ADMIN_BODY_BYTES_MAX))
            .with_state(self.clone())
            .merge(self.user_routes())
    }
}

/// Why an operator is refused.
pub(super) enum Problem {
    Name(KeyError),
    Change(ChangeError),
    Other(StatusCode, String),
}

impl From<KeyError> for Problem {
    fn from(error: KeyError) -> Self {
        Self::Name(error)
    }
}

impl From<ChangeError> for Problem {
    fn from(error: ChangeError) -> Self {
        Self::Change(error)
    }
}

impl From<Denied> for Problem {
    fn from(error: Denied) -> Self {
        Self::Change(error.into())
    }
}

impl axum::response::IntoResponse for Problem {
    fn into_response(self) -> Response {
        let (status, why) = match self {
            Self::Name(error) => (StatusCode::BAD_REQUEST, error.to_string()),
            Self::Other(status, why) => (status, why),
            Self::Change(error) => {
                let status = match error {
                    ChangeError::Refused(Rejection::NotFound(_)) => StatusCode::NOT_FOUND,
                    ChangeError::Form(_) | ChangeError::TooLarge => StatusCode::BAD_REQUEST,
                    ChangeError::Denied(_) => StatusCode::FORBIDDEN,
                    ChangeError::Refused(_) | ChangeError::NotUpgraded => StatusCode::CONFLICT,
                    ChangeError::Log(_) | ChangeError::Behind => StatusCode::SERVICE_UNAVAILABLE,
                };
                (status, error.to_string())
            }
        };
        (status, Json(json!({ "error": why }))).into_response()
    }
}

/// By name: whoever has these routes below its own may add parameters.
#[derive(Deserialize)]
struct Name {
    namespace: String,
    group: String,
    data_id: String,
    #[serde(default)]
    action: String,
}

fn key(name: &Name) -> Result<Key, KeyError> {
    Key::new(&name.namespace, &name.group, &name.data_id)
}

fn named(key: &Key) -> Value {
    json!({ "name": key.to_string(), "namespace": key.namespace, "group": key.group, "data_id": key.data_id })
}

fn release(release: &Release, with_content: bool) -> Value {
    let mut value = serde_json::to_value(release).unwrap_or_default();
    value["bytes"] = release.content.len().into();
    if with_content {
        value["content"] = (*release.content).into();
    }
    value
}

fn item(key: &Key, item: &Item, with_content: bool) -> Value {
    let mut value = named(key);
    value["revision"] = item.revision.into();
    value["live"] = item
        .live
        .as_ref()
        .map(|one| release(one, with_content))
        .into();
    let grays = item.grays.iter().map(|(name, gray)| {
        let gray =
            json!({ "audience": gray.audience, "release": release(&gray.release, with_content) });
        (name.clone(), gray)
    });
    value["grays"] = Value::Object(grays.collect());
    if with_content {
        let earlier = item.earlier.iter().map(|one| release(one, true));
        value["earlier"] = earlier.collect();
    }
    value
}

#[derive(Deserialize)]
#[serde(default)]
struct ListQuery {
    contains: String,
    limit: usize,
}

impl Default for ListQuery {
    fn default() -> Self {
        Self {
            contains: String::new(),
            limit: 1_000,
        }
    }
}

fn has_value(item: &Item) -> bool {
    item.live.is_some() || !item.grays.is_empty()
}

async fn list(
    State(configuration): State<Configuration>,
    Extension(caller): Extension<Principal>,
    Query(wanted): Query<ListQuery>,
) -> Json<Value> {
    let items = configuration
        .scan(&caller)
        .filter(|(key, item)| has_value(item) && key.to_string().contains(&wanted.contains));
    let items = items.take(wanted.limit.saturating_add(1));
    let items: Vec<Value> = items.map(|(key, one)| item(&key, &one, false)).collect();
    let is_more = items.len() > wanted.limit;
    let items: Vec<Value> = items.into_iter().take(wanted.limit).collect();
    Json(json!({ "items": items, "more": is_more }))
}

async fn read(
    State(configuration): State<Configuration>,
    Extension(caller): Extension<Principal>,
    Path(name): Path<Name>,
) -> Result<Json<Value>, Problem> {
    let key = caller.read(key(&name)?)?;
    let lookup = || configuration.item(&key);
    let found = configuration
        .find(|| lookup().filter(|item| has_value(item)))
        .await;
    let unavailable = |error| Problem::Other(StatusCode::SERVICE_UNAVAILABLE, format!("{error}"));
    // A deleted configuration still has its history.
    let found = found.map_err(unavailable)?.or_else(lookup);
    let missing = || Problem::Other(StatusCode::NOT_FOUND, format!("there is no {}", *key));
    let found = found.ok_or_else(missing)?;
    Ok(Json(item(&key, &found, true)))
}

#[derive(Deserialize)]
struct NewValue {
    content: String,
    #[serde(flatten)]
    about: About,
    #[serde(default)]
    expected_md5: Option<String>,
    #[serde(default)]
    audience: Option<Audience>,
}

fn done(revision: u64) -> Json<Value> {
    Json(json!({ "revision": revision }))
}

async fn publish(
    State(configuration): State<Configuration>,
    Extension(caller): Extension<Principal>,
    Path(name): Path<Name>,
    body: Bytes,
) -> Result<Json<Value>, Problem> {
    let value: NewValue = read_json(&body)?;
    let publish = Publish {
        key: key(&name)?,
        about: value.about,
        expected_md5: value.expected_md5,
        gray: value
            .audience
            .map(|audience| (ROLLOUT.to_owned(), audience)),
        content: value.content.into(),
    };
    Ok(done(
        configuration
            .change(&caller, Command::Publish(publish))
            .await?,
    ))
}

async fn remove(
    State(configuration): State<Configuration>,
    Extension(caller): Extension<Principal>,
    Path(name): Path<Name>,
) -> Result<Json<Value>, Problem> {
    let key = key(&name)?;
    let remove = Command::Remove { key, gray: None };
    Ok(done(configuration.change(&caller, remove).await?))
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Details {
    number: Option<u64>,
    author: String,
    audience: Option<Audience>,
    /// Which release for some clients, if not that of a rollout: Nacos names its own `beta` and `tag_...`.
    gray: Option<String>,
}

async fn act(
    State(configuration): State<Configuration>,
    Extension(caller): Extension<Principal>,
    Path(name): Path<Name>,
    body: Bytes,
) -> Result<Json<Value>, Problem> {
    let key = key(&name)?;
    let Details {
        number,
        author,
        audience,
        gray,
    } = match body.is_empty() {
        true => Details::default(),
        false => read_json(&body)?,
    };
    let gray = gray.unwrap_or_else(|| ROLLOUT.to_owned());
    let command = match (&*name.action, audience) {
        ("rollback", None) => Command::Rollback {
            key,
            number,
            author,
        },
        ("rollout", Some(audience)) => Command::Widen {
            key,
            gray,
            audience,
        },
        ("promote", None) => Command::Promote { key, gray },
        ("halt", None) => Command::Remove {
            key,
            gray: Some(gray),
        },
        _ => {
            let why = format!(
                "{:?} is nothing that can be done here, or lacks what it needs",
                name.action
            );
            return Err(Problem::Other(StatusCode::BAD_REQUEST, why));
        }
    };
    Ok(done(configuration.change(&caller, command).await?))
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct For {
    audience: String,
}

/// Whatever the request says of its type.
pub(super) fn read_json<T: DeserializeOwned>(body: &Bytes) -> Result<T, Problem> {
    let wrong =
        |error: serde_json::Error| Problem::Other(StatusCode::BAD_REQUEST, error.to_string());
    serde_json::from_slice(body).map_err(wrong)
}

/// Who has which value, at all nodes; with an audience, also who belongs to it.
async fn watchers(
    State(configuration): State<Configuration>,
    Extension(caller): Extension<Principal>,
    Path(name): Path<Name>,
    Query(wanted): Query<For>,
) -> Result<Json<Value>, Problem> {
    let key = caller.read(key(&name)?)?;
    let audience: Option<Audience> = match &*wanted.audience {
        "" => None,
        text => {
            let audience = serde_json::from_str(text);
            Some(audience.map_err(|error| {
                Problem::Other(StatusCode::BAD_REQUEST, format!("audience: {error}"))
            })?)
        }
    };
    let item = configuration.item(&key);
    let releases = item.iter().flat_map(|item| item.releases());
    let numbers: BTreeMap<String, u64> =
        releases.map(|one| (one.md5.clone(), one.number)).collect();
    let (mut watchers, mut silent) = (Vec::new(), Vec::new());
    for (node, said) in configuration.watching(&key).await {
        let seen = match said {
            Ok(seen) => seen,
            Err(why) => {
                silent.push(json!({ "node": node, "error": why }));
                continue;
            }
        };
        for one in seen {
            let client = one.client();
            watchers.push(json!({
                "node": node,
                "ip": one.ip,
                "application": one.application,
                "labels": one.labels,
                "md5": one.md5,
                "release": numbers.get(&one.md5),
                "is_current": configuration.md5(&key, &client) == one.md5,
                "gets_it": audience.as_ref().map(|it| it.has(&client, &key.to_string())),
            }));
        }
    }
    Ok(Json(json!({ "watchers": watchers, "silent": silent })))
}
