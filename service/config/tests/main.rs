//! All integration tests of this crate, in one binary so that they link only once.
#![allow(clippy::unwrap_used, reason = "tests")]

mod cluster;
mod complaints;
mod console;
mod grpc;
mod operations;
mod polling_clients;
mod reads;
mod refusals;
mod releases;
mod wanderers;
mod worlds;
