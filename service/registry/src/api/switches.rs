//! The operator switches of SOFARegistry's meta server: stopping pushes, disabling clients by
//! address, and blacklists.

use std::collections::BTreeSet;
use std::net::IpAddr;

use axum::extract::{FromRequest, Query, Request, State};
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use axum::routing::{get, post};
use axum::{Form, Json, Router};
use bytes::Bytes;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};

use super::http::{Http, Operators};
use crate::settings::{CHANGED, Change, TooLong};
use crate::state::{BlackList, ClientsOff, Control, GrayOpen, ServiceName, Setting};

/// Returns the routes of the meta server's switches.
///
/// Source:
/// sofastack/sofa-registry:server/server/meta/.../resource/{StopPushDataResource,BlacklistDataResource,ClientManagerResource,
/// DataInfoIDBlacklistResource,MetaDigestResource}.java
pub(super) fn routes(operators: &Operators) -> Router<Http> {
    let changes = Router::new()
        .route("/stopPushDataSwitch/open", get(stop_pushes))
        .route("/stopPushDataSwitch/close", get(open_pushes))
        .route("/stopPushDataSwitch/grayOpen", post(gray_open))
        .route("/blacklist/update", post(black_list))
        .route("/api/clientManager/clientOff", post(clients_off))
        .route("/api/clientManager/clientOpen", post(clients_open))
        .route("/api/clientManager/reduce", post(reduce))
        .route("/datainfoid/blacklist/add", post(silence))
        .route("/datainfoid/blacklist/delete", post(unsilence));
    operators
        .guard(changes)
        .route("/digest/pushSwitch", get(push_switch))
        .route("/api/clientManager/query", get(query_clients_off))
        .route("/datainfoid/blacklist/query", get(silenced))
}

/// Returns the session server's routes for disabling clients persistently. Their responses include
/// the new version of the setting.
///
/// Source:
/// sofastack/sofa-registry:server/server/session/.../resource/PersistenceClientManagerResource.java
pub(super) fn persistence_routes(operators: &Operators) -> Router<Http> {
    let changes = Router::new()
        .route(
            "/api/clientManager/persistence/clientOff",
            post(persistent_clients_off),
        )
        .route(
            "/api/clientManager/persistence/clientOpen",
            post(persistent_clients_open),
        )
        .route(
            "/api/clientManager/persistence/reduce",
            post(persistent_reduce),
        );
    operators
        .guard(changes)
        .route(
            "/api/clientManager/persistence/query",
            get(query_clients_off),
        )
        .route(
            "/api/clientManager/persistence/checkVersion",
            get(check_version),
        )
}

/// Returns a success response without data.
///
/// Source: sofastack/sofa-registry:server/common/model/.../CommonResponse.java
pub(super) fn done() -> Response {
    Json(json!({ "success": true, "message": "" })).into_response()
}

/// Returns a success response with `data`.
///
/// Source: sofastack/sofa-registry:server/common/model/.../GenericResponse.java
pub(super) fn found(data: impl Serialize) -> Response {
    Json(json!({ "success": true, "message": null, "data": data })).into_response()
}

pub(super) fn failed(code: StatusCode, why: impl ToString) -> Response {
    let answer = json!({ "success": false, "message": why.to_string() });
    (code, Json(answer)).into_response()
}

/// Error from changing a setting, with its HTTP status.
#[derive(Debug)]
pub(super) struct Unchanged {
    code: StatusCode,
    why: String,
}

impl Unchanged {
    fn new(code: StatusCode, why: impl ToString) -> Self {
        Self {
            code,
            why: why.to_string(),
        }
    }

    pub(super) fn into_parts(self) -> (StatusCode, String) {
        (self.code, self.why)
    }

    pub(super) fn answer(self) -> Response {
        failed(self.code, self.why)
    }
}

impl From<TooLong> for Unchanged {
    fn from(why: TooLong) -> Self {
        Self::new(StatusCode::BAD_REQUEST, why)
    }
}

