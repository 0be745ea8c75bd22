//! Which traces programs keep. Each tells of its own, in which it saw a failure, and learns of the others', of which it still has parts.
//! With it comes what the program did, and what became of the spans that it did not keep.

use std::collections::{BTreeMap, HashMap, VecDeque};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use axum::Json;
use axum::extract::State;
use diwan_clock::unix_ns;
use diwan_otlp::{from_hex, to_hex};
use serde::{Deserialize, Serialize};

use super::Observe;
use crate::store::TraceId;

/// Programs ask twice a second; what is older than this many others is not told any more.
const KEPT_MAX: usize = 100_000;
/// Applications beyond which others are counted together.
const APPLICATIONS_MAX: usize = 1_000;
/// A program that asked within this time still may have spans that are asked for.
const PROGRAM_ASKS: Duration = Duration::from_secs(2);
/// Seconds within which programs repeat to a node that has begun again what they keep.
const ROUNDS_UNTIL_TOLD: u32 = 20;

#[derive(Debug)]
pub(super) struct KeptTraces(Mutex<Traces>);

#[derive(Debug, Default)]
struct Traces {
    /// Which process numbers them: one that has begun again has forgotten the others.
    epoch: u64,
    /// Each with whether a program said it here; the others are known from other nodes.
    ids: VecDeque<(TraceId, bool)>,
    /// How many there were: the number of the newest.
    last: u64,
    /// When a program was here last.
    asked: Option<Instant>,
    /// When one was here last that holds spans.
    held: Option<Instant>,
    /// What other nodes know may be missing.
    is_partial: bool,
    /// Programs may not have repeated yet what they told the process before this one.
    rounds_until_told: u32,
    applications: BTreeMap<String, SpanCounts>,
    /// The number of each program's last report.
    reports: HashMap<u64, u64>,
}

/// What became of an application's spans, as its programs say.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub(super) struct SpanCounts {
    pub(super) sent: u64,
    pub(super) dropped: BTreeMap<String, u64>,
}

#[derive(Deserialize)]
pub(super) struct KeptRequest {
    #[serde(default)]
    kept: Vec<String>,
    /// The last one that it knows.
    #[serde(default)]
    after: u64,
    /// Of the process that said so.
    #[serde(default)]
    epoch: u64,
    /// It has spans of which nobody knows yet whether they are kept.
    #[serde(default)]
    holds_spans: bool,
    report: Option<Report>,
}

/// What a program did since it last said so.
#[derive(Default, Deserialize)]
#[serde(default)]
struct Report {
    application: String,
    /// The program, and its number for this report.
    id: Option<(u64, u64)>,
    calls: u64,
    errors: u64,
    times: Vec<(usize, u32)>,
    sent: u64,
    /// Spans by the reason why they are nowhere.
    dropped: BTreeMap<String, u64>,
}

#[derive(Serialize, Deserialize)]
pub(super) struct KeptResponse {
    kept: Vec<String>,
    pub(super) last: u64,
    pub(super) epoch: u64,
    /// Some may be missing: spans have to wait.
    pub(super) is_partial: bool,
}

impl KeptResponse {
    pub(super) fn ids(&self) -> impl Iterator<Item = TraceId> {
        self.kept.iter().filter_map(|id| from_hex(id))
    }
}

pub(super) async fn exchange(
    State(observe): State<Observe>,
    Json(mut question): Json<KeptRequest>,
) -> Json<KeptResponse> {
    if let Some(report) = question
        .report
        .take_if(|report| observe.kept.is_new(report))
    {
        let calls = (report.calls, report.errors);
        let times = report.times.iter().copied();
        observe.activity.add(&report.application, calls, times);
        observe.kept.count(report);
    }
    Json(observe.kept.exchange(&question))
}

impl Default for KeptTraces {
    fn default() -> Self {
        Self(Mutex::new(Traces {
            epoch: unix_ns(),
            ..Traces::default()
        }))
    }
}

impl KeptTraces {
    fn lock(&self) -> MutexGuard<'_, Traces> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// What became of spans, by application.
    pub(super) fn fates(&self) -> BTreeMap<String, SpanCounts> {
        self.lock().applications.clone()
    }

    /// Whether there are programs that may have spans which nobody has sent.
    pub(super) fn has_programs(&self) -> bool {
        let asked = self.lock().asked;
        asked.is_some_and(|asked| asked.elapsed() < PROGRAM_ASKS)
    }

    fn is_new(&self, report: &Report) -> bool {
        let Some((program, number)) = report.id else {
            return true;
        };
        let reports = &mut self.lock().reports;
        if reports.len() >= KEPT_MAX {
            // Most of them have ended.
            reports.clear();
        }
        let last = reports.entry(program).or_default();
        number > std::mem::replace(last, number.max(*last))
    }

    fn count(&self, report: Report) {
        let mut traces = self.lock();
        let applications = &mut traces.applications;
        let is_room = applications.len() < APPLICATIONS_MAX;
        let name = if is_room || applications.contains_key(&report.application) {
            report.application
        } else {
            "other".to_owned()
        };
        let fates = applications.entry(name).or_default();
        fates.sent = fates.sent.saturating_add(report.sent);
        for (reason, spans) in report.dropped.into_iter().take(10) {
            let count = fates.dropped.entry(reason).or_default();
            *count = count.saturating_add(spans);
        }
        while fates.dropped.len() > 10 {
            fates.dropped.pop_last();
        }
    }

