//! Distribution of send latencies, in the buckets that RocketMQ reports.
//!
//! Source: apache/rocketmq:store/src/main/java/org/apache/rocketmq/store/StoreStatsService.java

/// Label and exclusive upper bound in milliseconds of each bucket.
const BUCKETS: [(&str, u64); 13] = [
    ("<=0ms", 1),
    ("0~10ms", 10),
    ("10~50ms", 50),
    ("50~100ms", 100),
    ("100~200ms", 200),
    ("200~500ms", 500),
    ("500ms~1s", 1_000),
    ("1~2s", 2_000),
    ("2~3s", 3_000),
    ("3~4s", 4_000),
    ("4~5s", 5_000),
    ("5~10s", 10_000),
    ("10s~", u64::MAX),
];

/// Number of sends in each latency bucket.
#[derive(Clone, Copy, Debug, Default)]
pub(in crate::api) struct LatencyHistogram([u64; BUCKETS.len()]);

impl LatencyHistogram {
    pub(super) fn record(&mut self, ms: u64) {
        let bucket = BUCKETS.iter().position(|(_, bound)| ms < *bound);
        self.0[bucket.unwrap_or(BUCKETS.len() - 1)] += 1;
    }

    /// Returns the label and count of each bucket.
    pub(in crate::api) fn buckets(&self) -> impl Iterator<Item = (&'static str, u64)> {
        BUCKETS.iter().map(|(label, _)| *label).zip(self.0)
    }

    /// Estimates a quantile in milliseconds, by interpolation within its bucket.
    pub(in crate::api) fn quantile_ms(&self, quantile: f64) -> f64 {
        let mut rank = quantile * self.0.iter().sum::<u64>() as f64;
        let mut lower = 0.0;
        for ((_, upper), count) in BUCKETS.iter().zip(self.0).take(BUCKETS.len() - 1) {
            let upper = *upper as f64;
            let count = count as f64;
            if rank <= count {
                return lower + (upper - lower) * rank / count.max(1.0);
            }
            (lower, rank) = (upper, rank - count);
        }
        lower
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quantiles_are_interpolated() {
        let mut latencies = LatencyHistogram::default();
        assert_eq!(latencies.quantile_ms(0.99), 0.0);
        for ms in [0, 20, 30, 60_000] {
            latencies.record(ms);
        }
        assert_eq!(latencies.quantile_ms(0.5), 30.0);
        assert_eq!(latencies.quantile_ms(0.99), 10_000.0);
    }
}
