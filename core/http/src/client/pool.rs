//! Idle connections that wait for another request.

use std::collections::HashMap;
use std::time::Duration;

use hyper::HeaderMap;
use hyper::header::CONNECTION;
use parking_lot::Mutex;
use tokio::time::Instant;

use super::{Connection, Origin};

/// The conditions under which a connection is used for another request.
#[derive(Clone, Copy, Debug)]
pub struct ReusePolicy {
    /// A connection that was idle for longer is not used again.
    pub idle_timeout: Duration,
    /// Keeps a connection only if the response contains `Connection: keep-alive`. Other servers
    /// may close it while the next request is in flight, which makes its outcome unknown.
    pub needs_keep_alive_header: bool,
}

#[derive(Debug)]
pub(super) struct Pool {
    reuse: ReusePolicy,
    /// The connections of each server, with the most recently used one last.
    idle: Mutex<HashMap<Origin, Vec<(Connection, Instant)>>>,
}

impl Pool {
    pub(super) fn new(reuse: ReusePolicy) -> Self {
        let idle = Mutex::default();
        Self { reuse, idle }
    }

    /// Returns the most recently used connection that is still open.
    pub(super) async fn take(&self, origin: &Origin) -> Option<Connection> {
        loop {
            let (mut connection, idle_since) = {
                let mut idle = self.idle.lock();
                idle.get_mut(origin)?.pop()?
            };
            if self.is_fresh(idle_since) && connection.is_ready().await {
                return Some(connection);
            }
        }
    }

    /// Keeps a connection whose response, with these headers, has been read completely.
    pub(super) fn put(&self, origin: &Origin, connection: Connection, headers: &HeaderMap) {
        let value = headers.get(CONNECTION).map(|value| value.as_bytes());
        let is_kept_alive = value.is_some_and(|value| value.eq_ignore_ascii_case(b"keep-alive"));
        if self.reuse.needs_keep_alive_header && !is_kept_alive {
            return;
        }

        let entry = (connection, Instant::now());
        let mut idle = self.idle.lock();
        if let Some(connections) = idle.get_mut(origin) {
            return connections.push(entry);
        }

        // Servers that are gone are removed here, so that the map does not grow without bound.
        idle.retain(|_, server_connections| {
            server_connections
                .last()
                .is_some_and(|(_, idle_since)| self.is_fresh(*idle_since))
        });
        idle.insert(origin.clone(), vec![entry]);
    }

    fn is_fresh(&self, idle_since: Instant) -> bool {
        idle_since.elapsed() < self.reuse.idle_timeout
    }
}
