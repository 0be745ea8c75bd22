//! Calls, errors and durations by operation, computed from stored spans.

use std::collections::BTreeMap;

use diwan_core_call::log_buckets;
use diwan_wire_admin::observe::OperationStatistics;
use serde::{Deserialize, Serialize};

/// The highest bucket that [`log_buckets::bucket_range`] supports.
const BUCKET_MAX: usize = 239;

#[derive(Debug, Default, Serialize, Deserialize)]
struct OperationCounts {
    errors: u64,
    /// The number of spans by the bucket of their duration in microseconds.
    buckets: BTreeMap<usize, u64>,
}

/// The counts of one service by operation, from one or more nodes.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct ServiceStatistics(BTreeMap<String, OperationCounts>);

impl ServiceStatistics {
    pub(super) fn count_span(&mut self, operation: &str, duration_ns: u64, is_error: bool) {
        let counts = self.0.entry(operation.to_owned()).or_default();
        counts.errors += u64::from(is_error);
        *counts
            .buckets
            .entry(log_buckets::bucket_index(duration_ns / 1_000))
            .or_default() += 1;
    }

    /// Adds the counts of another node.
    pub fn merge(&mut self, other: Self) {
        for (operation, added) in other.0 {
            let counts = self.0.entry(operation).or_default();
            counts.errors += added.errors;
            for (bucket, spans) in added.buckets {
                *counts.buckets.entry(bucket).or_default() += spans;
            }
        }
    }

    /// Returns the statistics of each operation, ordered by name.
    pub fn into_operations(self) -> impl Iterator<Item = OperationStatistics> {
        self.0
            .into_iter()
            .map(|(name, OperationCounts { errors, buckets })| {
                let (indexes, spans): (Vec<usize>, Vec<u64>) = buckets.into_iter().unzip();
                let percentile_us = |percent| {
                    let position = log_buckets::quantile_bucket(&spans, percent, 100.0);
                    position.map_or(0, |bucket| {
                        log_buckets::bucket_range(indexes[bucket].min(BUCKET_MAX)).end
                    })
                };
                OperationStatistics {
                    name,
                    calls: spans.iter().sum(),
                    errors,
                    p50_us: percentile_us(50.0),
                    p99_us: percentile_us(99.0),
                }
            })
    }
}
