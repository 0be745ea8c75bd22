//! Makes HTTP reads linearizable, and marks a response when that was not possible.

use std::sync::Arc;
use std::time::Duration;

use axum::extract::{Request, State};
use axum::http::{HeaderValue, Method};
use axum::middleware::Next;
use axum::response::Response;
use diwan_storage_service_host::Barrier;

use crate::Cluster;

/// Maximum wait for the leader's confirmation.
const BARRIER_TIMEOUT: Duration = Duration::from_secs(2);
/// The header on a response that may be outdated.
pub const STALE_HEADER: &str = diwan_wire_admin::STALE_HEADER;

/// The logs that a route reads.
#[derive(Clone)]
pub struct RouteLogs(Arc<[Arc<dyn Barrier>]>);

impl RouteLogs {
    pub fn new(cluster: &dyn Cluster, names: &[&'static str]) -> Self {
        Self(names.iter().map(|name| cluster.barrier(name)).collect())
    }
}

/// Middleware that delays a GET until this node's copies of the logs are current.
pub async fn wait_until_current(
    State(groups): State<RouteLogs>,
    request: Request,
    next: Next,
) -> Response {
    let is_read = request.method() == Method::GET;
    let is_stale =
        is_read && !diwan_storage_service_host::wait_for_barriers(&groups.0, BARRIER_TIMEOUT).await;
    let mut response = next.run(request).await;
    if is_stale {
        let reason =
            HeaderValue::from_static("no leader is known: this may be older than what others know");
        response.headers_mut().insert(STALE_HEADER, reason);
    }
    response
}
