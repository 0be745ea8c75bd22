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

use super::access::AccessKeysError;
use super::http::{OperatorAuth, RegistryHttp};
use crate::settings::{SettingChange, VERSION_CONFLICT, ValueTooLarge};
use crate::state::{BlackList, ClientsOff, Control, GrayOpen, ServiceName, Setting};

/// Returns the routes of the meta server's switches.
///
/// Source:
/// sofastack/sofa-registry:server/server/meta/.../resource/{StopPushDataResource,BlacklistDataResource,ClientManagerResource,
/// DataInfoIDBlacklistResource,MetaDigestResource}.java
pub(super) fn switch_routes(operators: &OperatorAuth) -> Router<RegistryHttp> {
    let changes = Router::new()
        .route("/stopPushDataSwitch/open", get(stop_pushes))
        .route("/stopPushDataSwitch/close", get(open_pushes))
        .route("/stopPushDataSwitch/grayOpen", post(set_gray_open))
        .route("/blacklist/update", post(update_blacklist))
        .route("/api/clientManager/clientOff", post(clients_off))
        .route("/api/clientManager/clientOpen", post(clients_open))
        .route("/api/clientManager/reduce", post(reduce_clients_off))
        .route("/datainfoid/blacklist/add", post(blacklist_service))
        .route("/datainfoid/blacklist/delete", post(unblacklist_service));

    operators
        .protect_routes(changes)
        .route("/digest/pushSwitch", get(get_push_switch))
        .route("/api/clientManager/query", get(query_clients_off))
        .route(
            "/datainfoid/blacklist/query",
            get(list_blacklisted_services),
        )
}

