//! Token bucket without I/O. It keeps snapshot transfers from starving active groups of network and
//! disk bandwidth.

use std::time::Duration;

use diwan_storage_raft::Time;

/// Byte rate limiter with a burst size of a tenth of a second.
#[derive(Debug)]
pub struct Throttle {
    /// Rate limit, or `None` for no limit.
    bytes_per_second: Option<u64>,
    /// Number of bytes currently available.
    available_bytes: u64,
    refilled_at: Time,
}

impl Throttle {
    /// Creates a limiter with the given rate. `None` means unlimited.
    pub fn new(bytes_per_second: Option<u64>, now: Time) -> Self {
        let mut throttle = Self {
            bytes_per_second: bytes_per_second.map(|bytes| bytes.max(1)),
            available_bytes: 0,
            refilled_at: now,
        };
        throttle.available_bytes = throttle.burst_bytes();
        throttle
    }

    fn burst_bytes(&self) -> u64 {
        self.bytes_per_second
            .map_or(u64::MAX, |bytes| (bytes / 10).max(1))
    }

    /// Acquires `wanted` bytes, capped at the burst size, and returns the number granted.
    ///
    /// # Errors
    ///
    /// Returns the time to wait if not enough bytes are available yet.
    pub fn try_acquire(&mut self, wanted: u64, now: Time) -> Result<u64, Duration> {
        let Some(rate) = self.bytes_per_second else {
            return Ok(wanted);
        };

        let micros = u64::try_from(now.since(self.refilled_at).as_micros()).unwrap_or(u64::MAX);
        let accrued = u128::from(micros) * u128::from(rate) / 1_000_000;
        if accrued > 0 {
            // Update the time only when at least one byte accrued, so that short intervals
            // accumulate.
            self.refilled_at = now;
            let accrued = u64::try_from(accrued).unwrap_or(u64::MAX);
            self.available_bytes = self
                .available_bytes
                .saturating_add(accrued)
                .min(self.burst_bytes());
        }

        let granted = wanted.min(self.burst_bytes());
        if granted > self.available_bytes {
            let missing = u128::from(granted - self.available_bytes) * 1_000_000;
            let micros = missing.div_ceil(u128::from(rate));
            return Err(Duration::from_micros(
                u64::try_from(micros).unwrap_or(u64::MAX),
            ));
        }

        self.available_bytes -= granted;
        Ok(granted)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn unused_rate_accumulates_up_to_the_burst_size() {
        let mut throttle = Throttle::new(Some(1_000), Time(0));
        assert_eq!(throttle.try_acquire(70, Time(0)), Ok(70));
        assert_eq!(
            throttle.try_acquire(70, Time(0)),
            Err(Duration::from_millis(40))
        );
        assert_eq!(throttle.try_acquire(70, Time(40_000)), Ok(70));
        // The burst size applies however long the limiter was idle.
        assert_eq!(throttle.try_acquire(5_000, Time(60_000_000)), Ok(100));
        assert!(throttle.try_acquire(1, Time(60_000_000)).is_err());
        assert_eq!(
            Throttle::new(None, Time(0)).try_acquire(1 << 40, Time(0)),
            Ok(1 << 40)
        );
    }

    proptest! {
        #[test]
        fn caller_that_waits_gets_the_rate_and_no_more(
            rate in 1_u64..1 << 40, wanted in 1_u64..1 << 20, begin in 0_u64..1 << 40,
        ) {
            let mut throttle = Throttle::new(Some(rate), Time(begin));
            let mut now = Time(begin);
            let mut sum = 0_u64;
            for _ in 0..1_000 {
                match throttle.try_acquire(wanted, now) {
                    Ok(granted) => {
                        prop_assert!(granted > 0 && granted <= wanted);
                        sum += granted;
                    }
                    Err(wait) => now = now + wait,
                }
                let seconds = now.since(Time(begin)).as_secs_f64();
                let most = rate as f64 * (seconds + 0.1) + 2.0;
                prop_assert!(sum as f64 <= most * 1.000_001, "{sum} in {seconds} s");
            }
            // Each wait is long enough, so the call after it is granted bytes.
            prop_assert!(sum >= wanted.min((rate / 10).max(1)) * 400);
        }
    }
}
