//! The integration tests of this crate, built as one binary to save link time.
#![allow(clippy::unwrap_used, reason = "tests")]

mod clients;
mod encodings;
mod recorded;
