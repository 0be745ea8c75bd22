//! Limits the CPU time that reads of segment files take while the node's other logs are in use.
//!
//! A replay would otherwise occupy every core, and each step of a transaction would wait for one.
//! Time spent waiting for the disk does not count, so a slow disk is not slowed down further.

use std::num::NonZeroUsize;
use std::thread;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use rustix::time::{ClockId, clock_gettime};

/// Reads get one part in this many of the cores. Sending their messages takes more than reading.
const SHARE_DIVISOR: u32 = 8;

pub(super) struct ReadShare {
    cores: u32,
    /// The time at which the reads so far conform to the share.
    spent_until: Mutex<Instant>,
}

impl Default for ReadShare {
    fn default() -> Self {
        let cores = thread::available_parallelism().map_or(1, NonZeroUsize::get);
        Self {
            cores: u32::try_from(cores).unwrap_or(u32::MAX),
            spent_until: Mutex::new(Instant::now()),
        }
    }
}

impl ReadShare {
    /// Runs `read`, and then blocks the thread until the share allows it.
    pub(super) fn run<T>(&self, read: impl FnOnce() -> T) -> T {
        let started = Instant::now();
        let cpu_before = thread_cpu_time();
        let result = read();

        let until = self.charge(started, thread_cpu_time().saturating_sub(cpu_before));
        thread::sleep(until.saturating_duration_since(Instant::now()));
        result
    }

    /// Returns the time at which a read may return.
    fn charge(&self, started: Instant, cpu_time: Duration) -> Instant {
        let mut spent_until = self.spent_until.lock();
        *spent_until = started.max(*spent_until) + cpu_time * SHARE_DIVISOR / self.cores;
        *spent_until
    }
}

fn thread_cpu_time() -> Duration {
    Duration::try_from(clock_gettime(ClockId::ThreadCPUTime)).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn concurrent_reads_return_in_turn_and_idle_time_is_not_saved() {
        let start = Instant::now();
        let share = ReadShare {
            cores: 2 * SHARE_DIVISOR,
            spent_until: Mutex::new(start),
        };

        for (started_ms, cpu_ms, expected_ms) in [(0, 4, 2), (0, 4, 4), (1, 0, 4), (100, 4, 102)] {
            let started = start + Duration::from_millis(started_ms);
            let until = share.charge(started, Duration::from_millis(cpu_ms));
            assert_eq!(until - start, Duration::from_millis(expected_ms));
        }
    }
}
