//! The audit log: one JSON line per change, stored in the node's data directory.
//!
//! It records changes made through the admin API and through the client ports of roles. On client
//! ports, only requests that change definitions, rules, users, topics or settings are recorded.
//! Ordinary client traffic is not.
//!
//! Each `line` has the hash of the one before it. A node's `store` has one such chain for each
//! `kind` of change, and `replication` adds copies of the other nodes' chains.

pub(crate) mod actions;
mod chain_file;
mod chains;
mod collector;
mod details;
mod kind;
mod line;
mod reader;
mod replication;
mod store;
#[cfg(test)]
mod tests;
mod unchained;

use std::future::Future;
use std::net::SocketAddr;
use std::sync::Arc;

use axum::body::{Body, to_bytes};
use axum::extract::{ConnectInfo, Request, State};
use axum::http::{Extensions, HeaderMap, Method, StatusCode, Uri, header};
use axum::middleware::Next;
use axum::response::{IntoResponse as _, Response};
use diwan_core_auth::Principal;
use diwan_service_role::ChangeFailed;
use diwan_storage_runtime::NodeClock;
use diwan_wire_admin::node::{AuditAction, AuditEntry};
use diwan_wire_nacos::Parameters;
use jiff::Timestamp;
use parking_lot::Mutex;

use super::audit::details::{describe_with_details, has_details};
use super::local_user::connection_owner_name;
use kind::{DailyCounts, Kind};
pub(crate) use replication::{AuditCopier, CopyError};
pub(crate) use store::{AuditStore, Positions};

/// Maximum length of a recorded path, in characters. Longer paths are truncated.
const PATH_CHARS_MAX: usize = 1_000;
/// Maximum size of an audited form body, which may contain configurations or rules.
const BODY_BYTES_MAX: usize = 32 << 20;
/// Status recorded when the client disconnects before the response. nginx uses the same code.
const STATUS_CLIENT_DISCONNECTED: u16 = 499;
/// Admin routes that use `POST` for the sake of a body, but change nothing.
const READ_ONLY_POST_ROUTES: [&str; 5] = [
    "/config/v1/check",
    "/job/v1/dump",
    "/quota/v1/check",
    "/quota/v1/replay",
    "/saga/v1/check",
];
/// Request parameters that identify the change and its object. Only these are recorded.
const RECORDED_PARAMETERS: [&str; 35] = [
    "namespaceId",
    "tenant",
    "groupName",
    "group",
    "dataId",
    "mcpName",
    "mcpId",
    "agentName",
    "version",
    "customNamespaceId",
    "ids",
    "serviceName",
    "ip",
    "port",
    "username",
    "role",
    "resource",
    "action",
    "namespace",
    "type",
    "app",
    "xid",
    "branchId",
    "resourceId",
    "tableName",
    "pk",
    "id",
    "ids[]",
    "jobGroup",
    "appname",
    "import",
    "clone",
    "beta",
    "by",
    "allow_unbalanced",
];

/// Handle to the audit log for one listening port. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Audit {
    listener: SocketAddr,
    clock: NodeClock,
    kind: Kind,
    counts: Arc<Mutex<DailyCounts>>,
    pub(crate) store: Arc<AuditStore>,
}

impl Audit {
    /// Creates a handle for the admin API, which listens on `listener`.
    pub(crate) fn new(store: AuditStore, listener: SocketAddr, clock: NodeClock) -> Self {
        Self {
            listener,
            clock,
            kind: Kind::Admin,
            counts: Arc::default(),
            store: Arc::new(store),
        }
    }

    /// Returns a handle to the same log for the port of a role.
    pub(crate) fn for_listener(&self, listener: SocketAddr) -> Self {
        Self {
            listener,
            kind: Kind::Client,
            ..self.clone()
        }
    }

    /// Returns a handle to the same log for the node port, whose changes come from operators.
    pub(crate) fn for_node_port(&self, listener: SocketAddr) -> Self {
        Self {
            listener,
            ..self.clone()
        }
    }
}

/// Guard for a change in progress.
///
/// If the client disconnects, the handler is dropped but the change may still be applied, so the
/// guard records it on drop.
struct PendingChangeGuard(Option<(Audit, AuditEntry)>);

impl Drop for PendingChangeGuard {
    fn drop(&mut self) {
        if let Some((audit, mut entry)) = self.0.take() {
            entry.outcome = STATUS_CLIENT_DISCONNECTED;
            audit.record_entry(&entry, false);
        }
    }
}