/// Returns the session server's routes for disabling clients persistently. Their responses include
/// the new version of the setting.
///
/// Source:
/// sofastack/sofa-registry:server/server/session/.../resource/PersistenceClientManagerResource.java
pub(super) fn persistence_routes(operators: &OperatorAuth) -> Router<RegistryHttp> {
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
        .protect_routes(changes)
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
pub(super) fn success_response() -> Response {
    Json(json!({ "success": true, "message": "" })).into_response()
}

/// Returns a success response with `data`.
///
/// Source: sofastack/sofa-registry:server/common/model/.../GenericResponse.java
pub(super) fn data_response(data: impl Serialize) -> Response {
    Json(json!({ "success": true, "message": null, "data": data })).into_response()
}

pub(super) fn failure_response(code: StatusCode, reason: impl ToString) -> Response {
    let body = json!({ "success": false, "message": reason.to_string() });
    (code, Json(body)).into_response()
}

/// Error from changing a setting, with its HTTP status.
#[derive(Debug)]
pub(super) struct SettingChangeError {
    code: StatusCode,
    reason: String,
}

impl SettingChangeError {
    fn new(code: StatusCode, reason: impl ToString) -> Self {
        Self {
            code,
            reason: reason.to_string(),
        }
    }

    pub(super) fn into_parts(self) -> (StatusCode, String) {
        (self.code, self.reason)
    }

    pub(super) fn into_response(self) -> Response {
        failure_response(self.code, self.reason)
    }
}

impl From<ValueTooLarge> for SettingChangeError {
    fn from(reason: ValueTooLarge) -> Self {
        Self::new(StatusCode::BAD_REQUEST, reason)
    }
}

/// Reason why no new value can be computed from a setting's current one.
#[derive(Debug, thiserror::Error)]
pub(super) enum ValueChangeError {
    #[error(transparent)]
    Json(#[from] serde_json::Error),
    #[error(transparent)]
    InvalidAccessKey(#[from] AccessKeysError),
    #[error("access key {0} does not exist")]
    NoAccessKey(String),
    #[error("access key {0} already exists")]
    AccessKeyExists(String),
}

/// Maximum number of attempts to change a setting that is being changed concurrently.
const ATTEMPTS_MAX: usize = 10;

impl RegistryHttp {
    /// Sets a setting, or removes it if `value` is `None`.
    pub(super) async fn set_setting(
        &self,
        name: ServiceName,
        value: Option<String>,
    ) -> Result<(), SettingChangeError> {
        let rejection = self.submit_change(SettingChange::new(name, value)?).await?;
        if rejection.is_empty() {
            Ok(())
        } else {
            Err(SettingChangeError::new(
                StatusCode::INSUFFICIENT_STORAGE,
                String::from_utf8_lossy(&rejection),
            ))
        }
    }

    async fn submit_change(&self, change: SettingChange) -> Result<Bytes, SettingChangeError> {
        let response = self.settings.submit(Some(change)).await;
        response.map_err(|reason| SettingChangeError::new(StatusCode::SERVICE_UNAVAILABLE, reason))
    }

    /// Replaces a setting with the value that `compute_value` computes from it. It uses
    /// compare-and-set, so concurrent changes are not lost.
    async fn compare_and_set(
        &self,
        name: ServiceName,
        compute_value: impl Fn(Option<&Setting>) -> Result<String, ValueChangeError>,
    ) -> Result<(), SettingChangeError> {
        let conflict = |reason: String| SettingChangeError::new(StatusCode::CONFLICT, reason);
        for _ in 0..ATTEMPTS_MAX {
            let current = self.registry.settings().get(&name);
            let value =
                compute_value(current.as_ref()).map_err(|error| conflict(error.to_string()))?;
            let change = SettingChange::new(name.clone(), Some(value))?
                .if_version(current.map(|current| current.version));

            let rejection = self.submit_change(change).await?;
            if rejection.is_empty() {
                return Ok(());
            }
            if rejection != VERSION_CONFLICT {
                return Err(conflict(String::from_utf8_lossy(&rejection).into_owned()));
            }
            // Give this node time to apply the conflicting change.
            tokio::time::sleep(std::time::Duration::from_millis(50)).await;
        }

        Err(conflict(
            "the setting is being changed concurrently; try again".into(),
        ))
    }

    fn control_value(&self, control: Control) -> Option<String> {
        let setting = self.registry.settings().get(&control.name())?;
        setting.value.map(|value| value.to_string())
    }

    pub(super) async fn switch_pushes(&self, stop: bool) -> Result<(), SettingChangeError> {
        self.set_setting(Control::GrayOpen.name(), Some(String::new()))
            .await?;
        self.set_setting(Control::StopPush.name(), Some(stop.to_string()))
            .await
    }

    pub(super) fn disabled_clients(&self) -> ClientsOff {
        let value = self.control_value(Control::ClientsOff);
        value
            .and_then(|value| serde_json::from_str(&value).ok())
            .unwrap_or_default()
    }

    /// Disables the clients at these addresses. They publish nothing until they are enabled again.
    pub(super) async fn disable_clients(
        &self,
        ips: &BTreeSet<IpAddr>,
    ) -> Result<(), SettingChangeError> {
        self.change_clients_off(|off| {
            off.client_off_address.extend(ips);
            off.reduces.retain(|ip| !ips.contains(ip));
        })
        .await
    }

    /// Enables the clients at these addresses and closes their connections, so that they publish
    /// again.
    pub(super) async fn enable_clients(
        &self,
        ips: &BTreeSet<IpAddr>,
    ) -> Result<(), SettingChangeError> {
        self.change_clients_off(|off| {
            off.client_off_address.retain(|ip| !ips.contains(ip));
            off.reduces.retain(|ip| !ips.contains(ip));
        })
        .await
    }

    /// Enables the clients at these addresses without closing their connections. They publish again
    /// when they next reconnect.
    async fn enable_clients_without_closing(
        &self,
        ips: &BTreeSet<IpAddr>,
    ) -> Result<(), SettingChangeError> {
        self.change_clients_off(|off| {
            let listed = off.client_off_address.iter();
            let listed: BTreeSet<IpAddr> = listed.filter(|ip| ips.contains(ip)).copied().collect();
            off.client_off_address.retain(|ip| !ips.contains(ip));
            off.reduces.extend(listed);
        })
        .await
    }

    async fn change_clients_off(
        &self,
        change: impl Fn(&mut ClientsOff),
    ) -> Result<(), SettingChangeError> {
        let change = |off: &mut ClientsOff| {
            change(off);
            Ok(())
        };
        self.change_json_setting(Control::ClientsOff.name(), change)
            .await
    }

    /// Applies `change` to a setting whose value is JSON.
    pub(super) async fn change_json_setting<T: Default + Serialize + DeserializeOwned>(
        &self,
        name: ServiceName,
        change: impl Fn(&mut T) -> Result<(), ValueChangeError>,
    ) -> Result<(), SettingChangeError> {
        self.compare_and_set(name, |current| {
            let mut value = current.map_or_else(|| Ok(T::default()), Setting::json)?;
            change(&mut value)?;
            Ok(serde_json::to_string(&value)?)
        })
        .await
    }

    /// Returns the version of the list of disabled clients, or 0 if it was never set.
    fn version_of_clients_off(&self) -> i64 {
        let setting = self.registry.settings().get(&Control::ClientsOff.name());
        setting.map_or(0, |setting| setting.version.unix_ms())
    }
}

fn result_response(result: Result<(), SettingChangeError>) -> Response {
    match result {
        Ok(()) => success_response(),
        Err(error) => error.into_response(),
    }
}

async fn stop_pushes(State(http): State<RegistryHttp>) -> Response {
    result_response(http.switch_pushes(true).await)
}

async fn open_pushes(State(http): State<RegistryHttp>) -> Response {
    result_response(http.switch_pushes(false).await)
}

async fn set_gray_open(State(http): State<RegistryHttp>, body: String) -> Response {
    let parsed = serde_json::from_str::<GrayOpen>(&body);
    let text = parsed.and_then(|gray| serde_json::to_string(&gray));
    match text {
        Ok(text) => result_response(http.set_setting(Control::GrayOpen.name(), Some(text)).await),
        Err(error) => failure_response(StatusCode::BAD_REQUEST, error),
    }
}

async fn update_blacklist(State(http): State<RegistryHttp>, body: String) -> Response {
    match BlackList::parse(&body) {
        Ok(_) => result_response(
            http.set_setting(Control::BlackList.name(), Some(body))
                .await,
        ),
        Err(error) => failure_response(StatusCode::BAD_REQUEST, error),
    }
}

/// Reports the raw settings of the push switch, as SOFARegistry's meta server does.
async fn get_push_switch(State(http): State<RegistryHttp>) -> Json<Map<String, Value>> {
    let mut fields = Map::new();
    match http.control_value(Control::StopPush) {
        Some(value) => fields.insert("stopPush".into(), value.into()),
        None => fields.insert(
            "msg".into(),
            "(global push switch)OperationStatus is NOTFOUND".into(),
        ),
    };

    match http.control_value(Control::GrayOpen) {
        Some(value) => fields.insert("grayPushSwitch".into(), value.into()),
        None => fields.insert(
            "gray push switch msg".into(),
            "OperationStatus is NOTFOUND".into(),
        ),
    };

    Json(fields)
}

/// IP addresses extracted from a form such as `ips=1.1.1.1;2.2.2.2`.
pub(super) struct IpList(pub(super) BTreeSet<IpAddr>);

#[derive(Deserialize)]
struct IpsForm {
    #[serde(default)]
    ips: String,
}

impl<S: Send + Sync> FromRequest<S> for IpList {
    type Rejection = Response;

    async fn from_request(request: Request, state: &S) -> Result<Self, Response> {
        let form = Form::<IpsForm>::from_request(request, state).await;
        let Form(form) = form.map_err(IntoResponse::into_response)?;
        let ips = parse_ips(&form.ips);
        ips.map(Self)
            .map_err(|reason| failure_response(StatusCode::BAD_REQUEST, reason))
    }
}

/// Reason why a list of IP addresses is invalid.
#[derive(Debug, thiserror::Error)]
enum IpListError {
    #[error("{0:?} is not a valid IP address")]
    InvalidAddress(String),
    #[error("ips is empty")]
    Empty,
}

/// Parses IP addresses separated by semicolons or commas.
///
/// # Errors
///
/// The list is empty or contains an invalid address.
fn parse_ips(text: &str) -> Result<BTreeSet<IpAddr>, IpListError> {
    let ips = text
        .split([';', ','])
        .map(str::trim)
        .filter(|ip| !ip.is_empty());
    let parsed = ips.map(|ip| {
        let address = ip.parse::<IpAddr>();
        address.map_err(|_| IpListError::InvalidAddress(ip.to_owned()))
    });

    let parsed: BTreeSet<IpAddr> = parsed.collect::<Result<_, _>>()?;
    if parsed.is_empty() {
        Err(IpListError::Empty)
    } else {
        Ok(parsed)
    }
}

async fn clients_off(State(http): State<RegistryHttp>, IpList(ips): IpList) -> Response {
    result_response(http.disable_clients(&ips).await)
}

async fn clients_open(State(http): State<RegistryHttp>, IpList(ips): IpList) -> Response {
    result_response(http.enable_clients(&ips).await)
}

async fn reduce_clients_off(State(http): State<RegistryHttp>, IpList(ips): IpList) -> Response {
    result_response(http.enable_clients_without_closing(&ips).await)
}

async fn query_clients_off(State(http): State<RegistryHttp>) -> Response {
    let Some(setting) = http.registry.settings().get(&Control::ClientsOff.name()) else {
        return failure_response(StatusCode::OK, "data not found");
    };

    let off = http.disabled_clients();
    let describe = |ip: &IpAddr| {
        let address = json!({ "version": setting.version.unix_ms(), "address": ip, "pub": true, "sub": true });
        (ip.to_string(), address)
    };
    let addresses: Map<String, Value> = off.client_off_address.iter().map(describe).collect();

    data_response(json!({
        "version": setting.version.unix_ms(),
        "clientOffAddress": addresses,
        "reduces": off.reduces,
    }))
}

fn response_with_version(http: &RegistryHttp, result: Result<(), SettingChangeError>) -> Response {
    match result {
        Ok(()) => data_response(http.version_of_clients_off()),
        Err(error) => error.into_response(),
    }
}

async fn persistent_clients_off(State(http): State<RegistryHttp>, IpList(ips): IpList) -> Response {
    response_with_version(&http, http.disable_clients(&ips).await)
}

async fn persistent_clients_open(
    State(http): State<RegistryHttp>,
    IpList(ips): IpList,
) -> Response {
    response_with_version(&http, http.enable_clients(&ips).await)
}

async fn persistent_reduce(State(http): State<RegistryHttp>, IpList(ips): IpList) -> Response {
    response_with_version(&http, http.enable_clients_without_closing(&ips).await)
}

#[derive(Deserialize)]
struct CheckVersion {
    version: i64,
}

/// Reports whether this node has applied the list of disabled clients at the given version or
/// later.
async fn check_version(
    State(http): State<RegistryHttp>,
    Query(query): Query<CheckVersion>,
) -> Response {
    if http.version_of_clients_off() >= query.version {
        success_response()
    } else {
        failure_response(StatusCode::OK, "")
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
        let instance_id = self.instance_id.as_deref();
        let group = self.group.as_deref();
        ServiceName::new(&self.data_id, instance_id, group).to_string()
    }
}

type ServiceNames = BTreeSet<String>;

/// Blacklists a service. Its instances are removed, and new registrations are acknowledged but
/// ignored.
async fn blacklist_service(
    State(http): State<RegistryHttp>,
    Form(service): Form<ServiceForm>,
) -> Response {
    let add = |names: &mut ServiceNames| {
        names.insert(service.name());
        Ok(())
    };
    result_response(
        http.change_json_setting(Control::Services.name(), add)
            .await,
    )
}

async fn unblacklist_service(
    State(http): State<RegistryHttp>,
    Form(service): Form<ServiceForm>,
) -> Response {
    let remove = |names: &mut ServiceNames| {
        names.remove(&service.name());
        Ok(())
    };
    result_response(
        http.change_json_setting(Control::Services.name(), remove)
            .await,
    )
}

async fn list_blacklisted_services(State(http): State<RegistryHttp>) -> Response {
    let names = http
        .control_value(Control::Services)
        .and_then(|names| serde_json::from_str::<ServiceNames>(&names).ok());
    data_response(names)
}
