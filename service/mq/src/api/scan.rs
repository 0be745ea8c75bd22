//! Scans of the index. They run on a frozen state, because the Raft thread needs the state lock.

use std::io;

use super::MessageLog;
use crate::state::Broker;

impl MessageLog {
    /// Returns a view of the state for listings of topics, groups and queues.
    pub(super) fn frozen_state(&self) -> Broker {
        self.state().lock().frozen_view()
    }

    /// Runs a scan over messages on a thread that may block.
    pub(super) async fn scan_state<T: Send + 'static>(
        &self,
        scan: impl FnOnce(&Broker) -> T + Send + 'static,
    ) -> io::Result<T> {
        let state = self.state().clone();
        let scan = move || {
            let frozen = state.lock().frozen_view();
            scan(&frozen)
        };
        self.0.readers.scans.run(scan).await
    }
}
