//! Why a job ran at a time, or did not.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::job::Rare;
use super::{Job, Rejection, Run, Scheduler};

/// Gaps that are remembered of a job.
const GAPS_MAX: usize = 50;

/// What kept a job from running.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "SCREAMING_SNAKE_CASE")]
pub enum Reason {
    /// Somebody had paused it.
    Paused,
    /// Nobody led, or too many of its runs had no result, for longer than the job's misfire rule allows.
    Missed,
    /// Its due times had already run, while the clock was ahead.
    RanEarly,
}

/// A time in which a job did not run, whatever its schedule says.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Gap {
    /// The first moment of it.
    pub from_ms: u64,
    /// The last one, unless it goes on.
    pub until_ms: Option<u64>,
    /// Why.
    pub reason: Reason,
}

/// What is known of a job at a time, of which a schedule is not asked here.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Why {
    /// It ran for this due time, or was to: its attempts and shards.
    Runs(Vec<Arc<Run>>),
    /// It did not.
    Gap(Gap),
    /// Its schedule is younger.
    TooEarly {
        /// It counts from here on.
        since_ms: u64,
    },
    /// That is not decided yet.
    NotYet,
    /// Nothing kept it from running: it was not due.
    Nothing,
}

impl Job {
    pub(super) fn begin_gap(&mut self, from_ms: u64, until_ms: Option<u64>, reason: Reason) {
        let gap = Gap {
            from_ms,
            until_ms,
            reason,
        };
        self.change_rare(|Rare { gaps, .. }| {
            if gaps.len() >= GAPS_MAX {
                gaps.pop_front();
            }
            gaps.push_back(gap);
        });
    }

    pub(super) fn end_pause(&mut self, now_ms: u64) {
        self.change_rare(|Rare { gaps, .. }| {
            let paused = gaps.iter_mut().rev();
            if let Some(gap) = { paused }.find(|gap| gap.until_ms.is_none()) {
                gap.until_ms = Some(now_ms);
            }
        });
    }
}

impl Scheduler {
    /// What became of a job at a time.
    /// # Errors
    /// There is no such job.
    pub fn why(&self, name: &str, at_ms: u64) -> Result<Why, Rejection> {
        let job = self
            .job(name)
            .ok_or_else(|| Rejection::NoJob(name.into()))?;
        let runs = self.runs_of(job.id, 0).filter(|run| run.due_ms == at_ms);
        let runs: Vec<Arc<Run>> = runs.cloned().collect();
        let holds = |gap: &&Gap| (gap.from_ms..=gap.until_ms.unwrap_or(u64::MAX)).contains(&at_ms);
        Ok(if !runs.is_empty() {
            Why::Runs(runs)
        } else if let Some(gap) = job.rare().gaps.iter().rev().find(holds) {
            Why::Gap(*gap)
        } else if let Some((from_ms, until_ms)) = job.ran_early(at_ms) {
            Why::Gap(Gap {
                from_ms,
                until_ms: Some(until_ms),
                reason: Reason::RanEarly,
            })
        } else if at_ms <= job.since_ms {
            Why::TooEarly {
                since_ms: job.since_ms,
            }
        } else if at_ms > job.decided_until_ms.max(self.head.now_ms) {
            Why::NotYet
        } else {
            Why::Nothing
        })
    }
}
