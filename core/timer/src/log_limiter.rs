//! A limit on repeated log lines.

use std::time::{Duration, Instant};

use parking_lot::Mutex;

/// Allows a number of log lines in each period, so that a peer that retries cannot fill the log.
#[derive(Debug)]
pub struct LogRateLimiter {
    lines_max: u32,
    period: Duration,
    usage: Mutex<Usage>,
}

#[derive(Debug, Default)]
struct Usage {
    period_start: Option<Instant>,
    lines: u32,
    suppressed: u64,
}

impl LogRateLimiter {
    /// Creates a limiter whose period starts with its first line.
    pub fn new(lines_max: u32, period: Duration) -> Self {
        Self {
            lines_max,
            period,
            usage: Mutex::default(),
        }
    }

    /// Counts a line. If it may be written, returns the number of lines suppressed since the last.
    pub fn allow_line(&self, now: Instant) -> Option<u64> {
        let mut usage = self.usage.lock();
        if usage
            .period_start
            .is_none_or(|start| now.duration_since(start) >= self.period)
        {
            usage.period_start = Some(now);
            usage.lines = 0;
        }

        if usage.lines == self.lines_max {
            usage.suppressed += 1;
            return None;
        }
        usage.lines += 1;
        Some(std::mem::take(&mut usage.suppressed))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_line_of_a_period_reports_the_suppressed_ones() {
        let limiter = LogRateLimiter::new(2, Duration::from_secs(1));
        let start = Instant::now();

        let results = [0, 10, 20, 999, 1_000, 1_001, 1_002]
            .map(|ms| limiter.allow_line(start + Duration::from_millis(ms)));

        assert_eq!(
            results,
            [Some(0), Some(0), None, None, Some(2), Some(0), None]
        );
    }
}
