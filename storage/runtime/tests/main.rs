//! Integration tests of this crate, combined into one binary so that they link once.
#![allow(clippy::unwrap_used, reason = "tests")]

mod entries;
mod files;
mod loading;
mod lost_disk;
mod members;
mod services;
mod sessions;
mod support;
mod tls;
mod token;
mod versions;
