//! All integration tests of this crate are one program: it links once.
#![allow(clippy::unwrap_used, reason = "tests")]

mod admission;
mod bad_input;
mod calls;
mod opening;
mod support;
mod tls;
