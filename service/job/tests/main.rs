//! All integration tests of this crate, in one binary so that it is linked only once.
#![allow(clippy::unwrap_used, reason = "tests")]

mod app_tokens;
mod catch_up;
mod changes;
mod clock;
mod cron;
mod deletion;
mod harness;
mod history;
mod identity;
mod migration;
mod misfires;
mod overlaps;
mod results;
mod retries;
mod snapshots;
mod workflow_failures;
mod workflows;
