//! The store on a real disk, and what clients of other languages say to it.
#![allow(clippy::unwrap_used, reason = "tests")]

mod api;
mod cluster;
mod store;
