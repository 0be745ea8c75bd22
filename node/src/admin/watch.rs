//! The event stream (`/watch`) that keeps the console's pages up to date.

use std::collections::HashMap;
use std::convert::Infallible;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering::Relaxed};
use std::task::{Context, Poll};
use std::time::Duration;

use axum::body::{Body, to_bytes};
use axum::extract::{Query, Request, State};
use axum::http::{StatusCode, header};
use axum::middleware::Next;
use axum::response::{IntoResponse as _, Response};
use axum::{Extension, Router};
use diwan_core_auth::Principal;
use diwan_core_metrics::Readings;
use hyper::body::{Bytes, Frame};
use parking_lot::Mutex;
use serde_json::{Value, json};
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};
use tower::ServiceExt as _;

use diwan_wire_admin::ApiError;
use diwan_wire_admin::routes::node::WATCH_PATHS;
use diwan_wire_admin::server::BindAxum as _;

/// Minimum and maximum pause between two polls of a watched path.
const PAUSE_MIN: Duration = Duration::from_millis(500);
const PAUSE_MAX: Duration = Duration::from_secs(5);
/// Minimum pause for `/overview`, which reads every role.
const OVERVIEW_PAUSE_MIN: Duration = Duration::from_secs(2);
/// Ratio of the pause to the duration of a poll, so that a path costs about 1 % of a core.
const PAUSE_FACTOR: u32 = 100;
/// Interval between heartbeat events on a stream.
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(3);
/// Number of heartbeats after which a logged-in user's stream is closed. The browser then
/// reconnects, and its login is checked again.
const HEARTBEATS_PER_LOGIN_CHECK: usize = 20;
/// Maximum number of concurrent streams. Each open console page has one.
const PAGES_MAX: usize = 100;
const PATHS_MAX: usize = 32;
const RESPONSE_BYTES_MAX: usize = 8 << 20;

/// The state that the console streams of all ports share.
#[derive(Default)]
pub(crate) struct PageCounts {
    open: AtomicUsize,
    rejected: AtomicU64,
    /// Signals each change through the admin API.
    changes: watch::Sender<()>,
}

impl PageCounts {
    pub(crate) fn read_metrics(&self, readings: &Readings) {
        let open = self.open.load(Relaxed);
        let rejected = self.rejected.load(Relaxed);
        let figures = [
            ("pages", "Open console pages (event streams)", open as u64),
            (
                "refused_total",
                "Console event streams that were rejected",
                rejected,
            ),
        ];
        readings.add_all("diwan_console_", figures);
    }
}

/// The open console streams and the paths that they watch. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Console(Arc<ConsoleState>);

/// A watched path and its caller. The response depends on the caller's permissions.
type WatchKey = (String, Principal);

struct ConsoleState {
    /// The admin API router, which serves the watched paths.
    admin_router: Router,
    responses: Mutex<HashMap<WatchKey, watch::Sender<Bytes>>>,
    pages: Arc<PageCounts>,
}

impl Console {
    pub(crate) fn new(admin_router: Router, pages: Arc<PageCounts>) -> Self {
        Self(Arc::new(ConsoleState {
            admin_router,
            responses: Mutex::default(),
            pages,
        }))
    }

    pub(crate) fn routes(self) -> Router {
        Router::new()
            .bind_axum(WATCH_PATHS, watch_paths)
            .with_state(self)
    }

    /// Requests `path` from the admin API and formats the response as a server-sent event.
    async fn poll_path(&self, caller: &Principal, path: &str) -> Bytes {
        let request = Request::get(path)
            .extension(caller.clone())
            .body(Body::empty());
        let mut gaps = None;
        let (status, body) = match request {
            Ok(request) => match self.0.admin_router.clone().oneshot(request).await {
                Ok(response) => {
                    gaps = response.headers().get("diwan-stale").cloned();
                    read_json_response(response).await
                }
                Err(never) => match never {},
            },
            Err(error) => (400, json!(ApiError::invalid(error))),
        };

        let gaps = gaps.as_ref().and_then(|gaps| gaps.to_str().ok());
        let event = json!({ "path": path, "status": status, "body": body, "gaps": gaps });
        format!("data: {event}\n\n").into()
    }

