//! The fast clock for call records.
//!
//! # Design
//!
//! A record needs two clock readings. Reading the system clock takes 35 ns, and reading the CPU's
//! time stamp counter, on which Linux bases that clock, takes 13 ns. Each thread therefore reads
//! the system clock and then extrapolates with the counter for one millisecond.
//!
//! The error is a few nanoseconds, or half a microsecond while the system clock is being slewed.
//! Libraries that never resynchronize with the system clock drift by a second within days.

use std::cell::Cell;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::{Duration, Instant};

use rustix::time::{ClockId, clock_gettime};

/// Time for which a thread extrapolates from the counter before it reads the system clock again.
const EXTRAPOLATION_NS: u64 = 1_000_000;
/// Calibration time after which the counter's frequency is considered known.
const CALIBRATION_NS: u64 = 100_000_000;
/// Maximum ticks between a clock reading and a counter reading for them to count as simultaneous.
/// This is less than a microsecond.
const SIMULTANEOUS_TICKS_MAX: u64 = 1_000;
const READ_ATTEMPTS: usize = 8;

/// The clock's origin, as wall-clock time, as monotonic time and as an [`Instant`].
struct ClockOrigin {
    epoch_ns: u64,
    monotonic_ns: u64,
    instant: Instant,
    /// Counter value at the origin, if the counter is usable.
    ticks: Option<u64>,
}

fn clock_origin() -> &'static ClockOrigin {
    static START: OnceLock<ClockOrigin> = OnceLock::new();
    START.get_or_init(|| {
        let epoch_ns = diwan_core_clock::unix_ns();
        let (monotonic_ns, ticks) = if counter::is_trusted() {
            read_clock_and_counter()
        } else {
            (monotonic_ns(), None)
        };
        ClockOrigin {
            epoch_ns,
            monotonic_ns,
            instant: Instant::now(),
            ticks,
        }
    })
}

/// Reads the monotonic clock and the counter together. Retries if the thread was interrupted
/// between the two, which is rare.
fn read_clock_and_counter() -> (u64, Option<u64>) {
    let mut ns = 0;
    for _ in 0..READ_ATTEMPTS {
        let before = counter::ticks();
        ns = monotonic_ns();
        // Use the later counter value, so that extrapolated times are never ahead of the clock.
        let ticks = counter::ticks();
        if ticks.wrapping_sub(before) < SIMULTANEOUS_TICKS_MAX {
            return (ns, Some(ticks));
        }
    }
    (ns, None)
}

/// Reads the clock behind [`Instant`] directly. Subtracting two `Instant` values would add half the
/// cost of reading them.
#[inline]
fn monotonic_ns() -> u64 {
    let time = clock_gettime(ClockId::Monotonic);
    time.tv_sec as u64 * 1_000_000_000 + time.tv_nsec as u64
}

/// The CPU's time stamp counter (TSC).
#[cfg(target_arch = "x86_64")]
mod counter {
    /// Returns true if Linux uses the TSC as its clock source. The TSC then has a constant rate, is
    /// synchronized across CPUs, and is readable in user space. Source:
    /// torvalds/linux:arch/x86/kernel/tsc.c
    pub(super) fn is_trusted() -> bool {
        let source = "/sys/devices/system/clocksource/clocksource0/current_clocksource";
        std::fs::read_to_string(source).is_ok_and(|source| source.trim() == "tsc")
    }

    #[inline]
    #[allow(unsafe_code)]
    pub(super) fn ticks() -> u64 {
        // SAFETY: This is called only if `is_trusted` returned true. In that case, every system
        // clock reading already executes RDTSC in user space.
        unsafe { core::arch::x86_64::_rdtsc() }
    }
}

#[cfg(not(target_arch = "x86_64"))]
mod counter {
    pub(super) fn is_trusted() -> bool {
        false
    }

    pub(super) fn ticks() -> u64 {
        0
    }
}

/// A thread's last reading of the system's clock.
#[derive(Clone, Copy)]
struct ClockReading {
    ns: u64,
    ticks: u64,
    /// Nanoseconds per 2^32 ticks.
    speed: u64,
    /// Number of ticks for which this reading may be extrapolated.
    valid_ticks: u64,
}

thread_local! {
    static LAST: Cell<ClockReading> = const {
        Cell::new(ClockReading { ns: 0, ticks: 0, speed: 0, valid_ticks: 0 })
    };
}

