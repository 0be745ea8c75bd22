//! The web console: its files, and the port on which remote users log in.

mod assets;
mod login;
mod login_page;
mod port;

use axum::Router;
use axum::http::HeaderMap;
use axum::response::IntoResponse as _;
use diwan_wire_admin::routes::{help_text, node as routes};
use diwan_wire_admin::server::BindAxum as _;

pub(crate) use port::{TlsListener, serve_console};

/// Returns the routes of the console's files. Clients other than browsers get a help text at `/`.
pub(crate) fn file_routes() -> Router {
    let index_page = async move |headers: HeaderMap| {
        assets::index_page(&headers).unwrap_or_else(|| help_text().into_response())
    };
    assets::asset_routes().bind_axum(routes::INDEX, index_page)
}
