//! Exchange of the IDs of kept traces, for tail sampling.
//!
//! Each application reports the traces that it keeps because it saw a failure. It receives the IDs
//! that other applications keep, so that it can export its buffered spans of those traces. The
//! request also carries the application's call totals and its counts of sent and dropped spans.

use std::collections::{BTreeMap, HashMap, VecDeque};
use std::time::{Duration, Instant};

use axum::Json;
use axum::extract::State;
use diwan_core_clock::unix_ns;
use diwan_wire_otlp::{from_hex, to_hex};
use parking_lot::{Mutex, MutexGuard};
use serde::{Deserialize, Serialize};

use super::TraceService;
use crate::store::TraceId;

/// Maximum number of remembered trace IDs. Applications poll twice a second and miss IDs that were
/// evicted before then.
const KEPT_IDS_MAX: usize = 100_000;
/// Maximum number of applications that are counted separately. Further ones are counted as `other`.
const APPLICATIONS_MAX: usize = 1_000;
/// An application that polled within this time is assumed to be running and may still have buffered
/// spans.
const POLL_ACTIVITY_WINDOW: Duration = Duration::from_secs(2);
/// Number of seconds within which applications resend their kept traces to a restarted node.
const RESEND_WAIT_SECONDS: u32 = 20;

#[derive(Debug)]
pub(super) struct KeptTraces(Mutex<KeptTracesState>);

#[derive(Debug, Default)]
struct KeptTracesState {
    /// Identifies this run of the node. Sequence numbers are valid only within one epoch.
    epoch: u64,
    /// Kept trace IDs. The flag is true if the ID was reported to this node, and false if it came
    /// from another node.
    ids: VecDeque<(TraceId, bool)>,
    /// Sequence number of the newest ID.
    last: u64,
    /// Time of the last poll by any application.
    last_poll: Option<Instant>,
    /// Time of the last poll by an application that had buffered spans.
    last_buffering_poll: Option<Instant>,
    /// Whether IDs from other nodes may be missing.
    is_partial: bool,
    /// Seconds left until applications have resent the IDs that they reported before the restart.
    resend_wait_seconds: u32,
    applications: BTreeMap<String, SpanCounts>,
    /// Sequence number of the last report from each application process.
    reports: HashMap<u64, u64>,
}

/// Numbers of sent and dropped spans, as reported by an application.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub(super) struct SpanCounts {
    pub(super) sent: u64,
    pub(super) dropped: BTreeMap<String, u64>,
}

#[derive(Deserialize)]
pub(super) struct KeptRequest {
    #[serde(default)]
    kept: Vec<String>,
    /// Sequence number of the last ID that the application has received.
    #[serde(default)]
    after: u64,
    /// Epoch to which `after` belongs.
    #[serde(default)]
    epoch: u64,
    /// Whether the application buffers spans that still await a sampling decision.
    #[serde(default)]
    holds_spans: bool,
    report: Option<ApplicationReport>,
}

/// Statistics of an application process since its previous report.
#[derive(Default, Deserialize)]
#[serde(default)]
struct ApplicationReport {
    application: String,
    /// Process ID and sequence number of the report, used to detect duplicates.
    id: Option<(u64, u64)>,
    calls: u64,
    errors: u64,
    times: Vec<(usize, u32)>,
    sent: u64,
    /// Number of dropped spans, by reason.
    dropped: BTreeMap<String, u64>,
}

#[derive(Serialize, Deserialize)]
pub(super) struct KeptResponse {
    kept: Vec<String>,
    pub(super) last: u64,
    pub(super) epoch: u64,
    /// Whether IDs may be missing. If so, the application must keep its spans buffered.
    pub(super) is_partial: bool,
}

impl KeptResponse {
    pub(super) fn ids(&self) -> impl Iterator<Item = TraceId> {
        self.kept.iter().filter_map(|id| from_hex(id))
    }
}

