//! Application startup and shutdown, modelled on SOFABoot.
//!
//! Startup loads the settings, sets up logging and tracing, binds the ports, runs health checks and
//! callbacks, and then registers the services. SIGTERM reverses these steps. Start reading at
//! [`App`]: `#[diwan::main]` turns a function from [`App`] to [`App`] into a `main` function.
//!
//! There is no dependency injection container. Dependencies are passed as arguments, so a missing
//! one is a compile error. Each component can be used on its own: [`settings`], [`log`],
//! [`Checks`], [`actuator::router`].
//!
//! # Design
//!
//! - Health checks keep running after startup. A service that loses its database is deregistered,
//!   and is registered again when the database recovers. SOFABoot checks only once.
//! - The last instance of a service stays registered, because an unhealthy instance is better than
//!   none.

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
