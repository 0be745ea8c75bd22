//! Copies the call statistics of Sentinel applications to the metrics store.
//!
//! An application reports each second separately. The leader adds the seconds up, so the counters
//! restart at zero when the leader changes. PromQL's `rate` allows for that.

use std::collections::{BTreeMap, HashMap};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use diwan_core_clock::unix_ms;
use diwan_service_role::LocalMetrics;
use diwan_wire_samples::{Batch, METRIC_NAME, Sample};
use tokio::task::JoinSet;

use super::applications::Application;
use super::java::parse_metric_lines;
use super::{Leadership, Quota};
use crate::command_centre::CommandCentre;

const COLLECTION_INTERVAL: Duration = Duration::from_secs(5);
/// Age at which Sentinel has written the statistics of a second, in milliseconds.
const WRITE_DELAY_MS: u64 = 3_000;
/// Longest period that one request covers after an application was unreachable, in milliseconds.
const PERIOD_MS_MAX: u64 = 60_000;
/// Maximum number of resources of an instance, as in Sentinel.
pub(super) const RESOURCES_MAX: usize = 6_000;
pub(super) const RESOURCE_BYTES_MAX: usize = 512;
const CONCURRENT_REQUESTS_MAX: usize = 32;
pub(super) const COUNTERS: [(&str, &str); 5] = [
    ("sentinel_passed_total", "Calls that the rules allowed"),
    ("sentinel_blocked_total", "Calls that a rule rejected"),
    ("sentinel_completed_total", "Calls that have returned"),
    (
        "sentinel_errors_total",
        "Calls that ended with an exception",
    ),
    (
        "sentinel_response_seconds_total",
        "Total duration of the calls that have returned",
    ),
];

/// The totals of one instance.
struct InstanceTotals {
    /// The end of the period that has been added, in milliseconds since the Unix epoch.
    until_ms: u64,
    /// The values of [`COUNTERS`] by resource, with the duration in milliseconds.
    resources: BTreeMap<String, [u64; COUNTERS.len()]>,
}

impl InstanceTotals {
    /// Adds the lines of a `metric` response up to `until_ms`, and returns the new samples.
    fn add_metric_lines(&mut self, application: &Application, text: &str, until_ms: u64) -> Batch {
        let since_ms = std::mem::replace(&mut self.until_ms, until_ms);
        let mut new_resources = std::collections::BTreeSet::new();

        for (time_ms, resource, numbers) in parse_metric_lines(text) {
            let has_capacity =
                self.resources.len() < RESOURCES_MAX && resource.len() <= RESOURCE_BYTES_MAX;
            if !(since_ms..until_ms).contains(&time_ms) {
                continue;
            } else if has_capacity && !self.resources.contains_key(resource) {
                self.resources
                    .insert(resource.to_owned(), Default::default());
                new_resources.insert(resource);
            }

            let [passed, blocked, completed, errors, average_ms, ..] = numbers[..] else {
                continue;
            };
            // Sentinel reports an average duration, so it is multiplied by the number of completed
            // calls.
            let increment = [
                passed,
                blocked,
                completed,
                errors,
                average_ms.saturating_mul(completed),
            ];
            // A resource that was not stored for lack of capacity has no totals, so this loop is
            // empty.
            for (total, increment) in self
                .resources
                .get_mut(resource)
                .into_iter()
                .flatten()
                .zip(increment)
            {
                *total = total.saturating_add(increment);
            }
        }

        self.build_samples(application, since_ms, &new_resources)
    }

