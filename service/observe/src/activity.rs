//! Call statistics per service for the last minute: number of calls, errors and latency.
//!
//! Applications that use Diwan's tracing library export only some spans, so they report totals for
//! all their calls separately. For other applications the received spans are counted. The same
//! numbers are exported to Prometheus, with stored traces as exemplars.

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use diwan_call::{Times, now_ns};
use diwan_metrics::{Counter, Meter, Timer};
use diwan_otlp::{Resource, Value, kind, to_hex};
use serde::{Deserialize, Serialize};

use crate::oddities;
use crate::store::{Call, TraceId};

/// Length of one counting window. Statistics cover the last `WINDOWS` windows.
const WINDOW: Duration = Duration::from_secs(5);
const WINDOWS: u64 = 12;
/// Maximum number of services that are counted separately. Further services are counted as `other`.
const SERVICES_MAX: usize = 1_000;
const OTHER: &str = "other";
/// Value of `telemetry.sdk.name` for Diwan's tracing library, which reports its own call totals.
const OWN_LIBRARY: &str = "diwan";

/// Call statistics of a service for one window.
#[derive(Clone, Debug, Default)]
struct Calls {
    window: u64,
    calls: u64,
    errors: u64,
    times: Times,
}

/// Recent windows and cumulative metrics of one service.
#[derive(Debug)]
struct Service {
    windows: VecDeque<Calls>,
    took: Timer,
    errors: Counter,
}