/// Middleware that records each modifying request and its outcome.
pub(crate) async fn audit_admin_requests(
    State(audit): State<Audit>,
    ConnectInfo(from): ConnectInfo<SocketAddr>,
    request: Request,
    next: Next,
) -> Response {
    audit
        .audit_admin_request(from, request, |request| next.run(request))
        .await
}

impl Audit {
    /// Records an admin API request if it modifies something or downloads a backup, which contains
    /// all secrets.
    pub(crate) async fn audit_admin_request<F: Future<Output = Response>>(
        &self,
        from: SocketAddr,
        request: Request,
        handler: impl FnOnce(Request) -> F,
    ) -> Response {
        if !is_admin_change(request.method(), request.uri().path()) {
            return handler(request).await;
        }

        // The URI of an HTTP/2 request also has the scheme and the host.
        let target = request.uri().path_and_query();
        let what = target.map(ToString::to_string).unwrap_or_default();
        let is_truncated = request.uri().path().len() > PATH_CHARS_MAX;
        if is_truncated || !has_details(request.method(), request.uri()) {
            return self
                .run_and_record(from, request, what, true, handler)
                .await;
        }

        let (mut parts, body) = request.into_parts();
        let Ok(body) = to_bytes(body, BODY_BYTES_MAX).await else {
            return StatusCode::PAYLOAD_TOO_LARGE.into_response();
        };
        if let Some(action) = describe_with_details(&parts.uri, &body) {
            parts.extensions.insert(Arc::new(action));
        }
        let request = Request::from_parts(parts, Body::from(body));
        self.run_and_record(from, request, what, true, handler)
            .await
    }

    /// Records a client request on a role's port if the role considers it a change.
    pub(crate) async fn audit_client_request<F: Future<Output = Response>>(
        &self,
        request: Request,
        handler: impl FnOnce(Request) -> F,
    ) -> Response {
        let from = request
            .extensions()
            .get::<ConnectInfo<SocketAddr>>()
            .map(|ConnectInfo(from)| *from);
        let Some(from) =
            from.filter(|_| is_audited_client_change(request.method(), request.uri().path()))
        else {
            return handler(request).await;
        };

        if !is_form(request.headers()) {
            let what = describe_target(request.uri(), b"");
            return self
                .run_and_record(from, request, what, false, handler)
                .await;
        }

        let (parts, body) = request.into_parts();
        let Ok(body) = to_bytes(body, BODY_BYTES_MAX).await else {
            return StatusCode::PAYLOAD_TOO_LARGE.into_response();
        };
        let what = describe_target(&parts.uri, &body);
        let request = Request::from_parts(parts, Body::from(body));
        self.run_and_record(from, request, what, false, handler)
            .await
    }

    /// Returns a callback that records changes made over a protocol other than HTTP.
    ///
    /// The outcome is recorded as HTTP status 200 or 400.
    pub(crate) fn change_recorder(
        &self,
        protocol: &'static str,
    ) -> impl Fn(SocketAddr, Option<&str>, &str, bool) + Send + Sync + use<> {
        let audit = self.clone();
        move |from, who, what, is_done| {
            let audit = audit.clone();
            let who = who.map(str::to_owned);
            let what: String = what.chars().take(PATH_CHARS_MAX).collect();
            let outcome = if is_done {
                StatusCode::OK
            } else {
                StatusCode::BAD_REQUEST
            };
            // Write on a blocking thread, so that the caller does not wait for the disk.
            tokio::task::spawn_blocking(move || {
                let who = who.or_else(|| connection_owner_name(from, audit.listener));
                audit.record_entry(
                    &audit.build_entry(who, from, protocol, &what, outcome),
                    false,
                );
            });
        }
    }

    /// Records a change. A write failure is logged and does not fail the change.
    fn record_entry(&self, entry: &AuditEntry, should_sync: bool) {
        let time_us = self.clock.read().wall_us;
        let kind = self.counts.lock().classify(self.kind, entry, time_us);
        if let Err(error) = self.store.write(kind, entry, time_us, should_sync) {
            let what = &entry.what;
            tracing::error!(%error, %what, "failed to write a change to the audit log");
        }
    }

