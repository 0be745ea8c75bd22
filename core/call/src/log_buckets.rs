//! Logarithmic buckets for estimating quantiles: four buckets for each power of two.
//!
//! These buckets are never exported. Prometheus histograms have explicit bounds and are in
//! `diwan_metrics`.

use std::ops::Range;

/// The number of buckets for each power of two.
pub const PER_DOUBLING: usize = 4;

/// Returns the bucket of `value`. Zero counts as one.
#[inline]
pub fn bucket_index(value: u64) -> usize {
    let value = value.max(1);
    // The two bits below the highest one select the quarter.
    let quarter = (value << value.leading_zeros() >> 61) & 3;
    value.ilog2() as usize * PER_DOUBLING + quarter as usize
}

/// Returns the values in a bucket. `index` must be below 240.
pub fn bucket_range(index: usize) -> Range<u64> {
    let doublings = index / PER_DOUBLING;
    let quarter = index % PER_DOUBLING;
    let bound = |quarter| (((PER_DOUBLING + quarter) as u64) << doublings).div_ceil(4);
    bound(quarter)..bound(quarter + 1)
}

/// Returns the bucket that contains the quantile `part / whole`, or `None` if all counts are zero.
pub fn quantile_bucket<C: Copy + Into<u64>>(counts: &[C], part: f64, whole: f64) -> Option<usize> {
    let total: u64 = counts.iter().map(|&count| count.into()).sum();
    let rank = (total as f64 * part / whole).ceil().max(1.0) as u64;
    let mut seen = 0;
    counts.iter().position(|&count| {
        seen += count.into();
        seen >= rank
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_value_is_in_the_range_of_its_bucket() {
        for value in (1..5_000).chain([(1 << 42) - 1, 1 << 42]) {
            assert!(
                bucket_range(bucket_index(value)).contains(&value),
                "{value}"
            );
        }
        assert_eq!(
            (bucket_index(0), bucket_index(3), bucket_index(u64::MAX)),
            (0, 6, 255)
        );
    }
}
