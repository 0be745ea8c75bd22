//! A compact histogram of call durations.

use crate::log_buckets::{self, PER_DOUBLING};

/// Number of buckets. They range from one microsecond to more than a minute.
const BUCKET_COUNT: usize = 27 * PER_DOUBLING;

/// A histogram of call durations with a resolution of 25%. Recording a call costs one addition.
#[derive(Clone, Debug)]
pub struct Times([u32; BUCKET_COUNT]);

impl Default for Times {
    fn default() -> Self {
        Self([0; BUCKET_COUNT])
    }
}

impl Times {
    /// Records a call that took `ns` nanoseconds.
    #[inline]
    pub fn add(&mut self, ns: u64) {
        let bucket = log_buckets::bucket_index(ns / 1_000).min(BUCKET_COUNT - 1);
        self.0[bucket] = self.0[bucket].wrapping_add(1);
    }

    /// Returns the index and call count of each non-empty bucket, for merging histograms.
    pub fn steps(&self) -> impl Iterator<Item = (usize, u32)> + '_ {
        let steps = self.0.iter().copied().enumerate();
        steps.filter(|(_, calls)| *calls > 0)
    }

    /// Returns the upper bound of a bucket, in microseconds.
    pub fn step_us(bucket: usize) -> u64 {
        log_buckets::bucket_range(bucket.min(BUCKET_COUNT - 1)).end
    }

    /// Adds bucket counts that [`steps`](Self::steps) returned.
    pub fn add_steps(&mut self, steps: impl IntoIterator<Item = (usize, u32)>) {
        for (bucket, calls) in steps {
            let count = &mut self.0[bucket.min(BUCKET_COUNT - 1)];
            *count = count.saturating_add(calls);
        }
    }

    /// Returns the calls recorded since `earlier`, which is an older copy of this histogram.
    #[must_use]
    pub fn since(&self, earlier: &Self) -> Self {
        let mut since = Self::default();
        for (bucket, count) in since.0.iter_mut().enumerate() {
            *count = self.0[bucket].wrapping_sub(earlier.0[bucket]);
        }
        since
    }

    /// Returns the quantile `quantile` (0 to 1) in microseconds, or `None` if the histogram is
    /// empty.
    pub fn within_us(&self, quantile: f64) -> Option<u64> {
        log_buckets::quantile_bucket(&self.0, quantile, 1.0).map(Self::step_us)
    }
}

#[cfg(test)]
mod tests {
    use super::Times;

    #[test]
    fn quantiles_are_accurate_to_25_percent() {
        let mut times = Times::default();
        assert_eq!(times.within_us(0.99), None);

        for ms in 1..=100 {
            times.add(ms * 1_000_000);
        }
        let median = times.within_us(0.5).unwrap();
        assert!((50_000..=62_500).contains(&median), "{median}");
        let p99 = times.within_us(0.99).unwrap();
        assert!((99_000..=123_750).contains(&p99), "{p99}");

        let before = times.clone();
        times.add(5_000);
        assert_eq!(times.since(&before).within_us(1.0), Some(6));
        times.add(u64::MAX);
    }
}
