//! The log's time between its entries.

use diwan_log::LogTime;
use tokio::time::Instant;

/// Tells when the leader has to say that time has passed. A log's time stands still between its entries; this one goes on with the node's.
#[derive(Clone, Copy, Debug)]
pub struct Clock {
    /// The time of the last entry, and when this node learnt of it.
    last: (LogTime, Instant),
}

impl Default for Clock {
    fn default() -> Self {
        Self {
            last: (LogTime(0), Instant::now()),
        }
    }
}

impl Clock {
    /// Takes note of the time of the last entry.
    pub fn update(&mut self, last: LogTime) {
        if last != self.last.0 {
            self.last = (last, Instant::now());
        }
    }

    /// The log's time now.
    pub fn now(&self) -> LogTime {
        let (last, at) = self.last;
        let passed_us = u64::try_from(at.elapsed().as_micros()).unwrap_or(u64::MAX);
        LogTime(last.0.saturating_add(passed_us))
    }

    /// Whether `due` has come. Of a log whose time is not known, because all there is of it is a snapshot, the next entry will tell.
    pub fn is_due(&self, due: LogTime) -> bool {
        self.last.0.0 == 0 || self.now() >= due
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn time_goes_on_between_entries() {
        let mut clock = Clock::default();
        assert!(clock.is_due(LogTime(9_000_000)), "nobody knows");
        clock.update(LogTime(5_000_000));
        tokio::time::advance(Duration::from_secs(3)).await;
        clock.update(LogTime(5_000_000));
        assert!(!clock.is_due(LogTime(9_000_000)));
        tokio::time::advance(Duration::from_secs(1)).await;
        assert!(clock.is_due(LogTime(9_000_000)));
        clock.update(LogTime(6_000_000));
        assert!(!clock.is_due(LogTime(9_000_000)));
    }
}
