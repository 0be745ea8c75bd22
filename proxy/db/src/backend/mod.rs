//! Connections to databases.

mod begin;
mod breaker;
mod connection;
mod pool;
mod statements;
mod variables;

pub(crate) use breaker::{CircuitBreaker, INTERRUPTED};
pub(crate) use connection::{Backend, BackendError, ConnectionOptions, ResponseStart, Row};
pub(crate) use pool::Pool;
pub use pool::PoolCounts;
pub(crate) use variables::{Variables, concat_bytes};

/// Returns whether the value of a system variable such as `read_only` enables it.
pub(crate) fn is_on(value: &str) -> bool {
    !matches!(value, "0" | "OFF")
}
