//! Code shared by the load generators.

pub mod executor;
pub mod histogram;
pub mod http;
pub mod process;
pub mod spans;
