//! History that explains why a job did or did not run at a given time.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::job::Rare;
use super::{Job, Rejection, Run, Scheduler};

/// Maximum number of gaps remembered per job.
const GAPS_MAX: usize = 50;

/// Reason why a job did not run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "SCREAMING_SNAKE_CASE")]
pub enum Reason {
    /// The job was paused.
    Paused,
    /// The due time was missed because there was no leader or the job had too many unfinished runs.
    Missed,
    /// The job already ran for these due times while the clock was ahead.
    RanEarly,
}

/// A period in which a job did not run, regardless of its schedule.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Gap {
    /// Start of the period, in milliseconds since the Unix epoch.
    pub from_ms: u64,
    /// Inclusive end of the period, or `None` if it is ongoing.
    pub until_ms: Option<u64>,
    /// Reason for the gap.
    pub reason: Reason,
}

/// The recorded history of a job at a given time. The schedule is not evaluated.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Why {
    /// The runs for this due time, including all attempts and shards.
    Runs(Vec<Arc<Run>>),
    /// The time is in a period in which the job did not run.
    Gap(Gap),
    /// The time is before the current schedule took effect.
    TooEarly {
        /// Time when the schedule took effect, in milliseconds since the Unix epoch.
        since_ms: u64,
    },
    /// The time is in the future and has not been decided.
    NotYet,
    /// There is no record: the job was not due, or its runs have been archived.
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
    /// Returns the recorded history of a job at `at_ms`.
    ///
    /// # Errors
    ///
    /// Returns an error if the job does not exist.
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
