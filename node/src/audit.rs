//! The audit log: one JSON line per change, stored in the node's data directory.
//!
//! It records changes made through the admin API and through the client ports of roles. On client
//! ports, only requests that change definitions, rules, users, topics or settings are recorded.
//! Ordinary client traffic is not.

use std::fs::{self, File, OpenOptions};
use std::future::Future;
use std::io::{self, BufRead as _, BufReader, Write as _};
use std::net::SocketAddr;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::PathBuf;
use std::sync::Arc;

use axum::body::{Body, to_bytes};
use axum::extract::{ConnectInfo, Request, State};
use axum::http::{Extensions, HeaderMap, Method, StatusCode, Uri, header};
use axum::middleware::Next;
use axum::response::{IntoResponse as _, Response};
use diwan_core_auth::Principal;
use diwan_service_role::ChangeFailed;
use diwan_storage_runtime::NodeClock;
use diwan_wire_admin::ListQuery;
use diwan_wire_admin::node::{AuditAction, AuditEntry, AuditLog};
use diwan_wire_nacos::Parameters;
use jiff::Timestamp;
use parking_lot::Mutex;

use super::admin::changes::details::{describe_with_details, has_details};
use super::local_user::connection_owner_name;

/// Size at which the audit file is rotated. Rotation overwrites the previously rotated file.
const FILE_BYTES_MAX: u64 = 16 << 20;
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
const RECORDED_PARAMETERS: [&str; 31] = [
    "namespaceId",
    "tenant",
    "groupName",
    "group",
    "dataId",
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
    directory: Arc<PathBuf>,
    file: Arc<Mutex<AuditFileState>>,
    /// Number of lines that have been synced to disk.
    synced: Arc<Mutex<u64>>,
}

/// Write state of the audit files.
#[derive(Default)]
struct AuditFileState {
    /// The current file and its size in bytes.
    file: Option<(Arc<File>, u64)>,
    /// Number of lines written since the node started.
    lines: u64,
}

impl Audit {
    /// Creates a handle for the admin API, which listens on `listener`.
    pub(crate) fn new(data: &std::path::Path, listener: SocketAddr, clock: NodeClock) -> Self {
        Self {
            listener,
            clock,
            directory: Arc::new(data.join("audit")),
            file: Arc::default(),
            synced: Arc::default(),
        }
    }

    /// Returns a handle to the same log for another listening port.
    pub(crate) fn for_listener(&self, listener: SocketAddr) -> Self {
        Self {
            listener,
            ..self.clone()
        }
    }

    /// Appends an entry.
    ///
    /// If `should_sync` is true, the entry is on disk when this returns. Otherwise it survives a
    /// process crash, but reaches the disk only when the OS flushes it.
    fn write(&self, entry: &AuditEntry, should_sync: bool) -> io::Result<()> {
        let line = self.append(&(serde_json::to_string(entry)? + "\n"))?;
        if !should_sync {
            return Ok(());
        }

        let mut synced = self.synced.lock();
        if *synced < line {
            // Group commit: one sync also covers the lines that other threads have appended
            // meanwhile.
            let (file, lines) = {
                let written = self.file.lock();
                let file = written.file.as_ref().map(|(file, _)| file.clone());
                (file, written.lines)
            };
            file.map_or(Ok(()), |file| file.sync_data())?;
            *synced = lines;
        }

        Ok(())
    }

