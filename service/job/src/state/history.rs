//! History that explains why a job did or did not run at a given time.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::job::RareState;
use super::{Job, Rejection, Run, Scheduler};

/// Maximum number of gaps remembered per job.
const GAPS_MAX: usize = 50;

/// Reason why a job did not run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "SCREAMING_SNAKE_CASE")]
pub enum GapReason {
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
    pub reason: GapReason,
}

/// The recorded history of a job at a given time. The schedule is not evaluated.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum DueTimeHistory {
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
    pub(super) fn begin_gap(&mut self, from_ms: u64, until_ms: Option<u64>, reason: GapReason) {
        let gap = Gap {
            from_ms,
            until_ms,
            reason,
        };
        self.update_rare_state(|RareState { gaps, .. }| {
            if gaps.len() >= GAPS_MAX {
                gaps.pop_front();
            }
            gaps.push_back(gap);
        });
    }

    pub(super) fn end_pause(&mut self, now_ms: u64) {
        self.update_rare_state(|RareState { gaps, .. }| {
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
    pub fn history_at(&self, name: &str, at_ms: u64) -> Result<DueTimeHistory, Rejection> {
        let job = self
            .job(name)
            .ok_or_else(|| Rejection::NoJob(name.into()))?;

        let runs = self.runs_of(job.id, 0).filter(|run| run.due_ms == at_ms);
        let runs: Vec<Arc<Run>> = runs.cloned().collect();
        let contains_time =
            |gap: &&Gap| (gap.from_ms..=gap.until_ms.unwrap_or(u64::MAX)).contains(&at_ms);

        Ok(if !runs.is_empty() {
            DueTimeHistory::Runs(runs)
        } else if let Some(gap) = job.rare_state().gaps.iter().rev().find(contains_time) {
            DueTimeHistory::Gap(*gap)
        } else if let Some((from_ms, until_ms)) = job.early_period_containing(at_ms) {
            DueTimeHistory::Gap(Gap {
                from_ms,
                until_ms: Some(until_ms),
                reason: GapReason::RanEarly,
            })
        } else if at_ms <= job.since_ms {
            DueTimeHistory::TooEarly {
                since_ms: job.since_ms,
            }
        } else if at_ms > job.decided_until_ms.max(self.head.now_ms) {
            DueTimeHistory::NotYet
        } else {
            DueTimeHistory::Nothing
        })
    }
}
