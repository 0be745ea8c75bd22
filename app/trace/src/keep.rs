//! Tail sampling: decides which spans are exported to the node. This module uses no clock and no
//! socket.

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use diwan_call::{Outcome, Times};
use diwan_otlp::{ExportTraceServiceRequest, Resource, from_hex, to_hex};
use foldhash::fast::RandomState;
use prost::Message as _;
use serde::{Deserialize, Serialize};

use crate::span::{request, resource};
use crate::tracer::{Counts, Ended, Kind};

/// Maximum number of buffered spans. `BATCH` is the maximum per export request.
const WAITING_MAX: usize = 100_000;
const BATCH: usize = 5_000;
/// Maximum size of an export request. Collectors accept at least this much.
const BATCH_BYTES_MAX: usize = 4 << 20;
/// Minimum number of calls of a method before any call is classified as slow.
const CALLS_KNOWN: u32 = 100;
/// Call count at which a method's latency history is halved, so that recent calls dominate.
const CALLS_REMEMBERED: u32 = 20_000;
/// Maximum number of methods with a latency history. In a proxy, callers control the names.
const NAMES_MAX: usize = 10_000;
/// Maximum number of kept trace IDs in one request to the node.
const TOLD_MAX: usize = 50_000;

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
pub struct Keeper {
    application: String,
    resource: Resource,
    keep_one_in: u32,
    wait_ns: u64,
    /// Latency histogram and call count of each method.
    times: HashMap<CallName, (Times, u32), RandomState>,
    /// Spans that await a sampling decision, oldest first.
    waiting: VecDeque<(TraceId, Ended)>,
    /// Whether `waiting` may contain spans of traces that have since been kept.
    is_behind: bool,
    /// Kept spans that are ready for export.
    ready: VecDeque<(TraceId, Ended)>,
    /// Spans in the export request that is in flight.
    sending: Vec<(TraceId, Ended)>,
    kept: HashMap<TraceId, KeptTrace, RandomState>,
    /// Kept traces that have not been reported to the node.
    untold: Vec<TraceId>,
    /// Kept traces in the report that awaits the node's response.
    telling: Vec<TraceId>,
    last: u64,
    epoch: u64,
    /// Time of the node's last complete response. The decisions of other processes are known up to
    /// this time.
    heard_ns: u64,
    asked: CallCounts,
    counts: Counts,
    /// The span counts that the node has acknowledged.
    told: Counts,
    /// Snapshot of `asked` and `counts` in the unacknowledged report. The live values keep
    /// changing.
    reported: Option<(CallCounts, Counts)>,
    report_id: (u64, u64),
}