    /// Appends a line, rotating the file if it is full. Returns the line's sequence number.
    fn append(&self, line: &str) -> io::Result<u64> {
        let mut written = self.file.lock();
        let path = self.directory.join("changes.jsonl");
        if let Some((old, _)) = written.file.take_if(|(_, bytes)| *bytes >= FILE_BYTES_MAX) {
            old.sync_data()?;
            fs::rename(&path, self.directory.join("changes.old.jsonl"))?;
        }

        let (file, bytes) = match &mut written.file {
            Some(open) => open,
            none => {
                diwan_core_directories::create_durably(&self.directory)?;
                let mut options = OpenOptions::new();
                let file = options.append(true).create(true).mode(0o600).open(&path)?;
                diwan_core_directories::sync_parent(&path)?;
                let bytes = file.metadata()?.len();
                none.insert((Arc::new(file), bytes))
            }
        };

        (&**file).write_all(line.as_bytes())?;
        *bytes += line.len() as u64;
        written.lines += 1;
        Ok(written.lines)
    }

    /// Returns a page of the matching changes. The offset counts from the newest change.
    pub(crate) fn read_page(
        &self,
        query: &ListQuery,
        is_wanted: impl Fn(&AuditEntry) -> bool,
    ) -> AuditLog {
        let mut entries_found = std::collections::VecDeque::new();
        let mut total = 0;

        for name in ["changes.old.jsonl", "changes.jsonl"] {
            let Ok(file) = File::open(self.directory.join(name)) else {
                continue;
            };
            // A corrupt line must not hide the later ones.
            let lines = BufReader::new(file).split(b'\n').map_while(Result::ok);
            let lines = lines.map(|line| String::from_utf8_lossy(&line).into_owned());
            // The last line may be incomplete.
            let lines = lines.filter(|line| query.matches(line));
            let entries = lines.filter_map(|line| serde_json::from_str(&line).ok());
            for entry in entries.filter(&is_wanted) {
                total += 1;
                entries_found.push_back(entry);
                if entries_found.len() > query.end() {
                    entries_found.pop_front();
                }
            }
        }

        entries_found.truncate(entries_found.len().saturating_sub(query.offset));
        AuditLog {
            changes: entries_found.into(),
            more: total > query.end(),
            total: Some(total),
            warnings: Vec::new(),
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
        let from = request.extensions().get::<ConnectInfo<SocketAddr>>();
        let from = from.map(|ConnectInfo(from)| *from);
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
        if let Err(error) = self.write(entry, should_sync) {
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
    crate::ROLES
        .iter()
        .any(|role| (role.is_audited)(method, path))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn change_entry(what: impl Into<String>) -> AuditEntry {
        AuditEntry {
            what: what.into(),
            ..AuditEntry::default()
        }
    }

    impl Audit {
        fn last_entries(&self, limit: usize, contains: &str) -> Vec<AuditEntry> {
            self.read_page(&ListQuery::new(contains, Some(limit)), |_| true)
                .changes
        }
    }

    #[tokio::test]
    async fn change_is_recorded_when_the_client_disconnects() {
        let root = tempfile::tempdir().unwrap();
        let address = "127.0.0.1:1".parse().unwrap();
        let audit = Audit::new(root.path(), address, NodeClock::default());
        let request = Request::post("/cluster/add").extension(Principal::application("ann"));
        let request = request.body(Body::empty()).unwrap();
        let change = audit.audit_admin_request(address, request, |_| std::future::pending());
        assert!(
            tokio::time::timeout(std::time::Duration::ZERO, change)
                .await
                .is_err()
        );
        assert_eq!(
            audit.last_entries(1, "ann")[0].outcome,
            STATUS_CLIENT_DISCONNECTED
        );
    }

    #[test]
    fn changes_are_found_after_a_restart() {
        let root = tempfile::tempdir().unwrap();
        let audit = Audit::new(
            root.path(),
            "127.0.0.1:1".parse().unwrap(),
            NodeClock::default(),
        );

        assert!(audit.last_entries(5, "").is_empty());
        for number in 0..7 {
            audit
                .write(&change_entry(format!("/x/{number}\n")), true)
                .unwrap();
        }

        let reopened = Audit::new(
            root.path(),
            "127.0.0.1:1".parse().unwrap(),
            NodeClock::default(),
        );
        reopened.write(&change_entry("last"), false).unwrap();
        let last = reopened.last_entries(3, "");
        assert_eq!(last.len(), 3);
        assert_eq!((&*last[0].what, &*last[2].what), ("/x/5\n", "last"));
        assert_eq!(reopened.last_entries(9, "/x/").len(), 7);

        let query = ListQuery {
            offset: 1,
            ..ListQuery::new("/x/", Some(2))
        };
        let page = reopened.read_page(&query, |_| true);
        let names: Vec<&str> = page.changes.iter().map(|entry| entry.what.trim()).collect();
        assert_eq!(
            (names, page.more, page.total),
            (vec!["/x/4", "/x/5"], true, Some(7))
        );
    }

    #[test]
    fn concurrent_changes_are_all_recorded() {
        let root = tempfile::tempdir().unwrap();
        let audit = Audit::new(
            root.path(),
            "127.0.0.1:1".parse().unwrap(),
            NodeClock::default(),
        );

        std::thread::scope(|scope| {
            for who in 0..8 {
                let audit = &audit;
                scope.spawn(move || {
                    for what in 0..20 {
                        let entry = change_entry(format!("{who}/{what}"));
                        audit.write(&entry, true).unwrap();
                        assert!(*audit.synced.lock() > what);
                    }
                });
            }
        });

        assert_eq!(audit.last_entries(200, "").len(), 160);
    }

    #[test]
    fn ordinary_client_traffic_is_not_audited() {
        let get = Method::GET;
        let post = Method::POST;
        for (method, path, expected) in [
            (&post, "/saga/v1/sagas", false),
            (&post, "/saga/v1/sagas/7/compensate", true),
            (&post, "/saga/v1/machines", true),
            (&get, "/saga/v1/machines", false),
            (
                &Method::PUT,
                "/api/v1/console/globalSession/stopGlobalSession",
                true,
            ),
            (&post, "/api/v1/auth/login", false),
            (&Method::PUT, "/job/v1/jobs/interest", true),
            (&post, "/job/v1/jobs/interest/trigger", false),
            (&post, "/job/v1/jobs/login/pause", true),
            (&post, "/xxl-job-admin/api/callback", false),
            (&post, "/nacos/v1/cs/configs", true),
            (&post, "/nacos/v1/cs/configs/listener", false),
            (&post, "/nacos/v1/ns/instance", false),
            (&get, "/setRules", true),
            (&get, "/getRules", false),
            (&post, "/v1/traces", false),
        ] {
            assert_eq!(
                is_audited_client_change(method, path),
                expected,
                "{method} {path}"
            );
        }
    }

    #[tokio::test]
    async fn form_identifiers_are_recorded_without_the_content() {
        let root = tempfile::tempdir().unwrap();
        let audit = Audit::new(
            root.path(),
            "127.0.0.1:1".parse().unwrap(),
            NodeClock::default(),
        );

        let body = "dataId=shop.yaml&group=a%20b&content=secret";
        let from: SocketAddr = "127.0.0.1:1".parse().unwrap();
        let request = Request::post("/nacos/v1/cs/configs?tenant=x")
            .header(header::CONTENT_TYPE, "application/x-www-form-urlencoded")
            .extension(ConnectInfo(from))
            .body(Body::from(body));

        let handler = async |request: Request| {
            let received = to_bytes(request.into_body(), 1_000).await.unwrap();
            assert_eq!(received, body);
            let mut response = StatusCode::ACCEPTED.into_response();
            response
                .extensions_mut()
                .insert(Principal::application("ann"));
            response
        };

        audit.audit_client_request(request.unwrap(), handler).await;
        let last = audit.last_entries(5, "").remove(0);
        let expected = "/nacos/v1/cs/configs?tenant=x&group=a b&dataId=shop.yaml";
        assert_eq!(
            (&*last.what, last.who.as_deref(), last.outcome),
            (expected, Some("ann"), 202)
        );
    }
}
