//! Time and randomness, both supplied by the caller.

use std::time::Duration;

use diwan_core_random::SplitMix64;

/// Monotonic time in microseconds, with an origin chosen by the caller. The clock must include
/// suspension (`CLOCK_BOOTTIME`), so that leases expire while the host is suspended.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Time(pub u64);

impl Time {
    /// A time that is never reached.
    pub const NEVER: Time = Time(u64::MAX);

    /// Returns the time elapsed since `earlier`, or zero if `earlier` is later.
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

/// SplitMix64 generator seeded by the caller. It is the only source of randomness in the core.
#[derive(Clone, Debug)]
pub(crate) struct Random(SplitMix64);

impl Random {
    pub(crate) fn new(seed: u64) -> Self {
        Self(SplitMix64::new(seed))
    }

    pub(crate) fn next(&mut self) -> u64 {
        self.0.next_u64()
    }

    /// Returns a random duration between `minimum` and twice `minimum`.
    pub(crate) fn jittered(&mut self, minimum: Duration) -> Duration {
        let micros = u64::try_from(minimum.as_micros())
            .unwrap_or(u64::MAX)
            .max(1);
        minimum + Duration::from_micros(self.next() % micros)
    }
}
