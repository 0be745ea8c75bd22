//! Interface of the store that holds the shared decision logs.

use std::fmt;
use std::pin::Pin;
use std::sync::Arc;

use diwan_storage_external_protocol::{Failure, Reply, Request};

/// Future returned by a log store operation.
pub type LogFuture<'a, T> = Pin<Box<dyn Future<Output = Result<T, Failure>> + Send + 'a>>;

/// A store of named logs that executes `diwan_storage_external_protocol::Request`s.
pub trait LogStore: Send + Sync + 'static {
    /// Creates the log if it does not exist.
    fn open<'a>(&'a self, log: &'a str) -> LogFuture<'a, ()>;

    /// Returns whether the log exists.
    fn exists<'a>(&'a self, log: &'a str) -> LogFuture<'a, bool>;

    /// Executes a request on an open log.
    fn call<'a>(&'a self, log: &'a str, request: Request) -> LogFuture<'a, Reply>;
}

/// Handle to a log store that several proxies share. Cheap to clone.
#[derive(Clone)]
pub struct SharedLogs(pub(super) Arc<dyn LogStore>);

impl SharedLogs {
    /// Creates a handle to the logs in `store`.
    pub fn new(store: impl LogStore) -> Self {
        Self(Arc::new(store))
    }
}

impl std::ops::Deref for SharedLogs {
    type Target = dyn LogStore;

    fn deref(&self) -> &Self::Target {
        &*self.0
    }
}

impl fmt::Debug for SharedLogs {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("SharedLogs")
    }
}
