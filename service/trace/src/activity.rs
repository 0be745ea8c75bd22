//! Call statistics per service for the last minute: number of calls, errors and latency.
//!
//! Applications that use Diwan's tracing library export only some spans, so they report totals for
//! all their calls separately. For other applications the received spans are counted. The same
//! numbers are exported to Prometheus, with stored traces as exemplars.

use std::collections::{BTreeMap, VecDeque};
use std::time::{Duration, Instant};

use diwan_core_call::{Times, now_ns};
use diwan_core_metrics::{Counter, Meter, Timer};
use diwan_wire_otlp::{Resource, Value, kind, to_hex};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use crate::anomalies;
use crate::store::{CallSpan, TraceId};

/// Length of one counting window. Statistics cover the last `WINDOW_COUNT` windows.
const WINDOW_LENGTH: Duration = Duration::from_secs(5);
const WINDOW_COUNT: u64 = 12;
/// Maximum number of services that are counted separately. Further services are counted as `other`.
const SERVICES_MAX: usize = 1_000;
const OTHER_SERVICES: &str = "other";
/// Value of `telemetry.sdk.name` for Diwan's tracing library, which reports its own call totals.
const OWN_LIBRARY: &str = "diwan";

/// Call statistics of a service for one window.
#[derive(Clone, Debug, Default)]
struct WindowCounts {
    window: u64,
    calls: u64,
    errors: u64,
    times: Times,
}

/// Recent windows and cumulative metrics of one service.
#[derive(Debug)]
struct ServiceWindows {
    windows: VecDeque<WindowCounts>,
    latency: Timer,
    errors: Counter,
}

impl ServiceWindows {
    fn new(name: &str) -> Self {
        let meter = Meter::global();
        let labels = [("service", name)];
        Self {
            windows: VecDeque::new(),
            latency: meter.timer(
                "diwan.service.calls",
                "Calls handled by services that send traces",
                &labels,
            ),
            errors: meter.counter(
                "diwan.service.errors",
                "Failed calls of services that send traces",
                &labels,
            ),
        }
    }

    fn is_recent(&self, now: u64) -> bool {
        let last = self.windows.back();
        last.is_some_and(|last| last.window + WINDOW_COUNT > now)
    }
}

/// Call statistics of a service for the last minute.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct ServiceActivity {
    /// Service name.
    pub service: String,
    /// Number of requests that the service handled, plus root spans that it started.
    pub calls: u64,
    /// Number of failed calls.
    pub errors: u64,
    /// Length of the measured period, in seconds.
    pub seconds: f64,
    /// Latency histogram, as pairs of a [`Times`] bucket and its count.
    pub times: Vec<(usize, u32)>,
}

impl ServiceActivity {
    /// Returns the latency at quantile `quantile` (0 to 1), in microseconds.
    pub fn quantile_us(&self, quantile: f64) -> Option<u64> {
        let mut times = Times::default();
        times.add_steps(self.times.iter().copied());
        times.within_us(quantile)
    }
}

/// Statistics of the spans of one resource in an export request.
#[derive(Default)]
pub(crate) struct SenderStatistics {
    service: String,
    /// Whether the sender is Diwan's library, which reports call totals and kept traces itself.
    is_diwan_library: bool,
    calls: u64,
    errors: u64,
    times: Vec<(usize, u32)>,
    /// Duration in nanoseconds and trace ID of the slowest call.
    slowest: Option<(u64, TraceId)>,
    /// Traces with a failed span that other applications have not yet been told to keep.
    pub(crate) failed: Vec<TraceId>,
}

