//! Limits the blocking reads of one log. Each running read needs a thread and its buffers, so
//! thousands of consumers that replay old messages would otherwise need gigabytes of memory.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::Semaphore;

use super::read_share::ReadShare;
use super::tier_outage::TierOutage;

/// Maximum time that a read waits for its turn at the object store. Without this limit, the queue
/// behind an unresponsive store would grow with the number of consumers.
const STORE_WAIT_MAX: Duration = Duration::from_secs(5);
/// Maximum time that a scan waits for its turn. Scans may also read the object store.
const SCAN_WAIT_MAX: Duration = Duration::from_secs(30);

/// Separate limits, so that slow scans or an unresponsive object store do not delay local reads.
pub(super) struct ReadLimits {
    pub(super) disk: BlockingReadLimit,
    pub(super) store: BlockingReadLimit,
    pub(super) scans: BlockingReadLimit,
    pub(super) tier_outage: TierOutage,
    pub(super) share: Arc<ReadShare>,
}

impl Default for ReadLimits {
    fn default() -> Self {
        Self {
            disk: BlockingReadLimit::new(8),
            store: BlockingReadLimit::new(16).with_wait_max(STORE_WAIT_MAX),
            scans: BlockingReadLimit::new(2).with_wait_max(SCAN_WAIT_MAX),
            tier_outage: TierOutage::default(),
            share: Arc::default(),
        }
    }
}

pub(super) struct BlockingReadLimit {
    permits: Arc<Semaphore>,
    wait_max: Option<Duration>,
}

impl BlockingReadLimit {
    fn new(concurrent_max: usize) -> Self {
        Self {
            permits: Arc::new(Semaphore::new(concurrent_max)),
            wait_max: None,
        }
    }

    fn with_wait_max(mut self, wait_max: Duration) -> Self {
        self.wait_max = Some(wait_max);
        self
    }

    /// Waits for its turn, and then runs `read` on a thread that may block.
    pub(super) async fn run<T: Send + 'static>(
        &self,
        read: impl FnOnce() -> T + Send + 'static,
    ) -> io::Result<T> {
        let acquisition = self.permits.clone().acquire_owned();
        let permit = match self.wait_max {
            Some(wait_max) => tokio::time::timeout(wait_max, acquisition)
                .await
                .map_err(|_| {
                    let message = "too many reads are waiting for stored messages; retry later";
                    io::Error::new(io::ErrorKind::TimedOut, message)
                })?,
            None => acquisition.await,
        };
        let permit = permit.map_err(io::Error::other)?;

        let task = tokio::task::spawn_blocking(move || {
            // The read continues if its caller is cancelled, so the task holds the permit itself.
            let _permit = permit;
            read()
        });
        task.await.map_err(io::Error::other)
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "a test")]
    use std::sync::mpsc;
    use std::time::Duration;

    use tokio::time::timeout;

    use super::*;

    #[tokio::test]
    async fn cancelled_read_holds_its_permit_until_it_returns() {
        let limit = BlockingReadLimit::new(1);
        let (release, released) = mpsc::channel::<()>();
        let short_wait = Duration::from_millis(20);
        assert!(
            timeout(short_wait, limit.run(move || released.recv()))
                .await
                .is_err()
        );
        assert!(timeout(short_wait, limit.run(|| ())).await.is_err());
        drop(release);
        limit.run(|| ()).await.unwrap();
    }
}
