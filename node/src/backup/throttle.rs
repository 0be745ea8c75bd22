//! The limit on the rate of a backup while the node is serving clients.

use std::time::{Duration, Instant};

use diwan_core_timer::BytePacer;
use diwan_storage_runtime::NodeHandle;
use tokio::runtime::Handle;

/// Interval between checks for client load. The node counts as busy if its logs applied at least
/// `BUSY_ENTRIES` entries since the previous check.
const LOAD_CHECK_INTERVAL: Duration = Duration::from_millis(100);
const BUSY_ENTRIES: u64 = 10;
/// Read rate of a backup while the node is busy, in bytes per second. The limit leaves disk and CPU
/// capacity for clients.
const BUSY_BYTES_PER_S: u64 = 32_000_000;

/// Throttles a backup while the node is serving clients.
pub(super) struct BackupThrottle {
    runtime: Handle,
    node: NodeHandle,
    checked_at: Instant,
    entries: u64,
    is_busy: bool,
    pacer: BytePacer,
}

impl BackupThrottle {
    pub(super) fn new(node: NodeHandle, runtime: Handle) -> Self {
        Self {
            runtime,
            node,
            checked_at: Instant::now(),
            entries: u64::MAX,
            is_busy: false,
            pacer: BytePacer::new(BUSY_BYTES_PER_S),
        }
    }

    /// Sleeps in proportion to `bytes` if the node is busy.
    pub(super) fn sleep_if_busy(&mut self, bytes: usize) {
        if self.checked_at.elapsed() >= LOAD_CHECK_INTERVAL {
            // A node that has stopped is not busy.
            let metrics = self.runtime.block_on(self.node.metrics());
            let entries = metrics.map_or(self.entries, |node| {
                node.groups.iter().map(|group| group.status.applied).sum()
            });
            self.is_busy = entries.saturating_sub(self.entries) >= BUSY_ENTRIES;
            (self.checked_at, self.entries) = (Instant::now(), entries);
        }

        if self.is_busy {
            std::thread::sleep(self.pacer.pause_after(bytes as u64));
        }
    }
}
