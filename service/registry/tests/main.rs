//! All integration tests of this crate are one program: it links once.
#![allow(clippy::unwrap_used, reason = "tests")]

mod cluster;
mod complaints;
mod control;
mod nacos;
mod nodes_input;
mod one;
mod settings;
mod state;
mod view;
mod world;
