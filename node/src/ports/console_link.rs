//! Redirects browsers from the web UI address of a replaced product to Diwan's console.

use std::net::SocketAddr;
use std::sync::Arc;

use axum::extract::{ConnectInfo, Request, State};
use axum::http::{Method, StatusCode};
use axum::middleware::Next;
use axum::response::{IntoResponse as _, Redirect, Response};

use crate::settings::Settings;

/// The path of Jaeger's page of one trace, without the ID.
const TRACE_PAGE: &str = "/trace/";

/// Returns the console's page for a path of a replaced product, or `None` if that product has no
/// page there. `key` is the setting of the port, which tells the products' root paths apart.
fn console_page_for(key: &str, path: &str) -> Option<String> {
    if let Some(id) = path.strip_prefix(TRACE_PAGE) {
        let is_id = (1..=32).contains(&id.len()) && id.bytes().all(|byte| byte.is_ascii_hexdigit());
        return is_id.then(|| format!("#/traces/{id}"));
    }

    let page = match (key, path.trim_end_matches('/')) {
        (_, "/nacos" | "/nacos/index.html") | ("config.nacos", "") => "#/configs",
        (_, "/xxl-job-admin" | "/xxl-job-admin/toLogin") => "#/jobs",
        (_, "/search") | ("observe.jaeger", "") => "#/traces",
        ("tx.http", "") => "#/transactions",
        ("metrics.listen", "" | "/graph" | "/query") => "#/metrics",
        (_, "") => "",
        _ => return None,
    };
    Some(page.to_owned())
}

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
        let console = settings.console.as_ref();
        let remote = console
            .map(|port| format!("https://{}/", settings.advertised.address_of(port.address)));
        let local = format!("http://{}/", settings.admin);
        Self { local, remote }
    }

    /// Returns the URL that the most browsers can reach.
    pub(crate) fn into_url(self) -> String {
        self.remote.unwrap_or(self.local)
    }
}

/// Replaces the error response for a start page. All other responses are unchanged.
pub(crate) async fn redirect_to_console(
    State((console, key)): State<(ConsoleLink, Arc<str>)>,
    request: Request,
    next: Next,
) -> Response {
    let page =
        console_page_for(&key, request.uri().path()).filter(|_| request.method() == Method::GET);
    let client = request.extensions().get::<ConnectInfo<SocketAddr>>();
    let is_local = client.is_some_and(|client| client.ip().is_loopback());

    let response = next.run(request).await;
    // A role that requires a login rejects the request before it finds that there is no such route.
    let is_unserved = |page: &String| match response.status() {
        StatusCode::NOT_FOUND => true,
        StatusCode::UNAUTHORIZED => !page.is_empty(),
        _ => false,
    };

    let Some(page) = page.filter(is_unserved) else {
        return response;
    };

    match console.remote.or(is_local.then_some(console.local)) {
        Some(url) => Redirect::temporary(&(url + &page)).into_response(),
        None => {
            let text = "This port serves clients only. Open Diwan's console on the node's own \
                        host, or set console.listen to reach it from other hosts.\n";
            (StatusCode::NOT_FOUND, text).into_response()
        }
    }
}