pub(super) async fn handle_kept_exchange(
    State(observe): State<TraceService>,
    Json(mut request): Json<KeptRequest>,
) -> Json<KeptResponse> {
    if let Some(report) = request
        .report
        .take_if(|report| observe.kept.is_new_report(report))
    {
        let calls = (report.calls, report.errors);
        let times = report.times.iter().copied();
        observe.activity.add(&report.application, calls, times);
        observe.kept.count_report(report);
    }

    Json(observe.kept.exchange_ids(&request))
}

impl Default for KeptTraces {
    fn default() -> Self {
        Self(Mutex::new(KeptTracesState {
            epoch: unix_ns(),
            ..KeptTracesState::default()
        }))
    }
}

impl KeptTraces {
    fn lock(&self) -> MutexGuard<'_, KeptTracesState> {
        self.0.lock()
    }

    /// Returns the numbers of sent and dropped spans, by application.
    pub(super) fn span_counts(&self) -> BTreeMap<String, SpanCounts> {
        self.lock().applications.clone()
    }

    /// Returns whether an application polled recently and may therefore have unexported spans.
    pub(super) fn has_polling_applications(&self) -> bool {
        let last_poll = self.lock().last_poll;
        last_poll.is_some_and(|last_poll| last_poll.elapsed() < POLL_ACTIVITY_WINDOW)
    }

    fn is_new_report(&self, report: &ApplicationReport) -> bool {
        let Some((process_id, number)) = report.id else {
            return true;
        };
        let reports = &mut self.lock().reports;
        if reports.len() >= KEPT_IDS_MAX {
            // Most of the recorded processes have exited by now.
            reports.clear();
        }
        let last = reports.entry(process_id).or_default();
        number > std::mem::replace(last, number.max(*last))
    }

    fn count_report(&self, report: ApplicationReport) {
        let mut traces = self.lock();
        let applications = &mut traces.applications;
        let has_capacity = applications.len() < APPLICATIONS_MAX;
        let name = if has_capacity || applications.contains_key(&report.application) {
            report.application
        } else {
            "other".to_owned()
        };

        let counts = applications.entry(name).or_default();
        counts.sent = counts.sent.saturating_add(report.sent);
        for (reason, spans) in report.dropped.into_iter().take(10) {
            let count = counts.dropped.entry(reason).or_default();
            *count = count.saturating_add(spans);
        }

        while counts.dropped.len() > 10 {
            counts.dropped.pop_last();
        }
    }

    /// Returns whether an application that polls this node buffers spans that await a sampling
    /// decision.
    pub(super) fn has_buffering_application(&self) -> bool {
        let last_buffering_poll = self.lock().last_buffering_poll;
        last_buffering_poll
            .is_some_and(|last_buffering_poll| last_buffering_poll.elapsed() < POLL_ACTIVITY_WINDOW)
    }

    /// Returns whether the trace has been announced to applications as kept.
    pub(super) fn is_kept(&self, id: &TraceId) -> bool {
        self.lock().ids.iter().any(|(kept_id, _)| kept_id == id)
    }

    /// Marks traces as kept, so that applications export their buffered spans of them.
    pub(super) fn mark_kept(&self, ids: impl IntoIterator<Item = TraceId>) {
        self.lock().add(ids, true);
    }

    /// Marks the list as incomplete after startup, because earlier reports were lost.
    pub(super) fn start_resend_wait(&self) {
        let mut traces = self.lock();
        (traces.is_partial, traces.resend_wait_seconds) = (true, RESEND_WAIT_SECONDS);
    }

    /// Advances the startup countdown by one second.
    pub(super) fn advance_resend_wait(&self) {
        let mut traces = self.lock();
        traces.resend_wait_seconds = traces.resend_wait_seconds.saturating_sub(1);
    }

    /// Sets whether IDs reported to other nodes may be missing.
    pub(super) fn set_partial(&self, is_partial: bool) {
        self.lock().is_partial = is_partial;
    }

    /// Adds IDs that were reported to another node.
    pub(super) fn add_remote_ids(&self, ids: impl IntoIterator<Item = TraceId>) {
        self.lock().add(ids, false);
    }

    /// Returns the IDs reported directly to this node since `after`, for another node.
    pub(super) fn local_ids_since(&self, after: u64, epoch: u64) -> KeptResponse {
        self.lock().ids_since(after, epoch, true)
    }

    fn exchange_ids(&self, request: &KeptRequest) -> KeptResponse {
        let mut traces = self.lock();
        traces.last_poll = Some(Instant::now());
        if request.holds_spans {
            traces.last_buffering_poll = traces.last_poll;
        }
        let mut response = traces.ids_since(request.after, request.epoch, false);
        let reported = request.kept.iter().filter_map(|id| from_hex(id));
        traces.add(reported, true);
        response.last = traces.last;
        response
    }
}

