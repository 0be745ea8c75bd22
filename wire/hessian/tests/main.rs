//! The integration tests of this crate, built as one binary to save link time.
#![allow(clippy::unwrap_used, reason = "tests")]

mod bad_input;
mod bolt;
mod conformance;
mod conversions;
mod corpus;
mod derive;
mod dialects;
mod fuzz;
mod golden;
mod order;
mod properties;
mod random;
mod sofarpc_frames;
