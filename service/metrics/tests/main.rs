#![allow(clippy::unwrap_used, reason = "tests")]

mod cluster;
mod harness;
mod ingest;
mod memory;
mod prometheus_file;
mod queries;
mod scrape;
