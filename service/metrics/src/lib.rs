//! Metrics monitoring: receives and scrapes samples, and serves them over Prometheus' HTTP API.
//!
//! Samples are not replicated. Each node keeps those that it receives in its own
//! [`diwan_storage_tsdb::Store`], and a query merges the series of all nodes before it evaluates
//! them.

mod api;
mod evaluate;
mod ingest;
mod peers;
pub mod role;
pub mod rules;
mod scrape;
mod service;
mod unresponsive;

pub use peers::Peers;
pub use scrape::{ScrapeOptions, StaticTarget, TargetError};
pub use service::{Metrics, Options};
