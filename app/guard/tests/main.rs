//! Tests of limits and breakers from outside.
#![allow(clippy::unwrap_used, reason = "tests")]

mod conformance;
mod properties;
mod rules;
