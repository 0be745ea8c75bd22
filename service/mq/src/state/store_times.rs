//! The store times of messages. The queue reads an entry together with its log time, so it keeps the
//! offsets to wall time that applied to its retained entries.

use std::collections::VecDeque;

use diwan_storage_service_host::{Context, WallOffset};
use serde::{Deserialize, Serialize};

use super::command::is_default;

/// Precision of store times, in milliseconds.
const PRECISION_MS: u64 = 200;
const CORRECTIONS_MAX: usize = 100;

/// The mapping from log time to wall time, for the last entry and for all retained entries.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct StoreTimes {
    #[serde(rename = "ahead_ms")]
    pub(super) offset: WallOffset,
    /// The timeout clock minus the log's time. It is set when the log reaches version 4.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) timeout_offset: Option<WallOffset>,
    /// Total time that the log's clock has missed during leader changes since log version 4, in
    /// milliseconds.
    #[serde(default, skip_serializing_if = "is_default")]
    pub(super) missed_ms: u64,
    /// Each offset with the index of the first entry that it applies to.
    history: VecDeque<(u64, WallOffset)>,
    /// The log's version at the last entry.
    pub(super) version: u32,
    pub(super) epoch: u64,
    /// The wall time of the last entry that carried one.
    #[serde(default, skip_serializing_if = "is_default")]
    pub(super) last_ms: u64,
    /// The offsets to which timers were moved back, each with the index of that entry. Both ascend.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    corrections: Vec<(u64, WallOffset)>,
}

impl StoreTimes {
    /// Updates the clock offsets from an entry. `reported_ms` is the time in a `Clock` command.
    pub(super) fn update(&mut self, context: Context, reported_ms: Option<u64>) {
        let is_new_leader = self.epoch != context.epoch;
        let offset_before = self.offset;
        (self.version, self.epoch) = (context.version, context.epoch);
        self.last_ms = context.wall.map_or(self.last_ms, |wall| wall.ms);
        self.offset.update(context, reported_ms);

        if is_new_leader && let Some(timeout_offset) = &mut self.timeout_offset {
            // A new leader continues from the log's time of the last entry. Without this, an idle
            // log would restart every timeout at each change of leader.
            let missed_ms = self.offset.0.saturating_sub(offset_before.0).max(0);
            timeout_offset.0 = timeout_offset.0.saturating_add(missed_ms);
            self.missed_ms = self.missed_ms.saturating_add(missed_ms.unsigned_abs());
        }

        if self.offset_at(u64::MAX).0.abs_diff(self.offset.0) >= PRECISION_MS {
            self.history.push_back((context.index, self.offset));
        }
    }

    /// Returns the offset that applied to an entry.
    pub(super) fn offset_at(&self, index: u64) -> WallOffset {
        let later = self.history.partition_point(|(from, _)| *from <= index);
        let last = later.checked_sub(1).and_then(|last| self.history.get(last));
        last.map_or(WallOffset::default(), |(_, offset)| *offset)
    }

    /// Returns how far a timer of the entry at `index` is ahead of the current clock, after all
    /// earlier corrections.
    pub(super) fn timer_error_ms(&self, index: u64) -> u64 {
        let mut later = self
            .corrections
            .iter()
            .filter(|(corrected_index, _)| *corrected_index > index);
        let corrected = later.next().map_or(i64::MAX, |(_, offset)| offset.0);
        let offset = self.offset_at(index).0.min(corrected);
        u64::try_from(offset.saturating_sub(self.offset.0)).unwrap_or(0)
    }

    /// Records that the timers of the entries before `index` were moved to the current clock.
    pub(super) fn record_correction(&mut self, index: u64) {
        let current = self.offset;
        self.corrections.retain(|(_, offset)| offset.0 < current.0);
        // Bound the list by merging the two oldest corrections. This can make a timer late, but
        // never early.
        if let [(_, lowest), (later_index, _), ..] = self.corrections[..]
            && self.corrections.len() >= CORRECTIONS_MAX
        {
            self.corrections.splice(..2, [(later_index, lowest)]);
        }
        self.corrections.push((index, current));
    }

    /// Returns the store time of the entry at `index`, whose log time is `log_ms`.
    pub(super) fn store_time_ms(&self, index: u64, log_ms: u64) -> u64 {
        log_ms.saturating_add_signed(self.offset_at(index).0)
    }

    /// Drops the offsets of the entries before `index`.
    pub(super) fn forget_before(&mut self, index: u64) {
        let old = self.history.partition_point(|(from, _)| *from <= index);
        self.history.drain(..old.saturating_sub(1));
    }
}

#[cfg(test)]
mod tests {
    use diwan_storage_log::LogTime;

    use super::*;

    #[test]
    fn store_times_are_preserved_across_periods_without_a_leader() {
        const HOUR_MS: u64 = 3_600_000;
        let context_at = |index, log_ms: u64| Context {
            index,
            now: LogTime(log_ms * 1_000),
            wall: None,
            epoch: 1,
            version: 2,
        };

        let mut clock = StoreTimes::default();
        assert_eq!(clock.offset.wall_ms(LogTime(5_000_000)), 5_000);
        clock.update(context_at(10, 6_000), Some(6_000 + HOUR_MS));
        // The offset shrinks. Steps below the precision add no history entry.
        clock.update(context_at(20, 7_050), Some(7_000 + HOUR_MS));
        clock.update(context_at(30, 8_300), Some(8_000 + HOUR_MS));
        assert_eq!(clock.history.len(), 2);

        for (index, log_ms, wall_ms) in [
            (9, 5_900, 5_900),
            (10, 6_000, 6_000 + HOUR_MS),
            (25, 7_100, 7_100 + HOUR_MS),
            (31, 8_400, 8_100 + HOUR_MS),
        ] {
            assert_eq!(clock.store_time_ms(index, log_ms), wall_ms, "{index}");
        }

        let due_ms = 9_000 + HOUR_MS;
        assert_eq!(clock.offset.wall_ms(clock.offset.log_time(due_ms)), due_ms);

        clock.forget_before(25);
        assert_eq!(clock.history.len(), 2);
        clock.forget_before(30);
        assert_eq!(clock.store_time_ms(31, 8_400), 8_100 + HOUR_MS);
        assert_eq!(clock.history.len(), 1);
    }
}
