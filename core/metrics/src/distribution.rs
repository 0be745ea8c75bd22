//! Sharded counters and histograms.

use std::cell::Cell;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering::Relaxed};
use std::sync::{Mutex, PoisonError};

use crate::Exemplar;

/// Number of shards across which threads spread their updates.
const PARTS: usize = 8;
/// Maximum number of buckets in a histogram, including the `+Inf` bucket.
const BUCKETS_MAX: usize = 22;

/// Returns the shard that this thread updates.
fn own_part() -> usize {
    static NEXT: AtomicUsize = AtomicUsize::new(0);
    thread_local! {
        static PART: Cell<usize> = const { Cell::new(usize::MAX) };
    }
    PART.with(|part| {
        if part.get() == usize::MAX {
            part.set(NEXT.fetch_add(1, Relaxed) % PARTS);
        }
        part.get()
    })
}

/// A sharded counter. Each shard spans two cache lines, because CPUs prefetch them in pairs.
#[derive(Debug, Default)]
pub(crate) struct Sum([Part; PARTS]);

#[derive(Debug, Default)]
#[repr(align(128))]
struct Part(AtomicU64);

impl Sum {
    #[inline]
    pub(crate) fn add(&self, more: u64) {
        self.0[own_part()].0.fetch_add(more, Relaxed);
    }

    pub(crate) fn get(&self) -> u64 {
        let parts = self.0.iter().map(|part| part.0.load(Relaxed));
        parts.fold(0, u64::wrapping_add)
    }
}

/// A sharded histogram of integer values.
#[derive(Debug)]
pub(crate) struct Distribution {
    bounds: Box<[u64]>,
    parts: [Buckets; PARTS],
    /// The newest exemplar of each bucket.
    exemplars: Mutex<Vec<Option<Exemplar>>>,
}

#[derive(Debug, Default)]
#[repr(align(128))]
struct Buckets {
    counts: [AtomicU64; BUCKETS_MAX],
    sum: AtomicU64,
}

/// A snapshot of a histogram.
#[derive(Debug, Default)]
pub(crate) struct Spread {
    /// Upper bound, cumulative count and exemplar of each bucket.
    pub(crate) buckets: Vec<(Option<f64>, u64, Option<Exemplar>)>,
    pub(crate) count: u64,
    pub(crate) sum: f64,
}

impl Distribution {
    /// Creates a histogram. The bounds are sorted, and any beyond the maximum are dropped.
    pub(crate) fn new(bounds: &[u64]) -> Self {
        let mut bounds = bounds.to_vec();
        bounds.sort_unstable();
        bounds.dedup();
        bounds.truncate(BUCKETS_MAX - 1);
        Self {
            bounds: bounds.into(),
            parts: Default::default(),
            exemplars: Mutex::default(),
        }
    }

    fn bucket(&self, value: u64) -> usize {
        self.bounds.partition_point(|bound| *bound < value)
    }

    /// Records `count` observations of `value`.
    #[inline]
    pub(crate) fn observe(&self, value: u64, count: u64) {
        let part = &self.parts[own_part()];
        part.counts[self.bucket(value)].fetch_add(count, Relaxed);
        part.sum.fetch_add(value.saturating_mul(count), Relaxed);
    }

    pub(crate) fn exemplar(&self, value: u64, exemplar: Exemplar) {
        let mut exemplars = self
            .exemplars
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        exemplars.resize(self.bounds.len() + 1, None);
        exemplars[self.bucket(value)] = Some(exemplar);
    }

    /// Returns a snapshot in which the bounds and the sum are divided by `scale`.
    pub(crate) fn spread(&self, scale: f64) -> Spread {
        let exemplars = self
            .exemplars
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        let mut spread = Spread::default();
        for bucket in 0..=self.bounds.len() {
            let counts = self.parts.iter();
            spread.count += counts
                .map(|part| part.counts[bucket].load(Relaxed))
                .sum::<u64>();
            let exemplar = exemplars.get(bucket).cloned().flatten();
            let bound = self.bounds.get(bucket).map(|bound| *bound as f64 / scale);
            spread.buckets.push((bound, spread.count, exemplar));
        }
        let sums = self.parts.iter().map(|part| part.sum.load(Relaxed));
        spread.sum = sums.fold(0, u64::wrapping_add) as f64 / scale;
        spread
    }
}