    /// Returns a sample of every counter at `until_ms`. The counters of `new_resources` also get a
    /// zero at `since_ms`.
    fn build_samples(
        &self,
        application: &Application,
        since_ms: u64,
        new_resources: &std::collections::BTreeSet<&str>,
    ) -> Batch {
        let mut batch = Batch::default();
        let instance = application.address().to_string();
        for (index, (name, help)) in COUNTERS.into_iter().enumerate() {
            batch.describe(name, "counter", help, "");
            for (resource, totals) in &self.resources {
                batch.start(&mut [
                    (METRIC_NAME, name),
                    ("app", &application.app),
                    ("instance", &instance),
                    ("resource", resource),
                ]);
                // Without a zero, `increase` would miss the first calls of a resource.
                if new_resources.contains(&**resource) {
                    batch.push(Sample {
                        time_ms: since_ms as i64,
                        value: 0.0,
                    });
                }

                // Durations are summed in milliseconds and exported in seconds.
                let divisor = if name.contains("seconds") { 1e3 } else { 1.0 };
                batch.push(Sample {
                    time_ms: self.until_ms as i64,
                    value: totals[index] as f64 / divisor,
                });
            }
        }
        batch
    }

    async fn fetch_and_store(
        mut self,
        application: Application,
        metrics: Arc<LocalMetrics>,
    ) -> (SocketAddr, Self) {
        let until_ms = (unix_ms() - WRITE_DELAY_MS) / 1_000 * 1_000;
        self.until_ms = self
            .until_ms
            .clamp(until_ms - PERIOD_MS_MAX, until_ms - 1_000);

        let command = format!(
            "metric?startTime={}&endTime={}",
            self.until_ms,
            until_ms - 1_000
        );

        if let Ok(Some(store)) = metrics.get()
            && let Some(text) = CommandCentre::new(application.address())
                .query(&command)
                .await
        {
            // The store counts what it rejects, and the next samples include these calls.
            let _ = store
                .append(
                    "sentinel",
                    self.add_metric_lines(&application, &text, until_ms),
                )
                .await;
        }
        (application.address(), self)
    }
}

impl Quota {
    /// Stores the statistics of the registered applications while this node is the leader.
    pub(crate) async fn store_statistics(self, metrics: Arc<LocalMetrics>) {
        let _ = self.inner.programs.metrics.set(metrics.clone());
        let mut totals_by_instance = HashMap::<SocketAddr, InstanceTotals>::new();
        loop {
            tokio::time::sleep(COLLECTION_INTERVAL).await;

            let is_leader = matches!(*self.inner.leadership.borrow(), Leadership::Here(_));
            let applications = if is_leader {
                self.inner.applications.list_live()
            } else {
                Vec::new()
            };

            let mut previous = std::mem::take(&mut totals_by_instance);
            let mut requests = JoinSet::new();
            for (application, _) in applications {
                if requests.len() == CONCURRENT_REQUESTS_MAX {
                    totals_by_instance.extend(requests.join_next().await.and_then(Result::ok));
                }
                // The period before the first request can belong to the previous leader.
                let initial_totals = || InstanceTotals {
                    until_ms: (unix_ms() - WRITE_DELAY_MS) / 1_000 * 1_000 - 1_000,
                    resources: BTreeMap::new(),
                };
                let totals = previous
                    .remove(&application.address())
                    .unwrap_or_else(initial_totals);
                requests.spawn(totals.fetch_and_store(application, metrics.clone()));
            }

            totals_by_instance.extend(requests.join_all().await);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_reported_second_is_counted_only_once() {
        let application = Application {
            app: "shop".to_owned(),
            ip: [127, 0, 0, 1].into(),
            port: 8719,
            version: String::new(),
        };

        let text = "1000|pay|7|0|7|1|12|0|1|0\n2000|pay|5|2|5|0|10|1|3|0\n2000|__cpu_usage__|1|0|0|0|0|0|0|0\n3000|pay|1|0|1|0|6|0|0|0\n";
        let mut totals = InstanceTotals {
            until_ms: 1_000,
            resources: BTreeMap::new(),
        };
        let mut values = |until_ms| {
            let batch = totals.add_metric_lines(&application, text, until_ms);
            Vec::from_iter(
                batch
                    .series()
                    .flat_map(|item| item.samples)
                    .map(|item| item.value),
            )
        };

        assert_eq!(
            values(3_000),
            [0.0, 12.0, 0.0, 2.0, 0.0, 12.0, 0.0, 1.0, 0.0, 0.134]
        );
        assert_eq!(values(8_000), [13.0, 2.0, 13.0, 1.0, 0.14]);
    }
}
