//! All integration tests of this crate are in one binary, so they are linked only once.
#![allow(clippy::unwrap_used, reason = "tests")]

mod admission;
mod bad_input;
mod calls;
mod opening;
mod runtime;
mod support;
mod tls;
