//! A job scheduler that is compatible with XXL-JOB executors.
//!
//! Start with [`state`], the replicated state machine that decides which runs exist. [`api`]
//! dispatches those runs to executors and receives their results.
//!
//! # Design
//!
//! - Each pair of job and due time is decided in the log before any executor is called. The log
//!   ensures that it is decided once, even across leader changes.
//! - Replicas never evaluate schedules, because their time zone databases may differ. The leader
//!   computes the next due times as an effect and writes them to the log.
//! - A run is decided 200 ms before it is due, so that the disk write does not delay it.
//! - A workflow is a job with steps, so it has the same schedule, history and alarms. Its steps are
//!   decided in the log, in the entry that records the result of the step before them.

pub mod api;
mod cron;
pub mod fuzz;
pub mod role;
mod schedule;
pub mod state;

pub use cron::{Cron, CronError};
pub use schedule::{PlanRequest, Schedule, ScheduleError, Timing};