/// Maximum number of attempts to change a setting that is being changed concurrently.
const TRIES: usize = 10;

impl Http {
    /// Sets a setting, or removes it if `value` is `None`.
    pub(super) async fn set(
        &self,
        name: ServiceName,
        value: Option<String>,
    ) -> Result<(), Unchanged> {
        let answer = self.submit(Change::new(name, value)?).await?;
        if answer.is_empty() {
            Ok(())
        } else {
            Err(Unchanged::new(
                StatusCode::INSUFFICIENT_STORAGE,
                String::from_utf8_lossy(&answer),
            ))
        }
    }

    async fn submit(&self, change: Change) -> Result<Bytes, Unchanged> {
        let answer = self.settings.submit(Some(change)).await;
        answer.map_err(|why| Unchanged::new(StatusCode::SERVICE_UNAVAILABLE, why))
    }

    /// Replaces a setting with the value that `new` computes from it. It uses compare-and-set, so
    /// concurrent changes are not lost.
    async fn amend(
        &self,
        name: ServiceName,
        new: impl Fn(Option<&Setting>) -> Result<String, String>,
    ) -> Result<(), Unchanged> {
        let conflict = |why: String| Unchanged::new(StatusCode::CONFLICT, why);
        for _ in 0..TRIES {
            let known = self.registry.settings().get(&name);
            let value = new(known.as_ref()).map_err(conflict)?;
            let change = Change::new(name.clone(), Some(value))?;
            let change = change.if_version(known.map(|known| known.version));
            let answer = self.submit(change).await?;
            if answer.is_empty() {
                return Ok(());
            }
            if answer != CHANGED {
                return Err(conflict(String::from_utf8_lossy(&answer).into_owned()));
            }
            // Give this node time to apply the conflicting change.
            tokio::time::sleep(std::time::Duration::from_millis(50)).await;
        }
        Err(conflict(
            "the setting is being changed concurrently; try again".into(),
        ))
    }

    fn value(&self, control: Control) -> Option<String> {
        let setting = self.registry.settings().get(&control.name())?;
        setting.value.map(|value| value.to_string())
    }

    pub(super) async fn switch_pushes(&self, stop: bool) -> Result<(), Unchanged> {
        self.set(Control::GrayOpen.name(), Some(String::new()))
            .await?;
        self.set(Control::StopPush.name(), Some(stop.to_string()))
            .await
    }

    pub(super) fn clients_that_are_off(&self) -> ClientsOff {
        let value = self.value(Control::ClientsOff);
        value
            .and_then(|value| serde_json::from_str(&value).ok())
            .unwrap_or_default()
    }

    /// Disables the clients at these addresses. They publish nothing until they are enabled again.
    pub(super) async fn turn_off(&self, ips: &BTreeSet<IpAddr>) -> Result<(), Unchanged> {
        self.change_clients_off(|off| {
            off.client_off_address.extend(ips);
            off.reduces.retain(|ip| !ips.contains(ip));
        })
        .await
    }

    /// Enables the clients at these addresses and closes their connections, so that they publish
    /// again.
    pub(super) async fn turn_on(&self, ips: &BTreeSet<IpAddr>) -> Result<(), Unchanged> {
        self.change_clients_off(|off| {
            off.client_off_address.retain(|ip| !ips.contains(ip));
            off.reduces.retain(|ip| !ips.contains(ip));
        })
        .await
    }

    /// Enables the clients at these addresses without closing their connections. They publish again
    /// when they next reconnect.
    async fn reduce(&self, ips: &BTreeSet<IpAddr>) -> Result<(), Unchanged> {
        self.change_clients_off(|off| {
            let listed = off.client_off_address.iter();
            let listed: BTreeSet<IpAddr> = listed.filter(|ip| ips.contains(ip)).copied().collect();
            off.client_off_address.retain(|ip| !ips.contains(ip));
            off.reduces.extend(listed);
        })
        .await
    }

