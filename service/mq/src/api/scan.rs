//! Scans of the index. They run on a frozen state, because the Raft thread needs the state lock.

use std::io;

use super::Messages;
use crate::state::Broker;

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
        let state = self.state().clone();
        let scan = move || {
            let frozen = state.lock().frozen();
            scan(&frozen)
        };
        self.0.readers.scans.run(scan).await
    }
}
