//! Scans of the index. They run on a frozen state, because the Raft thread needs the state lock.

use std::io;

use super::Messages;
use crate::state::Broker;

/// The maximum number of scans of one log that run concurrently.
pub(super) const CONCURRENT_MAX: usize = 2;

impl Messages {
    /// Returns a view of the state for listings of topics, groups and queues.
    pub(super) fn frozen(&self) -> Broker {
        self.state().lock().frozen()
    }

    /// Runs a scan over messages on a thread that may block.
    pub(super) async fn scan<T: Send + 'static>(
        &self,
        scan: impl FnOnce(&Broker) -> T + Send + 'static,
    ) -> io::Result<T> {
        let permit = self.0.scans.clone().acquire_owned().await;
        let (permit, state) = (permit.map_err(io::Error::other)?, self.frozen());
        let task = tokio::task::spawn_blocking(move || {
            // The scan continues if its caller is cancelled, so the task holds the permit itself.
            let _permit = permit;
            scan(&state)
        });
        task.await.map_err(io::Error::other)
    }
}
