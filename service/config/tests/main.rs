//! All integration tests of this crate, in one binary so that they link only once.
#![allow(clippy::unwrap_used, reason = "tests")]

mod accounts;
mod apollo;
mod approvals;
mod cluster;
mod console;
mod grpc;
mod import;
mod open_api;
mod operations;
mod polling_clients;
mod publishing;
mod reads;
mod rejections;
mod releases;
mod retention;
mod roaming_clients;
mod simulation;
mod transfer;
mod upstream_issues;
