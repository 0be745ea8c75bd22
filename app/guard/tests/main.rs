//! Integration tests of rate limits and circuit breakers.
#![allow(clippy::unwrap_used, reason = "tests")]

mod conformance;
mod properties;
mod rules;
