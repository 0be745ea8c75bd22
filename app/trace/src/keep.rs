//! Tail sampling: decides which spans are exported to the node. This module uses no clock and no
//! socket.

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use diwan_core_call::{Outcome, Times};
use diwan_wire_otlp::{ExportTraceServiceRequest, Resource, from_hex, to_hex};
use foldhash::fast::RandomState;
use prost::Message as _;
use serde::{Deserialize, Serialize};

use crate::span::{export_request, process_resource};
use crate::tracer::{Counts, Ended, Kind};

/// Maximum number of buffered spans. `BATCH_SPANS_MAX` is the maximum per export request.
const WAITING_MAX: usize = 100_000;
const BATCH_SPANS_MAX: usize = 5_000;
/// Maximum size of an export request. Collectors accept at least this much.
const BATCH_BYTES_MAX: usize = 4 << 20;
/// Minimum number of calls of a method before any call is classified as slow.
const HISTORY_CALLS_MIN: u32 = 100;
/// Call count at which a method's latency history is halved, so that recent calls dominate.
const HISTORY_CALLS_MAX: u32 = 20_000;
/// Maximum number of methods with a latency history. In a proxy, callers control the names.
const NAMES_MAX: usize = 10_000;
/// Maximum number of kept trace IDs in one request to the node.
const REPORTED_TRACES_MAX: usize = 50_000;

type TraceId = [u8; 16];
/// A call's service, method and span kind.
type CallName = ([Arc<str>; 2], Kind);

/// Request that reports this process's kept traces and fetches those of other processes since the
/// position `after`.
#[derive(Serialize)]
struct KeptRequest<'e> {
    kept: Vec<String>,
    after: u64,
    /// Epoch of the node that issued `after`.
    epoch: u64,
    holds_spans: bool,
    report: Report<'e>,
}

/// Call statistics since the previous report, including spans that were not kept.
#[derive(Serialize)]
struct Report<'e> {
    application: &'e str,
    /// Process ID and sequence number of the report, so that the node can deduplicate retries.
    id: (u64, u64),
    calls: u64,
    errors: u64,
    /// Latency histogram, as the steps of [`Times`].
    times: Vec<(usize, u32)>,
    sent: u64,
    dropped: DropCounts,
}

#[derive(Serialize)]
struct DropCounts {
    unremarkable: u64,
    overflow: u64,
    unsent: u64,
}

/// Response with the traces that other processes keep.
#[derive(Deserialize)]
struct KeptResponse {
    kept: Vec<String>,
    last: u64,
    #[serde(default)]
    epoch: u64,
    /// Whether some kept traces may be missing from the list.
    #[serde(default)]
    is_partial: bool,
}

/// Count, errors and latency of the calls that this process handled.
#[derive(Clone, Default)]
struct CallCounts {
    calls: u64,
    errors: u64,
    times: Times,
}

#[derive(Default)]
struct KeptTrace {
    since_ns: u64,
    /// Whether this process decided to keep the trace, and so reports it to the node.
    is_own: bool,
}

/// Buffers a process's recent spans and decides which traces to keep.
pub struct TailSampler {
    application: String,
    resource: Resource,
    keep_one_in: u32,
    wait_ns: u64,
    /// Latency histogram and call count of each method.
    times: HashMap<CallName, (Times, u32), RandomState>,
    /// Spans that await a sampling decision, oldest first.
    waiting: VecDeque<(TraceId, Ended)>,
    /// Whether `waiting` may contain spans of traces that have since been kept.
    needs_catch_up: bool,
    /// Kept spans that are ready for export.
    ready: VecDeque<(TraceId, Ended)>,
    /// Spans in the export request that is in flight.
    sending: Vec<(TraceId, Ended)>,
    kept: HashMap<TraceId, KeptTrace, RandomState>,
    /// Kept traces that have not been reported to the node.
    unreported: Vec<TraceId>,
    /// Kept traces in the report that awaits the node's response.
    reporting: Vec<TraceId>,
    last: u64,
    epoch: u64,
    /// Time of the node's last complete response. The decisions of other processes are known up to
    /// this time.
    last_response_ns: u64,
    handled: CallCounts,
    counts: Counts,
    /// The span counts that the node has acknowledged.
    acknowledged: Counts,
    /// Snapshot of `asked` and `counts` in the unacknowledged report. The live values keep
    /// changing.
    reported: Option<(CallCounts, Counts)>,
    report_id: (u64, u64),
}

