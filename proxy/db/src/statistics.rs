//! Statistics of the statements by their shape, and the slow log. Neither contains any value of a
//! statement, and both have a fixed maximum size.

use std::cmp::Reverse;
use std::collections::{HashMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use diwan_core_clock::unix_ms;
use diwan_core_cold::ColdSort as _;
use diwan_wire_admin::db::{SlowStatement, StatementShape, Statements};
use foldhash::fast::RandomState;
use parking_lot::{Mutex, RwLock};

const SHAPES_MAX: usize = 1000;
/// Number of shapes that are removed when the table is full. They are the least frequent among the
/// half that has needed the least time.
const EVICTED_SHAPES: usize = 100;
const SLOW_STATEMENTS_MAX: usize = 100;
const SHORT_SHAPE_CHARS_MAX: usize = 300;

/// Cuts a shape to the length that reports and labels have.
pub(crate) fn shorten_shape(shape: &mut String) {
    if let Some((end, _)) = shape.char_indices().nth(SHORT_SHAPE_CHARS_MAX) {
        shape.replace_range(end.., " ..");
    }
}

/// The work that one statement has caused.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct StatementWork {
    /// Number of statements sent to shards.
    pub(crate) shards: u64,
    pub(crate) copied_rows: u64,
}

/// The totals of the statements with one shape in one logical database.
#[derive(Default)]
pub(crate) struct ShapeTotals {
    database: String,
    shape: String,
    calls: AtomicU64,
    errors: AtomicU64,
    total_us: AtomicU64,
    max_us: AtomicU64,
    shards: AtomicU64,
    copied_rows: AtomicU64,
}

impl ShapeTotals {
    pub(crate) fn record(&self, duration: Duration, work: StatementWork, has_failed: bool) {
        let duration_us = duration.as_micros() as u64;
        self.calls.fetch_add(1, Relaxed);
        self.total_us.fetch_add(duration_us, Relaxed);
        self.shards.fetch_add(work.shards, Relaxed);

        // Most statements change none of these, and an atomic write costs more than a branch.
        if duration_us > self.max_us.load(Relaxed) {
            self.max_us.fetch_max(duration_us, Relaxed);
        }
        if work.copied_rows > 0 {
            self.copied_rows.fetch_add(work.copied_rows, Relaxed);
        }
        if has_failed {
            self.errors.fetch_add(1, Relaxed);
        }
    }

    fn snapshot(&self) -> StatementShape {
        StatementShape {
            database: self.database.clone(),
            shape: self.shape.clone(),
            calls: self.calls.load(Relaxed),
            errors: self.errors.load(Relaxed),
            total_us: self.total_us.load(Relaxed),
            max_us: self.max_us.load(Relaxed),
            shards: self.shards.load(Relaxed),
            copied_rows: self.copied_rows.load(Relaxed),
        }
    }
}

#[derive(Default)]
pub(crate) struct Statistics {
    /// The key is the shape, a zero byte and the name of the database.
    shapes: RwLock<HashMap<Vec<u8>, Arc<ShapeTotals>, RandomState>>,
    /// The latest slow statements, with the newest first.
    slow: Mutex<VecDeque<SlowStatement>>,
    slow_count: AtomicU64,
    evicted_count: AtomicU64,
}

impl Statistics {
    /// Returns the totals of a shape, and adds them to the table if necessary.
    pub(crate) fn totals_of(&self, database: &str, mut shape: Vec<u8>) -> Arc<ShapeTotals> {
        let shape_bytes = shape.len();
        shape.push(0);
        shape.extend_from_slice(database.as_bytes());
        if let Some(totals) = self.shapes.read().get(&shape) {
            return totals.clone();
        }

        let totals = Arc::new(ShapeTotals {
            database: database.to_owned(),
            shape: String::from_utf8_lossy(&shape[..shape_bytes]).into_owned(),
            ..ShapeTotals::default()
        });
        let mut shapes = self.shapes.write();
        if shapes.len() >= SHAPES_MAX {
            let mut ranked: Vec<_> = shapes
                .drain()
                .map(|entry| {
                    (
                        entry.1.total_us.load(Relaxed),
                        entry.1.calls.load(Relaxed),
                        entry,
                    )
                })
                .collect();
            ranked.cold_sort_by_key(|(total_us, ..)| Reverse(*total_us));
            ranked[SHAPES_MAX / 2..].cold_sort_by_key(|(_, calls, _)| Reverse(*calls));
            ranked.truncate(SHAPES_MAX - EVICTED_SHAPES);
            shapes.extend(ranked.into_iter().map(|(.., entry)| entry));
            self.evicted_count.fetch_add(EVICTED_SHAPES as u64, Relaxed);
        }
        shapes.entry(shape).or_insert(totals).clone()
    }

    /// Adds a statement to the slow log.
    pub(crate) fn record_slow(
        &self,
        totals: &ShapeTotals,
        user: &str,
        duration: Duration,
        work: StatementWork,
    ) {
        tracing::warn!(
            database = totals.database,
            user,
            duration_ms = duration.as_millis() as u64,
            shards = work.shards,
            copied_rows = work.copied_rows,
            shape = totals.shape,
            "slow statement"
        );

        self.slow_count.fetch_add(1, Relaxed);
        let mut slow = self.slow.lock();
        slow.truncate(SLOW_STATEMENTS_MAX - 1);
        slow.push_front(SlowStatement {
            finished_ms: unix_ms(),
            database: totals.database.clone(),
            user: user.to_owned(),
            shape: totals.shape.clone(),
            duration_us: duration.as_micros() as u64,
            shards: work.shards,
            copied_rows: work.copied_rows,
        });
    }

    /// Returns up to `limit` shapes, with the highest total time first, and as many slow statements.
    pub(crate) fn snapshot(&self, limit: usize) -> Statements {
        let mut ranked: Vec<_> = self
            .shapes
            .read()
            .values()
            .map(|totals| (totals.total_us.load(Relaxed), totals.clone()))
            .collect();
        ranked.cold_sort_by_key(|(total_us, _)| Reverse(*total_us));

        Statements {
            shapes: ranked
                .iter()
                .take(limit)
                .map(|(_, totals)| totals.snapshot())
                .collect(),
            slow: self.slow.lock().iter().take(limit).cloned().collect(),
            slow_total: self.slow_count.load(Relaxed),
            evicted_shapes: self.evicted_count.load(Relaxed),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_flood_of_shapes_evicts_neither_costly_nor_frequent_ones() {
        let statistics = Statistics::default();
        let run = |shape: &str, duration_us: u64| {
            let totals = statistics.totals_of("bank", shape.into());
            let duration = Duration::from_micros(duration_us);
            totals.record(duration, StatementWork::default(), false);
        };

        run("nightly", 9_000_000);
        for index in 0..5 * SHAPES_MAX {
            run(&format!("SELECT c{index}"), 50_000);
            run("frequent", 1);
        }

        let Statements { shapes, .. } = statistics.snapshot(usize::MAX);
        assert!(shapes.len() <= SHAPES_MAX);
        assert_eq!(shapes[0].shape, "nightly");
        let frequent = shapes.iter().find(|totals| totals.shape == "frequent");
        assert_eq!(frequent.unwrap().calls, 5 * SHAPES_MAX as u64);
    }
}
