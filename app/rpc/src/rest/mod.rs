//! The REST binding: JSON over HTTP/1.
//!
//! Every method is available at `POST /INTERFACE/METHOD`, as in Dubbo's Triple. A method with a
//! route also has its own path, like a JAX-RS method in SOFARPC's `rest` binding.

mod client;
mod json_call;
mod plain;
mod route;
mod server;

pub(crate) use client::connect_rest;
pub use json_call::{HttpCall, HttpResponse};
pub(crate) use plain::decode_plain;
pub(crate) use server::Rest;

/// Request headers that select one of several services with the same interface.
const VERSION: &str = "tri-service-version";
const GROUP: &str = "tri-service-group";
/// Request header with the time that the caller waits, in milliseconds.
const TIMEOUT: &str = "tri-service-timeout";
const JSON: &str = "application/json";
