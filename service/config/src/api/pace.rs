//! Pacing of change notifications.
//!
//! A notified client immediately fetches the new value. Notifying ten thousand clients together
//! would cause ten thousand simultaneous requests.

use std::sync::Mutex;
use std::sync::PoisonError;
use std::time::Duration;

use tokio::time::{Instant, sleep_until};

/// Number of notifications that may be sent without delay.
const BURST: u32 = 500;
/// Interval between notifications after the burst. It spreads ten thousand notifications over a
/// quarter of a second.
const STEP: Duration = Duration::from_micros(25);

/// Rate limiter that assigns a send time to each notification.
#[derive(Debug, Default)]
pub(super) struct Pace {
    /// Time at which the next notification would be sent if no burst were allowed.
    next: Mutex<Option<Instant>>,
}

impl Pace {
    /// Reserves and returns the send time for one notification.
    fn moment(&self, now: Instant) -> Instant {
        let mut next = self.next.lock().unwrap_or_else(PoisonError::into_inner);
        let at = next.map_or(now, |next| next.max(now));
        *next = Some(at + STEP);
        at.checked_sub(STEP * BURST).map_or(now, |at| at.max(now))
    }

    /// Waits until the caller may send one notification.
    pub(super) async fn turn(&self) {
        let now = Instant::now();
        let at = self.moment(now);
        if at > now {
            sleep_until(at).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn few_wait_for_nothing_and_many_come_one_after_the_other() {
        let (pace, now) = (Pace::default(), Instant::now());
        let moments: Vec<_> = (0..10_000).map(|_| pace.moment(now) - now).collect();
        assert!(moments[..BURST as usize].iter().all(Duration::is_zero));
        assert!(moments.is_sorted());
        let last = moments[9_999];
        assert!(
            last > Duration::from_millis(200) && last < Duration::from_millis(300),
            "{last:?}"
        );
        // After an idle period, a notification is sent without delay again.
        let later = now + Duration::from_secs(1);
        assert_eq!(pace.moment(later), later);
    }
}
