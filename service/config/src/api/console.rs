//! The search, history and namespace endpoints of the Nacos open API.
//!
//! Sources:
//! alibaba/nacos:config/src/main/java/com/alibaba/nacos/config/server/controller/{ConfigController,HistoryController}.java,
//! alibaba/nacos:console/src/main/java/com/alibaba/nacos/console/controller/NamespaceController.java

use std::collections::BTreeMap;

use axum::body::Bytes;
use axum::extract::State;
use axum::http::{Method, Uri};
use axum::response::{IntoResponse as _, Response};
use axum::routing::{get, post};
use axum::{Extension, Json, Router};
use diwan_auth::{Principal, Scope};
use diwan_nacos::{Code, Failure, Parameters};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::http::{enveloped, refused};
use super::login::forbidden;
use super::{ChangeError, Configuration, Shared};
use crate::state::{About, Command, Item, Key, Publish, Rejection, Release};

/// Group that stores the name and description of each explicitly created namespace, as one
/// configuration per namespace.
const NAMESPACES: &str = "nacos.namespaces";
const PAGE_MAX: usize = 500;
/// Configuration quota reported for every namespace. Nacos reports the same value, and neither
/// server enforces it.
const QUOTA: u32 = 200;

pub(super) fn routes() -> Router<Shared> {
    let made = post(put_namespace)
        .put(put_namespace)
        .delete(remove_namespace);
    Router::new()
        .route("/nacos/v1/cs/history", get(history))
        .route("/nacos/v1/cs/history/previous", get(previous))
        .route("/nacos/v2/cs/history/list", get(history))
        .route("/nacos/v2/cs/history", get(history))
        .route("/nacos/v2/cs/history/previous", get(previous))
        .route("/nacos/v1/console/namespaces", made.clone().get(namespaces))
        .route("/nacos/v2/console/namespace", made.get(namespaces))
        .route("/nacos/v2/console/namespace/list", get(namespaces))
}

/// Builds the response for the API version in `uri`. Version 1 returns the bare value, and later
/// versions wrap it in an envelope.
fn answer(uri: &Uri, result: Result<Value, Failure>) -> Response {
    match (uri.path().starts_with("/nacos/v1/"), result) {
        (true, Ok(value)) => Json(value).into_response(),
        (true, Err(failure)) => refused(failure),
        (false, result) => enveloped(result),
    }
}

fn page<T>(parameters: &Parameters, all: &[T], write: impl Fn(&T) -> Value) -> Value {
    let number = |name: &str, otherwise: usize| {
        let number = parameters.get(name).parse().ok();
        number.filter(|number| *number > 0).unwrap_or(otherwise)
    };
    let (page, size) = (number("pageNo", 1), number("pageSize", 100).min(PAGE_MAX));
    let items = all.iter().skip((page - 1).saturating_mul(size)).take(size);
    json!({
        "totalCount": all.len(),
        "pageNumber": page,
        "pagesAvailable": all.len().div_ceil(size),
        "pageItems": items.map(write).collect::<Vec<_>>(),
    })
}

/// Searches configurations by data ID and group. `search=accurate` matches exactly, and
/// `search=blur` treats `*` as a wildcard.
pub(super) async fn search(
    configuration: &Configuration,
    caller: &Principal,
    parameters: &Parameters,
) -> Result<Value, Failure> {
    let namespace = match parameters.any(["tenant", "namespaceId"]) {
        "public" => "",
        other => other,
    };
    caller
        .read(Scope::Namespace(namespace))
        .map_err(forbidden)?;
    let is_exact = parameters.get("search") == "accurate";
    let fits = |name: &str, wanted: &str| match (is_exact, wanted) {
        (_, "") => true,
        (true, wanted) => name == wanted,
        (false, wanted) => is_like(name, wanted),
    };
    let lookup = || {
        let items = configuration.scan(caller).filter(|(key, item)| {
            item.live.is_some()
                && key.namespace == namespace
                && key.group != NAMESPACES
                && fits(&key.data_id, parameters.get("dataId"))
                && fits(&key.group, parameters.any(["group", "groupName"]))
        });
        Some(items.collect::<Vec<_>>()).filter(|items| !items.is_empty())
    };
    let found = configuration.find(lookup).await?.unwrap_or_default();
    Ok(page(parameters, &found, |(key, item)| {
        item.live.as_ref().map(|live| describe(key, live)).into()
    }))
}

/// Returns a release in the form of Nacos' `ConfigInfo`.
pub(super) fn describe(key: &Key, release: &Release) -> Value {
    json!({
        "id": release.revision.to_string(),
        "dataId": key.data_id,
        "group": key.group,
        "tenant": key.namespace,
        "appName": release.about.application,
        "type": release.about.kind,
        "md5": release.md5,
        "content": &*release.content,
        "encryptedDataKey": release.about.encrypted_data_key,
    })
}

