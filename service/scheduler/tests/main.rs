//! All integration tests of this crate, in one binary so that it is linked only once.
#![allow(clippy::unwrap_used, reason = "tests")]

mod changes;
mod clock;
mod cron;
mod history;
mod migration;
mod misfires;
mod overlaps;
mod results;
mod snapshots;
mod workflows;
mod world;
