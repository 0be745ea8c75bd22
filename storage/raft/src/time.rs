//! Time as the caller tells it.

use std::time::Duration;

use diwan_random::SplitMix64;

/// Microseconds of a monotonic clock whose origin is the caller's. It must go on while the machine sleeps (CLOCK_BOOTTIME):
/// a lease must not outlive a suspended machine.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Time(pub u64);

impl Time {
    /// A time that is never reached.
    pub const NEVER: Time = Time(u64::MAX);

    /// Since `earlier`, zero if that is later.
    pub fn since(self, earlier: Time) -> Duration {
        Duration::from_micros(self.0.saturating_sub(earlier.0))
    }
}

impl std::ops::Add<Duration> for Time {
    type Output = Time;

    fn add(self, duration: Duration) -> Time {
        Time(
            self.0
                .saturating_add(u64::try_from(duration.as_micros()).unwrap_or(u64::MAX)),
        )
    }
}

/// SplitMix64: the only source of spread in the core, seeded by the caller.
#[derive(Clone, Debug)]
pub(crate) struct Random(SplitMix64);

impl Random {
    pub(crate) fn new(seed: u64) -> Self {
        Self(SplitMix64::new(seed))
    }

    pub(crate) fn next(&mut self) -> u64 {
        self.0.next_u64()
    }

    /// Between `low` and twice `low`.
    pub(crate) fn spread(&mut self, low: Duration) -> Duration {
        let micros = u64::try_from(low.as_micros()).unwrap_or(u64::MAX).max(1);
        low + Duration::from_micros(self.next() % micros)
    }
}
