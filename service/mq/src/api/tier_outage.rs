//! Fails reads from an unavailable object store immediately.
//!
//! A pop and the transaction checks read one message after another. If each tiered message waited
//! for its own timeout, the readable messages behind them would be blocked too.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use tokio::time::{Instant, timeout};

use super::readers::BlockingReadLimit;
use crate::segment::SegmentError;

/// Time after which a read that is still running starts an outage.
const READ_TIMEOUT: Duration = Duration::from_secs(5);
/// During an outage, one read per interval waits for its result, for up to `PROBE_TIMEOUT`.
const PROBE_INTERVAL: Duration = Duration::from_secs(2);
const PROBE_TIMEOUT: Duration = Duration::from_millis(500);

/// Holds the time of the next probe during an outage, and `None` otherwise.
#[derive(Clone, Default)]
pub(super) struct TierOutage(Arc<Mutex<Option<Instant>>>);

impl TierOutage {
    /// Runs a read within `limit`. If the caller stops waiting, a read that has started continues:
    /// it fills the cache, and its success ends the outage.
    pub(super) async fn run_read<T: Send + 'static>(
        &self,
        limit: &BlockingReadLimit,
        read: impl FnOnce() -> Result<T, SegmentError> + Send + 'static,
    ) -> io::Result<Result<T, SegmentError>> {
        let outage = self.clone();
        let read = move || {
            let result = read();
            match result {
                Err(SegmentError::Unavailable(..)) => outage.start_outage(),
                _ => *outage.next_probe() = None,
            }
            result
        };

        let time_limit = self.next_timeout();
        timeout(time_limit, limit.run(read))
            .await
            .unwrap_or_else(|_| {
                if time_limit == READ_TIMEOUT {
                    self.start_outage();
                }
                let reason = "the object store is unavailable or slow; retry later";
                Err(io::Error::new(io::ErrorKind::TimedOut, reason))
            })
    }

    fn next_probe(&self) -> MutexGuard<'_, Option<Instant>> {
        self.0.lock()
    }

    fn start_outage(&self) {
        self.next_probe().get_or_insert_with(Instant::now);
    }

    fn next_timeout(&self) -> Duration {
        let now = Instant::now();
        match &mut *self.next_probe() {
            None => READ_TIMEOUT,
            Some(next_probe) if now < *next_probe => Duration::ZERO,
            Some(next_probe) => {
                *next_probe = now + PROBE_INTERVAL;
                PROBE_TIMEOUT
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::readers::ReadLimits;

    #[tokio::test]
    async fn only_a_probe_waits_between_a_failure_and_the_next_success() {
        let outage = TierOutage::default();
        let limit = ReadLimits::default().store;
        let unavailable = || {
            Err::<(), _>(SegmentError::Unavailable(
                "a".into(),
                io::Error::other("503"),
            ))
        };
        assert_eq!(outage.next_timeout(), READ_TIMEOUT);

        assert!(!matches!(
            outage.run_read(&limit, unavailable).await,
            Ok(Ok(()))
        ));
        assert_eq!(outage.next_timeout(), PROBE_TIMEOUT);
        assert_eq!(outage.next_timeout(), Duration::ZERO);

        // This read is released only after its caller has received an error.
        let (release, released) = std::sync::mpsc::channel::<()>();
        let late_result = outage.run_read(&limit, move || Ok(released.recv())).await;
        assert_eq!(late_result.unwrap_err().kind(), io::ErrorKind::TimedOut);

        drop(release);
        while outage.next_probe().is_some() {
            tokio::task::yield_now().await;
        }
        assert_eq!(outage.next_timeout(), READ_TIMEOUT);
    }
}
