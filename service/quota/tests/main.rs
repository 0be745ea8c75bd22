//! Tests of shared limits from outside.
#![allow(clippy::unwrap_used, reason = "tests")]

mod worlds;