impl SenderStatistics {
    /// Counts the recent calls among the spans of one resource, and notes the traces that failed.
    pub(crate) fn new(resource: &Resource, spans: &[CallSpan<'_>]) -> Self {
        let is_diwan_library = resource.attributes.iter().any(|attribute| {
            let value = attribute.value();
            attribute.key == "telemetry.sdk.name"
                && matches!(value, Some(Value::String(name)) if name == OWN_LIBRARY)
        });

        let service = resource.service().to_owned();
        let mut statistics = Self {
            service,
            is_diwan_library,
            ..Self::default()
        };

        let now = now_ns();
        let mut times = Times::default();
        let recent = now.saturating_sub(60_000_000_000)..now + anomalies::CLOCK_SKEW_NS_MAX;
        for span in spans {
            if span.duration_ns > anomalies::LONG_SPAN_NS {
                anomalies::LONG_SPANS.add(1);
            } else if span.end >= recent.end {
                anomalies::FUTURE_SPANS.add(1);
            }

            // Diwan's library asks for its failed traces to be kept. For other senders, the node
            // does that.
            if span.is_error && !is_diwan_library {
                statistics.failed.push(*span.trace);
            }
            if is_call(span) && recent.contains(&span.end) && !resource.attributes.is_empty() {
                statistics.slowest = statistics
                    .slowest
                    .max(Some((span.duration_ns, *span.trace)));
                statistics.calls += 1;
                statistics.errors += u64::from(span.is_error);
                times.add(span.duration_ns);
            }
        }

        statistics.failed.sort_unstable();
        statistics.failed.dedup();
        statistics.times = times.steps().collect();
        statistics
    }
}

/// Collector of call statistics per service.
#[derive(Debug)]
pub struct ActivityTracker {
    started_at: Instant,
    services: Mutex<BTreeMap<String, ServiceWindows>>,
}

impl Default for ActivityTracker {
    fn default() -> Self {
        Self {
            started_at: Instant::now(),
            services: Mutex::default(),
        }
    }
}

impl ActivityTracker {
    fn current_window(&self) -> u64 {
        (self.started_at.elapsed().as_millis() / WINDOW_LENGTH.as_millis()) as u64
    }

    /// Adds calls, errors and latencies to the current window of `service`.
    pub fn add(
        &self,
        service: &str,
        (calls, errors): (u64, u64),
        times: impl IntoIterator<Item = (usize, u32)>,
    ) {
        if calls == 0 {
            return;
        }

        let window = self.current_window();
        let mut services = self.services.lock();
        let service = service_entry(&mut services, service, window);
        service.errors.add(errors);

        service
            .windows
            .retain(|counts| counts.window + WINDOW_COUNT > window);
        if service
            .windows
            .back()
            .is_none_or(|last| last.window != window)
        {
            service.windows.push_back(WindowCounts {
                window,
                ..WindowCounts::default()
            });
        }

        if let Some(last) = service.windows.back_mut() {
            last.calls = last.calls.saturating_add(calls);
            last.errors = last.errors.saturating_add(errors);
            for (bucket, calls) in times {
                last.times.add_steps([(bucket, calls)]);
                let duration = Duration::from_micros(Times::step_us(bucket));
                service.latency.observe_many(duration, calls.into());
            }
        }
    }

    /// Counts the calls in stored spans of third-party libraries, and records the slowest trace of
    /// any sender as an exemplar.
    pub(crate) fn count_sender(&self, statistics: &SenderStatistics) {
        if !statistics.is_diwan_library {
            self.add(
                &statistics.service,
                (statistics.calls, statistics.errors),
                statistics.times.iter().copied(),
            );
        }

        let services = self.services.lock();
        if let (Some(service), Some((duration_ns, trace))) =
            (services.get(&statistics.service), statistics.slowest)
        {
            service
                .latency
                .exemplar(Duration::from_nanos(duration_ns), &to_hex(&trace));
        }
    }

