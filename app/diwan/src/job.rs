//! Runs Rust functions as scheduled jobs.
//!
//! An [`Executor`] implements the protocol of XXL-JOB's executors, so both Diwan and XXL-JOB can
//! schedule its handlers. [`#[diwan::job]`](macro@crate::job) turns a function into a [`Handler`].
//!
//! ```
//! use std::time::Duration;
//!
//! use diwan::job::{Cancelled, Executor, Run};
//!
//! #[diwan::job]
//! async fn settle(run: Run) -> Result<String, Cancelled> {
//!     run.check()?;
//!     Ok(format!("settled shard {} of {}", run.shard(), run.shards()))
//! }
//!
//! # tokio::runtime::Runtime::new()?.block_on(async {
//! // With `.scheduler(URL)`, the executor also registers itself.
//! let executor = Executor::builder("bank").handler(settle()).start().await?;
//! assert!(executor.url().starts_with("http://127.0.0.1:"));
//! executor.stop(Duration::from_secs(30)).await;
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! # })?;
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```

pub use diwan_app_job::{Builder, Cancelled, Executor, Handler, IntoOutcome, Run, StartError};
