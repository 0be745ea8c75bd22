//! Scheduled jobs. [`state`] decides, in the log, that a job runs for a due time; [`api`] brings that to the executors of XXL-JOB and takes
//! their results.
//!
//! # Why it is so
//! - What is decided is a pair of job and due time, and it is in the log before an executor hears of it. The log makes it happen once,
//!   whoever leads.
//! - Replicas never evaluate a schedule: their programs may know different time zones. The leader works the next due times out, as an effect,
//!   and the log holds them.
//! - A run is decided 200 ms before it is due, so that nobody waits for the disk when it is.

pub mod api;
mod cron;
pub mod role;
mod schedule;
pub mod state;
pub mod xxl_dump;

pub use cron::{Cron, CronError};
pub use schedule::{PlanRequest, Schedule, ScheduleError, Timing};