/// Returns whether `name` matches `pattern`, in which `*` is a wildcard. A pattern without `*`
/// matches any name that contains it.
fn is_like(name: &str, pattern: &str) -> bool {
    let mut parts = pattern.split('*');
    let first = parts.next().unwrap_or_default();
    if first == pattern {
        return name.contains(pattern);
    }
    let Some(mut rest) = name.strip_prefix(first) else {
        return false;
    };
    let mut parts = parts.peekable();
    while let Some(part) = parts.next() {
        if parts.peek().is_none() {
            return rest.ends_with(part);
        }
        match rest.find(part) {
            Some(at) => rest = &rest[at + part.len()..],
            None => return false,
        }
    }
    true
}

fn told(key: &Key, release: &Release, with_content: bool) -> Value {
    json!({
        "id": release.revision.to_string(),
        "lastId": -1,
        "dataId": key.data_id,
        "group": key.group,
        "tenant": key.namespace,
        "appName": release.about.application,
        "md5": release.md5,
        "content": with_content.then_some(&*release.content),
        "srcIp": null,
        "srcUser": release.about.author,
        "opType": if release.number == 1 { "I" } else { "U" },
        "createdTime": release.at_ms,
        "lastModifiedTime": release.at_ms,
        "encryptedDataKey": release.about.encrypted_data_key,
    })
}

async fn item(
    configuration: &Configuration,
    caller: &Principal,
    parameters: &Parameters,
) -> Result<(Key, std::sync::Arc<Item>), Failure> {
    let namespace = parameters.any(["tenant", "namespaceId"]);
    let group = parameters.any(["group", "groupName"]);
    let key = Key::new(namespace, group, parameters.get("dataId"));
    let key = key.map_err(|error| Failure::new(Code::BadParameter, error))?;
    let readable = caller.read(key.clone()).map_err(forbidden)?;
    let item = configuration.find(|| configuration.item(&readable)).await?;
    let item = item.ok_or_else(|| Failure::new(Code::NotFound, "config data not exist"))?;
    Ok((key, item))
}

/// Lists a configuration's retained releases, newest first. With the `nid` parameter, returns only
/// that release.
async fn history(
    State(configuration): State<Shared>,
    Extension(caller): Extension<Principal>,
    uri: Uri,
    body: Bytes,
) -> Response {
    let parameters = Parameters::new(uri.query(), &body);
    let found = item(&configuration, &caller, &parameters)
        .await
        .and_then(|(key, item)| {
            let mut releases: Vec<&Release> = item.earlier.iter().chain(&item.live).collect();
            releases.sort_by_key(|release| std::cmp::Reverse(release.revision));
            let Some(wanted) = Some(parameters.get("nid")).filter(|nid| !nid.is_empty()) else {
                return Ok(page(&parameters, &releases, |one| told(&key, one, false)));
            };
            let one = releases
                .iter()
                .find(|one| one.revision.to_string() == wanted);
            let one = one.ok_or_else(|| {
                Failure::new(
                    Code::NotFound,
                    "the configuration has no release with this nid",
                )
            })?;
            Ok(told(&key, one, true))
        });
    answer(&uri, found)
}

/// Returns the release that precedes the release given by the `id` parameter.
async fn previous(
    State(configuration): State<Shared>,
    Extension(caller): Extension<Principal>,
    uri: Uri,
    body: Bytes,
) -> Response {
    let parameters = Parameters::new(uri.query(), &body);
    let found = item(&configuration, &caller, &parameters)
        .await
        .and_then(|(key, item)| {
            let id = parameters.get("id").parse().unwrap_or(u64::MAX);
            let earlier = item.earlier.iter().filter(|one| one.revision < id);
            let newest = earlier.max_by_key(|one| one.revision);
            let none = || Failure::new(Code::NotFound, "the configuration has no earlier release");
            Ok(told(&key, newest.ok_or_else(none)?, true))
        });
    answer(&uri, found)
}

#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
struct Described {
    name: String,
    description: String,
}

/// Returns the namespaces with their descriptions and the number of configurations that `caller`
/// may read in each.
fn count_namespaces(
    configuration: &Configuration,
    caller: &Principal,
) -> BTreeMap<String, (Described, usize)> {
    let mut all: BTreeMap<String, (Described, usize)> = BTreeMap::new();
    all.entry(String::new()).or_default().0.name = "public".to_owned();
    for (key, item) in configuration.scan(caller) {
        let Some(live) = &item.live else { continue };
        if key.namespace.is_empty() && key.group == NAMESPACES {
            let described = serde_json::from_str(&live.content).unwrap_or_default();
            all.entry(key.data_id).or_default().0 = described;
        } else {
            all.entry(key.namespace).or_default().1 += 1;
        }
    }
    all
}

