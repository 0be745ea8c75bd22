//! What a role is asked over HTTP is answered from a state as new as anybody's, on every node, also while one has just been started. Of an
//! answer for which nobody vouches it says so.

use std::sync::Arc;
use std::time::Duration;

use axum::extract::{Request, State};
use axum::http::{HeaderValue, Method};
use axum::middleware::Next;
use axum::response::Response;
use diwan_runtime::NodeHandle;
use diwan_service_host::Barrier;

use super::group::barrier;

/// Nobody waits longer for word of a leader.
const BARRIER_TIMEOUT: Duration = Duration::from_secs(2);
/// On an answer that may be older than what others know.
pub const STALE: &str = "diwan-stale";

/// The groups of which an answer tells.
#[derive(Clone)]
pub(crate) struct Groups(Arc<[Barrier]>);

impl Groups {
    pub(crate) fn new(node: &NodeHandle, names: &[&'static str]) -> Self {
        let barriers = names.iter().map(|name| barrier(node.clone(), name));
        Self(barriers.collect())
    }
}

/// Lets questions wait until they can be answered as they should be.
pub(crate) async fn current(
    State(groups): State<Groups>,
    request: Request,
    next: Next,
) -> Response {
    let asks = request.method() == Method::GET;
    let is_stale = asks && !diwan_service_host::read(&groups.0, BARRIER_TIMEOUT).await;
    let mut response = next.run(request).await;
    if is_stale {
        let why =
            HeaderValue::from_static("no leader is known: this may be older than what others know");
        response.headers_mut().insert(STALE, why);
    }
    response
}
