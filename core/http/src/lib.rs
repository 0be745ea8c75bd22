//! The HTTP server that all ports use.

pub mod server;