impl Service {
    fn new(name: &str) -> Self {
        let (meter, labels) = (Meter::global(), [("service", name)]);
        Self {
            windows: VecDeque::new(),
            took: meter.timer(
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
        last.is_some_and(|last| last.window + WINDOWS > now)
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
    /// Returns the latency at quantile `share` (0 to 1), in microseconds.
    pub fn within_us(&self, share: f64) -> Option<u64> {
        let mut times = Times::default();
        times.add_steps(self.times.iter().copied());
        times.within_us(share)
    }
}

/// Statistics of the spans of one resource in an export request.
#[derive(Default)]
pub(crate) struct Sent {
    service: String,
    /// Whether the sender is Diwan's library, which reports call totals and kept traces itself.
    is_own: bool,
    calls: u64,
    errors: u64,
    times: Vec<(usize, u32)>,
    /// Duration in nanoseconds and trace ID of the slowest call.
    slowest: Option<(u64, TraceId)>,
    /// Traces with a failed span that other applications have not yet been told to keep.
    pub(crate) failed: Vec<TraceId>,
}

impl Sent {
    pub(crate) fn new(resource: &Resource, spans: &[Call<'_>]) -> Self {
        let is_own = resource.attributes.iter().any(|attribute| {
            let value = attribute.value();
            attribute.key == "telemetry.sdk.name"
                && matches!(value, Some(Value::String(name)) if name == OWN_LIBRARY)
        });
        let service = resource.service().to_owned();
        let mut sent = Self {
            service,
            is_own,
            ..Self::default()
        };
        let (now, mut times) = (now_ns(), Times::default());
        let recent = now.saturating_sub(60_000_000_000)..now + oddities::CLOCKS_DIFFER_NS;
        for span in spans {
            if span.duration_ns > oddities::LONG_NS {
                oddities::LONG.add(1);
            } else if span.end >= recent.end {
                oddities::FUTURE.add(1);
            }
            if span.is_error && !is_own {
                sent.failed.push(*span.trace);
            }
            if is_asked(span) && recent.contains(&span.end) && !resource.attributes.is_empty() {
                sent.slowest = sent.slowest.max(Some((span.duration_ns, *span.trace)));
                sent.calls += 1;
                sent.errors += u64::from(span.is_error);
                times.add(span.duration_ns);
            }
        }
        sent.failed.sort_unstable();
        sent.failed.dedup();
        sent.times = times.steps().collect();
        sent
    }
}

/// Collector of call statistics per service.
#[derive(Debug)]
pub struct Activity {
    began: Instant,
    services: Mutex<BTreeMap<String, Service>>,
}

impl Default for Activity {
    fn default() -> Self {
        Self {
            began: Instant::now(),
            services: Mutex::default(),
        }
    }
}

impl Activity {
    fn window(&self) -> u64 {
        (self.began.elapsed().as_millis() / WINDOW.as_millis()) as u64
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
        let window = self.window();
        let mut services = self.services.lock().unwrap_or_else(PoisonError::into_inner);
        let service = entry(&mut services, service, window);
        service.errors.add(errors);
        service.windows.retain(|one| one.window + WINDOWS > window);
        if service
            .windows
            .back()
            .is_none_or(|last| last.window != window)
        {
            service.windows.push_back(Calls {
                window,
                ..Calls::default()
            });
        }
        if let Some(last) = service.windows.back_mut() {
            last.calls = last.calls.saturating_add(calls);
            last.errors = last.errors.saturating_add(errors);
            for (step, calls) in times {
                last.times.add_steps([(step, calls)]);
                let took = Duration::from_micros(Times::step_us(step));
                service.took.observe_many(took, calls.into());
            }
        }
    }

    /// Counts the calls in stored spans of third-party libraries, and records the slowest trace of
    /// any sender as an exemplar.
    pub(crate) fn count(&self, sent: &Sent) {
        if !sent.is_own {
            self.add(
                &sent.service,
                (sent.calls, sent.errors),
                sent.times.iter().copied(),
            );
        }
        let services = self.services.lock().unwrap_or_else(PoisonError::into_inner);
        if let (Some(service), Some((took_ns, trace))) = (services.get(&sent.service), sent.slowest)
        {
            service
                .took
                .exemplar(Duration::from_nanos(took_ns), &to_hex(&trace));
        }
    }

    /// Returns the statistics of the services that were active in the last minute, sorted by name.
    pub fn last_minute(&self) -> Vec<ServiceActivity> {
        let window = self.window();
        // The newest window is incomplete, so the measured period is shorter than a minute.
        let forgotten = WINDOW * (window + 1).saturating_sub(WINDOWS) as u32;
        let seconds = (self.began.elapsed() - forgotten).as_secs_f64().max(1.0);
        let services = self.services.lock().unwrap_or_else(PoisonError::into_inner);
        let active = services
            .iter()
            .filter(|(_, service)| service.is_recent(window));
        let sum = |(name, service): (&String, &Service)| {
            let mut sum = Calls::default();
            let windows = service.windows.iter();
            for one in windows.filter(|one| one.window + WINDOWS > window) {
                sum.calls += one.calls;
                sum.errors += one.errors;
                sum.times.add_steps(one.times.steps());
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
fn entry<'s>(
    services: &'s mut BTreeMap<String, Service>,
    name: &str,
    window: u64,
) -> &'s mut Service {
    if !services.contains_key(name) && services.len() >= SERVICES_MAX {
        services.retain(|_, service| service.is_recent(window));
    }
    let name = if services.contains_key(name) || services.len() < SERVICES_MAX {
        name
    } else {
        OTHER
    };
    services
        .entry(name.to_owned())
        .or_insert_with(|| Service::new(name))
}

/// Returns whether a span counts as a call: a server, consumer or root span.
fn is_asked(span: &Call<'_>) -> bool {
    matches!(span.kind, kind::SERVER | kind::CONSUMER) || span.is_root
}

/// Sums the statistics reported by several nodes.
pub(crate) fn merge(
    own: Vec<ServiceActivity>,
    others: Vec<Vec<ServiceActivity>>,
) -> Vec<ServiceActivity> {
    let mut all: BTreeMap<String, ServiceActivity> = BTreeMap::new();
    for one in own.into_iter().chain(others.into_iter().flatten()) {
        let sum = all
            .entry(one.service.clone())
            .or_insert_with(|| ServiceActivity {
                service: one.service.clone(),
                ..ServiceActivity::default()
            });
        sum.calls = sum.calls.saturating_add(one.calls);
        sum.errors = sum.errors.saturating_add(one.errors);
        sum.seconds = sum.seconds.max(one.seconds);
        let mut times = Times::default();
        times.add_steps(sum.times.drain(..).chain(one.times));
        sum.times = times.steps().collect();
    }
    all.into_values().collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn calls_of_all_nodes_are_added_up() {
        let of = |service: &str, calls, took_ms: u64| {
            let activity = Activity::default();
            let mut times = Times::default();
            times.add(took_ms * 1_000_000);
            activity.add(service, (calls, 1), times.steps());
            activity.last_minute()
        };
        let all = merge(of("shop", 2, 1), vec![of("shop", 3, 100), of("bank", 1, 1)]);
        let said: Vec<_> = all
            .iter()
            .map(|one| (&*one.service, one.calls, one.errors))
            .collect();
        assert_eq!(said, [("bank", 1, 1), ("shop", 5, 2)]);
        assert!(all[1].within_us(0.99) >= Some(100_000));
        assert!(all[1].within_us(0.5) <= Some(1_250));
    }

    #[test]
    fn services_that_are_too_many_are_counted_together() {
        let activity = Activity::default();
        for number in 0..SERVICES_MAX + 5 {
            activity.add(&format!("made up {number}"), (1, 0), []);
        }
        let all = activity.last_minute();
        let other = all.iter().find(|one| one.service == OTHER);
        assert_eq!((all.len(), other.unwrap().calls), (SERVICES_MAX + 1, 5));
    }
}
