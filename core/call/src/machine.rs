//! The host's load average and CPU usage, read from Linux's `/proc`.

use std::fs::read_to_string;

/// Returns the one-minute load average. Source: torvalds/linux:Documentation/filesystems/proc.rst
pub fn load_average() -> Option<f64> {
    let text = read_to_string("/proc/loadavg").ok()?;
    text.split(' ').next()?.parse().ok()
}

/// Cumulative time of all CPUs since boot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ProcessorTime {
    busy: u64,
    total: u64,
}

impl ProcessorTime {
    /// Reads the current totals from `/proc/stat`.
    pub fn now() -> Option<Self> {
        Self::parse_stat(&read_to_string("/proc/stat").ok()?)
    }

    fn parse_stat(stat: &str) -> Option<Self> {
        let total = stat.lines().next()?.strip_prefix("cpu ")?;
        // The columns are user, nice, system, idle, iowait, irq, softirq and steal. Guest time is
        // included in the first two.
        let times: Vec<u64> = total
            .split_whitespace()
            .take(8)
            .map_while(|time| time.parse().ok())
            .collect();

        let idle = times.get(3)? + times.get(4).unwrap_or(&0);
        let total = times.iter().sum::<u64>();
        let busy = total - idle;
        Some(Self { busy, total })
    }

    /// Returns the CPU usage (0 to 1) since `earlier`, or `None` if no time has passed.
    pub fn busy_since(&self, earlier: &Self) -> Option<f64> {
        let total = self
            .total
            .checked_sub(earlier.total)
            .filter(|total| *total > 0)?;
        Some(self.busy.saturating_sub(earlier.busy) as f64 / total as f64)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cpu_usage_excludes_idle_and_iowait_time() {
        let before =
            ProcessorTime::parse_stat("cpu  100 0 50 800 50 0 0 0 0 0\ncpu0 1 2 3 4").unwrap();
        let now = ProcessorTime::parse_stat("cpu  160 0 70 810 60 0 0 0 0 0\n").unwrap();
        assert_eq!(now.busy_since(&before), Some(0.8));
        assert_eq!(now.busy_since(&now), None);
        assert_eq!(ProcessorTime::parse_stat("intr 1 2"), None);
    }
}