    /// Passes a request to `handler`, and records it with its user and outcome. `what` describes
    /// the request, and `should_sync` makes the entry durable before the response is returned.
    async fn run_and_record<F: Future<Output = Response>>(
        &self,
        from: SocketAddr,
        request: Request,
        what: String,
        should_sync: bool,
        handler: impl FnOnce(Request) -> F,
    ) -> Response {
        let method = request.method().to_string();
        let what: String = what.chars().take(PATH_CHARS_MAX).collect();
        let action = request.extensions().get::<Arc<AuditAction>>().cloned();
        let build_entry = |who, outcome| AuditEntry {
            action: action.as_deref().cloned(),
            ..self.build_entry(who, from, &method, &what, outcome)
        };

        let user =
            |extensions: &Extensions| Some(extensions.get::<Principal>()?.name()?.to_owned());
        let authenticated_user = user(request.extensions());
        let local_user = authenticated_user
            .is_none()
            .then(|| connection_owner_name(from, self.listener))
            .flatten();
        let who = authenticated_user.clone().or(local_user.clone());

        // A disconnect is recorded only for a known user, because an anonymous request might have
        // been rejected.
        let pending_entry = who.map(|who| (self.clone(), build_entry(Some(who), StatusCode::OK)));
        // If the client disconnects, this future is dropped and the guard records the entry.
        // Otherwise the guard is disarmed.
        let mut guard = PendingChangeGuard(pending_entry);
        let response = handler(request).await;
        guard.0.take();

        // A role's port identifies the user only in the response.
        let authenticated_user = authenticated_user.or_else(|| user(response.extensions()));
        let rejection_statuses = [
            StatusCode::UNAUTHORIZED,
            StatusCode::FORBIDDEN,
            // XXL-JOB redirects to its login page.
            StatusCode::FOUND,
        ];
        if authenticated_user.is_none() && rejection_statuses.contains(&response.status()) {
            // Rejected anonymous requests are not recorded, so that they cannot push real entries
            // out of the log.
            return response;
        }

        let who = authenticated_user.or(local_user);
        // A handler can mark a change as failed, whatever the status of its response.
        let outcome = match response.extensions().get() {
            Some(ChangeFailed) => StatusCode::CONFLICT,
            None => response.status(),
        };
        let entry = build_entry(who, outcome);
        let audit = self.clone();
        let written =
            tokio::task::spawn_blocking(move || audit.record_entry(&entry, should_sync)).await;
        if let Err(error) = written {
            tracing::error!(%error, what, "failed to write a change to the audit log");
        }

        response
    }

    /// Builds the audit record of a change.
    fn build_entry(
        &self,
        who: Option<String>,
        from: SocketAddr,
        method: &str,
        what: &str,
        outcome: StatusCode,
    ) -> AuditEntry {
        let now = Timestamp::from_microsecond(self.clock.read().wall_us.cast_signed());
        AuditEntry {
            time: now.unwrap_or_default().to_string(),
            who,
            from: from.to_string(),
            method: method.to_owned(),
            what: what.to_owned(),
            outcome: outcome.as_u16(),
            ..AuditEntry::default()
        }
    }
}

/// Returns the path with only the parameters that identify an object. Other parameters may contain
/// tokens, passwords or content.
fn describe_target(uri: &Uri, form: &[u8]) -> String {
    let mut what = uri.path().to_owned();
    let form = Parameters::new(uri.query(), form);
    for name in RECORDED_PARAMETERS {
        let value = form.get(name);
        if !value.is_empty() {
            what += if what.contains('?') { "&" } else { "?" };
            what += &format!("{name}={value}");
        }
    }
    what
}

fn is_form(headers: &HeaderMap) -> bool {
    let kind = headers.get(header::CONTENT_TYPE);
    kind.is_some_and(|kind| {
        kind.as_bytes()
            .starts_with(b"application/x-www-form-urlencoded")
    })
}

/// Returns whether a request to the admin API belongs in the audit log.
pub(crate) fn is_admin_change(method: &Method, path: &str) -> bool {
    path == "/backup"
        || !matches!(*method, Method::GET | Method::HEAD) && !READ_ONLY_POST_ROUTES.contains(&path)
}

/// Returns whether any role audits this request to a client port.
pub(crate) fn is_audited_client_change(method: &Method, path: &str) -> bool {
    crate::roles::ROLES
        .iter()
        .any(|role| (role.is_audited)(method, path))
}
