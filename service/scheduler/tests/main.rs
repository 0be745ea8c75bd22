//! All integration tests of this crate are one program: it links once.
#![allow(clippy::unwrap_used, reason = "tests")]

mod changes;
mod clock;
mod cron;
mod history;
mod misfires;
mod results;
mod snapshots;
mod world;
