//! Runs Rust functions as scheduled jobs.
//!
//! An [`Executor`] implements the protocol of XXL-JOB's executors, so both Diwan and XXL-JOB 2.3 or
//! later can schedule its handlers. `#[diwan::job]` turns a function into a [`Handler`]. The
//! function receives a [`Run`] with its parameters, its shard, its log and its cancellation.

#![warn(missing_docs)]

mod executor;
mod handler;
mod logs;
mod queues;
mod routes;
mod run;
mod scheduler;

pub use executor::{Builder, Executor, StartError};
pub use handler::{Handler, IntoOutcome};
pub use run::{Cancelled, Run};
