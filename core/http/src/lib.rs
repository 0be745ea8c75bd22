//! The HTTP client and the HTTP server that the node, the command line and the SDK share.
//!
//! Each part is behind a feature, so that an application links only what it uses. The mesh's data
//! plane and the gRPC clients use hyper and tonic directly.

#[cfg(feature = "client")]
pub mod client;
#[cfg(feature = "server")]
pub mod server;

pub use hyper::{Method, Request, Response, StatusCode, Uri, Version, header, http::request};
