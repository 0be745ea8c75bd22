//! Sharded counters and histograms.

use std::cell::Cell;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering::Relaxed};

use parking_lot::Mutex;

use crate::Exemplar;

/// Number of shards across which threads spread their updates.
const SHARD_COUNT: usize = 8;
/// Maximum number of buckets in a histogram, including the `+Inf` bucket.
const BUCKETS_MAX: usize = 22;

/// Returns the shard that this thread updates.
fn thread_shard() -> usize {
    static NEXT: AtomicUsize = AtomicUsize::new(0);
    thread_local! {
        static PART: Cell<usize> = const { Cell::new(usize::MAX) };
    }
    PART.with(|shard| {
        if shard.get() == usize::MAX {
            shard.set(NEXT.fetch_add(1, Relaxed) % SHARD_COUNT);
        }
        shard.get()
    })
}

/// A sharded counter. Each shard spans two cache lines, because CPUs prefetch them in pairs.
#[derive(Debug, Default)]
pub(crate) struct ShardedCounter([CounterShard; SHARD_COUNT]);

#[derive(Debug, Default)]
#[repr(align(128))]
struct CounterShard(AtomicU64);

impl ShardedCounter {
    #[inline]
    pub(crate) fn add(&self, amount: u64) {
        self.0[thread_shard()].0.fetch_add(amount, Relaxed);
    }

    pub(crate) fn get(&self) -> u64 {
        let shards = self.0.iter().map(|shard| shard.0.load(Relaxed));
        shards.fold(0, u64::wrapping_add)
    }
}

/// A sharded histogram of integer values.
#[derive(Debug)]
pub(crate) struct Distribution {
    bounds: Box<[u64]>,
    shards: [HistogramShard; SHARD_COUNT],
    /// The newest exemplar of each bucket.
    exemplars: Mutex<Vec<Option<Exemplar>>>,
}

#[derive(Debug, Default)]
#[repr(align(128))]
struct HistogramShard {
    counts: [AtomicU64; BUCKETS_MAX],
    sum: AtomicU64,
}

/// A snapshot of a histogram.
#[derive(Debug, Default)]
pub(crate) struct DistributionSnapshot {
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
            shards: Default::default(),
            exemplars: Mutex::default(),
        }
    }

    fn bucket_index(&self, value: u64) -> usize {
        self.bounds.partition_point(|bound| *bound < value)
    }

    /// Records `count` observations of `value`.
    #[inline]
    pub(crate) fn observe(&self, value: u64, count: u64) {
        let shard = &self.shards[thread_shard()];
        shard.counts[self.bucket_index(value)].fetch_add(count, Relaxed);
        shard.sum.fetch_add(value.saturating_mul(count), Relaxed);
    }

    pub(crate) fn set_exemplar(&self, value: u64, exemplar: Exemplar) {
        let mut exemplars = self.exemplars.lock();
        exemplars.resize(self.bounds.len() + 1, None);
        exemplars[self.bucket_index(value)] = Some(exemplar);
    }

    /// Returns a snapshot in which the bounds and the sum are divided by `scale`.
    pub(crate) fn snapshot(&self, scale: f64) -> DistributionSnapshot {
        let exemplars = self.exemplars.lock();

        let mut snapshot = DistributionSnapshot::default();
        for bucket in 0..=self.bounds.len() {
            let counts = self.shards.iter();
            snapshot.count += counts
                .map(|shard| shard.counts[bucket].load(Relaxed))
                .sum::<u64>();
            let exemplar = exemplars.get(bucket).cloned().flatten();
            let bound = self.bounds.get(bucket).map(|bound| *bound as f64 / scale);
            snapshot.buckets.push((bound, snapshot.count, exemplar));
        }

        let sums = self.shards.iter().map(|shard| shard.sum.load(Relaxed));
        snapshot.sum = sums.fold(0, u64::wrapping_add) as f64 / scale;
        snapshot
    }
}
