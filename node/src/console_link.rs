//! Redirects browsers from the web UI address of a replaced product to Diwan's console.

use std::net::SocketAddr;

use axum::extract::{ConnectInfo, Request, State};
use axum::http::{Method, StatusCode};
use axum::middleware::Next;
use axum::response::{IntoResponse as _, Redirect, Response};

use crate::settings::Settings;

/// The start pages of Seata, Jaeger, Nacos and XXL-JOB, without a trailing slash.
const START_PAGES: [&str; 5] = [
    "",
    "/search",
    "/nacos",
    "/nacos/index.html",
    "/xxl-job-admin",
];

/// The URLs of the console.
#[derive(Clone)]
pub(crate) struct ConsoleLink {
    /// The URL for a browser on the node's host.
    local: String,
    /// The URL for other browsers, if `console.listen` is set.
    remote: Option<String>,
}

impl ConsoleLink {
    pub(crate) fn new(settings: &Settings) -> Self {
        let remote = settings.console.as_ref().map(|port| {
            if port.at.ip().is_unspecified() {
                format!("https://{}:{}/", settings.node.host(), port.at.port())
            } else {
                format!("https://{}/", port.at)
            }
        });
        let local = format!("http://{}/", settings.admin);
        Self { local, remote }
    }
}

/// Replaces the "not found" response for a start page. All other responses are unchanged.
pub(crate) async fn redirect(
    State(console): State<ConsoleLink>,
    request: Request,
    next: Next,
) -> Response {
    let is_start_page = request.method() == Method::GET
        && START_PAGES.contains(&request.uri().path().trim_end_matches('/'));
    let client = request.extensions().get::<ConnectInfo<SocketAddr>>();
    let is_local = client.is_some_and(|client| client.ip().is_loopback());
    let response = next.run(request).await;
    if !is_start_page || response.status() != StatusCode::NOT_FOUND {
        return response;
    }
    match console.remote.or(is_local.then_some(console.local)) {
        Some(url) => Redirect::temporary(&url).into_response(),
        None => {
            let text = "This port serves clients only. Open Diwan's console on the node's own \
                        host, or set console.listen to reach it from other hosts.\n";
            (StatusCode::NOT_FOUND, text).into_response()
        }
    }
}
