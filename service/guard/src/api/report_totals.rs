//! Converts the reports of Rust processes to the metrics that Java applications also have.
//!
//! A report covers one second and omits idle resources. The receiving node adds the seconds up.

use std::collections::HashMap;

use diwan_wire_samples::{Batch, METRIC_NAME, Sample};
use serde_json::Value as Json;

use super::statistics::{COUNTERS, RESOURCE_BYTES_MAX, RESOURCES_MAX};

const REPORT_INTERVAL_MS: i64 = 1_000;
/// The key of each counter in a report, and its index in [`COUNTERS`].
const REPORT_KEYS: [(&str, usize); 3] = [("pass", 0), ("refused", 1), ("errors", 3)];
const P99_METRIC: (&str, &str) = (
    "sentinel_response_p99_seconds",
    "99th percentile of the duration of the calls in one second",
);

/// The totals of one process by resource, each with the time of its last sample.
#[derive(Default)]
pub(super) struct ReportTotals(HashMap<String, (i64, [u64; REPORT_KEYS.len()])>);

impl ReportTotals {
    /// Adds a report, and returns the new samples.
    pub(super) fn add_report(
        &mut self,
        app: &str,
        instance: &str,
        resources: &[Json],
        now_ms: i64,
    ) -> Batch {
        let mut batch = Batch::default();
        for (name, help) in REPORT_KEYS.map(|(_, index)| COUNTERS[index]) {
            batch.describe(name, "counter", help, "");
        }
        batch.describe(P99_METRIC.0, "gauge", P99_METRIC.1, "");

        for report in resources {
            let resource = report["resource"].as_str().unwrap_or_default();
            let has_capacity = self.0.len() < RESOURCES_MAX || self.0.contains_key(resource);
            if resource.is_empty() || resource.len() > RESOURCE_BYTES_MAX || !has_capacity {
                continue;
            }

            let (sampled_ms, totals) = self.0.entry(resource.to_owned()).or_default();
            // A gap of more than two intervals means that at least one report is missing.
            let was_idle = now_ms - *sampled_ms > 2 * REPORT_INTERVAL_MS;
            *sampled_ms = now_ms;

            let labels = |name| {
                [
                    (METRIC_NAME, name),
                    ("app", app),
                    ("instance", instance),
                    ("resource", resource),
                ]
            };

            // A report has the counts of one interval, whereas a counter's sample is the running
            // total.
            for ((key, index), total) in REPORT_KEYS.into_iter().zip(totals) {
                batch.start(&mut labels(COUNTERS[index].0));
                // Without the previous total, `rate` would miss the first calls after a pause.
                if was_idle {
                    batch.push(Sample {
                        time_ms: now_ms - REPORT_INTERVAL_MS,
                        value: *total as f64,
                    });
                }

                *total = total.saturating_add(report[key].as_u64().unwrap_or(0));
                batch.push(Sample {
                    time_ms: now_ms,
                    value: *total as f64,
                });
            }

            if let Some(p99_us) = report["p99_us"].as_u64() {
                batch.start(&mut labels(P99_METRIC.0));
                batch.push(Sample {
                    time_ms: now_ms,
                    value: p99_us as f64 / 1e6,
                });
            }
        }

        batch
    }
}
