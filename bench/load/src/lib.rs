//! Code shared by the load generators.

pub mod executor;
pub mod histogram;
pub mod http;
pub mod process;
pub mod spans;

/// An error that is only printed.
pub type BoxError = Box<dyn std::error::Error + Send + Sync>;
