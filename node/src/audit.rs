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
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use axum::body::{Body, to_bytes};
use axum::extract::{ConnectInfo, Request, State};
use axum::http::{Extensions, HeaderMap, Method, StatusCode, Uri, header};
use axum::middleware::Next;
use axum::response::{IntoResponse as _, Response};
use diwan_admin::ListQuery;
use diwan_admin::node::{AuditEntry, AuditLog};
use diwan_auth::Principal;
use diwan_nacos::Parameters;
use diwan_role::NotDone;
use diwan_runtime::NodeClock;
use jiff::Timestamp;

use super::local_user::user_at;

/// Size at which the audit file is rotated. Rotation overwrites the previously rotated file.
const BYTES_MAX: u64 = 16 << 20;
/// Maximum length of a recorded path, in characters. Longer paths are truncated.
const PATH_CHARS_MAX: usize = 1_000;
/// Maximum size of an audited form body, which may contain configurations or rules.
const BODY_BYTES_MAX: usize = 32 << 20;
/// Status recorded when the client disconnects before the response. nginx uses the same code.
const CLIENT_LEFT: u16 = 499;
/// Admin routes that use `POST` for the sake of a body, but change nothing.
const READ_ONLY: [&str; 5] = [
    "/config/v1/check",
    "/job/v1/dump",
    "/quota/v1/check",
    "/quota/v1/replay",
    "/saga/v1/check",
];
/// Request parameters that identify the changed object. Only these are recorded.
const NAMES: [&str; 26] = [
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
];

/// Handle to the audit log for one listening port. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Audit {
    listener: SocketAddr,
    clock: NodeClock,
    directory: Arc<PathBuf>,
    file: Arc<Mutex<Written>>,
    /// Number of lines that have been synced to disk.
    synced: Arc<Mutex<u64>>,
}

/// Write state of the audit files.
#[derive(Default)]
struct Written {
    /// The current file and its size in bytes.
    file: Option<(Arc<File>, u64)>,
    /// Number of lines written since the node started.
    lines: u64,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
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
    pub(crate) fn at(&self, listener: SocketAddr) -> Self {
        Self {
            listener,
            ..self.clone()
        }
    }

