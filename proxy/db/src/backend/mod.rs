//! Connections to databases.

mod begin;
mod breaker;
mod connection;
mod pool;
mod profile;
mod statements;
mod variables;

pub(crate) use breaker::{CircuitBreaker, INTERRUPTED};
pub(crate) use connection::{Backend, BackendError, ConnectionOptions, ResponseStart, Row};
pub use pool::PoolCounts;
pub(crate) use pool::{Admission, Pool};
pub(crate) use profile::DISABLE_XA_DETACH;
pub(crate) use variables::{Variables, concat_bytes};

/// Returns whether the value of a system variable such as `read_only` enables it.
pub(crate) fn is_on(value: &str) -> bool {
    !matches!(value, "0" | "OFF")
}
