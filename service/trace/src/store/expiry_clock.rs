//! The time by which spans expire. It ignores a wall clock that has jumped ahead.

use std::time::Duration;

/// Maximum distance by which the wall clock may be ahead of the expected time and still be trusted.
const DRIFT_MS_MAX: u64 = 60_000;

/// Advances with the running time of the process from the last time that it has trusted.
///
/// A clock that is ahead looks the same as a long downtime. Spans are therefore kept in both
/// cases, until the process has run for the retention time and they are old by either account.
pub(super) struct ExpiryClock {
    trusted_ms: u64,
    /// The running time at which the wall clock was `trusted_ms`.
    trusted_at: Duration,
    keep: Duration,
}

impl ExpiryClock {
    /// Starts from the times at which the stored blocks were received, in the order of the blocks.
    pub(super) fn new(
        received_ms: impl Iterator<Item = u64>,
        keep: Duration,
        wall_ms: u64,
    ) -> Self {
        // The blocks after a long gap may come from an earlier start with the same wrong clock.
        let gap_ms_max = keep.as_millis() as u64 / 2;
        let mut trusted_ms = None;
        for time_ms in received_ms {
            if trusted_ms.is_some_and(|previous_ms| time_ms > previous_ms + gap_ms_max) {
                break;
            }
            trusted_ms = trusted_ms.max(Some(time_ms));
        }

        Self {
            trusted_ms: trusted_ms.unwrap_or(wall_ms),
            trusted_at: Duration::ZERO,
            keep,
        }
    }

    /// Returns the time before which spans have expired.
    pub(super) fn oldest_kept_ms(&mut self, wall_ms: u64, running_time: Duration) -> u64 {
        let elapsed = running_time - self.trusted_at;
        let mut now_ms = self.trusted_ms + elapsed.as_millis() as u64;
        if wall_ms <= now_ms + DRIFT_MS_MAX || elapsed >= self.keep {
            self.trusted_ms = wall_ms;
            self.trusted_at = running_time;
            now_ms = wall_ms;
        }
        now_ms.saturating_sub(self.keep.as_millis() as u64)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR_MS: u64 = 3_600_000;

    #[test]
    fn a_clock_that_is_ahead_expires_spans_only_as_fast_as_the_process_runs() {
        let keep = Duration::from_millis(10 * HOUR_MS);
        // The last block is from an earlier start with the wrong clock.
        let received_ms = [98, 100, 800].map(|hour| hour * HOUR_MS);
        let mut clock = ExpiryClock::new(received_ms.into_iter(), keep, 801 * HOUR_MS);

        for (wall_hour, running_hours, oldest_hour) in [
            (801, 0, 90),
            (802, 1, 91),
            // The clock is corrected, and later jumps again for good.
            (102, 2, 92),
            (900, 3, 93),
            (909, 12, 899),
        ] {
            let running_time = Duration::from_millis(running_hours * HOUR_MS);
            let oldest_ms = clock.oldest_kept_ms(wall_hour * HOUR_MS, running_time);
            assert_eq!(oldest_ms, oldest_hour * HOUR_MS, "{wall_hour}");
        }
    }
}
