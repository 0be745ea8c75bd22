//! Runs Rust functions as scheduled jobs.
//!
//! [`diwan_app_job`] has an overview.

pub use diwan_app_job::{Builder, Cancelled, Executor, Handler, IntoOutcome, Run, StartError};
