//! HTTP/2 (RFC 9113) and WebSockets over it (RFC 8441), on top of `h2`.

mod client;
mod server;
mod stream;

pub(super) use client::{SharedConnections, StreamSlot};
pub(super) use server::serve_connection;

/// The value of `:protocol` and of `Upgrade` in a WebSocket handshake.
const WEBSOCKET: &str = "websocket";
