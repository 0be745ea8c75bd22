//! Who keeps the logs.

use std::fmt;
use std::pin::Pin;
use std::sync::Arc;

use diwan_external_protocol::{Failure, Reply, Request};

/// What comes of a request.
pub type LogFuture<'a, T> = Pin<Box<dyn Future<Output = Result<T, Failure>> + Send + 'a>>;

/// Keeps logs by name, as `diwan_external_protocol::Request` wants it.
pub trait LogStore: Send + Sync + 'static {
    /// Makes sure that there is such a log.
    fn open<'a>(&'a self, log: &'a str) -> LogFuture<'a, ()>;

    /// Whether there is such a log.
    fn has<'a>(&'a self, log: &'a str) -> LogFuture<'a, bool>;

    /// Carries a request about an open log out.
    fn call<'a>(&'a self, log: &'a str, request: Request) -> LogFuture<'a, Reply>;
}

/// Logs that several proxies share. Cheap to clone.
#[derive(Clone)]
pub struct SharedLogs(pub(super) Arc<dyn LogStore>);

impl SharedLogs {
    /// Those that `store` keeps.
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
