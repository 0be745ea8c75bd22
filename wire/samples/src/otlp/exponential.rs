//! Converts an exponential histogram to classic buckets.
//!
//! A sender adapts the range and the scale of its buckets to its values. Classic buckets can be
//! summed over senders and over time only if their bounds stay the same, so the bounds here depend
//! only on the unit: they are the powers of the square root of two within a fixed range.
//!
//! Source: open-telemetry/opentelemetry-specification:specification/metrics/data-model.md

use std::ops::RangeInclusive;

use diwan_wire_otlp::metrics::{ExponentialBuckets, ExponentialDataPoint};

/// Number of buckets from one power of two to the next.
const BUCKETS_PER_DOUBLING: i32 = 2;

/// Returns the powers of two between which the values of a unit have their own buckets.
fn exponent_range(unit: &str) -> RangeInclusive<i32> {
    match unit {
        // Durations from 60 microseconds to 17 minutes.
        "s" | "seconds" => -14..=10,
        "ms" | "milliseconds" => -4..=20,
        "By" | "bytes" => 0..=36,
        _ => -10..=40,
    }
}

/// Returns the bound with the given number, rounded to four digits unless it is a whole power.
fn bucket_bound(number: i32) -> f64 {
    let bound = (f64::from(number) / f64::from(BUCKETS_PER_DOUBLING)).exp2();
    if number % BUCKETS_PER_DOUBLING == 0 {
        return bound;
    }
    format!("{bound:.3e}").parse().unwrap_or(bound)
}

fn total_count(buckets: Option<&ExponentialBuckets>) -> f64 {
    let counts = buckets
        .into_iter()
        .flat_map(|buckets| &buckets.bucket_counts);
    counts.fold(0.0, |total, count| total + *count as f64)
}

/// Returns each finite bound with the number of values up to it.
pub(super) fn cumulative_buckets(point: &ExponentialDataPoint, unit: &str) -> Vec<(f64, f64)> {
    let mut total = point.zero_count as f64 + total_count(point.negative.as_ref());
    let mut buckets = vec![(0.0, total)];

    // The sender's bucket with index `i` ends at two to the power of `(i + 1) / 2^scale`.
    let width = (-f64::from(point.scale)).exp2() * f64::from(BUCKETS_PER_DOUBLING);
    let sent_buckets = point.positive.iter().flat_map(|positive| {
        let indexes = i64::from(positive.offset)..;
        indexes.zip(&positive.bucket_counts)
    });
    let mut sent_buckets = sent_buckets.peekable();

    let (first, last) = exponent_range(unit).into_inner();
    for number in first * BUCKETS_PER_DOUBLING..=last * BUCKETS_PER_DOUBLING {
        let is_within = |(index, _): &(i64, _)| (index + 1) as f64 * width <= f64::from(number);
        while let Some((_, count)) = sent_buckets.next_if(is_within) {
            total += *count as f64;
        }
        buckets.push((bucket_bound(number), total));
    }
    buckets
}
