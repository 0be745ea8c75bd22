//! Starts a service and stops it, as SOFABoot does for Java: settings, log, traces, ports, health checks, callbacks, then registries; and back at
//! SIGTERM. `#[diwan::main]` makes a program of a function from [`App`] to [`App`].
//!
//! There is no container: what a part needs is an argument of it, so that what is missing does not compile. Each piece works without the others:
//! [`settings`], [`log`], [`Checks`], [`actuator::router`].
//!
//! # Why it is so
//! - Health checks go on after the start: a service whose database goes away leaves the registry, and comes back with it. SOFABoot looks once.
//! - The last instance stays: a sick one answers better than none.

#![warn(missing_docs)]

pub mod actuator;
mod app;
mod checks;
pub mod log;
mod metrics;
mod run;
pub mod settings;
mod thread;

pub use app::{App, Result};
pub use checks::{Check, CheckOptions, CheckState, Checks, check};
pub use run::{run, run_async};