impl TailSampler {
    /// Creates a sampler. One trace in `keep_one_in` is kept unconditionally. A span is buffered
    /// for `wait`, in case another span causes its trace to be kept.
    pub fn new(application: &str, keep_one_in: u32, wait: Duration) -> Self {
        Self {
            application: application.to_owned(),
            resource: process_resource(application),
            keep_one_in,
            wait_ns: u64::try_from(wait.as_nanos()).unwrap_or(u64::MAX),
            times: HashMap::default(),
            waiting: VecDeque::new(),
            needs_catch_up: false,
            ready: VecDeque::new(),
            sending: Vec::new(),
            kept: HashMap::default(),
            unreported: Vec::new(),
            reporting: Vec::new(),
            last: 0,
            epoch: 0,
            last_response_ns: 0,
            handled: CallCounts::default(),
            counts: Counts::default(),
            acknowledged: Counts::default(),
            reported: None,
            report_id: (diwan_core_random::random(), 1),
        }
    }

    /// Returns the counts of sent and dropped spans.
    pub fn counts(&self) -> Counts {
        self.counts
    }

    /// Counts spans that were dropped because they ended faster than they could be collected.
    pub fn overflowed(&mut self, spans: u64) {
        self.counts.overflow += spans;
    }

    /// Adds an ended span.
    pub fn ended(&mut self, ended: Ended, now_ns: u64) {
        let trace = ended.context.trace_bytes();
        let duration_ns = ended.record.took().as_nanos() as u64;
        let has_failed = ended.record.outcome != Outcome::Done;
        if ended.kind == Kind::Server || ended.context.is_entry() {
            self.handled.calls += 1;
            self.handled.errors += u64::from(has_failed);
            self.handled.times.add(duration_ns);
        }

        let is_slow = self.is_slow(&ended, duration_ns);
        if has_failed || is_slow || self.is_in_sample(&trace) {
            self.keep_trace(trace, now_ns);
        }

        if self.kept.contains_key(&trace) {
            self.ready.push_back((trace, ended))
        } else {
            self.waiting.push_back((trace, ended))
        }
    }

    /// Returns true if the call was slower than the 99th percentile of its method, and adds it to
    /// that method's history.
    fn is_slow(&mut self, ended: &Ended, duration_ns: u64) -> bool {
        if self.times.len() > NAMES_MAX {
            self.times.retain(|_, (_, calls)| {
                *calls /= 2;
                *calls >= HISTORY_CALLS_MIN
            });
        }

        let key = ([ended.service.clone(), ended.method.clone()], ended.kind);
        let (times, calls) = self.times.entry(key).or_default();
        let p99_us = || times.within_us(0.99);
        let is_slow =
            *calls >= HISTORY_CALLS_MIN && p99_us().is_some_and(|p99| duration_ns / 1_000 > p99);

        times.add(duration_ns);
        *calls += 1;
        if *calls >= HISTORY_CALLS_MAX {
            let history = std::mem::take(times);
            times.add_steps(history.steps().map(|(step, calls)| (step, calls / 2)));
            *calls /= 2;
        }
        is_slow
    }

    /// Returns true if the trace is in the unconditional sample. All processes select the same
    /// traces.
    fn is_in_sample(&self, trace: &TraceId) -> bool {
        let number = u64::from_be_bytes(trace[8..].try_into().unwrap_or_default());
        let mixed = number.wrapping_mul(0x9e37_79b9_7f4a_7c15).rotate_left(32);
        mixed.checked_rem(u64::from(self.keep_one_in)) == Some(0)
    }

    fn keep_trace(&mut self, trace: TraceId, now_ns: u64) {
        let needs_catch_up = &mut self.needs_catch_up;
        let kept = self.kept.entry(trace).or_insert_with(|| {
            *needs_catch_up = true;
            KeptTrace {
                since_ns: now_ns,
                is_own: false,
            }
        });

        // If a long-running trace fails again, report it again so that all processes keep it
        // longer.
        let is_old = now_ns.saturating_sub(kept.since_ns) > self.wait_ns;
        if !std::mem::replace(&mut kept.is_own, true) || is_old {
            kept.since_ns = now_ns;
            self.unreported.push(trace);
        }
    }

    /// Moves the waiting spans of kept traces to the export queue.
    fn promote_kept_spans(&mut self) {
        if !std::mem::take(&mut self.needs_catch_up) {
            return;
        }
        for (trace, ended) in std::mem::take(&mut self.waiting) {
            if self.kept.contains_key(&trace) {
                self.ready.push_back((trace, ended))
            } else {
                self.waiting.push_back((trace, ended))
            }
        }
    }

