//! What `diwan registry` asks of a node: JSON below `/registry/v1`, on the node's administration port.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use axum::extract::{Query, State};
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use axum::routing::{get, post};
use axum::{Extension, Json, Router};
use diwan_auth::Principal;
use serde::Deserialize;
use serde_json::{Map, Value, json};

use super::access::{self, Secrets};
use super::http::Http;
use super::nacos::Name;
use super::operate::{AdminRequest, NodeAnswers};
use super::switches::Unchanged;
use crate::state::ServiceName;

/// Services that are listed unless more are asked for.
const SERVICES: usize = 1_000;
/// Differences that are told.
const DIFFERENCES_MAX: usize = 1_000;

impl Http {
    /// Returns the admin API. Each request needs its caller's [`Principal`] as an extension.
    pub fn operator(self) -> Router {
        Router::new()
            .route("/registry/v1/nodes", get(nodes))
            .route("/registry/v1/services", get(services))
            .route("/registry/v1/instances", get(instances))
            .route("/registry/v1/subscribers", get(subscribers))
            .route("/registry/v1/push-history", get(push_history))
            .route("/registry/v1/diff", get(diff))
            .route("/registry/v1/switch", get(switch).post(set_switch))
            .route("/registry/v1/offline", get(offline).post(set_offline))
            .route("/registry/v1/online", post(set_online))
            .route(
                "/registry/v1/keys",
                get(keys).post(add_key).delete(remove_key),
            )
            .route("/registry/v1/guard", get(guarded))
            .route("/registry/v1/guard/release", post(release))
            .with_state(self)
    }
}

/// Why there is no answer.
struct Trouble(StatusCode, String);

impl IntoResponse for Trouble {
    fn into_response(self) -> Response {
        (self.0, Json(json!({ "error": self.1 }))).into_response()
    }
}

impl From<Unchanged> for Trouble {
    fn from(unchanged: Unchanged) -> Self {
        let (code, why) = unchanged.into_parts();
        Self(code, why)
    }
}

type Answer = Result<Json<Value>, Trouble>;

/// What each node says, or why it says nothing.
pub(super) fn by_node(said: NodeAnswers) -> Value {
    let one = |(node, said): (String, Result<Value, String>)| {
        let said = said.unwrap_or_else(|why| json!({ "error": why }));
        (node, said)
    };
    Value::Object(said.into_iter().map(one).collect::<Map<_, _>>())
}

async fn nodes(State(http): State<Http>) -> Json<Value> {
    Json(json!({
        "node": http.own_name(),
        "nodes": by_node(http.everywhere(AdminRequest::Status).await),
    }))
}

#[derive(Deserialize)]
struct Listed {
    #[serde(default)]
    contains: String,
    limit: Option<usize>,
    /// With the clients of all nodes that answer, not only of this one.
    #[serde(default)]
    everywhere: bool,
}

async fn services(
    State(http): State<Http>,
    caller: Extension<Principal>,
    Query(listed): Query<Listed>,
) -> Json<Value> {
    let limit = listed.limit.unwrap_or(SERVICES);
    // For a viewer with namespaces, the limit applies after filtering.
    let is_filtered = caller.namespaces().next().is_some();
    let ask = AdminRequest::Services(
        listed.contains,
        if is_filtered { usize::MAX } else { limit },
    );
    let said = match listed.everywhere {
        true => http
            .everywhere(ask)
            .await
            .into_iter()
            .flat_map(|(_, said)| said)
            .collect(),
        false => vec![http.registry.here(ask).await],
    };
    Json(merged(&said, &caller, limit))
}

/// One list of what nodes say, this one first. All know all instances, and each its own clients.
fn merged(said: &[Value], caller: &Principal, limit: usize) -> Value {
    let mut all = BTreeMap::<&str, Value>::new();
    for service in said.iter().filter_map(|said| said[0].as_array()).flatten() {
        let name = service["service"].as_str().unwrap_or_default();
        if !caller.may_read(&Name::of(&ServiceName::parse(name))) {
            continue;
        }
        let add = |known: &mut Value| {
            for key in ["publishers", "subscribers", "watchers"] {
                let counts = [known[key].as_u64(), service[key].as_u64()];
                known[key] = counts.into_iter().flatten().sum::<u64>().into();
            }
        };
        all.entry(name)
            .and_modify(add)
            .or_insert_with(|| service.clone());
    }
    let more = all.len() > limit || said.iter().any(|said| said[1] == true);
    let services: Vec<Value> = all.into_values().take(limit).collect();
    json!({ "services": services, "more": more })
}

