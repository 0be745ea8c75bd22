//! The files of the web console, which the build script embeds in compressed form.

use std::io::Read as _;

use axum::Router;
use axum::http::{HeaderMap, HeaderName, StatusCode, Uri, header};
use axum::response::{IntoResponse as _, Response};
use diwan_wire_admin::ApiError;
use diwan_wire_admin::routes::node as routes;
use diwan_wire_admin::server::BindAxum as _;
use flate2::read::GzDecoder;

/// Content security policy. It allows only same-origin scripts and styles, and forbids framing.
pub(crate) const CONTENT_SECURITY_POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; connect-src 'self'; img-src data:; base-uri 'none'; \
                      form-action 'none'; frame-ancestors 'none'";

struct Asset {
    path: &'static str,
    etag: &'static str,
    gzip: &'static [u8],
}

static ASSETS: &[Asset] = include!(concat!(env!("OUT_DIR"), "/assets.rs"));

pub(crate) fn asset_routes() -> Router {
    let file = async |uri: Uri, headers: HeaderMap| serve_asset(uri.path(), &headers);
    Router::new()
        .bind_axum(routes::CONSOLE_SCRIPT, file)
        .bind_axum(routes::CONSOLE_STYLE_SHEET, file)
        .bind_axum(routes::CONSOLE_ASSET, file)
}

/// Returns the console's HTML page if the request accepts `text/html`.
pub(crate) fn index_page(headers: &HeaderMap) -> Option<Response> {
    let accepted = headers.get(header::ACCEPT)?.to_str().ok()?;
    accepted
        .contains("text/html")
        .then(|| serve_asset("/index.html", headers))
}

fn media_type(path: &str) -> &'static str {
    match path.rsplit('.').next() {
        Some("html") => "text/html; charset=utf-8",
        Some("js") => "text/javascript; charset=utf-8",
        Some("css") => "text/css; charset=utf-8",
        Some("svg") => "image/svg+xml",
        Some("woff2") => "font/woff2",
        _ => "application/octet-stream",
    }
}

/// Returns the elements of a comma-separated header, each with its `q` weight.
pub(crate) fn weighted_values(
    headers: &HeaderMap,
    name: HeaderName,
) -> impl Iterator<Item = (&str, f32)> {
    let lines = headers
        .get_all(name)
        .into_iter()
        .flat_map(|line| line.to_str());
    lines.flat_map(|line| line.split(',')).map(|element| {
        let (value, parameter) = element.split_once(';').unwrap_or((element, ""));
        let weight = parameter
            .trim()
            .strip_prefix("q=")
            .and_then(|number| number.parse().ok());
        (value.trim(), weight.unwrap_or(1.0))
    })
}

/// Serves the file with this path in the console's build.
pub(crate) fn serve_asset(path: &str, request: &HeaderMap) -> Response {
    let Some(asset) = ASSETS.iter().find(|asset| asset.path == path) else {
        return ApiError::missing("file", path).into_response();
    };

    let headers = [
        (header::CONTENT_TYPE, media_type(path)),
        (header::CONTENT_SECURITY_POLICY, CONTENT_SECURITY_POLICY),
        (header::CACHE_CONTROL, "no-cache"),
        (header::ETAG, asset.etag),
        (header::VARY, "accept, accept-encoding"),
        (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
        (header::REFERRER_POLICY, "no-referrer"),
    ];

    if weighted_values(request, header::IF_NONE_MATCH).any(|(etag, _)| etag == asset.etag) {
        return (StatusCode::NOT_MODIFIED, headers).into_response();
    }

    let mut encodings = weighted_values(request, header::ACCEPT_ENCODING);
    if encodings.any(|(name, weight)| name.eq_ignore_ascii_case("gzip") && weight > 0.0) {
        return (headers, [(header::CONTENT_ENCODING, "gzip")], asset.gzip).into_response();
    }

    let mut content = Vec::new();
    match GzDecoder::new(asset.gzip).read_to_end(&mut content) {
        Ok(_) => (headers, content).into_response(),
        Err(error) => ApiError::internal(error).into_response(),
    }
}