    /// Returns the statistics of the services that were active in the last minute, sorted by name.
    pub fn last_minute(&self) -> Vec<ServiceActivity> {
        let window = self.current_window();

        // The newest window is incomplete, so the measured period is shorter than a minute.
        let expired_time = WINDOW_LENGTH * (window + 1).saturating_sub(WINDOW_COUNT) as u32;
        let seconds = (self.started_at.elapsed() - expired_time)
            .as_secs_f64()
            .max(1.0);

        let services = self.services.lock();
        let active = services
            .iter()
            .filter(|(_, service)| service.is_recent(window));

        let sum = |(name, service): (&String, &ServiceWindows)| {
            let mut sum = WindowCounts::default();
            let windows = service.windows.iter();
            for counts in windows.filter(|counts| counts.window + WINDOW_COUNT > window) {
                sum.calls += counts.calls;
                sum.errors += counts.errors;
                sum.times.add_steps(counts.times.steps());
            }
            ServiceActivity {
                service: name.clone(),
                calls: sum.calls,
                errors: sum.errors,
                seconds,
                times: sum.times.steps().collect(),
            }
        };

        active.map(sum).collect()
    }
}

/// Returns the entry for `name`, or the shared `other` entry if the table is full.
fn service_entry<'s>(
    services: &'s mut BTreeMap<String, ServiceWindows>,
    name: &str,
    window: u64,
) -> &'s mut ServiceWindows {
    if !services.contains_key(name) && services.len() >= SERVICES_MAX {
        services.retain(|_, service| service.is_recent(window));
    }

    let name = if services.contains_key(name) || services.len() < SERVICES_MAX {
        name
    } else {
        OTHER_SERVICES
    };
    services
        .entry(name.to_owned())
        .or_insert_with(|| ServiceWindows::new(name))
}

/// Returns whether a span counts as a call: a server, consumer or root span.
fn is_call(span: &CallSpan<'_>) -> bool {
    matches!(span.kind, kind::SERVER | kind::CONSUMER) || span.is_root
}

/// Sums the statistics reported by several nodes.
pub(crate) fn merge_activities(
    local: Vec<ServiceActivity>,
    remote: Vec<Vec<ServiceActivity>>,
) -> Vec<ServiceActivity> {
    let mut merged: BTreeMap<String, ServiceActivity> = BTreeMap::new();
    for activity in local.into_iter().chain(remote.into_iter().flatten()) {
        let sum = merged
            .entry(activity.service.clone())
            .or_insert_with(|| ServiceActivity {
                service: activity.service.clone(),
                ..ServiceActivity::default()
            });
        sum.calls = sum.calls.saturating_add(activity.calls);
        sum.errors = sum.errors.saturating_add(activity.errors);
        sum.seconds = sum.seconds.max(activity.seconds);

        let mut times = Times::default();
        times.add_steps(sum.times.drain(..).chain(activity.times));
        sum.times = times.steps().collect();
    }
    merged.into_values().collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn call_statistics_of_all_nodes_are_summed() {
        let activity_of = |service: &str, calls, duration_ms: u64| {
            let activity = ActivityTracker::default();
            let mut times = Times::default();
            times.add(duration_ms * 1_000_000);
            activity.add(service, (calls, 1), times.steps());
            activity.last_minute()
        };

        let merged = merge_activities(
            activity_of("shop", 2, 1),
            vec![activity_of("shop", 3, 100), activity_of("bank", 1, 1)],
        );
        let totals: Vec<_> = merged
            .iter()
            .map(|activity| (&*activity.service, activity.calls, activity.errors))
            .collect();
        assert_eq!(totals, [("bank", 1, 1), ("shop", 5, 2)]);
        assert!(merged[1].quantile_us(0.99) >= Some(100_000));
        assert!(merged[1].quantile_us(0.5) <= Some(1_250));
    }

    #[test]
    fn services_beyond_the_limit_are_counted_as_other() {
        let activity = ActivityTracker::default();
        for number in 0..SERVICES_MAX + 5 {
            activity.add(&format!("made up {number}"), (1, 0), []);
        }
        let activities = activity.last_minute();
        let other = activities
            .iter()
            .find(|activity| activity.service == OTHER_SERVICES);
        assert_eq!(
            (activities.len(), other.unwrap().calls),
            (SERVICES_MAX + 1, 5)
        );
    }
}
