//! Integration tests of the token server.
#![allow(clippy::unwrap_used, reason = "tests")]

mod simulation;