    /// Returns a receiver of the responses for `path`, and starts polling it if necessary. All
    /// pages of one user share the polling task.
    fn subscribe(&self, caller: &Principal, path: &str) -> watch::Receiver<Bytes> {
        let watched = (path.to_owned(), caller.clone());
        let mut responses = self.lock_responses();
        if let Some(response_channel) = responses.get(&watched) {
            return response_channel.subscribe();
        }

        let (response_channel, receiver) = watch::channel(Bytes::new());
        responses.insert(watched.clone(), response_channel.clone());

        let console = self.clone();
        diwan_core_cold::spawn(async move {
            let mut changes = console.0.pages.changes.subscribe();
            loop {
                changes.mark_unchanged();
                let started = Instant::now();
                let new = console.poll_path(&watched.1, &watched.0).await;
                response_channel.send_if_modified(|old| {
                    let is_new = *old != new;
                    *old = new;
                    is_new
                });

                let pause = poll_pause(&watched.0, started.elapsed());
                sleep(PAUSE_MIN).await;
                // A user expects to see the effect of their own change soon.
                let _ = timeout(pause - PAUSE_MIN, changes.changed()).await;

                let mut responses = console.lock_responses();
                if response_channel.receiver_count() == 0 {
                    responses.remove(&watched);
                    return;
                }
            }
        });

        receiver
    }

    fn lock_responses(
        &self,
    ) -> parking_lot::MutexGuard<'_, HashMap<WatchKey, watch::Sender<Bytes>>> {
        self.0.responses.lock()
    }

    fn reject_stream(&self, code: StatusCode, reason: &str) -> Response {
        self.0.pages.rejected.fetch_add(1, Relaxed);
        // Close the connection, so that rejected clients cannot exhaust the connection pool.
        (
            [(header::CONNECTION, "close")],
            ApiError::with_status(code, reason).into_response(),
        )
            .into_response()
    }
}

/// Returns the time to wait after a poll of `path` that took `duration`.
fn poll_pause(path: &str, duration: Duration) -> Duration {
    let pause_min = if path.starts_with("/overview") {
        OVERVIEW_PAUSE_MIN
    } else {
        PAUSE_MIN
    };
    duration
        .saturating_mul(PAUSE_FACTOR)
        .clamp(pause_min, PAUSE_MAX)
}

/// Middleware that makes all watched paths be polled soon after a change through the admin API.
pub(crate) async fn notify_pages(
    State(pages): State<Arc<PageCounts>>,
    request: Request,
    next: Next,
) -> Response {
    let is_change = crate::access::audit::is_admin_change(request.method(), request.uri().path());
    let response = next.run(request).await;
    if is_change {
        pages.changes.send_replace(());
    }
    response
}

async fn read_json_response(response: Response) -> (u16, Value) {
    let status = response.status().as_u16();
    let body = match to_bytes(response.into_body(), RESPONSE_BYTES_MAX).await {
        Ok(body) => body,
        Err(error) => return (500, json!(ApiError::internal(error))),
    };
    let plain = || String::from_utf8_lossy(&body).into_owned().into();
    (
        status,
        serde_json::from_slice(&body).unwrap_or_else(|_| plain()),
    )
}

/// Guard that counts a stream as open until it is dropped.
struct OpenPageGuard(Console);

impl Drop for OpenPageGuard {
    fn drop(&mut self) {
        self.0.0.pages.open.fetch_sub(1, Relaxed);
    }
}