    async fn change_clients_off(&self, change: impl Fn(&mut ClientsOff)) -> Result<(), Unchanged> {
        let change = |off: &mut ClientsOff| {
            change(off);
            Ok(())
        };
        self.change(Control::ClientsOff.name(), change).await
    }

    /// Applies `change` to a setting whose value is JSON.
    pub(super) async fn change<T: Default + Serialize + DeserializeOwned>(
        &self,
        name: ServiceName,
        change: impl Fn(&mut T) -> Result<(), String>,
    ) -> Result<(), Unchanged> {
        self.amend(name, |known| {
            let value = known.map_or_else(|| Ok(T::default()), Setting::json);
            let mut value = value.map_err(|error| error.to_string())?;
            change(&mut value)?;
            serde_json::to_string(&value).map_err(|error| error.to_string())
        })
        .await
    }

    /// Returns the version of the list of disabled clients, or 0 if it was never set.
    fn version_of_clients_off(&self) -> i64 {
        let setting = self.registry.settings().get(&Control::ClientsOff.name());
        setting.map_or(0, |setting| setting.version.unix_ms())
    }
}

fn answer(result: Result<(), Unchanged>) -> Response {
    match result {
        Ok(()) => done(),
        Err(unchanged) => unchanged.answer(),
    }
}

async fn stop_pushes(State(http): State<Http>) -> Response {
    answer(http.switch_pushes(true).await)
}

async fn open_pushes(State(http): State<Http>) -> Response {
    answer(http.switch_pushes(false).await)
}

async fn gray_open(State(http): State<Http>, body: String) -> Response {
    let parsed = serde_json::from_str::<GrayOpen>(&body);
    let text = parsed.and_then(|gray| serde_json::to_string(&gray));
    match text {
        Ok(text) => answer(http.set(Control::GrayOpen.name(), Some(text)).await),
        Err(error) => failed(StatusCode::BAD_REQUEST, error),
    }
}

async fn black_list(State(http): State<Http>, body: String) -> Response {
    match BlackList::parse(&body) {
        Ok(_) => answer(http.set(Control::BlackList.name(), Some(body)).await),
        Err(error) => failed(StatusCode::BAD_REQUEST, error),
    }
}

/// Reports the raw settings of the push switch, as SOFARegistry's meta server does.
async fn push_switch(State(http): State<Http>) -> Json<Map<String, Value>> {
    let mut said = Map::new();
    match http.value(Control::StopPush) {
        Some(value) => said.insert("stopPush".into(), value.into()),
        None => said.insert(
            "msg".into(),
            "(global push switch)OperationStatus is NOTFOUND".into(),
        ),
    };
    match http.value(Control::GrayOpen) {
        Some(value) => said.insert("grayPushSwitch".into(), value.into()),
        None => said.insert(
            "gray push switch msg".into(),
            "OperationStatus is NOTFOUND".into(),
        ),
    };
    Json(said)
}

/// IP addresses extracted from a form such as `ips=1.1.1.1;2.2.2.2`.
pub(super) struct Ips(pub(super) BTreeSet<IpAddr>);

#[derive(Deserialize)]
struct IpsForm {
    #[serde(default)]
    ips: String,
}

impl<S: Send + Sync> FromRequest<S> for Ips {
    type Rejection = Response;

    async fn from_request(request: Request, state: &S) -> Result<Self, Response> {
        let form = Form::<IpsForm>::from_request(request, state).await;
        let Form(form) = form.map_err(IntoResponse::into_response)?;
        let ips = parse_ips(&form.ips);
        ips.map(Self)
            .map_err(|why| failed(StatusCode::BAD_REQUEST, why))
    }
}

