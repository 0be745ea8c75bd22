//! All integration tests of this crate are in one binary, so they are linked only once.
#![allow(clippy::unwrap_used, reason = "tests")]

mod bad_requests;
mod bindings;
mod bindings_bad_input;
mod boot;
mod governance;
mod guard;
mod plain_values;
mod provider_attributes;
mod registry;
pub mod services;
mod streams;
mod support;