/// Returns nanoseconds since the Unix epoch, from a monotonic clock that is anchored to the wall
/// clock on first use.
///
/// The value can go backwards only while the system clock is being slewed, and then by less than a
/// microsecond.
#[inline]
pub fn now_ns() -> u64 {
    let last = LAST.get();
    if last.valid_ticks > 0 {
        let ticks = counter::ticks().wrapping_sub(last.ticks);
        if ticks < last.valid_ticks {
            return last.ns + ((ticks * last.speed) >> 32);
        }
    }
    resynchronize()
}

#[cold]
fn resynchronize() -> u64 {
    let origin = clock_origin();
    let Some(origin_ticks) = origin.ticks else {
        return origin.epoch_ns + monotonic_ns().saturating_sub(origin.monotonic_ns);
    };

    let (monotonic_ns, ticks) = read_clock_and_counter();
    let elapsed_ns = monotonic_ns.saturating_sub(origin.monotonic_ns);
    let ns = origin.epoch_ns + elapsed_ns;
    let speed = ticks.and_then(|ticks| SPEED.measure(elapsed_ns, ticks.wrapping_sub(origin_ticks)));

    LAST.set(ClockReading {
        ns,
        ticks: ticks.unwrap_or_default(),
        speed: speed.unwrap_or_default(),
        valid_ticks: speed.map_or(0, |speed| (EXTRAPOLATION_NS << 32) / speed),
    });
    ns
}

/// The first measured counter speed, in nanoseconds per 2^32 ticks.
struct CounterSpeed(AtomicU64);

static SPEED: CounterSpeed = CounterSpeed(AtomicU64::new(0));

impl CounterSpeed {
    /// Returns the counter's speed once it is calibrated. If the counter jumps, for example after a
    /// suspend or a VM migration, it is never used again.
    fn measure(&self, elapsed_ns: u64, ticks: u64) -> Option<u64> {
        const HAS_JUMPED: u64 = u64::MAX;
        if elapsed_ns < CALIBRATION_NS {
            return None;
        }

        let current_speed = (elapsed_ns as f64 * 2_f64.powi(32) / ticks as f64) as u64;
        let first_speed = self
            .0
            .compare_exchange(0, current_speed, Relaxed, Relaxed)
            .err()
            .unwrap_or(current_speed);
        let is_stable =
            current_speed > 0 && current_speed.abs_diff(first_speed) < first_speed / 256;

        if !is_stable {
            self.0.store(HAS_JUMPED, Relaxed);
        }
        is_stable.then_some(current_speed)
    }
}

/// Converts an existing `Instant` to the time scale of [`now_ns`].
pub fn instant_to_ns(instant: Instant) -> u64 {
    // On macOS, `Instant` stops while the host is suspended, but the monotonic clock does not.
    if cfg!(target_os = "macos") {
        return now_ns().saturating_sub(saturating_nanos(instant.elapsed()));
    }

    let origin = clock_origin();
    origin.epoch_ns + saturating_nanos(instant.saturating_duration_since(origin.instant))
}

fn saturating_nanos(duration: Duration) -> u64 {
    u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn extrapolated_time_stays_within_a_microsecond_of_the_system_clock() {
        let origin = clock_origin();
        let system = || origin.epoch_ns + monotonic_ns() - origin.monotonic_ns;
        let mut last = now_ns();
        let mut by_counter = 0;

        while last < origin.epoch_ns + 3 * CALIBRATION_NS {
            let before = system();
            let now = now_ns();
            let after = system();
            let is_between = now + 1_000 > before && now < after + 1_000;
            assert!(
                is_between && now + 1_000 > last,
                "{last} {before} {now} {after}"
            );
            last = now;
            by_counter += u64::from(LAST.get().valid_ticks > 0);
        }

        assert_eq!(by_counter > 0, counter::is_trusted());
    }

    #[test]
    fn counter_is_disabled_after_a_jump() {
        let speed = CounterSpeed(AtomicU64::new(0));
        let ns = CALIBRATION_NS;
        assert_eq!(speed.measure(ns - 1, 1), None);
        let calibrated = speed.measure(ns, 3 * ns).unwrap();
        assert_eq!(calibrated, (1 << 32) / 3);
        assert!(speed.measure(2 * ns, 6 * ns + 5).is_some());
        assert_eq!(speed.measure(3 * ns, 2 * ns), None);
        assert_eq!(speed.measure(4 * ns, 12 * ns), None);
    }
}