/// Handles `GET /watch?path=/cluster&path=..`. Sends a server-sent event whenever the response of
/// one of the paths changes.
async fn watch_paths(
    State(console): State<Console>,
    Extension(caller): Extension<Principal>,
    Query(query): Query<Vec<(String, String)>>,
) -> Response {
    let paths = query.into_iter().filter(|(key, _)| key == "path");
    let paths: Vec<String> = paths.map(|(_, path)| path).collect();
    if paths.is_empty() || paths.len() > PATHS_MAX {
        return console.reject_stream(
            StatusCode::BAD_REQUEST,
            "expected 1 to 32 `path` parameters",
        );
    }
    // A backup is a long stream. All other responses are short enough to poll.
    let is_short = |path: &String| path.starts_with('/') && !path.starts_with("/backup");
    if !paths.iter().all(is_short) {
        return console.reject_stream(
            StatusCode::BAD_REQUEST,
            "each `path` must start with / and must not be /backup",
        );
    }

    // The guard decrements the count, also if the stream is rejected here.
    let page = OpenPageGuard(console.clone());
    if console.0.pages.open.fetch_add(1, Relaxed) >= PAGES_MAX {
        return console.reject_stream(
            StatusCode::SERVICE_UNAVAILABLE,
            "too many console pages are open on this node (limit 100); close some",
        );
    }

    // One task per path forwards each new response, starting with the current one.
    let (events, receiver) = mpsc::channel(PATHS_MAX);
    let mut followers = JoinSet::new();
    for path in &paths {
        let mut response_channel = console.subscribe(&caller, path);
        let events = events.clone();
        followers.spawn(async move {
            response_channel.mark_changed();
            while response_channel.changed().await.is_ok() {
                let response = response_channel.borrow_and_update().clone();
                // An empty value means that the first poll has not completed yet.
                if !response.is_empty() && events.send(response).await.is_err() {
                    return;
                }
            }
        });
    }

    // This task owns the page and its followers until the client disconnects. The stream of a
    // logged-in user also ends periodically, so that the reconnect checks the login again.
    diwan_core_cold::spawn(async move {
        let _guards = (page, followers);
        let heartbeat = Bytes::from_static(b"retry: 250\nevent: beat\ndata:\n\n");
        for _ in 0..caller
            .name()
            .map_or(usize::MAX, |_| HEARTBEATS_PER_LOGIN_CHECK)
        {
            // Skip the heartbeat if the channel is full.
            let _ = events.try_send(heartbeat.clone());
            if timeout(HEARTBEAT_INTERVAL, events.closed()).await.is_ok() {
                return;
            }
        }
    });

    let headers = [
        (header::CONTENT_TYPE, "text/event-stream"),
        (header::CACHE_CONTROL, "no-store"),
    ];
    (headers, Body::new(EventStreamBody(receiver))).into_response()
}

struct EventStreamBody(mpsc::Receiver<Bytes>);

impl hyper::body::Body for EventStreamBody {
    type Data = Bytes;
    type Error = Infallible;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Infallible>>> {
        self.0
            .poll_recv(cx)
            .map(|event| event.map(|event| Ok(Frame::data(event))))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn streams_are_limited_and_their_pollers_stop_when_closed() {
        let console = Console::new(Router::new(), Arc::default());
        let mut pages = Vec::new();
        for number in 0..10_000 {
            let query = Query(vec![("path".to_owned(), format!("/{number}"))]);
            pages.push(
                watch_paths(
                    State(console.clone()),
                    Extension(Principal::unrestricted()),
                    query,
                )
                .await,
            );
        }

        assert_eq!(console.lock_responses().len(), PAGES_MAX);
        assert_eq!(console.0.pages.rejected.load(Relaxed), 9_900);

        // After this sleep, every path has been polled. The responses never change.
        sleep(PAUSE_MIN).await;
        drop(pages);
        let pollers_stopped = async {
            while !console.lock_responses().is_empty() {
                sleep(PAUSE_MIN).await;
            }
        };
        timeout(20 * HEARTBEAT_INTERVAL, pollers_stopped)
            .await
            .unwrap();
    }
}