impl KeptTracesState {
    fn ids_since(&self, after: u64, epoch: u64, only_local: bool) -> KeptResponse {
        // A sequence number from another epoch is meaningless, so return all IDs.
        let after = if epoch == self.epoch {
            after.min(self.last)
        } else {
            0
        };

        let new_count = (self.last - after).min(self.ids.len() as u64) as usize;
        let ids = self
            .ids
            .iter()
            .skip(self.ids.len() - new_count)
            .filter(|(_, is_local)| *is_local || !only_local);
        KeptResponse {
            kept: ids.map(|(id, _)| to_hex(id)).collect(),
            last: self.last,
            epoch: self.epoch,
            // Other nodes request only local IDs, so missing remote IDs do not affect them.
            is_partial: self.resend_wait_seconds > 0 || self.is_partial && !only_local,
        }
    }

    fn add(&mut self, ids: impl IntoIterator<Item = TraceId>, is_local: bool) {
        for id in ids {
            self.ids.push_back((id, is_local));
            self.last += 1;
        }
        while self.ids.len() > KEPT_IDS_MAX {
            self.ids.pop_front();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn duplicate_reports_are_counted_once() {
        let kept = KeptTraces::default();
        let ids = [(7, 1), (7, 1), (8, 1), (7, 2), (7, 1), (7, 2)];
        let are_new = ids.map(|id| {
            kept.is_new_report(&ApplicationReport {
                id: Some(id),
                ..ApplicationReport::default()
            })
        });
        assert_eq!(are_new, [true, false, true, true, false, false]);
    }

    #[test]
    fn applications_receive_the_trace_ids_that_others_keep() {
        let kept = KeptTraces::default();
        let own_epoch = kept.lock().epoch;

        let summarize = |response: KeptResponse| {
            let ids: Vec<String> = response.kept.iter().map(|id| id[30..].to_owned()).collect();
            (ids.join(" "), response.last)
        };
        let poll = |reported: &[&str], after, epoch| {
            summarize(kept.exchange_ids(&KeptRequest {
                kept: reported.iter().map(ToString::to_string).collect(),
                after,
                epoch,
                holds_spans: false,
                report: None,
            }))
        };

        assert_eq!(poll(&["01", "02"], 0, 0), (String::new(), 2));
        assert_eq!(poll(&["03", "no id"], 0, own_epoch), ("01 02".into(), 3));
        assert_eq!(poll(&[], 2, own_epoch), ("03".into(), 3));
        assert_eq!(poll(&[], 3, own_epoch), (String::new(), 3));

        // The client's position belongs to another epoch.
        assert_eq!(poll(&[], 2, 7), ("01 02 03".into(), 3));
        kept.add_remote_ids([[4; 16]]);
        assert_eq!(poll(&[], 3, own_epoch), ("04".into(), 4));
        assert_eq!(
            summarize(kept.local_ids_since(0, 0)),
            ("01 02 03".into(), 4)
        );
    }
}
