//! Connections to databases.

mod begin;
mod breaker;
mod connection;
mod pool;
mod statements;
mod variables;

pub(crate) use breaker::{Breaker, INTERRUPTED};
pub(crate) use connection::{Backend, BackendError, Kind, ResponseStart, Row};
pub(crate) use pool::Pool;
pub use pool::PoolCounts;
pub(crate) use variables::{Variables, joined};

/// Returns whether the value of a system variable such as `read_only` enables it.
pub(crate) fn is_on(value: &str) -> bool {
    !matches!(value, "0" | "OFF")
}
