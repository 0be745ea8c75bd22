//! All integration tests of this crate are one program: it links once.
#![allow(clippy::unwrap_used, reason = "tests")]

mod bad_requests;
mod boot;
mod governance;
mod guard;
mod registry;
pub mod services;
mod support;
