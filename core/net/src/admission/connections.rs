//! A limit on the open connections of several listeners.

use std::net::SocketAddr;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering::Relaxed};
use std::time::Duration;

use tokio::net::TcpStream;

use super::count_for_log;
use crate::closable::ClosableListener;

/// Pause after `accept` has failed, usually for lack of file descriptors.
const ACCEPT_BACKOFF: Duration = Duration::from_millis(20);

/// Counts the open connections of one or more listeners against a common limit.
#[derive(Debug)]
pub struct ConnectionPool {
    name: &'static str,
    limit: AtomicUsize,
    open: AtomicUsize,
    rejected: AtomicU64,
}

/// One connection's share of a [`ConnectionPool`], released on drop.
#[derive(Debug)]
pub struct ConnectionSlot(&'static ConnectionPool);

impl Drop for ConnectionSlot {
    fn drop(&mut self) {
        self.0.open.fetch_sub(1, Relaxed);
    }
}

impl ConnectionPool {
    /// Creates an unlimited pool. `name` appears in logs and metrics.
    pub const fn new(name: &'static str) -> Self {
        Self {
            name,
            limit: AtomicUsize::new(usize::MAX),
            open: AtomicUsize::new(0),
            rejected: AtomicU64::new(0),
        }
    }

    /// Returns the name of the pool.
    pub fn name(&self) -> &'static str {
        self.name
    }

    /// Sets the maximum number of open connections.
    pub fn set_limit(&self, connections: usize) {
        self.limit.store(connections, Relaxed);
    }

    /// Returns the maximum number of open connections.
    pub fn limit(&self) -> usize {
        self.limit.load(Relaxed)
    }

    /// Returns the number of open connections.
    pub fn open(&self) -> usize {
        self.open.load(Relaxed)
    }

    /// Returns the number of connections that were closed because the pool was full.
    pub fn rejected(&self) -> u64 {
        self.rejected.load(Relaxed)
    }

    /// Takes a slot for a new connection. Returns `None` if the caller must close the connection.
    pub fn admit(&'static self, remote: SocketAddr) -> Option<ConnectionSlot> {
        let slot = ConnectionSlot(self);
        let limit = self.limit();
        if self.open.fetch_add(1, Relaxed) < limit {
            return Some(slot);
        }

        if let Some(rejected) = count_for_log(&self.rejected) {
            tracing::warn!(
                pool = self.name,
                limit,
                rejected,
                %remote,
                "connection rejected: too many open connections. Raise the open file limit (ulimit -n)"
            );
        }
        None
    }

    /// Accepts the next connection without taking a slot. Retries after errors.
    pub(crate) async fn accept_unchecked(
        &self,
        listener: &ClosableListener,
    ) -> (TcpStream, SocketAddr) {
        loop {
            match listener.accept().await {
                Ok(accepted) => return accepted,
                Err(error) => {
                    tracing::warn!(%error, pool = self.name, "cannot accept a connection");
                    tokio::time::sleep(ACCEPT_BACKOFF).await;
                }
            }
        }
    }
}
