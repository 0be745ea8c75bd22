//! Integration tests of the span store on a real disk and of its network APIs.
#![allow(clippy::unwrap_used, reason = "tests")]

mod api;
mod cluster;
mod ingest;
mod store;
