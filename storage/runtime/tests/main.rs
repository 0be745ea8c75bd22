//! All integration tests of this crate are one program: it links once.
#![allow(clippy::unwrap_used, reason = "tests")]

mod entries;
mod files;
mod loading;
mod members;
mod services;
mod sessions;
#[path = "support/slow.rs"]
mod slow;
mod support;
mod tls;
mod token;
mod versions;