#[derive(Deserialize)]
struct Of {
    service: String,
}

impl Http {
    /// Resolves a name to the one matching service that `caller` may read.
    async fn meant(&self, caller: &Principal, text: &str) -> Result<ServiceName, Trouble> {
        let meant = self
            .registry
            .here(AdminRequest::Meant(text.to_owned()))
            .await;
        let mut meant: Vec<ServiceName> = serde_json::from_value(meant).unwrap_or_default();
        // Other nodes may have a service that this one lacks.
        if meant.is_empty() && text.contains("#@#") {
            meant.push(ServiceName::parse(text));
        }
        meant.retain(|service| caller.may_read(&Name::of(service)));
        match meant.as_slice() {
            [one] => Ok(one.clone()),
            [] => Err(Trouble(
                StatusCode::NOT_FOUND,
                format!("there is no service {text}: `diwan registry services` lists them"),
            )),
            several => {
                let names: Vec<String> = several.iter().map(ServiceName::to_string).collect();
                Err(Trouble(
                    StatusCode::CONFLICT,
                    format!("{text} may mean {}", names.join(" or ")),
                ))
            }
        }
    }
}

async fn instances(
    State(http): State<Http>,
    caller: Extension<Principal>,
    Query(of): Query<Of>,
) -> Answer {
    let name = http.meant(&caller, &of.service).await?;
    let service = name.to_string();
    let all = http
        .registry
        .ask(move |edge| edge.registry.borrow().instances(&name))
        .await;
    let instances = all.unwrap_or_default();
    Ok(Json(json!({ "service": service, "instances": instances })))
}

async fn subscribers(
    State(http): State<Http>,
    caller: Extension<Principal>,
    Query(of): Query<Of>,
) -> Answer {
    let name = http.meant(&caller, &of.service).await?;
    let service = name.to_string();
    let nodes = by_node(http.everywhere(AdminRequest::Subscribers(name)).await);
    Ok(Json(json!({ "service": service, "nodes": nodes })))
}

async fn push_history(
    State(http): State<Http>,
    caller: Extension<Principal>,
    Query(of): Query<Of>,
) -> Answer {
    let name = http.meant(&caller, &of.service).await?;
    let service = name.to_string();
    let nodes = by_node(http.everywhere(AdminRequest::PushHistory(name)).await);
    Ok(Json(json!({ "service": service, "nodes": nodes })))
}

#[derive(Deserialize)]
struct Two {
    one: String,
    other: String,
}

/// What is shown of each instance, by service and registration.
type Sums = BTreeMap<(String, String), u64>;

fn sums(slot: &Value) -> Sums {
    let all = slot.as_array().into_iter().flatten();
    let one = |value: &Value| {
        let text = |key: &str| value[key].as_str().map(str::to_owned);
        Some((
            (text("service")?, text("regist_id")?),
            value["sum"].as_u64()?,
        ))
    };
    all.filter_map(one).collect()
}

/// Where two nodes do not show the same. What is on its way between them shows up, too: ask again.
async fn diff(State(http): State<Http>, Query(two): Query<Two>) -> Answer {
    let ask = async |node: &str, ask: &AdminRequest| {
        let said = http.at(node, ask).await;
        said.map_err(|why| Trouble(StatusCode::BAD_GATEWAY, format!("{node}: {why}")))
    };
    let one = ask(&two.one, &AdminRequest::SlotSums).await?;
    let other = ask(&two.other, &AdminRequest::SlotSums).await?;
    let mut differences = Vec::new();
    let mut slots = Vec::new();
    for slot in 0..=u8::MAX {
        if one[usize::from(slot)] == other[usize::from(slot)] {
            continue;
        }
        slots.push(slot);
        if differences.len() >= DIFFERENCES_MAX {
            continue;
        }
        let here = sums(&ask(&two.one, &AdminRequest::Slot(slot)).await?);
        let there = sums(&ask(&two.other, &AdminRequest::Slot(slot)).await?);
        let names: BTreeSet<_> = here.keys().chain(there.keys()).collect();
        for name in names {
            let says = match (here.get(name), there.get(name)) {
                (Some(here), Some(there)) if here == there => continue,
                (Some(_), Some(_)) => "differs".to_owned(),
                (Some(_), None) => format!("only at {}", two.one),
                _ => format!("only at {}", two.other),
            };
            differences.push(json!({ "service": name.0, "regist_id": name.1, "difference": says }));
        }
    }
    let more = differences.len() > DIFFERENCES_MAX;
    differences.truncate(DIFFERENCES_MAX);
    Ok(Json(
        json!({ "slots": slots, "differences": differences, "more": more }),
    ))
}

