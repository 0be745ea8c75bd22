//! Assigns requests to lanes, and measures the traffic of each lane.

use std::borrow::Cow;
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::{Duration, Instant};

use arc_swap::ArcSwapOption;
use diwan_core_metrics::{Counter, Histogram, Meter, Timer};
use diwan_core_rollout::{BASE_LANE, GatewayLanes, LANE_HEADER};
use diwan_wire_admin::lanes::{EntrySource, LATENCY_BOUNDS_MS, LaneTraffic};
use parking_lot::Mutex;

use crate::headers::Headers;
use crate::request::{Request, claim_value, cookie_value};

/// The period that a report of the traffic covers.
const REPORT_WINDOW: Duration = Duration::from_secs(60);
/// The header with which a Triple caller gives other names to the attachments in its headers.
const TRIPLE_NAMES_HEADER: &str = "tri-header-convert";

/// The lane of a marked request.
#[derive(Clone, Debug)]
pub(crate) struct LaneMark {
    pub(crate) name: Arc<str>,
    pub(crate) is_strict: bool,
}

/// The lanes that the nodes have sent. All configurations of a process share them.
#[derive(Debug, Default)]
pub(crate) struct Lanes(ArcSwapOption<LaneTable>);

#[derive(Debug)]
struct LaneTable {
    document: GatewayLanes,
    /// The meters of the base and of each lane, by name.
    meters: BTreeMap<String, Arc<LaneMeter>>,
}

impl Lanes {
    /// Replaces the lanes. Those that remain keep their measurements.
    pub(crate) fn replace(&self, document: Option<GatewayLanes>) {
        let previous = self.0.load_full();
        let meter_for = |name: &str| {
            let existing = previous.as_ref().and_then(|table| table.meters.get(name));
            let meter = existing.map_or_else(|| Arc::new(LaneMeter::new(name)), Arc::clone);
            (name.to_owned(), meter)
        };

        self.0.store(document.map(|document| {
            let names = document.lanes.iter().map(|lane| lane.name.as_str());
            let meters = names.chain([BASE_LANE]).map(meter_for).collect();
            Arc::new(LaneTable { document, meters })
        }));
    }

    /// Applies the entry rules to a request. Returns its mark and the meter that counts it, or
    /// `None` while there are no lanes.
    pub(crate) fn enter(
        &self,
        request: &dyn Request,
    ) -> Option<(Option<LaneMark>, Arc<LaneMeter>)> {
        let table = self.0.load();
        let table = table.as_ref()?;

        let lane = table.document.select_lane(|source, name| match source {
            EntrySource::Header => request.header(name),
            EntrySource::Cookie => cookie_value(request, name).map(Cow::from),
            EntrySource::Claim => claim_value(request, name).map(Cow::from),
            EntrySource::Address => Some(request.client_address().to_string().into()),
        });

        let meter = table
            .meters
            .get(lane.map_or(BASE_LANE, |lane| &lane.name))?;
        let mark = lane.map(|lane| LaneMark {
            name: meter.lane.clone(),
            is_strict: lane.is_strict,
        });
        Some((mark, meter.clone()))
    }

    /// Returns the mark that a trusted caller has set. An unknown lane is not strict.
    pub(crate) fn read_mark(&self, request: &dyn Request) -> Option<LaneMark> {
        let name = request.header(LANE_HEADER)?;
        let table = self.0.load();
        let mut lanes = table.iter().flat_map(|table| &table.document.lanes);

        Some(LaneMark {
            is_strict: lanes.any(|lane| lane.name == name && lane.is_strict),
            name: name.into(),
        })
    }

    /// Returns the traffic of the last minute. It must be called every few seconds.
    pub(crate) fn report_traffic(&self, now: Instant) -> Vec<LaneTraffic> {
        let table = self.0.load();
        let meters = table.iter().flat_map(|table| table.meters.values());
        meters.map(|meter| meter.report(now)).collect()
    }
}

/// Removes the headers with which an untrusted caller could mark its own request.
pub(crate) fn remove_mark(headers: &mut Headers) {
    headers.retain(|name, value| {
        let is_named = |wanted: &str| name.eq_ignore_ascii_case(wanted.as_bytes());
        !(is_named(LANE_HEADER) || is_named(TRIPLE_NAMES_HEADER) && may_rename_to_mark(value))
    });
}

