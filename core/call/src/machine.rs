//! The host's load average and CPU usage, read from Linux's `/proc`.

use std::fs::read_to_string;

/// Returns the one-minute load average. Source: torvalds/linux:Documentation/filesystems/proc.rst
pub fn load() -> Option<f64> {
    let text = read_to_string("/proc/loadavg").ok()?;
    text.split(' ').next()?.parse().ok()
}

/// Cumulative time of all CPUs since boot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ProcessorTime {
    busy: u64,
    all: u64,
}

impl ProcessorTime {
    /// Reads the current totals from `/proc/stat`.
    pub fn now() -> Option<Self> {
        Self::read(&read_to_string("/proc/stat").ok()?)
    }

    fn read(stat: &str) -> Option<Self> {
        let all = stat.lines().next()?.strip_prefix("cpu ")?;
        // The columns are user, nice, system, idle, iowait, irq, softirq and steal. Guest time is
        // included in the first two.
        let times: Vec<u64> = all
            .split_whitespace()
            .take(8)
            .map_while(|time| time.parse().ok())
            .collect();
        let idle = times.get(3)? + times.get(4).unwrap_or(&0);
        let all = times.iter().sum::<u64>();
        let busy = all - idle;
        Some(Self { busy, all })
    }

    /// Returns the CPU usage (0 to 1) since `earlier`, or `None` if no time has passed.
    pub fn busy_since(&self, earlier: &Self) -> Option<f64> {
        let all = self.all.checked_sub(earlier.all).filter(|all| *all > 0)?;
        Some(self.busy.saturating_sub(earlier.busy) as f64 / all as f64)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn processors_are_busy_when_they_do_not_wait() {
        let before = ProcessorTime::read("cpu  100 0 50 800 50 0 0 0 0 0\ncpu0 1 2 3 4").unwrap();
        let now = ProcessorTime::read("cpu  160 0 70 810 60 0 0 0 0 0\n").unwrap();
        assert_eq!(now.busy_since(&before), Some(0.8));
        assert_eq!(now.busy_since(&now), None);
        assert_eq!(ProcessorTime::read("intr 1 2"), None);
    }
}
