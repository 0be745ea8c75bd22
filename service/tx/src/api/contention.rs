//! Statistics of the lock conflicts that this node has seen as the leader.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::time::Duration;

use diwan_core_cold::ColdSort as _;
use prost::Message;
use tokio::time::Instant;

/// Maximum number of rows. When it is reached, the half with the fewest conflicts is dropped.
const ROWS_MAX: usize = 2_000;
/// Time without a conflict after which a row is dropped.
const IDLE_MAX: Duration = Duration::from_secs(60 * 60);
/// Number of characters of a resource ID or a row that are kept.
const NAME_CHARS_MAX: usize = 256;

/// The conflicts on one row.
#[derive(Clone, PartialEq, Message)]
pub(super) struct RowContention {
    #[prost(string, tag = "1")]
    pub(super) resource: String,
    #[prost(string, tag = "2")]
    pub(super) row: String,
    #[prost(message, required, tag = "3")]
    pub(super) counts: ConflictCounts,
    /// Time since the last conflict.
    #[prost(uint64, tag = "4")]
    pub(super) idle_ms: u64,
}

/// Counts of the requests that found a row locked.
#[derive(Clone, Copy, PartialEq, Message)]
pub struct ConflictCounts {
    /// Number of requests.
    #[prost(uint64, tag = "1")]
    pub conflicts: u64,
    /// Number of those requests that were rejected.
    #[prost(uint64, tag = "2")]
    pub rejections: u64,
    /// Total time that the requests have waited, in microseconds.
    #[prost(uint64, tag = "3")]
    pub waited_us: u64,
}

#[derive(Default)]
pub(super) struct Contention {
    /// The counts and the time of the last conflict, by resource ID and row.
    by_row: BTreeMap<(String, String), (ConflictCounts, Instant)>,
    pub(super) total: ConflictCounts,
}

/// A request that found a row locked.
pub(super) struct Conflict<'a> {
    pub(super) resource: &'a str,
    pub(super) row: &'a str,
    pub(super) waited: Duration,
    pub(super) is_rejected: bool,
}

impl ConflictCounts {
    fn add(&mut self, conflict: &Conflict<'_>) {
        self.conflicts += 1;
        self.rejections += u64::from(conflict.is_rejected);
        self.waited_us += conflict.waited.as_micros() as u64;
    }
}

impl Contention {
    pub(super) fn record(&mut self, conflict: &Conflict<'_>, now: Instant) {
        if self.by_row.len() >= ROWS_MAX {
            for dropped in self.rows(now).into_iter().skip(ROWS_MAX / 2) {
                self.by_row.remove(&(dropped.resource, dropped.row));
            }
        }

        let shorten = |name: &str| name.chars().take(NAME_CHARS_MAX).collect();
        let key = (shorten(conflict.resource), shorten(conflict.row));
        let (counts, last) = self
            .by_row
            .entry(key)
            .or_insert((ConflictCounts::default(), now));
        counts.add(conflict);
        *last = now;
        self.total.add(conflict);
    }

    /// Drops the idle rows and returns the others, those with the most conflicts first.
    pub(super) fn rows(&mut self, now: Instant) -> Vec<RowContention> {
        self.by_row.retain(|_, (_, last)| now - *last < IDLE_MAX);

        let mut rows = Vec::new();
        for ((resource, row), (counts, last)) in &self.by_row {
            rows.push(RowContention {
                resource: resource.clone(),
                row: row.clone(),
                counts: *counts,
                idle_ms: (now - *last).as_millis() as u64,
            });
        }
        rows.cold_sort_by_key(|row| (Reverse(row.counts.conflicts), row.idle_ms));
        rows
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_hot_row_outlasts_many_others_and_expires_when_idle() {
        let mut contention = Contention::default();
        let now = Instant::now();
        let others = (0..3 * ROWS_MAX).map(|key| format!("order:{key}"));
        for row in ["stock:1"; 2].map(String::from).into_iter().chain(others) {
            let conflict = Conflict {
                resource: "db",
                row: &row,
                waited: Duration::ZERO,
                is_rejected: true,
            };
            contention.record(&conflict, now);
        }

        let rows = contention.rows(now);
        assert!(rows.len() <= ROWS_MAX);
        assert_eq!((&*rows[0].row, rows[0].counts.conflicts), ("stock:1", 2));
        assert_eq!(contention.rows(now + IDLE_MAX), []);
    }
}