    /// Returns the request body that reports this process's kept traces and fetches those of other
    /// processes.
    pub fn next_request(&mut self) -> Vec<u8> {
        let count = self
            .unreported
            .len()
            .min(REPORTED_TRACES_MAX - self.reporting.len());
        self.reporting.extend(self.unreported.drain(..count));

        let now = || (self.handled.clone(), self.counts);
        let (handled, counts) = self.reported.get_or_insert_with(now);
        let request = KeptRequest {
            kept: self.reporting.iter().map(|id| to_hex(id)).collect(),
            after: self.last,
            epoch: self.epoch,
            holds_spans: !self.waiting.is_empty(),
            report: Report {
                application: &self.application,
                id: self.report_id,
                calls: handled.calls,
                errors: handled.errors,
                times: handled.times.steps().collect(),
                sent: counts.sent - self.acknowledged.sent,
                dropped: DropCounts {
                    unremarkable: counts.unremarkable - self.acknowledged.unremarkable,
                    overflow: counts.overflow - self.acknowledged.overflow,
                    unsent: counts.unsent - self.acknowledged.unsent,
                },
            },
        };

        serde_json::to_vec(&request).unwrap_or_default()
    }

    /// The former name of [`Self::next_request`].
    #[doc(hidden)]
    pub fn question(&mut self) -> Vec<u8> {
        self.next_request()
    }

    /// Handles the node's response to the last [`Self::next_request`].
    ///
    /// # Errors
    ///
    /// Fails if the response is malformed.
    pub fn on_response(&mut self, response: &[u8], now_ns: u64) -> serde_json::Result<()> {
        let response: KeptResponse = serde_json::from_slice(response)?;

        self.reporting.clear();
        if let Some((reported, acknowledged)) = self.reported.take() {
            self.handled = CallCounts {
                calls: self.handled.calls - reported.calls,
                errors: self.handled.errors - reported.errors,
                times: self.handled.times.since(&reported.times),
            };
            self.acknowledged = acknowledged;
            self.report_id.1 += 1;
        }

        if response.epoch != self.epoch {
            // The node has restarted and lost the reported traces, so report them again.
            let own_traces = self.kept.iter().filter(|(_, kept)| kept.is_own);
            self.unreported = own_traces.map(|(trace, _)| *trace).collect();
        }

        (self.last, self.epoch) = (response.last, response.epoch);
        if !response.is_partial {
            self.last_response_ns = now_ns;
        }

        self.needs_catch_up |= !response.kept.is_empty();
        for trace in response.kept.iter().filter_map(|id| from_hex(id)) {
            self.kept.entry(trace).or_default().since_ns = now_ns;
        }
        Ok(())
    }

    /// The former name of [`Self::on_response`].
    #[doc(hidden)]
    pub fn answered(&mut self, response: &[u8], now_ns: u64) -> serde_json::Result<()> {
        self.on_response(response, now_ns)
    }

    /// Records that the collector does not share kept traces, so that only local decisions apply.
    pub fn mark_unshared(&mut self, now_ns: u64) {
        self.last_response_ns = now_ns;
        self.unreported.clear();
        self.reporting.clear();
    }

    /// The former name of [`Self::mark_unshared`].
    #[doc(hidden)]
    pub fn is_alone(&mut self, now_ns: u64) {
        self.mark_unshared(now_ns)
    }

    /// Returns the next batch of kept spans, if any. They stay buffered until [`sent`](Self::sent)
    /// or [`not_sent`](Self::not_sent) is called.
    pub fn batch(&mut self) -> Option<ExportTraceServiceRequest> {
        self.promote_kept_spans();
        let mut count = self.ready.len().min(BATCH_SPANS_MAX);
        while count > 0 {
            let spans = self.ready.range(..count).map(|(_, ended)| ended);
            let request = export_request(&self.resource, spans);
            let parts = request.encoded_len().div_ceil(BATCH_BYTES_MAX);
            if parts == 1 || count == 1 {
                self.sending.extend(self.ready.drain(..count));
                return Some(request);
            }
            count = count.div_ceil(parts);
        }
        None
    }

    /// Marks the current batch as accepted by the node and returns its spans.
    pub fn sent(&mut self) -> Vec<Ended> {
        self.counts.sent += self.sending.len() as u64;
        self.sending.drain(..).map(|(_, ended)| ended).collect()
    }

    /// Requeues the current batch after a failed or uncertain export.
    pub fn not_sent(&mut self) {
        for span in self.sending.drain(..).rev() {
            self.ready.push_front(span);
        }
    }

