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
const ALONE_NS: u64 = 1_000_000;
/// Calibration time after which the counter's frequency is considered known.
const MEASURED_NS: u64 = 100_000_000;
/// Maximum ticks between a clock reading and a counter reading for them to count as simultaneous.
/// This is less than a microsecond.
const AT_ONCE_TICKS: u64 = 1_000;
const TRIES: usize = 8;

/// The clock's origin, as wall-clock time, as monotonic time and as an [`Instant`].
struct Start {
    epoch_ns: u64,
    monotonic_ns: u64,
    instant: Instant,
    /// Counter value at the origin, if the counter is usable.
    ticks: Option<u64>,
}

fn start() -> &'static Start {
    static START: OnceLock<Start> = OnceLock::new();
    START.get_or_init(|| {
        let epoch_ns = diwan_clock::unix_ns();
        let (monotonic_ns, ticks) = if counter::is_trusted() {
            read_both()
        } else {
            (monotonic_ns(), None)
        };
        Start {
            epoch_ns,
            monotonic_ns,
            instant: Instant::now(),
            ticks,
        }
    })
}

/// Reads the monotonic clock and the counter together. Retries if the thread was interrupted
/// between the two, which is rare.
fn read_both() -> (u64, Option<u64>) {
    let mut ns = 0;
    for _ in 0..TRIES {
        let before = counter::ticks();
        ns = monotonic_ns();
        // Use the later counter value, so that extrapolated times are never ahead of the clock.
        let ticks = counter::ticks();
        if ticks.wrapping_sub(before) < AT_ONCE_TICKS {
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
struct Reading {
    ns: u64,
    ticks: u64,
    /// Nanoseconds per 2^32 ticks.
    speed: u64,
    /// Number of ticks for which this reading may be extrapolated.
    good_for: u64,
}

thread_local! {
    static LAST: Cell<Reading> = const {
        Cell::new(Reading { ns: 0, ticks: 0, speed: 0, good_for: 0 })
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
    if last.good_for > 0 {
        let ticks = counter::ticks().wrapping_sub(last.ticks);
        if ticks < last.good_for {
            return last.ns + ((ticks * last.speed) >> 32);
        }
    }
    read()
}

#[cold]
fn read() -> u64 {
    let start = start();
    let Some(first) = start.ticks else {
        return start.epoch_ns + monotonic_ns().saturating_sub(start.monotonic_ns);
    };
    let (monotonic_ns, ticks) = read_both();
    let passed_ns = monotonic_ns.saturating_sub(start.monotonic_ns);
    let ns = start.epoch_ns + passed_ns;
    let speed = ticks.and_then(|ticks| SPEED.measure(passed_ns, ticks.wrapping_sub(first)));
    LAST.set(Reading {
        ns,
        ticks: ticks.unwrap_or_default(),
        speed: speed.unwrap_or_default(),
        good_for: speed.map_or(0, |speed| (ALONE_NS << 32) / speed),
    });
    ns
}

/// The first measured counter speed, in nanoseconds per 2^32 ticks.
struct Speed(AtomicU64);

static SPEED: Speed = Speed(AtomicU64::new(0));

impl Speed {
    /// Returns the counter's speed once it is calibrated. If the counter jumps, for example after a
    /// suspend or a VM migration, it is never used again.
    fn measure(&self, passed_ns: u64, ticks: u64) -> Option<u64> {
        const HAS_JUMPED: u64 = u64::MAX;
        if passed_ns < MEASURED_NS {
            return None;
        }
        let now = (passed_ns as f64 * 2_f64.powi(32) / ticks as f64) as u64;
        let first = self.0.compare_exchange(0, now, Relaxed, Relaxed);
        let first = first.err().unwrap_or(now);
        let is_even = now > 0 && now.abs_diff(first) < first / 256;
        if !is_even {
            self.0.store(HAS_JUMPED, Relaxed);
        }
        is_even.then_some(now)
    }
}

/// Converts an existing `Instant` to the time scale of [`now_ns`].
pub fn at_ns(moment: Instant) -> u64 {
    let start = start();
    start.epoch_ns + nanos(moment.saturating_duration_since(start.instant))
}

fn nanos(duration: Duration) -> u64 {
    u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn it_is_the_clock_of_the_system() {
        let start = start();
        let system = || start.epoch_ns + monotonic_ns() - start.monotonic_ns;
        let (mut last, mut by_counter) = (now_ns(), 0);
        while last < start.epoch_ns + 3 * MEASURED_NS {
            let (before, now, after) = (system(), now_ns(), system());
            let is_between = now + 1_000 > before && now < after + 1_000;
            assert!(
                is_between && now + 1_000 > last,
                "{last} {before} {now} {after}"
            );
            last = now;
            by_counter += u64::from(LAST.get().good_for > 0);
        }
        assert_eq!(by_counter > 0, counter::is_trusted());
    }

    #[test]
    fn a_counter_that_jumps_is_not_used_any_more() {
        let (speed, ns) = (Speed(AtomicU64::new(0)), MEASURED_NS);
        assert_eq!(speed.measure(ns - 1, 1), None);
        let known = speed.measure(ns, 3 * ns).unwrap();
        assert_eq!(known, (1 << 32) / 3);
        assert!(speed.measure(2 * ns, 6 * ns + 5).is_some());
        assert_eq!(speed.measure(3 * ns, 2 * ns), None);
        assert_eq!(speed.measure(4 * ns, 12 * ns), None);
    }
}
