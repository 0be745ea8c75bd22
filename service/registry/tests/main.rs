//! All integration tests of this crate, in one binary so that they link only once.
#![allow(clippy::unwrap_used, reason = "tests")]

mod availability;
mod cluster;
mod control;
mod edit;
mod nacos;
mod nodes_input;
mod routing;
mod settings;
mod simulation;
mod standalone;
mod state;
mod sweep;
mod upstream_regressions;
mod view;
