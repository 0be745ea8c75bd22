//! Log time: the clock that state machines use. The leader assigns it, and replicas never read
//! their own clocks.

/// Log time in microseconds since the Unix epoch, as approximated by the leaders' clocks.
///
/// Log time never goes backwards or jumps, so it is suitable for timeouts. Zero means that no entry
/// has been timestamped.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct LogTime(pub u64);

/// Assigns timestamps to the commands of one leader epoch.
///
/// Between two timestamps, log time advances by the time elapsed on the leader's monotonic clock. A
/// correction of up to 1 % moves it towards the wall clock. Time without a leader is caught up only
/// through this correction, so that nothing times out merely because the service was unavailable.
#[derive(Clone, Debug)]
pub struct LeaderClock {
    /// Last timestamp and the monotonic time at which it was assigned.
    last: Option<(LogTime, u64)>,
    /// Unused correction budget, in hundredths of a microsecond.
    correction_budget: u64,
}

/// A timestamp and its difference from the wall clock.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Stamp {
    /// Log time of the command.
    pub time: LogTime,
    /// Microseconds by which the wall clock is ahead of `time`. Negative if it is behind.
    pub ahead: i64,
}

impl LeaderClock {
    /// Creates the clock for a new leader that has applied all earlier entries. `applied` is the
    /// log time of its state, and `monotonic` is the current monotonic time in microseconds.
    pub fn begin(applied: LogTime, monotonic: u64) -> Self {
        Self {
            last: (applied.0 != 0).then_some((applied, monotonic)),
            correction_budget: 0,
        }
    }

    /// Returns the timestamp for a command, given the monotonic time and the Unix wall time in
    /// microseconds. The first command of a log gets the wall time.
    pub fn stamp(&mut self, monotonic: u64, wall: u64) -> Stamp {
        let time = match self.last {
            None => wall.max(1),
            Some((LogTime(last), stamped_at)) => {
                let elapsed = monotonic.saturating_sub(stamped_at);
                self.correction_budget += elapsed;

                // The correction is limited to 1 % of the elapsed time. The remainder carries over
                // to the next timestamp.
                let correction_max = self.correction_budget / 100;
                let expected = last.saturating_add(elapsed);
                let correction = wall.abs_diff(expected).min(correction_max);
                self.correction_budget %= 100;

                if wall > expected {
                    expected.saturating_add(correction)
                } else {
                    expected.saturating_sub(correction)
                }
            }
        };

        let time = LogTime(time);
        self.last = Some((time, monotonic));
        let ahead = i64::try_from(i128::from(wall) - i128::from(time.0));
        Stamp {
            time,
            ahead: ahead.unwrap_or(i64::MAX),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR: u64 = 3_600_000_000;
    const NOON: u64 = 1_700_000_000_000_000;

    #[test]
    fn log_time_starts_at_the_wall_clock_and_follows_it() {
        let mut clock = LeaderClock::begin(LogTime(0), 5);
        assert_eq!(clock.stamp(10, NOON).time, LogTime(NOON));
        let stamp = clock.stamp(1_010, NOON + 1_000);
        assert_eq!((stamp.time, stamp.ahead), (LogTime(NOON + 1_000), 0));
    }

    #[test]
    fn wall_clock_jump_is_corrected_by_one_percent_and_reported() {
        for (jump, advance_us) in [(HOUR as i64, 101), (-(HOUR as i64), 99)] {
            let mut clock = LeaderClock::begin(LogTime(0), 0);
            clock.stamp(0, NOON);
            let wall = (NOON as i64 + 100 + jump) as u64;
            let stamp = clock.stamp(100, wall);
            assert_eq!(stamp.time, LogTime(NOON + advance_us));
            assert_eq!(stamp.ahead, jump + 100 - advance_us as i64);
        }
    }

    #[test]
    fn correction_accumulates_over_many_small_steps() {
        let mut clock = LeaderClock::begin(LogTime(0), 0);
        clock.stamp(0, NOON);
        let mut last = LogTime(NOON);
        for step in 1..=1_000_000 {
            last = clock.stamp(step, NOON + HOUR).time;
        }
        assert_eq!(last, LogTime(NOON + 1_010_000));
    }

    #[test]
    fn log_time_does_not_advance_without_a_leader() {
        let mut clock = LeaderClock::begin(LogTime(NOON), 77);
        let stamp = clock.stamp(78, NOON + 24 * HOUR);
        assert_eq!(stamp.time, LogTime(NOON + 1));
        assert!(stamp.ahead > 23 * HOUR as i64);
        clock = LeaderClock::begin(LogTime(NOON + 9), 1_000);
        assert_eq!(clock.stamp(1_000, 3).time, LogTime(NOON + 9));
    }
}
