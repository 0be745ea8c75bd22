//! The queue's two clocks, and the correction of future times after the wall clock was set back.
//!
//! Timers and retention use the wall clock. Without a correction, a clock that was a year ahead
//! would stop them for a year. Store times are part of the messages and stay as they are.
//!
//! Locks, claims, invisibility and transaction checks use the timeout clock. It is the wall clock
//! before log version 4. From then on it advances with the log's time, and by the time between
//! one leader's last entry and the next leader's first.

use diwan_storage_service_host::{Context, WallOffset};
use serde::{Deserialize, Serialize};

use super::broker::Broker;
use super::position::{Position, PositionTarget};
use super::store_times::StoreTimes;

/// Minimum backward clock step that triggers a correction, in milliseconds. A smaller step only
/// delays timers briefly.
const STEP_MS_MIN: u64 = 5_000;
/// The number of timers that one command corrects.
const CORRECTION_BATCH: usize = 2_000;

/// An instant, expressed on both the wall clock and the timeout clock.
#[derive(Clone, Copy, Debug)]
pub(super) struct DualClockTime {
    pub(super) wall_ms: u64,
    pub(super) timeout_ms: u64,
}

impl DualClockTime {
    pub(super) fn after(self, ms: u64) -> Self {
        Self {
            wall_ms: self.wall_ms.saturating_add(ms),
            timeout_ms: self.timeout_ms.saturating_add(ms),
        }
    }
}

/// An unfinished pass over the timers that existed when the wall clock was set back.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct TimerCorrection {
    /// The next timer to examine. Timers only move to earlier keys, so none is examined twice.
    next: (u64, Position),
    step_ms: u64,
    /// The clock at the time of the step.
    clock: StoreTimes,
    /// The entries that may have been stored under the wrong clock.
    suspects: std::ops::Range<u64>,
    last_copy: u64,
}

impl TimerCorrection {
    /// Returns by how many milliseconds the timer of the message at `position` is too late.
    fn error_ms(&self, position: Position) -> u64 {
        match position.target() {
            PositionTarget::Entry { index, .. } if self.suspects.contains(&index) => {
                self.clock.timer_error_ms(index).min(self.step_ms)
            }
            // A retry does not record when it was scheduled.
            PositionTarget::Copy(number) if number <= self.last_copy => self.step_ms,
            _ => 0,
        }
    }
}

impl Broker {
    /// Advances the clocks to an entry's time and returns the wall time. `reported_ms` is the time
    /// in a `Clock` command.
    pub(super) fn update_clock(&mut self, context: Context, reported_ms: Option<u64>) -> u64 {
        // Also consult the retention marks, which reveal a future time that an earlier release left
        // in the state.
        let last_mark_ms = self.head.marks.back().map_or(0, |(ms, _)| *ms);
        let latest_ms = self.head.clock.last_ms.max(last_mark_ms);

        self.head.clock.update(context, reported_ms);
        let now_ms = self.head.clock.offset.wall_ms(context.now);

        if self.has_monotonic_timeouts() {
            // The stored deadlines stay valid, because the clock continues from the latest time.
            let start = WallOffset::between(context.now, latest_ms.max(now_ms));
            self.head.clock.timeout_offset.get_or_insert(start);
        }

        if context.wall.is_some() && latest_ms > now_ms + STEP_MS_MIN {
            self.handle_clock_set_back(context.index, now_ms, latest_ms - now_ms);
        }
        now_ms
    }

    /// Converts the current wall time to the timeout clock.
    pub fn timeout_ms(&self, wall_ms: u64) -> u64 {
        let clock = &self.head.clock;
        let log_time = clock.offset.log_time(wall_ms);
        let offset = clock.timeout_offset;
        offset.map_or(wall_ms, |offset| offset.wall_ms(log_time))
    }

    /// Converts the current wall time to the clock of the deduplication window. It leaves out the
    /// time without a leader, because producers retry afterwards.
    pub(super) fn deduplication_ms(&self, wall_ms: u64) -> u64 {
        self.timeout_ms(wall_ms)
            .saturating_sub(self.head.clock.missed_ms)
    }

    pub(super) fn dual_clock_time(&self, wall_ms: u64) -> DualClockTime {
        DualClockTime {
            wall_ms,
            timeout_ms: self.timeout_ms(wall_ms),
        }
    }

    fn handle_clock_set_back(&mut self, index: u64, now_ms: u64, step_ms: u64) {
        // Treat messages with a future store time as stored now, so that none of them expires
        // early.
        let marks = &mut self.head.marks;
        let past_count = marks.partition_point(|(ms, _)| *ms <= now_ms);
        let first_suspect = past_count.checked_sub(1).map_or(0, |last| marks[last].1);

        marks.truncate(past_count + 1);
        if let Some((ms, _)) = marks.get_mut(past_count) {
            *ms = now_ms;
        }

        self.head.late.clamp_to_now(now_ms);
        self.head.timer_corrections.push_back(TimerCorrection {
            next: (0, Position(0)),
            step_ms,
            clock: self.head.clock.clone(),
            suspects: first_suspect..index,
            last_copy: self.head.copies,
        });
        self.head.clock.record_correction(index);
    }

    /// Moves the next batch of timers that were computed from a wrong clock. A delivery time that
    /// the producer specified stays as it is.
    pub(super) fn correct_timers(&mut self) {
        let Some(correction) = self.head.timer_corrections.front_mut() else {
            return;
        };

        let timed = &mut self.waiting.timed;
        let mut remaining = timed.iter_from(correction.next);
        let batch = remaining.by_ref().take(CORRECTION_BATCH);
        let moves: Vec<_> = batch
            .filter(|(_, waiter)| !waiter.has_fixed_time)
            .map(|(key, _)| (*key, correction.error_ms(key.1)))
            .filter(|(_, error_ms)| *error_ms > STEP_MS_MIN)
            .collect();

        if let Some((next, _)) = remaining.next() {
            correction.next = *next;
        } else {
            self.head.timer_corrections.pop_front();
        }
        drop(remaining);

        for ((due_ms, position), error_ms) in moves {
            if let Some(waiter) = timed.remove(&(due_ms, position)) {
                timed.insert((due_ms.saturating_sub(error_ms), position), waiter);
            }
        }
    }
}
