//! All integration tests of this crate are one program: it links once. Whole configurations are played by `interop/check-mesh`.
#![allow(clippy::unwrap_used, reason = "tests")]

mod administration;
mod bad_input;
mod calls;
mod configuration;
mod hosts;
mod http;
mod stopping;
mod support;
mod tcp;
mod upgrade;
