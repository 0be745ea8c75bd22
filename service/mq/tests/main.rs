//! All integration tests of this crate, in one binary so that they link only once.
#![allow(clippy::unwrap_used, reason = "tests")]

mod clock;
mod groups;
mod log;
mod messages;
mod mixed;
mod retention;
mod sealing;
mod segments;
mod worlds;