/// Checks a percent-encoded JSON object that maps the names of headers to those of attachments.
fn may_rename_to_mark(value: &[u8]) -> bool {
    let json = Cow::from(percent_encoding::percent_decode(value));
    let Ok(names) = serde_json::from_slice::<BTreeMap<String, String>>(&json) else {
        return true;
    };
    let is_mark = |name: &String| name.eq_ignore_ascii_case(LANE_HEADER);
    names.iter().any(|(from, to)| is_mark(from) || is_mark(to))
}

/// The measurements of one lane, or of the base.
#[derive(Debug)]
pub(crate) struct LaneMeter {
    lane: Arc<str>,
    requests: Counter,
    fallbacks: Counter,
    errors: Counter,
    durations: Timer,
    /// The durations in microseconds, in the buckets of [`LaneTraffic`].
    latencies: Histogram,
    /// The totals at earlier reports, oldest first.
    history: Mutex<VecDeque<(Instant, LaneTraffic)>>,
}

impl LaneMeter {
    fn new(lane: &str) -> Self {
        let meter = Meter::global();
        let labels = [("lane", lane)];
        let new = Self {
            lane: lane.into(),
            requests: meter.counter("mesh_lane_requests", "Requests by lane.", &labels),
            fallbacks: meter.counter(
                "mesh_lane_fallbacks",
                "Marked requests that no member served.",
                &labels,
            ),
            errors: meter.counter("mesh_lane_errors", "Server errors by lane.", &labels),
            durations: meter.timer("mesh_lane_duration", "Request durations by lane.", &labels),
            latencies: Histogram::unregistered(&LATENCY_BOUNDS_MS.map(|bound| bound * 1000)),
            history: Mutex::default(),
        };

        new.report(Instant::now());
        new
    }

    pub(crate) fn record_fallback(&self) {
        self.fallbacks.add(1);
    }

    /// Records a request that has ended with the HTTP status `code`.
    pub(crate) fn record(&self, code: u16, duration: Duration) {
        self.requests.add(1);
        self.errors.add((code >= 500).into());
        self.durations.observe(duration);
        self.latencies.observe(duration.as_micros() as u64);
    }

    fn totals(&self) -> LaneTraffic {
        let errors = self.errors.get();
        let state = self.latencies.state(1.0);
        let cumulative = state.buckets.iter().map(|(_, count)| *count);

        let mut below = 0;
        let buckets = cumulative
            .chain([state.count])
            .map(|count| count - std::mem::replace(&mut below, count));
        LaneTraffic {
            lane: self.lane.to_string(),
            requests: state.count,
            fallbacks: self.fallbacks.get(),
            errors,
            latency_buckets: buckets.collect(),
        }
    }

    /// Returns the traffic since the oldest report within the window.
    fn report(&self, now: Instant) -> LaneTraffic {
        let mut traffic = self.totals();
        let mut history = self.history.lock();
        history.retain(|(time, _)| now.saturating_duration_since(*time) <= REPORT_WINDOW);
        history.push_back((now, traffic.clone()));

        let (_, oldest) = &history[0];
        traffic.requests -= oldest.requests;
        traffic.errors -= oldest.errors;
        traffic.fallbacks -= oldest.fallbacks;
        let buckets = traffic.latency_buckets.iter_mut();
        for (count, earlier) in buckets.zip(&oldest.latency_buckets) {
            *count -= earlier;
        }
        traffic
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_report_covers_the_last_minute() {
        let meter = LaneMeter::new("window");
        let start = Instant::now();
        let report_at = |seconds| meter.report(start + Duration::from_secs(seconds));

        meter.record(503, Duration::from_micros(1500));
        let first = report_at(30);
        assert_eq!((first.requests, first.errors), (1, 1));
        assert_eq!(first.latency_buckets[..3], [0, 1, 0]);

        meter.record(404, Duration::from_secs(6));
        let second = report_at(70);
        assert_eq!((second.requests, second.errors), (1, 0));
        assert_eq!(second.latency_buckets[LATENCY_BOUNDS_MS.len()..], [1]);
    }

    #[test]
    fn a_callers_mark_is_removed() {
        for (name, value, is_kept) in [
            ("X-Diwan-Lane", "blue", false),
            (TRIPLE_NAMES_HEADER, "%7B%22a%22%3A%22A%22%7D", true),
            (TRIPLE_NAMES_HEADER, r#"{"a":"x-diwan-lane"}"#, false),
            (TRIPLE_NAMES_HEADER, "{a:'b'}", false),
        ] {
            let mut headers = Headers::from_iter([(name, value), (name, value)]);
            remove_mark(&mut headers);
            assert_eq!(headers.get(name).is_some(), is_kept, "{value}");
        }
    }
}
