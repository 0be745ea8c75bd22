//! The wall time of log entries, for dates, schedules and retention. Timeouts use [`LogTime`].

use std::io::{self, Read, Write};
use std::sync::Arc;

use crate::clock::LogTime;
use crate::session::read_u64;

/// The log's time never runs ahead of a correct wall clock, because it stops while there is no
/// leader. A wall clock that is further behind it than this is wrong, or the log itself is.
const BEHIND_MS_MAX: i64 = 6 * 3_600_000;

/// Returns the node's trusted wall time in milliseconds since 1970.
pub type WallClock = Arc<dyn Fn() -> u64 + Send + Sync>;

/// The wall time of an entry. It is the same on all replicas, and it can move in both directions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct WallTime {
    /// Milliseconds since 1970.
    pub ms: u64,
    /// The leader's clock. It differs from `ms` while the log holds a future time.
    pub leader_ms: u64,
    /// The entry is an operator's request to discard all future times. Its command is empty.
    pub is_repair: bool,
}

/// Derives each entry's wall time from its leader's clock.
///
/// A clock that is far behind the log's time is ignored until an operator repairs the log. A node
/// that boots in 1970 therefore does not date messages so that they expire when its clock is set.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct WallTimeline {
    /// Wall time minus log time, as of the last entry.
    offset_ms: i64,
    /// The negative offset that the last repair accepted, or zero.
    repaired_offset_ms: i64,
}

fn wall_offset_ms(time: LogTime, wall_ms: u64) -> i64 {
    let log_ms = (time.0 / 1_000).cast_signed();
    wall_ms.cast_signed().saturating_sub(log_ms)
}

impl WallTimeline {
    /// Returns the wall time of the next entry, whose leader's clock showed `leader_ms`.
    pub fn advance(&mut self, time: LogTime, leader_ms: u64, is_repair: bool) -> WallTime {
        if is_repair {
            self.repaired_offset_ms = wall_offset_ms(time, leader_ms).min(0);
        }
        if self.future_ms(time, leader_ms).is_none() {
            self.offset_ms = wall_offset_ms(time, leader_ms);
        }
        WallTime {
            ms: (time.0 / 1_000).saturating_add_signed(self.offset_ms),
            leader_ms,
            is_repair,
        }
    }

    /// Returns how far the log is ahead of a clock that shows `wall_ms`, if it ignores that clock.
    pub fn future_ms(&self, time: LogTime, wall_ms: u64) -> Option<u64> {
        let offset_ms = wall_offset_ms(time, wall_ms);
        let is_ignored = offset_ms < self.repaired_offset_ms.saturating_sub(BEHIND_MS_MAX);
        is_ignored.then(|| self.offset_ms.abs_diff(offset_ms))
    }

    pub(crate) fn write(&self, out: &mut dyn Write) -> io::Result<()> {
        out.write_all(&self.offset_ms.to_be_bytes())?;
        out.write_all(&self.repaired_offset_ms.to_be_bytes())
    }

    pub(crate) fn read(input: &mut dyn Read) -> io::Result<Self> {
        Ok(Self {
            offset_ms: read_u64(input)?.cast_signed(),
            repaired_offset_ms: read_u64(input)?.cast_signed(),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOON_MS: u64 = 1_800_000_000_000;
    const YEAR_MS: u64 = 366 * 86_400_000;

    fn log_time_at(ms: u64) -> LogTime {
        LogTime(ms * 1_000)
    }

    #[test]
    fn entries_follow_a_clock_that_jumps_forward_and_returns() {
        let mut timeline = WallTimeline::default();
        for wall_ms in [NOON_MS, NOON_MS + YEAR_MS, NOON_MS, NOON_MS - 3_600_000] {
            assert_eq!(
                timeline.advance(log_time_at(NOON_MS), wall_ms, false).ms,
                wall_ms
            );
        }
    }

    #[test]
    fn a_clock_far_behind_the_log_is_ignored_until_the_log_is_repaired() {
        let mut timeline = WallTimeline::default();
        let log_ms = NOON_MS + YEAR_MS;
        let wall_ms = NOON_MS;
        timeline.advance(log_time_at(log_ms), log_ms + 500, false);

        assert_eq!(
            timeline.advance(log_time_at(log_ms), wall_ms, false).ms,
            log_ms + 500
        );
        assert_eq!(
            timeline.future_ms(log_time_at(log_ms), wall_ms),
            Some(YEAR_MS + 500)
        );

        assert_eq!(
            timeline.advance(log_time_at(log_ms), wall_ms, true).ms,
            wall_ms
        );
        let later = timeline.advance(log_time_at(log_ms + 9), wall_ms + 9, false);
        assert_eq!(later.ms, wall_ms + 9);
        assert_eq!(timeline.future_ms(log_time_at(log_ms), wall_ms), None);
    }
}