    /// Whether a program that speaks to this node holds spans of which it does not know yet whether they are kept.
    pub(super) fn is_held(&self) -> bool {
        let held = self.lock().held;
        held.is_some_and(|held| held.elapsed() < PROGRAM_ASKS)
    }

    /// Whether programs have been told that this trace is kept.
    pub(super) fn is_kept(&self, id: &TraceId) -> bool {
        self.lock().ids.iter().any(|(known, _)| known == id)
    }

    /// These traces are wanted: programs that still have spans of them send them.
    pub(super) fn ask_for(&self, ids: impl IntoIterator<Item = TraceId>) {
        self.lock().add(ids, true);
    }

    /// This process has just begun, and does not know what was said before.
    pub(super) fn begin(&self) {
        let mut traces = self.lock();
        (traces.is_partial, traces.rounds_until_told) = (true, ROUNDS_UNTIL_TOLD);
    }

    /// A second has passed.
    pub(super) fn next_round(&self) {
        let mut traces = self.lock();
        traces.rounds_until_told = traces.rounds_until_told.saturating_sub(1);
    }

    /// Whether it is known now what programs of all nodes keep.
    pub(super) fn set_partial(&self, is_partial: bool) {
        self.lock().is_partial = is_partial;
    }

    /// Programs of another node keep these.
    pub(super) fn learn(&self, ids: impl IntoIterator<Item = TraceId>) {
        self.lock().add(ids, false);
    }

    /// What programs have said here since `after`, for another node.
    pub(super) fn said_here(&self, after: u64, epoch: u64) -> KeptResponse {
        self.lock().since(after, epoch, true)
    }

    fn exchange(&self, question: &KeptRequest) -> KeptResponse {
        let mut traces = self.lock();
        traces.asked = Some(Instant::now());
        if question.holds_spans {
            traces.held = traces.asked;
        }
        let mut answer = traces.since(question.after, question.epoch, false);
        let own = question.kept.iter().filter_map(|id| from_hex(id));
        traces.add(own, true);
        answer.last = traces.last;
        answer
    }
}

impl Traces {
    fn since(&self, after: u64, epoch: u64, only_of_programs: bool) -> KeptResponse {
        // Before a restart there were others.
        let after = if epoch == self.epoch {
            after.min(self.last)
        } else {
            0
        };
        let new = (self.last - after).min(self.ids.len() as u64) as usize;
        let ids = self.ids.iter().skip(self.ids.len() - new);
        let ids = ids.filter(|(_, is_of_program)| *is_of_program || !only_of_programs);
        KeptResponse {
            kept: ids.map(|(id, _)| to_hex(id)).collect(),
            last: self.last,
            epoch: self.epoch,
            // Other nodes only want to know what was said here.
            is_partial: self.rounds_until_told > 0 || self.is_partial && !only_of_programs,
        }
    }

    fn add(&mut self, ids: impl IntoIterator<Item = TraceId>, is_of_program: bool) {
        for id in ids {
            self.ids.push_back((id, is_of_program));
            self.last += 1;
        }
        while self.ids.len() > KEPT_MAX {
            self.ids.pop_front();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_report_counts_once() {
        let kept = KeptTraces::default();
        let ids = [(7, 1), (7, 1), (8, 1), (7, 2), (7, 1), (7, 2)];
        let are_new = ids.map(|id| {
            kept.is_new(&Report {
                id: Some(id),
                ..Report::default()
            })
        });
        assert_eq!(are_new, [true, false, true, true, false, false]);
    }

    #[test]
    fn each_learns_what_others_keep() {
        let kept = KeptTraces::default();
        let own_epoch = kept.lock().epoch;
        let said = |answer: KeptResponse| {
            let ids: Vec<String> = answer.kept.iter().map(|id| id[30..].to_owned()).collect();
            (ids.join(" "), answer.last)
        };
        let ask = |own: &[&str], after, epoch| {
            said(kept.exchange(&KeptRequest {
                kept: own.iter().map(ToString::to_string).collect(),
                after,
                epoch,
                holds_spans: false,
                report: None,
            }))
        };
        assert_eq!(ask(&["01", "02"], 0, 0), (String::new(), 2));
        assert_eq!(ask(&["03", "no id"], 0, own_epoch), ("01 02".into(), 3));
        assert_eq!(ask(&[], 2, own_epoch), ("03".into(), 3));
        assert_eq!(ask(&[], 3, own_epoch), (String::new(), 3));
        // It knows what another process said.
        assert_eq!(ask(&[], 2, 7), ("01 02 03".into(), 3));
        kept.learn([[4; 16]]);
        assert_eq!(ask(&[], 3, own_epoch), ("04".into(), 4));
        assert_eq!(said(kept.said_here(0, 0)), ("01 02 03".into(), 4));
    }
}
