//! Reads the admin routes of the roles on behalf of a caller, for routes that span all roles.

use std::collections::BTreeSet;
use std::time::Duration;

use axum::Router;
use axum::body::{Body, to_bytes};
use axum::extract::Request;
use diwan_core_auth::Principal;
use diwan_wire_admin::server::ApiRequest;
use diwan_wire_admin::{ApiError, STALE_HEADER};
use parking_lot::Mutex;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde::de::DeserializeOwned;
use tower::ServiceExt as _;

use super::role_state::RoleState;
use super::state::Admin;

/// Maximum wait for one route. It is longer than a role's wait for a missing leader.
const ROUTE_TIMEOUT: Duration = Duration::from_secs(5);
const RESPONSE_BYTES_MAX: usize = 64 << 20;

/// The state of a handler that reads other routes: the node, and those routes with their
/// authorisation.
pub(super) type RouteReaderState = (Admin, Router);

pub(super) struct RouteReader {
    pub(super) admin: Admin,
    pub(super) caller: Principal,
    routes: Router,
    warnings: Mutex<BTreeSet<String>>,
}

/// Encodes a path segment or the value of a query parameter.
pub(super) fn percent_encode(text: &str) -> String {
    utf8_percent_encode(text, NON_ALPHANUMERIC).to_string()
}

pub(super) fn has_role(roles: &[RoleState], name: &str) -> bool {
    roles
        .iter()
        .any(|state| state.role.name == name && state.required_logs.is_some())
}

/// Requests a path of `role` for the node itself, without a permission check.
pub(super) async fn read_role_route<T: DeserializeOwned>(
    roles: &[RoleState],
    role: &str,
    path: &str,
) -> Result<T, ApiError> {
    let state = roles.iter().find(|state| state.role.name == role);
    let running = state.and_then(|state| state.running.get());
    let disabled_error =
        || ApiError::unavailable(format!("the role {role} is disabled or still starting"));

    let routes = running.ok_or_else(disabled_error)?.routes();
    request_json(routes, Principal::unrestricted(), path, &|_| {}).await
}

impl RouteReader {
    pub(super) fn new(
        (admin, routes): RouteReaderState,
        call: &ApiRequest,
    ) -> Result<Self, ApiError> {
        Ok(Self {
            admin,
            caller: call.extension::<Principal>()?.clone(),
            routes,
            warnings: Mutex::default(),
        })
    }

    /// Requests a path of a role. Returns `None` if the role is off, the caller may not read the
    /// path, the object does not exist, or the request fails. A failure also adds a warning.
    pub(super) async fn get<T: DeserializeOwned>(&self, path: &str) -> Option<T> {
        let name = path.split('/').nth(1)?;
        if !self.has_role(name) {
            return None;
        }

        let result = tokio::time::timeout(ROUTE_TIMEOUT, self.request(name, path))
            .await
            .unwrap_or_else(|_| Err(ApiError::unavailable("timed out")));
        result
            .inspect_err(|error| {
                if error.status >= 500 {
                    self.add_warning(name, &error.message)
                }
            })
            .ok()
    }

    pub(super) fn has_role(&self, name: &str) -> bool {
        has_role(&self.admin.roles, name)
    }

    /// Requests a path of `role`, and returns its error if it fails.
    pub(super) async fn request<T: DeserializeOwned>(
        &self,
        role: &str,
        path: &str,
    ) -> Result<T, ApiError> {
        let on_stale = |reason: &str| self.add_warning(role, reason);
        request_json(self.routes.clone(), self.caller.clone(), path, &on_stale).await
    }

    fn add_warning(&self, role: &str, reason: &str) {
        let mut warnings = self.warnings.lock();
        warnings.insert(format!("{role}: {reason}"));
    }

    pub(super) fn into_warnings(self) -> Vec<String> {
        Vec::from_iter(self.warnings.into_inner())
    }
}

/// Requests `path` from `routes`. `on_stale` receives the reason if the response may be outdated.
async fn request_json<T: DeserializeOwned>(
    routes: Router,
    caller: Principal,
    path: &str,
    on_stale: &(dyn Fn(&str) + Sync),
) -> Result<T, ApiError> {
    let request = Request::get(path).extension(caller).body(Body::empty());
    let Ok(response) = routes.oneshot(request.map_err(ApiError::invalid)?).await;

    let (head, body) = response.into_parts();
    let body = to_bytes(body, RESPONSE_BYTES_MAX)
        .await
        .map_err(ApiError::internal)?;

    if !head.status.is_success() {
        let error = serde_json::from_slice::<ApiError>(&body);
        return Err(ApiError::with_status(
            head.status,
            error.map(|error| error.message).unwrap_or_default(),
        ));
    }

    if let Some(Ok(reason)) = head.headers.get(STALE_HEADER).map(|reason| reason.to_str()) {
        on_stale(reason);
    }
    serde_json::from_slice(&body).map_err(ApiError::internal)
}