impl Keeper {
    /// Creates a keeper. One trace in `keep_one_in` is kept unconditionally. A span is buffered for
    /// `wait`, in case another span causes its trace to be kept.
    pub fn new(application: &str, keep_one_in: u32, wait: Duration) -> Self {
        Self {
            application: application.to_owned(),
            resource: resource(application),
            keep_one_in,
            wait_ns: u64::try_from(wait.as_nanos()).unwrap_or(u64::MAX),
            times: HashMap::default(),
            waiting: VecDeque::new(),
            is_behind: false,
            ready: VecDeque::new(),
            sending: Vec::new(),
            kept: HashMap::default(),
            untold: Vec::new(),
            telling: Vec::new(),
            last: 0,
            epoch: 0,
            heard_ns: 0,
            asked: CallCounts::default(),
            counts: Counts::default(),
            told: Counts::default(),
            reported: None,
            report_id: (diwan_random::random(), 1),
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
        let took_ns = ended.record.took().as_nanos() as u64;
        let has_failed = ended.record.outcome != Outcome::Done;
        if ended.kind == Kind::Server || ended.context.is_entry() {
            self.asked.calls += 1;
            self.asked.errors += u64::from(has_failed);
            self.asked.times.add(took_ns);
        }
        let is_slow = self.is_slow(&ended, took_ns);
        if has_failed || is_slow || self.is_chosen(&trace) {
            self.keep(trace, now_ns);
        }
        if self.kept.contains_key(&trace) {
            self.ready.push_back((trace, ended))
        } else {
            self.waiting.push_back((trace, ended))
        }
    }

    /// Returns true if the call was slower than the 99th percentile of its method, and adds it to
    /// that method's history.
    fn is_slow(&mut self, ended: &Ended, took_ns: u64) -> bool {
        if self.times.len() > NAMES_MAX {
            self.times.retain(|_, (_, calls)| {
                *calls /= 2;
                *calls >= CALLS_KNOWN
            });
        }
        let key = ([ended.service.clone(), ended.method.clone()], ended.kind);
        let (times, calls) = self.times.entry(key).or_default();
        let p99_us = || times.within_us(0.99);
        let is_slow = *calls >= CALLS_KNOWN && p99_us().is_some_and(|p99| took_ns / 1_000 > p99);
        times.add(took_ns);
        *calls += 1;
        if *calls >= CALLS_REMEMBERED {
            let all = std::mem::take(times);
            times.add_steps(all.steps().map(|(step, calls)| (step, calls / 2)));
            *calls /= 2;
        }
        is_slow
    }

    /// Returns true if the trace is in the unconditional sample. All processes select the same
    /// traces.
    fn is_chosen(&self, trace: &TraceId) -> bool {
        let number = u64::from_be_bytes(trace[8..].try_into().unwrap_or_default());
        let mixed = number.wrapping_mul(0x9e37_79b9_7f4a_7c15).rotate_left(32);
        mixed.checked_rem(u64::from(self.keep_one_in)) == Some(0)
    }

    fn keep(&mut self, trace: TraceId, now_ns: u64) {
        let is_behind = &mut self.is_behind;
        let kept = self.kept.entry(trace).or_insert_with(|| {
            *is_behind = true;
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
            self.untold.push(trace);
        }
    }

    /// Moves the waiting spans of kept traces to the export queue.
    fn catch_up(&mut self) {
        if !std::mem::take(&mut self.is_behind) {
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
    pub fn question(&mut self) -> Vec<u8> {
        let more = self.untold.len().min(TOLD_MAX - self.telling.len());
        self.telling.extend(self.untold.drain(..more));
        let now = || (self.asked.clone(), self.counts);
        let (asked, counts) = self.reported.get_or_insert_with(now);
        let question = KeptRequest {
            kept: self.telling.iter().map(|id| to_hex(id)).collect(),
            after: self.last,
            epoch: self.epoch,
            holds_spans: !self.waiting.is_empty(),
            report: Report {
                application: &self.application,
                id: self.report_id,
                calls: asked.calls,
                errors: asked.errors,
                times: asked.times.steps().collect(),
                sent: counts.sent - self.told.sent,
                dropped: DropCounts {
                    unremarkable: counts.unremarkable - self.told.unremarkable,
                    overflow: counts.overflow - self.told.overflow,
                    unsent: counts.unsent - self.told.unsent,
                },
            },
        };
        serde_json::to_vec(&question).unwrap_or_default()
    }

    /// Handles the node's response to the last `question`.
    ///
    /// # Errors
    ///
    /// Fails if the response is malformed.
    pub fn answered(&mut self, answer: &[u8], now_ns: u64) -> serde_json::Result<()> {
        let answer: KeptResponse = serde_json::from_slice(answer)?;
        self.telling.clear();
        if let Some((reported, told)) = self.reported.take() {
            self.asked = CallCounts {
                calls: self.asked.calls - reported.calls,
                errors: self.asked.errors - reported.errors,
                times: self.asked.times.since(&reported.times),
            };
            self.told = told;
            self.report_id.1 += 1;
        }
        if answer.epoch != self.epoch {
            // The node has restarted and lost the reported traces, so report them again.
            let own = self.kept.iter().filter(|(_, kept)| kept.is_own);
            self.untold = own.map(|(trace, _)| *trace).collect();
        }
        (self.last, self.epoch) = (answer.last, answer.epoch);
        if !answer.is_partial {
            self.heard_ns = now_ns;
        }
        self.is_behind |= !answer.kept.is_empty();
        for trace in answer.kept.iter().filter_map(|id| from_hex(id)) {
            self.kept.entry(trace).or_default().since_ns = now_ns;
        }
        Ok(())
    }

    /// Records that the collector does not share kept traces, so that only local decisions apply.
    pub fn is_alone(&mut self, now_ns: u64) {
        self.heard_ns = now_ns;
        self.untold.clear();
        self.telling.clear();
    }

    /// Returns the next batch of kept spans, if any. They stay buffered until [`sent`](Self::sent)
    /// or [`not_sent`](Self::not_sent) is called.
    pub fn batch(&mut self) -> Option<ExportTraceServiceRequest> {
        self.catch_up();
        let mut count = self.ready.len().min(BATCH);
        while count > 0 {
            let spans = self.ready.range(..count).map(|(_, ended)| ended);
            let request = request(&self.resource, spans);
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
        for one in self.sending.drain(..).rev() {
            self.ready.push_front(one);
        }
    }

    /// Drops a batch that the node rejected permanently, so that it does not block later spans.
    pub(crate) fn refused(&mut self) {
        self.counts.unsent += self.sending.drain(..).count() as u64;
    }

    /// Drops and counts the spans that have expired or exceed the buffer limit.
    pub fn forget(&mut self, now_ns: u64) {
        self.catch_up();
        // For spans that ended later, the decisions of other processes are not known yet.
        let before = now_ns.min(self.heard_ns).saturating_sub(self.wait_ns);
        while let Some((_, ended)) = self.waiting.front() {
            if ended.record.ended_ns < before {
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
        self.untold.retain(|trace| self.kept.contains_key(trace));
    }

    /// Drops all undecided spans at shutdown.
    pub(crate) fn stop_waiting(&mut self) {
        self.catch_up();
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

impl std::fmt::Debug for Keeper {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let waiting = self.waiting();
        write!(out, "{waiting} spans buffered; {:?}", self.counts)
    }
}

#[cfg(test)]
mod tests {
    use diwan_call::Record;

    use super::*;
    use crate::{ResultCode, SpanContext};

    fn ended(has_failed: bool, now_ns: u64) -> Ended {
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
    fn a_report_without_an_answer_comes_again_as_it_was() {
        let mut keeper = Keeper::new("shop", 0, Duration::from_secs(10));
        keeper.overflowed(1);
        let first = keeper.question();
        keeper.overflowed(1);
        assert_eq!(keeper.question(), first);
    }

    #[test]
    fn a_trace_is_kept_from_its_last_failure_on() {
        const SECOND: u64 = 1_000_000_000;
        let mut keeper = Keeper::new("shop", 0, Duration::from_secs(10));
        let context = Arc::new(SpanContext::root(1));
        for (has_failed, at) in [(true, 0), (true, 59 * SECOND), (false, 61 * SECOND)] {
            keeper.forget(at);
            let context = context.clone();
            keeper.ended(
                Ended {
                    context,
                    ..ended(has_failed, at)
                },
                at,
            );
        }
        keeper.ended(ended(false, 62 * SECOND), 62 * SECOND);
        keeper.stop_waiting();
        assert_eq!((keeper.ready.len(), keeper.counts().unremarkable), (3, 1));
    }

    #[test]
    fn what_ends_while_the_node_answers_is_in_the_next_report() {
        let mut keeper = Keeper::new("shop", 0, Duration::from_secs(10));
        let served = || Ended {
            kind: Kind::Server,
            ..ended(true, 1)
        };
        keeper.ended(served(), 1);
        keeper.question();
        keeper.ended(served(), 1);
        keeper.overflowed(7);
        keeper.answered(br#"{"kept":[],"last":0}"#, 2).unwrap();
        let next: serde_json::Value = serde_json::from_slice(&keeper.question()).unwrap();
        assert_eq!(next["report"]["errors"], 1);
        assert_eq!(next["report"]["dropped"]["overflow"], 7);
    }

    #[test]
    fn a_huge_span_goes_alone_and_holds_up_no_other() {
        let mut keeper = Keeper::new("shop", 0, Duration::from_secs(10));
        let all = [1, 2, 3].map(|now_ns| ended(true, now_ns));
        all[0].context.set("text", "x".repeat(BATCH_BYTES_MAX));
        all.into_iter().for_each(|one| keeper.ended(one, 3));
        keeper.batch();
        keeper.refused();
        keeper.batch();
        assert_eq!((keeper.sent().len(), keeper.counts().unsent), (2, 1));
    }

    #[test]
    fn a_node_that_takes_nothing_costs_so_much_memory_and_no_more() {
        let mut keeper = Keeper::new("shop", 0, Duration::from_secs(10));
        let more = 7;
        for _ in 0..WAITING_MAX + more {
            keeper.ended(ended(true, 1), 1);
        }
        assert!(keeper.batch().is_some());
        keeper.not_sent();
        keeper.forget(1);
        assert_eq!(keeper.waiting(), WAITING_MAX);
        assert_eq!(keeper.counts().unsent, more as u64);
    }

    #[test]
    fn a_trace_that_never_ends_is_sent_as_it_goes_and_fills_nothing() {
        const SECOND: u64 = 1_000_000_000;
        let mut keeper = Keeper::new("shop", 0, Duration::from_secs(10));
        let root = SpanContext::root(SECOND);
        let (mut told, mut most) = (0, 0);
        for second in 1..=3_600 {
            let now = second * SECOND;
            for step in 0..10 {
                let mut step = ended(second % 100 == 0 && step == 0, now);
                step.context = Arc::new(root.child());
                keeper.ended(step, now);
                told += 1;
            }
            keeper.question();
            let answer = br#"{"kept":[],"last":0}"#;
            keeper.answered(answer, now).unwrap();
            while keeper.batch().is_some() {
                keeper.sent();
            }
            keeper.forget(now);
            most = most.max(keeper.waiting());
        }
        let counts = keeper.counts();
        assert!(most <= 120 && keeper.kept.len() <= 1, "{most} {keeper:?}");
        assert!(counts.sent > told / 2, "{counts:?}");
        let known = counts.sent + counts.unremarkable + keeper.waiting() as u64;
        assert_eq!((known, counts.overflow + counts.unsent), (told, 0));
    }

    #[test]
    fn nothing_is_let_go_before_the_node_was_heard() {
        const SECOND: u64 = 1_000_000_000;
        let mut keeper = Keeper::new("shop", 0, Duration::from_secs(10));
        keeper.ended(ended(false, SECOND), SECOND);
        keeper.forget(100 * SECOND);
        assert_eq!(keeper.waiting(), 1);
        let answer = br#"{"kept":[],"last":0}"#;
        keeper.question();
        keeper.answered(answer, 100 * SECOND).unwrap();
        keeper.forget(100 * SECOND);
        assert_eq!((keeper.waiting(), keeper.counts().unremarkable), (0, 1));
        assert!(keeper.answered(b"<html>", 0).is_err());
    }

    #[test]
    fn a_node_that_was_away_for_long_is_asked_a_short_question() {
        const MS: u64 = 1_000_000;
        let mut keeper = Keeper::new("shop", 0, Duration::from_secs(1));
        for now in (1..=2 * TOLD_MAX as u64).map(|ms| ms * MS) {
            keeper.ended(ended(true, now), now);
            if now % (10_000 * MS) == 0 {
                keeper.question();
                keeper.forget(now);
            }
        }
        assert_eq!(keeper.telling.len(), TOLD_MAX);
        assert!(keeper.untold.len() <= 6_000, "{}", keeper.untold.len());
    }

    #[test]
    fn what_was_usual_long_ago_is_slow_today() {
        let mut keeper = Keeper::new("shop", 0, Duration::from_secs(10));
        let (call, second) = (ended(false, 1), 1_000_000_000);
        for took_ns in [second, 1_000] {
            for _ in 0..5 * CALLS_REMEMBERED {
                keeper.is_slow(&call, took_ns);
            }
        }
        assert!(keeper.is_slow(&call, second));
    }
}