    /// Appends an entry.
    ///
    /// If `syncs` is true, the entry is on disk when this returns. Otherwise it survives a process
    /// crash, but reaches the disk only when the OS flushes it.
    fn write(&self, entry: &AuditEntry, syncs: bool) -> io::Result<()> {
        let line = self.append(&(serde_json::to_string(entry)? + "\n"))?;
        if !syncs {
            return Ok(());
        }
        let mut synced = lock(&self.synced);
        if *synced < line {
            // Group commit: one sync also covers the lines that other threads have appended
            // meanwhile.
            let (file, lines) = {
                let written = lock(&self.file);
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
        let mut written = lock(&self.file);
        let path = self.directory.join("changes.jsonl");
        if let Some((old, _)) = written.file.take_if(|(_, bytes)| *bytes >= BYTES_MAX) {
            old.sync_data()?;
            fs::rename(&path, self.directory.join("changes.old.jsonl"))?;
        }
        let (file, bytes) = match &mut written.file {
            Some(open) => open,
            none => {
                diwan_directories::create_durably(&self.directory)?;
                let mut options = OpenOptions::new();
                let file = options.append(true).create(true).mode(0o600).open(&path)?;
                diwan_directories::sync_parent(&path)?;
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
    pub(crate) fn page(
        &self,
        query: &ListQuery,
        is_wanted: impl Fn(&AuditEntry) -> bool,
    ) -> AuditLog {
        let (mut found, mut total) = (std::collections::VecDeque::new(), 0);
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
                found.push_back(entry);
                if found.len() > query.end() {
                    found.pop_front();
                }
            }
        }
        found.truncate(found.len().saturating_sub(query.offset));
        AuditLog {
            changes: found.into(),
            more: total > query.end(),
            total: Some(total),
        }
    }
}

/// Guard for a change in progress.
///
/// If the client disconnects, the handler is dropped but the change may still be applied, so the
/// guard records it on drop.
struct Unanswered(Option<(Audit, AuditEntry)>);

impl Drop for Unanswered {
    fn drop(&mut self) {
        if let Some((audit, mut entry)) = self.0.take() {
            entry.outcome = CLIENT_LEFT;
            audit.note(&entry, false);
        }
    }
}

/// Middleware that records each modifying request and its outcome.
pub(crate) async fn audited(
    State(audit): State<Audit>,
    ConnectInfo(from): ConnectInfo<SocketAddr>,
    request: Request,
    next: Next,
) -> Response {
    audit
        .of_operator(from, request, |request| next.run(request))
        .await
}

impl Audit {
    /// Records an admin API request if it modifies something or downloads a backup, which contains
    /// all secrets.
    pub(crate) async fn of_operator<F: Future<Output = Response>>(
        &self,
        from: SocketAddr,
        request: Request,
        answer: impl FnOnce(Request) -> F,
    ) -> Response {
        if !is_admin_change(request.method(), request.uri().path()) {
            return answer(request).await;
        }
        // The URI of an HTTP/2 request also has the scheme and the host.
        let target = request.uri().path_and_query();
        let what = target.map(ToString::to_string).unwrap_or_default();
        self.follow(from, request, what, true, answer).await
    }

    /// Records a client request on a role's port if the role considers it a change.
    pub(crate) async fn of_client<F: Future<Output = Response>>(
        &self,
        request: Request,
        answer: impl FnOnce(Request) -> F,
    ) -> Response {
        let from = request.extensions().get::<ConnectInfo<SocketAddr>>();
        let from = from.map(|ConnectInfo(from)| *from);
        let Some(from) = from.filter(|_| is_change(request.method(), request.uri().path())) else {
            return answer(request).await;
        };
        if !is_form(request.headers()) {
            let what = without_values(request.uri(), b"");
            return self.follow(from, request, what, false, answer).await;
        }
        let (parts, body) = request.into_parts();
        let Ok(body) = to_bytes(body, BODY_BYTES_MAX).await else {
            return StatusCode::PAYLOAD_TOO_LARGE.into_response();
        };
        let what = without_values(&parts.uri, &body);
        let request = Request::from_parts(parts, Body::from(body));
        self.follow(from, request, what, false, answer).await
    }

    /// Returns a callback that records changes made over a protocol other than HTTP.
    ///
    /// The outcome is recorded as HTTP status 200 or 400.
    pub(crate) fn changed(
        &self,
        protocol: &'static str,
    ) -> impl Fn(SocketAddr, Option<&str>, &str, bool) + Send + Sync + use<> {
        let audit = self.clone();
        move |from, who, what, is_done| {
            let (audit, who) = (audit.clone(), who.map(str::to_owned));
            let what: String = what.chars().take(PATH_CHARS_MAX).collect();
            let outcome = if is_done {
                StatusCode::OK
            } else {
                StatusCode::BAD_REQUEST
            };
            // Write on a blocking thread, so that the caller does not wait for the disk.
            tokio::task::spawn_blocking(move || {
                let who = who.or_else(|| user_at(from, audit.listener));
                audit.note(&audit.entry(who, from, protocol, &what, outcome), false);
            });
        }
    }

    /// Records a change. A write failure is logged and does not fail the change.
    fn note(&self, entry: &AuditEntry, syncs: bool) {
        if let Err(error) = self.write(entry, syncs) {
            let what = &entry.what;
            tracing::error!(%error, %what, "failed to write a change to the audit log");
        }
    }

    async fn follow<F: Future<Output = Response>>(
        &self,
        from: SocketAddr,
        request: Request,
        what: String,
        syncs: bool,
        answer: impl FnOnce(Request) -> F,
    ) -> Response {
        let method = request.method().to_string();
        let what: String = what.chars().take(PATH_CHARS_MAX).collect();
        let user =
            |extensions: &Extensions| Some(extensions.get::<Principal>()?.name()?.to_owned());
        let known = user(request.extensions());
        let at_machine = known
            .is_none()
            .then(|| user_at(from, self.listener))
            .flatten();
        let who = known.clone().or(at_machine.clone());
        // A disconnect is recorded only for a known user, because an anonymous request might have
        // been rejected.
        let begun = who.map(|who| {
            (
                self.clone(),
                self.entry(Some(who), from, &method, &what, StatusCode::OK),
            )
        });
        let mut unanswered = Unanswered(begun);
        let response = answer(request).await;
        unanswered.0.take();
        // A role's port identifies the user only in the response.
        let known = known.or_else(|| user(response.extensions()));
        let refused = [
            StatusCode::UNAUTHORIZED,
            StatusCode::FORBIDDEN,
            // XXL-JOB redirects to its login page.
            StatusCode::FOUND,
        ];
        if known.is_none() && refused.contains(&response.status()) {
            // Rejected anonymous requests are not recorded, so that they cannot push real entries
            // out of the log.
            return response;
        }
        let who = known.or(at_machine);
        let outcome = match response.extensions().get() {
            Some(NotDone) => StatusCode::CONFLICT,
            None => response.status(),
        };
        let entry = self.entry(who, from, &method, &what, outcome);
        let audit = self.clone();
        let written = tokio::task::spawn_blocking(move || audit.note(&entry, syncs)).await;
        if let Err(error) = written {
            tracing::error!(%error, what, "failed to write a change to the audit log");
        }
        response
    }

    /// Builds the audit record of a change.
    fn entry(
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
        }
    }
}

/// Returns the path with only the parameters that identify an object. Other parameters may contain
/// tokens, passwords or content.
fn without_values(uri: &Uri, form: &[u8]) -> String {
    let mut what = uri.path().to_owned();
    let form = Parameters::new(uri.query(), form);
    for name in NAMES {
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
        || !matches!(*method, Method::GET | Method::HEAD) && !READ_ONLY.contains(&path)
}

/// Returns whether any role audits this request to a client port.
fn is_change(method: &Method, path: &str) -> bool {
    crate::ROLES
        .iter()
        .any(|role| (role.is_audited)(method, path))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn change(what: impl Into<String>) -> AuditEntry {
        AuditEntry {
            what: what.into(),
            ..AuditEntry::default()
        }
    }

    impl Audit {
        fn last(&self, limit: usize, contains: &str) -> Vec<AuditEntry> {
            self.page(&ListQuery::new(contains, Some(limit)), |_| true)
                .changes
        }
    }

    #[tokio::test]
    async fn a_change_whose_client_leaves_is_written_down() {
        let (root, at) = (tempfile::tempdir().unwrap(), "127.0.0.1:1".parse().unwrap());
        let audit = Audit::new(root.path(), at, NodeClock::default());
        let request = Request::post("/cluster/add").extension(Principal::application("ann"));
        let request = request.body(Body::empty()).unwrap();
        let change = audit.of_operator(at, request, |_| std::future::pending());
        assert!(
            tokio::time::timeout(std::time::Duration::ZERO, change)
                .await
                .is_err()
        );
        assert_eq!(audit.last(1, "ann")[0].outcome, CLIENT_LEFT);
    }

    #[test]
    fn changes_are_found_after_a_restart() {
        let root = tempfile::tempdir().unwrap();
        let audit = Audit::new(
            root.path(),
            "127.0.0.1:1".parse().unwrap(),
            NodeClock::default(),
        );
        assert!(audit.last(5, "").is_empty());
        for number in 0..7 {
            audit
                .write(&change(format!("/x/{number}\n")), true)
                .unwrap();
        }
        let again = Audit::new(
            root.path(),
            "127.0.0.1:1".parse().unwrap(),
            NodeClock::default(),
        );
        again.write(&change("last"), false).unwrap();
        let last = again.last(3, "");
        assert_eq!(last.len(), 3);
        assert_eq!((&*last[0].what, &*last[2].what), ("/x/5\n", "last"));
        assert_eq!(again.last(9, "/x/").len(), 7);
        let query = ListQuery {
            offset: 1,
            ..ListQuery::new("/x/", Some(2))
        };
        let page = again.page(&query, |_| true);
        let names: Vec<&str> = page.changes.iter().map(|it| it.what.trim()).collect();
        assert_eq!(
            (names, page.more, page.total),
            (vec!["/x/4", "/x/5"], true, Some(7))
        );
    }

    #[test]
    fn those_who_change_something_together_are_all_written_down() {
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
                        let entry = change(format!("{who}/{what}"));
                        audit.write(&entry, true).unwrap();
                        assert!(*lock(&audit.synced) > what);
                    }
                });
            }
        });
        assert_eq!(audit.last(200, "").len(), 160);
    }

    #[test]
    fn calls_are_no_changes() {
        let (get, post) = (Method::GET, Method::POST);
        for (method, path, wanted) in [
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
            assert_eq!(is_change(method, path), wanted, "{method} {path}");
        }
    }

    #[tokio::test]
    async fn a_form_says_what_is_changed_and_not_what_it_becomes() {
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
        let answer = async |request: Request| {
            let came = to_bytes(request.into_body(), 1_000).await.unwrap();
            assert_eq!(came, body);
            let mut response = StatusCode::ACCEPTED.into_response();
            response
                .extensions_mut()
                .insert(Principal::application("ann"));
            response
        };
        audit.of_client(request.unwrap(), answer).await;
        let last = audit.last(5, "").remove(0);
        let wanted = "/nacos/v1/cs/configs?tenant=x&group=a b&dataId=shop.yaml";
        assert_eq!(
            (&*last.what, last.who.as_deref(), last.outcome),
            (wanted, Some("ann"), 202)
        );
    }
}
