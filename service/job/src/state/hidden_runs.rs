//! The effect of XXL-JOB's `clearLog`. Each node expires its own archive, so the runs are hidden
//! instead of deleted.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::{Run, Scheduler};

/// The times before which finished runs are not listed in XXL-JOB's API. It is cheap to clone.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct HiddenRuns {
    all_ms: u64,
    by_app: Arc<BTreeMap<String, u64>>,
    by_job: Arc<BTreeMap<i32, u64>>,
}

impl HiddenRuns {
    /// Returns whether a run of the application `app` is hidden.
    pub fn contains(&self, run: &Run, app: &str) -> bool {
        let limits = [
            Some(&self.all_ms),
            self.by_app.get(app),
            self.by_job.get(&run.job),
        ];
        !run.state.is_open()
            && limits
                .into_iter()
                .flatten()
                .any(|ms| run.started_ms() < *ms)
    }

    pub(super) fn hide(&mut self, job: Option<i32>, app: Option<String>, before_ms: u64) {
        let limit_ms = match (job, app) {
            (Some(job), _) => Arc::make_mut(&mut self.by_job).entry(job).or_default(),
            (None, Some(app)) => Arc::make_mut(&mut self.by_app).entry(app).or_default(),
            (None, None) => &mut self.all_ms,
        };
        *limit_ms = before_ms.max(*limit_ms);
    }

    pub(super) fn remove_job(&mut self, job: i32) {
        Arc::make_mut(&mut self.by_job).remove(&job);
    }

    pub(super) fn remove_app(&mut self, app: &str) {
        Arc::make_mut(&mut self.by_app).remove(app);
    }
}

impl Scheduler {
    /// Returns the runs that XXL-JOB's API does not list.
    pub fn hidden_runs(&self) -> &HiddenRuns {
        &self.head.hidden
    }
}