    /// Drops a batch that the node rejected permanently, so that it does not block later spans.
    pub(crate) fn drop_rejected_batch(&mut self) {
        self.counts.unsent += self.sending.drain(..).count() as u64;
    }

    /// Drops and counts the spans that have expired or exceed the buffer limit.
    pub fn forget(&mut self, now_ns: u64) {
        self.promote_kept_spans();

        // For spans that ended later, the decisions of other processes are not known yet.
        let cutoff_ns = now_ns
            .min(self.last_response_ns)
            .saturating_sub(self.wait_ns);
        while let Some((_, ended)) = self.waiting.front() {
            if ended.record.ended_ns < cutoff_ns {
                self.counts.unremarkable += 1
            } else if self.waiting() > WAITING_MAX {
                self.counts.overflow += 1
            } else {
                break;
            }
            self.waiting.pop_front();
        }

        // Kept spans that the node has not accepted are dropped only if the buffer is full.
        while self.waiting() > WAITING_MAX && self.ready.pop_front().is_some() {
            self.counts.unsent += 1;
        }

        // Remember kept traces for longer, so that spans which end after the failed one are also
        // exported.
        let keep_ns = self.wait_ns.saturating_mul(6);
        self.kept
            .retain(|_, kept| kept.since_ns.saturating_add(keep_ns) > now_ns);
        self.unreported
            .retain(|trace| self.kept.contains_key(trace));
    }

    /// Drops all undecided spans at shutdown.
    pub(crate) fn drop_undecided(&mut self) {
        self.promote_kept_spans();
        self.counts.unremarkable += self.waiting.drain(..).count() as u64;
    }

    /// Returns true if the buffer is so full that [`forget`](Self::forget) must run immediately.
    pub(crate) fn is_full(&self) -> bool {
        self.waiting() > 2 * WAITING_MAX
    }

    /// Returns true if all kept spans have been exported.
    pub(crate) fn has_sent_all(&self) -> bool {
        self.ready.is_empty() && self.sending.is_empty()
    }

    /// Returns the number of spans that are neither sent nor dropped.
    pub fn waiting(&self) -> usize {
        self.waiting.len() + self.ready.len() + self.sending.len()
    }
}

impl std::fmt::Debug for TailSampler {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let waiting = self.waiting();
        write!(out, "{waiting} spans buffered; {:?}", self.counts)
    }
}

#[cfg(test)]
mod tests {
    use diwan_core_call::Record;

    use super::*;
    use crate::{ResultCode, SpanContext};

    fn ended_span(has_failed: bool, now_ns: u64) -> Ended {
        Ended {
            context: Arc::new(SpanContext::root(now_ns)),
            kind: Kind::Client,
            service: "a".into(),
            method: "a#b()".into(),
            record: Record {
                began_ns: now_ns,
                ended_ns: now_ns,
                outcome: if has_failed {
                    Outcome::Failed
                } else {
                    Outcome::Done
                },
            },
            result: ResultCode::Success,
            remote: None,
        }
    }

    #[test]
    fn unacknowledged_report_is_resent_unchanged() {
        let mut sampler = TailSampler::new("shop", 0, Duration::from_secs(10));
        sampler.overflowed(1);
        let first = sampler.next_request();
        sampler.overflowed(1);
        assert_eq!(sampler.next_request(), first);
    }

    #[test]
    fn a_trace_is_kept_from_its_last_failure_on() {
        const SECOND: u64 = 1_000_000_000;
        let mut sampler = TailSampler::new("shop", 0, Duration::from_secs(10));
        let context = Arc::new(SpanContext::root(1));
        for (has_failed, now_ns) in [(true, 0), (true, 59 * SECOND), (false, 61 * SECOND)] {
            sampler.forget(now_ns);
            let context = context.clone();
            sampler.ended(
                Ended {
                    context,
                    ..ended_span(has_failed, now_ns)
                },
                now_ns,
            );
        }

        sampler.ended(ended_span(false, 62 * SECOND), 62 * SECOND);
        sampler.drop_undecided();
        assert_eq!((sampler.ready.len(), sampler.counts().unremarkable), (3, 1));
    }

