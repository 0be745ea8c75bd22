//! The network proxy: runs the configuration of MOSN, and passes on Dubbo, Bolt, HTTP, gRPC and plain TCP.
//!
//! [`Mesh`] is a running proxy. A request goes through `config` (what the file says), `route` (which cluster), `filter` (who may),
//! `cluster` (which host), and then `rpc`, `http` or `tcp`, which move the bytes.
//!
//! # Why it is so
//! - Everything of a request happens on the worker of its caller's connection, which has its own connections to the hosts: no lock,
//!   and what is ready for a host leaves in one write, whichever callers it comes from.
//! - What may have been carried out is never repeated unless the route says so; a refused connection was certainly no request.
//! - A configuration is one immutable snapshot: a request sees one of them, old or new, and never a mixture.

mod access_log;
mod admin;
mod calls;
mod cluster;
mod config;
mod failure;
mod filter;
#[doc(hidden)]
pub mod fuzz;
mod http;
mod listen;
mod mesh;
mod metrics;
mod request;
mod route;
mod rpc;
mod span;
mod tcp;
mod timers;
mod upgrade;
mod why;
mod worker;

pub use config::Diagnostic;
pub use mesh::{Applications, LogLevel, Mesh, check};
pub use why::{RouteQuery, why};
