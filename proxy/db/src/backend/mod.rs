//! Connections to databases.

mod begin;
mod connection;
mod pool;
mod statements;
mod variables;

pub(crate) use connection::{Backend, BackendError, Kind, ResponseStart, Row};
pub(crate) use pool::Pool;
pub use pool::PoolCounts;
pub(crate) use variables::{Variables, joined};