async fn namespaces(
    State(configuration): State<Shared>,
    Extension(caller): Extension<Principal>,
    uri: Uri,
    body: Bytes,
) -> Response {
    let descriptions = Scope::Group {
        namespace: "",
        group: NAMESPACES,
    };
    if let Err(denied) = caller.read(descriptions) {
        return answer(&uri, Err(forbidden(denied)));
    }
    let write = |(id, (described, count)): (&String, &(Described, usize))| {
        json!({
            "namespace": id,
            "namespaceShowName": if described.name.is_empty() { id } else { &described.name },
            "namespaceDesc": described.description,
            "quota": QUOTA,
            "configCount": count,
            // Nacos namespace types: 0 is the public namespace, 2 is a user-created one.
            "type": if id.is_empty() { 0 } else { 2 },
        })
    };
    let parameters = Parameters::new(uri.query(), &body);
    let is_one = !uri.path().ends_with("/list") && !parameters.get("namespaceId").is_empty();
    if is_one {
        let lookup = || {
            let all = count_namespaces(&configuration, &caller);
            all.get_key_value(parameters.get("namespaceId")).map(write)
        };
        let found = configuration.find(lookup).await.map_err(Failure::from);
        let none = || Failure::new(Code::NotFound, "namespace does not exist");
        return answer(&uri, found.and_then(|found| found.ok_or_else(none)));
    }
    let all: Vec<Value> = count_namespaces(&configuration, &caller)
        .iter()
        .map(write)
        .collect();
    if uri.path().starts_with("/nacos/v1/") {
        // Unlike other version 1 endpoints, this one wraps its response in an envelope.
        Json(json!({ "code": 200, "message": null, "data": all })).into_response()
    } else {
        enveloped(Ok(all.into()))
    }
}

async fn put_namespace(
    State(configuration): State<Shared>,
    Extension(caller): Extension<Principal>,
    method: Method,
    uri: Uri,
    body: Bytes,
) -> Response {
    let parameters = Parameters::new(uri.query(), &body);
    let id = parameters.any(["customNamespaceId", "namespaceId", "namespace"]);
    let described = Described {
        name: parameters
            .any(["namespaceShowName", "namespaceName"])
            .to_owned(),
        description: parameters.get("namespaceDesc").to_owned(),
    };
    let key = match Key::new("", NAMESPACES, id) {
        Ok(key) if key.data_id.len() <= 64 => key,
        _ => {
            let why =
                "invalid namespace ID: use at most 64 letters, digits and the characters - _ . :";
            return answer(&uri, Err(Failure::new(Code::BadParameter, why)));
        }
    };
    let publish = Publish {
        key,
        about: About {
            kind: "json".to_owned(),
            ..About::default()
        },
        // Creating (POST) fails if the namespace exists. Updating (PUT) is unconditional.
        expected_md5: (method == Method::POST).then(String::new),
        gray: None,
        content: serde_json::to_string(&described).unwrap_or_default().into(),
    };
    let changed = configuration
        .change(&caller, Command::Publish(publish))
        .await;
    answer(&uri, changed.map(|_| true.into()).map_err(Failure::from))
}

async fn remove_namespace(
    State(configuration): State<Shared>,
    Extension(caller): Extension<Principal>,
    uri: Uri,
    body: Bytes,
) -> Response {
    let parameters = Parameters::new(uri.query(), &body);
    let removed = match Key::new("", NAMESPACES, parameters.get("namespaceId")) {
        Err(error) => Err(Failure::new(Code::BadParameter, error)),
        Ok(key) => match configuration
            .change(&caller, Command::Remove { key, gray: None })
            .await
        {
            Ok(_) | Err(ChangeError::Refused(Rejection::NotFound(_))) => Ok(true.into()),
            Err(error) => Err(error.into()),
        },
    };
    answer(&uri, removed)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_star_stands_for_anything() {
        for (name, pattern, fits) in [
            ("limits.yaml", "limits*", true),
            ("limits.yaml", "*.yaml", true),
            ("limits.yaml", "l*s.y*l", true),
            ("limits.yaml", "mit", true),
            ("limits.yaml", "*mit", false),
            ("limits.yaml", "yaml*", false),
            ("limits.yaml", "*", true),
            ("aa", "a*a*a", false),
        ] {
            assert_eq!(is_like(name, pattern), fits, "{name} {pattern}");
        }
    }
}