/// Parses IP addresses separated by semicolons or commas.
///
/// # Errors
///
/// The list is empty or contains an invalid address.
fn parse_ips(text: &str) -> Result<BTreeSet<IpAddr>, String> {
    let ips = text.split([';', ',']).map(str::trim);
    let ips = ips.filter(|ip| !ip.is_empty());
    let parsed = ips.map(|ip| {
        let address = ip.parse::<IpAddr>();
        address.map_err(|_| format!("{ip:?} is not a valid IP address"))
    });
    let parsed: BTreeSet<IpAddr> = parsed.collect::<Result<_, _>>()?;
    if parsed.is_empty() {
        Err("ips is empty".into())
    } else {
        Ok(parsed)
    }
}

async fn clients_off(State(http): State<Http>, Ips(ips): Ips) -> Response {
    answer(http.turn_off(&ips).await)
}

async fn clients_open(State(http): State<Http>, Ips(ips): Ips) -> Response {
    answer(http.turn_on(&ips).await)
}

async fn reduce(State(http): State<Http>, Ips(ips): Ips) -> Response {
    answer(http.reduce(&ips).await)
}

async fn query_clients_off(State(http): State<Http>) -> Response {
    let Some(setting) = http.registry.settings().get(&Control::ClientsOff.name()) else {
        return failed(StatusCode::OK, "data not found");
    };
    let off = http.clients_that_are_off();
    let one = |ip: &IpAddr| {
        let address = json!({ "version": setting.version.unix_ms(), "address": ip, "pub": true, "sub": true });
        (ip.to_string(), address)
    };
    let addresses: Map<String, Value> = off.client_off_address.iter().map(one).collect();
    found(json!({
        "version": setting.version.unix_ms(),
        "clientOffAddress": addresses,
        "reduces": off.reduces,
    }))
}

fn answer_with_version(http: &Http, result: Result<(), Unchanged>) -> Response {
    match result {
        Ok(()) => found(http.version_of_clients_off()),
        Err(unchanged) => unchanged.answer(),
    }
}

async fn persistent_clients_off(State(http): State<Http>, Ips(ips): Ips) -> Response {
    answer_with_version(&http, http.turn_off(&ips).await)
}

async fn persistent_clients_open(State(http): State<Http>, Ips(ips): Ips) -> Response {
    answer_with_version(&http, http.turn_on(&ips).await)
}

async fn persistent_reduce(State(http): State<Http>, Ips(ips): Ips) -> Response {
    answer_with_version(&http, http.reduce(&ips).await)
}

#[derive(Deserialize)]
struct CheckVersion {
    version: i64,
}

/// Reports whether this node has applied the list of disabled clients at the given version or
/// later.
async fn check_version(State(http): State<Http>, Query(asked): Query<CheckVersion>) -> Response {
    if http.version_of_clients_off() >= asked.version {
        done()
    } else {
        failed(StatusCode::OK, "")
    }
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct ServiceForm {
    data_id: String,
    group: Option<String>,
    instance_id: Option<String>,
}

impl ServiceForm {
    fn name(&self) -> String {
        let (instance_id, group) = (self.instance_id.as_deref(), self.group.as_deref());
        ServiceName::new(&self.data_id, instance_id, group).to_string()
    }
}

type Names = BTreeSet<String>;

/// Blacklists a service. Its instances are removed, and new registrations are acknowledged but
/// ignored.
async fn silence(State(http): State<Http>, Form(service): Form<ServiceForm>) -> Response {
    let add = |names: &mut Names| {
        names.insert(service.name());
        Ok(())
    };
    answer(http.change(Control::Services.name(), add).await)
}

async fn unsilence(State(http): State<Http>, Form(service): Form<ServiceForm>) -> Response {
    let remove = |names: &mut Names| {
        names.remove(&service.name());
        Ok(())
    };
    answer(http.change(Control::Services.name(), remove).await)
}

async fn silenced(State(http): State<Http>) -> Response {
    let names = http.value(Control::Services);
    let names = names.and_then(|names| serde_json::from_str::<Names>(&names).ok());
    found(names)
}
