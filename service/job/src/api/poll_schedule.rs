//! Decides when to poll the executor of a run that has no result, and when the run counts as lost.

use std::time::Duration;

/// Delay before an executor is first polled about a run. It doubles, up to the maximum, while the
/// run is still active.
const FIRST_DELAY: Duration = Duration::from_secs(5);
const DELAY_MAX: Duration = Duration::from_secs(40);
/// A run is lost after this many polls that do not find it, or that get no response.
const ABSENT_POLLS_MAX: u8 = 2;
const FAILED_POLLS_MAX: u8 = 3;

/// The result of one poll.
#[derive(Clone, Copy)]
pub(super) enum PollOutcome {
    Active,
    ExecutorIdle,
    LaterRunStarted,
    NoResponse,
}

pub(super) struct PollSchedule {
    first_delay: Duration,
    delay: Duration,
    absent_polls: u8,
    failed_polls: u8,
}

impl PollSchedule {
    /// A run that an earlier leader sent is polled later, because the Java executor resends an
    /// undelivered result only after 30 s.
    pub(super) fn new(is_from_earlier_leader: bool) -> Self {
        let first_delay = if is_from_earlier_leader {
            DELAY_MAX
        } else {
            FIRST_DELAY
        };
        Self {
            first_delay,
            delay: first_delay,
            absent_polls: 0,
            failed_polls: 0,
        }
    }

    /// Returns the delay until the next poll.
    pub(super) fn delay(&self) -> Duration {
        self.delay
    }

    /// Records a poll. Returns the reason if the run now counts as lost.
    pub(super) fn record(&mut self, outcome: PollOutcome) -> Option<&'static str> {
        let reason = match outcome {
            PollOutcome::Active => {
                self.absent_polls = 0;
                self.failed_polls = 0;
                self.delay = (self.delay * 2).min(DELAY_MAX);
                return None;
            }
            PollOutcome::ExecutorIdle => {
                self.absent_polls += 1;
                "the executor is idle but reported no result"
            }
            PollOutcome::LaterRunStarted => {
                self.absent_polls += 1;
                "the executor has started later runs but reported no result for this one"
            }
            PollOutcome::NoResponse => {
                self.failed_polls += 1;
                "the executor is not responding and reported no result"
            }
        };

        self.delay = self.first_delay;
        let is_lost =
            self.absent_polls >= ABSENT_POLLS_MAX || self.failed_polls >= FAILED_POLLS_MAX;
        is_lost.then_some(reason)
    }
}

#[cfg(test)]
mod tests {
    use super::PollOutcome::{Active, ExecutorIdle, LaterRunStarted, NoResponse};
    use super::*;
    use crate::api::http::RESPONSE_TIMEOUT;

    /// Returns the time from the last poll that found the run active until it counts as lost.
    fn seconds_until_lost(mut schedule: PollSchedule, outcome: PollOutcome) -> u64 {
        let mut elapsed = Duration::ZERO;
        loop {
            elapsed += schedule.delay();
            if matches!(outcome, NoResponse) {
                elapsed += RESPONSE_TIMEOUT;
            }
            if schedule.record(outcome).is_some() {
                return elapsed.as_secs();
            }
        }
    }

    #[test]
    fn a_lost_run_is_detected_in_the_documented_time() {
        for (is_from_earlier_leader, active_polls, outcome, expected_s) in [
            (false, 0, ExecutorIdle, 10),
            (false, 100, LaterRunStarted, 45),
            (false, 100, NoResponse, 65),
            (true, 0, ExecutorIdle, 80),
            (true, 100, NoResponse, 135),
        ] {
            let mut schedule = PollSchedule::new(is_from_earlier_leader);
            for _ in 0..active_polls {
                assert_eq!(schedule.record(Active), None);
            }

            assert_eq!(seconds_until_lost(schedule, outcome), expected_s);
        }
    }

    #[test]
    fn a_run_that_is_found_active_again_is_not_lost() {
        let mut schedule = PollSchedule::new(false);

        for outcome in [ExecutorIdle, NoResponse, NoResponse, Active].repeat(3) {
            assert_eq!(schedule.record(outcome), None);
        }
    }
}
