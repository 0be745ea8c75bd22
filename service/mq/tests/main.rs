//! All integration tests of this crate, in one binary so that they link only once.
#![allow(clippy::unwrap_used, reason = "tests")]

mod clock;
mod deletion;
mod groups;
mod log;
mod messages;
mod mixed;
mod postponed;
mod priority;
mod release;
mod retention;
mod sealing;
mod segments;
mod simulation;
mod subscriptions;
mod tier_ownership;
mod tier_prefetch;
mod topic_retention;
