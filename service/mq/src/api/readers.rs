//! Limits the blocking reads of one log. Each running read needs a thread and its buffers, so
//! thousands of consumers that replay old messages would otherwise need gigabytes of memory.

use std::io;
use std::sync::Arc;

use tokio::sync::Semaphore;

/// Separate limits, so that slow scans or an unresponsive object store do not delay local reads.
pub(super) struct Readers {
    pub(super) disk: Limit,
    pub(super) store: Limit,
    pub(super) scans: Limit,
}

impl Default for Readers {
    fn default() -> Self {
        Self {
            disk: Limit::new(8),
            store: Limit::new(16),
            scans: Limit::new(2),
        }
    }
}

pub(super) struct Limit(Arc<Semaphore>);

impl Limit {
    fn new(concurrent_max: usize) -> Self {
        Self(Arc::new(Semaphore::new(concurrent_max)))
    }

    /// Waits for its turn, and then runs `read` on a thread that may block.
    pub(super) async fn run<T: Send + 'static>(
        &self,
        read: impl FnOnce() -> T + Send + 'static,
    ) -> io::Result<T> {
        let permit = self.0.clone().acquire_owned().await;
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
    async fn a_cancelled_read_keeps_its_turn_until_it_returns() {
        let (limit, (release, released)) = (Limit::new(1), mpsc::channel::<()>());
        let short = Duration::from_millis(20);
        assert!(
            timeout(short, limit.run(move || released.recv()))
                .await
                .is_err()
        );
        assert!(timeout(short, limit.run(|| ())).await.is_err());
        drop(release);
        limit.run(|| ()).await.unwrap();
    }
}
