//! Integration tests of this crate, combined into one binary so that they link once.
#![allow(clippy::unwrap_used, reason = "tests")]

mod entries;
mod files;
#[path = "../../../core/net/tests/support/free_port.rs"]
mod free_port;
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