    #[test]
    fn spans_ended_during_a_report_are_in_the_next_one() {
        let mut sampler = TailSampler::new("shop", 0, Duration::from_secs(10));
        let served = || Ended {
            kind: Kind::Server,
            ..ended_span(true, 1)
        };

        sampler.ended(served(), 1);
        sampler.next_request();
        sampler.ended(served(), 1);
        sampler.overflowed(7);
        sampler.on_response(br#"{"kept":[],"last":0}"#, 2).unwrap();

        let next: serde_json::Value = serde_json::from_slice(&sampler.next_request()).unwrap();
        assert_eq!(next["report"]["errors"], 1);
        assert_eq!(next["report"]["dropped"]["overflow"], 7);
    }

    #[test]
    fn oversized_span_is_sent_alone_and_blocks_no_other() {
        let mut sampler = TailSampler::new("shop", 0, Duration::from_secs(10));
        let spans = [1, 2, 3].map(|now_ns| ended_span(true, now_ns));
        spans[0].context.set("text", "x".repeat(BATCH_BYTES_MAX));
        spans.into_iter().for_each(|span| sampler.ended(span, 3));
        sampler.batch();
        sampler.drop_rejected_batch();
        sampler.batch();
        assert_eq!((sampler.sent().len(), sampler.counts().unsent), (2, 1));
    }

    #[test]
    fn buffer_is_bounded_while_the_node_accepts_nothing() {
        let mut sampler = TailSampler::new("shop", 0, Duration::from_secs(10));
        let excess = 7;
        for _ in 0..WAITING_MAX + excess {
            sampler.ended(ended_span(true, 1), 1);
        }
        assert!(sampler.batch().is_some());
        sampler.not_sent();
        sampler.forget(1);
        assert_eq!(sampler.waiting(), WAITING_MAX);
        assert_eq!(sampler.counts().unsent, excess as u64);
    }

    #[test]
    fn endless_trace_is_exported_continuously_in_bounded_memory() {
        const SECOND: u64 = 1_000_000_000;
        let mut sampler = TailSampler::new("shop", 0, Duration::from_secs(10));
        let root = SpanContext::root(SECOND);
        let mut recorded = 0;
        let mut waiting_max = 0;

        for second in 1..=3_600 {
            let now = second * SECOND;
            for step in 0..10 {
                let mut step = ended_span(second % 100 == 0 && step == 0, now);
                step.context = Arc::new(root.child());
                sampler.ended(step, now);
                recorded += 1;
            }

            sampler.next_request();
            let response = br#"{"kept":[],"last":0}"#;
            sampler.on_response(response, now).unwrap();
            while sampler.batch().is_some() {
                sampler.sent();
            }
            sampler.forget(now);
            waiting_max = waiting_max.max(sampler.waiting());
        }

        let counts = sampler.counts();
        assert!(
            waiting_max <= 120 && sampler.kept.len() <= 1,
            "{waiting_max} {sampler:?}"
        );
        assert!(counts.sent > recorded / 2, "{counts:?}");
        let accounted = counts.sent + counts.unremarkable + sampler.waiting() as u64;
        assert_eq!((accounted, counts.overflow + counts.unsent), (recorded, 0));
    }

    #[test]
    fn no_span_expires_before_the_node_has_responded() {
        const SECOND: u64 = 1_000_000_000;
        let mut sampler = TailSampler::new("shop", 0, Duration::from_secs(10));
        sampler.ended(ended_span(false, SECOND), SECOND);
        sampler.forget(100 * SECOND);
        assert_eq!(sampler.waiting(), 1);
        let response = br#"{"kept":[],"last":0}"#;
        sampler.next_request();
        sampler.on_response(response, 100 * SECOND).unwrap();
        sampler.forget(100 * SECOND);
        assert_eq!((sampler.waiting(), sampler.counts().unremarkable), (0, 1));
        assert!(sampler.on_response(b"<html>", 0).is_err());
    }

    #[test]
    fn report_size_is_bounded_after_a_long_outage() {
        const MS: u64 = 1_000_000;
        let mut sampler = TailSampler::new("shop", 0, Duration::from_secs(1));
        for now in (1..=2 * REPORTED_TRACES_MAX as u64).map(|ms| ms * MS) {
            sampler.ended(ended_span(true, now), now);
            if now % (10_000 * MS) == 0 {
                sampler.next_request();
                sampler.forget(now);
            }
        }
        assert_eq!(sampler.reporting.len(), REPORTED_TRACES_MAX);
        assert!(
            sampler.unreported.len() <= 6_000,
            "{}",
            sampler.unreported.len()
        );
    }

    #[test]
    fn slow_threshold_follows_recent_latencies() {
        let mut sampler = TailSampler::new("shop", 0, Duration::from_secs(10));
        let call = ended_span(false, 1);
        let second = 1_000_000_000;
        for duration_ns in [second, 1_000] {
            for _ in 0..5 * HISTORY_CALLS_MAX {
                sampler.is_slow(&call, duration_ns);
            }
        }
        assert!(sampler.is_slow(&call, second));
    }
}
