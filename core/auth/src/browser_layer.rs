//! Middleware that applies a [`BrowserPolicy`].

use axum::extract::{Request, State};
use axum::http::StatusCode;
use axum::middleware::Next;
use axum::response::Response;

use crate::{BrowserPolicy, json_rejection};

/// The policy of a port that only loopback protects and whose GET requests change nothing.
pub const LOCAL_ONLY: BrowserPolicy = BrowserPolicy {
    serves_pages: true,
    loopback_only: true,
};

/// Rejects requests that a foreign web page makes through a browser.
pub async fn reject_foreign_pages(
    State(policy): State<BrowserPolicy>,
    request: Request,
    next: Next,
) -> Response {
    match policy.check(&request) {
        Ok(()) => next.run(request).await,
        Err(error) => json_rejection(StatusCode::FORBIDDEN, &error.to_string()),
    }
}
