//! The integration tests of this crate, built as one binary to save link time.
#![allow(clippy::unwrap_used, reason = "tests")]

mod calls;
mod frames;
mod requests;
