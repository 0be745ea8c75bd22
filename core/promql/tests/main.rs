//! All integration tests of this crate, in one binary so that they link only once.
#![allow(clippy::unwrap_used, reason = "tests")]

mod go_syntax;
mod limits;
mod memory;
mod partial;
mod scripts;
