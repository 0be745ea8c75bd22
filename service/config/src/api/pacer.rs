//! Pacing of change notifications.
//!
//! A notified client immediately fetches the new value. Notifying ten thousand clients together
//! would cause ten thousand simultaneous requests.

use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::{Instant, sleep_until};

/// Number of notifications that may be sent without delay.
const BURST_SIZE: u32 = 500;
/// Interval between notifications after the burst. It spreads ten thousand notifications over a
/// quarter of a second.
const SEND_INTERVAL: Duration = Duration::from_micros(25);

/// Rate limiter that assigns a send time to each notification.
#[derive(Debug, Default)]
pub(super) struct NotificationPacer {
    /// Time at which the next notification would be sent if no burst were allowed.
    next: Mutex<Option<Instant>>,
}

impl NotificationPacer {
    /// Reserves and returns the send time for one notification.
    fn reserve_send_time(&self, now: Instant) -> Instant {
        let mut next = self.next.lock();
        let send_time = next.map_or(now, |next| next.max(now));
        *next = Some(send_time + SEND_INTERVAL);
        send_time
            .checked_sub(SEND_INTERVAL * BURST_SIZE)
            .map_or(now, |send_time| send_time.max(now))
    }

    /// Waits until the caller may send one notification.
    pub(super) async fn wait_for_send_time(&self) {
        let now = Instant::now();
        let send_time = self.reserve_send_time(now);
        if send_time > now {
            sleep_until(send_time).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn burst_is_sent_immediately_and_the_rest_is_spread_out() {
        let pacer = NotificationPacer::default();
        let now = Instant::now();

        let delays: Vec<_> = (0..10_000)
            .map(|_| pacer.reserve_send_time(now) - now)
            .collect();

        assert!(delays[..BURST_SIZE as usize].iter().all(Duration::is_zero));
        assert!(delays.is_sorted());
        let last = delays[9_999];
        assert!(
            last > Duration::from_millis(200) && last < Duration::from_millis(300),
            "{last:?}"
        );
        // After an idle period, a notification is sent without delay again.
        let later = now + Duration::from_secs(1);
        assert_eq!(pacer.reserve_send_time(later), later);
    }
}
