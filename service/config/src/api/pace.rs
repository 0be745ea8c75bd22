//! When each of many clients is told of a change: a client that is told asks for the value, so that ten thousand at once would ask at once.

use std::sync::Mutex;
use std::sync::PoisonError;
use std::time::Duration;

use tokio::time::{Instant, sleep_until};

/// So many are told without delay.
const BURST: u32 = 500;
/// From then on one after each of these: ten thousand within a quarter of a second.
const STEP: Duration = Duration::from_micros(25);

/// Hands out moments.
#[derive(Debug, Default)]
pub(super) struct Pace {
    /// When the next one would be told if none were told without delay.
    next: Mutex<Option<Instant>>,
}

impl Pace {
    /// The moment for one more.
    fn moment(&self, now: Instant) -> Instant {
        let mut next = self.next.lock().unwrap_or_else(PoisonError::into_inner);
        let at = next.map_or(now, |next| next.max(now));
        *next = Some(at + STEP);
        at.checked_sub(STEP * BURST).map_or(now, |at| at.max(now))
    }

    /// Waits for it.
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
        // Whoever comes later is told at once again.
        let later = now + Duration::from_secs(1);
        assert_eq!(pace.moment(later), later);
    }
}
