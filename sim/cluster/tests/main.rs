//! Integration tests of this crate, combined into one binary so that they link once.
#![allow(clippy::unwrap_used, reason = "tests")]

mod disk;
mod engine;
mod engine_input;
mod simulation;
