//! The request IDs of manual triggers. Each job has its own history, so no other job shortens it.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use diwan_storage_log::LogTime;
use serde::{Deserialize, Serialize};

/// The number of request IDs that are kept per job.
pub const REQUESTS_KEPT: usize = 10_000;
/// A request ID may be dropped after seven days of the log's time.
const RETENTION_US: u64 = 7 * 86_400 * 1_000_000;

/// A trigger with a request ID.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct TriggerRequest {
    job: i32,
    id: Arc<str>,
    run: u64,
    at_us: u64,
}

/// Request IDs by job. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub(super) struct TriggerRequests(Arc<BTreeMap<i32, Arc<RequestHistory>>>);

#[derive(Clone, Debug, Default)]
struct RequestHistory {
    runs: BTreeMap<Arc<str>, u64>,
    oldest_first: VecDeque<TriggerRequest>,
}

impl TriggerRequest {
    pub(super) fn new(job: i32, id: &str, run: u64, time: LogTime) -> Self {
        Self {
            job,
            id: id.into(),
            run,
            at_us: time.0,
        }
    }
}

impl TriggerRequests {
    /// Returns the run that an earlier trigger with this ID started.
    pub(super) fn find_run(&self, job: i32, id: &str) -> Option<u64> {
        self.0.get(&job)?.runs.get(id).copied()
    }

    pub(super) fn add(&mut self, request: TriggerRequest) {
        let history = Arc::make_mut(Arc::make_mut(&mut self.0).entry(request.job).or_default());
        while let Some(oldest) = history.oldest_first.pop_front_if(|oldest| {
            history.runs.len() >= REQUESTS_KEPT || oldest.at_us + RETENTION_US < request.at_us
        }) {
            history.runs.remove(&oldest.id);
        }
        history.runs.insert(request.id.clone(), request.run);
        history.oldest_first.push_back(request);
    }

    pub(super) fn remove_job(&mut self, job: i32) {
        if self.0.contains_key(&job) {
            Arc::make_mut(&mut self.0).remove(&job);
        }
    }

    /// Returns all requests in the order in which [`TriggerRequests::add`] restores them.
    pub(super) fn iter(&self) -> impl Iterator<Item = &TriggerRequest> {
        self.0.values().flat_map(|history| &history.oldest_first)
    }
}
