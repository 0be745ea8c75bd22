//! A summary of each job's archived runs. Without it, a busy job would displace the last result of
//! a nightly one.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::{Run, RunState};

/// The number of run states that are kept per job.
pub const STATES_KEPT: usize = 20;
/// The number of jobs per page. A page is shared with snapshots until one of its jobs changes.
const JOBS_PER_PAGE: i32 = 64;
const STATE_BITS: usize = 3;
const STATE_MASK: u64 = (1 << STATE_BITS) - 1;
const STATES_MASK: u64 = (1 << (STATE_BITS * STATES_KEPT)) - 1;
/// The states of finished runs. A state's code is its index plus one. Snapshots contain the codes.
const STATES: [RunState; 5] = [
    RunState::Succeeded,
    RunState::Failed,
    RunState::Killed,
    RunState::Skipped,
    RunState::Unknown,
];

/// The archived runs of one job, in 24 bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ArchivedRunSummary {
    /// The codes of the newest states from the lowest bits on, followed by the code of `last_run`.
    codes: u64,
    /// The ID of the newest run that was not skipped.
    last_run: u64,
    ended_ms: u64,
}

/// The newest finished run of a job that was not skipped.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LastResult {
    /// Run ID.
    pub run: u64,
    /// The state in which the run ended.
    pub state: RunState,
    /// End time, in milliseconds since the Unix epoch.
    pub ended_ms: u64,
}

impl ArchivedRunSummary {
    fn state_at(self, position: usize) -> Option<RunState> {
        let code = self.codes >> (STATE_BITS * position) & STATE_MASK;
        STATES.get(code.checked_sub(1)? as usize).copied()
    }

    /// Returns the states of the newest archived runs, the newest first.
    pub fn states(self) -> impl Iterator<Item = RunState> {
        (0..STATES_KEPT).map_while(move |position| self.state_at(position))
    }

    /// Returns the newest archived run that was not skipped.
    pub fn last_result(self) -> Option<LastResult> {
        Some(LastResult {
            run: self.last_run,
            state: self.state_at(STATES_KEPT)?,
            ended_ms: self.ended_ms,
        })
    }

    pub(super) fn with_run(mut self, run: &Run) -> Self {
        let Some(index) = STATES.iter().position(|state| *state == run.state) else {
            return self;
        };
        let code = index as u64 + 1;
        let mut last = self.codes & !STATES_MASK;
        if run.state.has_result() && run.id > self.last_run {
            (self.last_run, self.ended_ms) = (run.id, run.ended_ms.unwrap_or(0));
            last = code << (STATE_BITS * STATES_KEPT);
        }
        self.codes = last | (self.codes << STATE_BITS | code) & STATES_MASK;
        self
    }
}

/// The summaries of all jobs by job ID, in copy-on-write pages. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub struct PastRuns(BTreeMap<i32, Arc<[ArchivedRunSummary; JOBS_PER_PAGE as usize]>>);

impl PastRuns {
    /// Returns the summary of a job. It is empty if none of the job's runs was archived.
    pub fn summary(&self, job: i32) -> ArchivedRunSummary {
        let page = self.0.get(&job.div_euclid(JOBS_PER_PAGE));
        page.map_or_else(ArchivedRunSummary::default, |page| {
            page[job.rem_euclid(JOBS_PER_PAGE) as usize]
        })
    }

    pub(super) fn set(&mut self, job: i32, past: ArchivedRunSummary) {
        if self.summary(job) == past {
            return;
        }
        let page_number = job.div_euclid(JOBS_PER_PAGE);
        let empty = || [ArchivedRunSummary::default(); JOBS_PER_PAGE as usize];
        let page = Arc::make_mut(
            self.0
                .entry(page_number)
                .or_insert_with(|| Arc::new(empty())),
        );
        page[job.rem_euclid(JOBS_PER_PAGE) as usize] = past;
        if past == ArchivedRunSummary::default() && *page == empty() {
            self.0.remove(&page_number);
        }
    }

    /// Iterates over the summaries that are not empty, in the order of job IDs.
    pub(super) fn iter(&self) -> impl Iterator<Item = (i32, ArchivedRunSummary)> {
        let summaries = self.0.iter().flat_map(|(page_number, page)| {
            (page_number * JOBS_PER_PAGE..).zip(page.iter().copied())
        });
        summaries.filter(|(_, past)| *past != ArchivedRunSummary::default())
    }
}