async fn switch(State(http): State<Http>) -> Json<Value> {
    let stopped = http.registry.ask(|edge| {
        let registry = edge.registry.borrow();
        registry.stopped_pushes().cloned()
    });
    let stopped: Option<BTreeSet<IpAddr>> = stopped.await.flatten();
    Json(json!({
        "push": if stopped.is_some() { "closed" } else { "open" },
        "open_to": stopped.unwrap_or_default(),
    }))
}

#[derive(Deserialize)]
struct Push {
    push: Position,
}

#[derive(Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
enum Position {
    Open,
    Close,
}

async fn set_switch(State(http): State<Http>, Query(push): Query<Push>) -> Answer {
    http.switch_pushes(push.push == Position::Close).await?;
    let push = match push.push {
        Position::Open => "open",
        Position::Close => "closed",
    };
    Ok(Json(json!({ "push": push })))
}

async fn offline(State(http): State<Http>) -> Json<Value> {
    Json(json!({ "offline": http.clients_that_are_off().client_off_address }))
}

#[derive(Deserialize)]
struct At {
    ip: IpAddr,
}

async fn set_offline(State(http): State<Http>, Query(at): Query<At>) -> Answer {
    http.turn_off(&BTreeSet::from([at.ip])).await?;
    Ok(offline(State(http)).await)
}

async fn set_online(State(http): State<Http>, Query(at): Query<At>) -> Answer {
    http.turn_on(&BTreeSet::from([at.ip])).await?;
    Ok(offline(State(http)).await)
}

/// The access keys of the log. Secrets are told nobody.
async fn keys(State(http): State<Http>) -> Answer {
    let setting = http.registry.settings().get(&access::setting());
    let secrets = setting.map_or_else(|| Ok(Secrets::new()), |setting| setting.json());
    let secrets =
        secrets.map_err(|error| Trouble(StatusCode::INTERNAL_SERVER_ERROR, error.to_string()))?;
    let keys: Vec<String> = secrets.into_keys().collect();
    Ok(Json(json!({ "keys": keys })))
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct NewKey {
    key: String,
    secret: String,
}

async fn add_key(State(http): State<Http>, body: String) -> Answer {
    let new: NewKey = serde_json::from_str(&body)
        .map_err(|error| Trouble(StatusCode::BAD_REQUEST, error.to_string()))?;
    let add = |secrets: &mut Secrets| {
        access::add(secrets, &new.key, &new.secret).map_err(|error| error.to_string())
    };
    http.change(access::setting(), add).await?;
    Ok(Json(json!({ "added": new.key })))
}

#[derive(Deserialize)]
struct OldKey {
    key: String,
}

async fn remove_key(State(http): State<Http>, Query(old): Query<OldKey>) -> Answer {
    let remove = |secrets: &mut Secrets| match secrets.remove(&old.key) {
        Some(_) => Ok(()),
        None => Err(format!("there is no access key {}", old.key)),
    };
    http.change(access::setting(), remove).await?;
    Ok(Json(json!({ "removed": old.key })))
}

async fn guarded(State(http): State<Http>) -> Json<Value> {
    let nodes = by_node(http.everywhere(AdminRequest::Guarded).await);
    Json(json!({ "nodes": nodes }))
}

/// Each node guards for itself: all are told.
async fn release(
    State(http): State<Http>,
    caller: Extension<Principal>,
    Query(of): Query<Of>,
) -> Answer {
    let name = http.meant(&caller, &of.service).await?;
    let service = name.to_string();
    let nodes = by_node(http.everywhere(AdminRequest::Release(name)).await);
    Ok(Json(json!({ "service": service, "released": nodes })))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_service_that_is_wanted_at_another_node_is_listed() {
        let service = |name: &str, instances: u64, subscribers: u64| json!({ "service": name, "instances": instances, "publishers": 0, "subscribers": subscribers, "watchers": 0 });
        let said = [
            json!([[service("b", 1, 1)], false]),
            json!([[service("a", 0, 1), service("b", 1, 2)], false]),
        ];
        assert_eq!(
            merged(&said, &Principal::unrestricted(), 2),
            json!({ "services": [service("a", 0, 1), service("b", 1, 3)], "more": false })
        );
        assert_eq!(merged(&said, &Principal::unrestricted(), 1)["more"], true);
    }
}
