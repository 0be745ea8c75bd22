//! The progress of firings whose job has children. A firing consists of all shards and attempts for
//! one due time or trigger. Its progress outlives the runs that have moved to the archive.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::{Run, RunState, Scheduler};

/// Firings by the ID of their first run. Each is kept while one of its runs is in memory.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Firings(Arc<BTreeMap<u64, Firing>>);

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct Firing {
    runs_in_memory: u32,
    succeeded_shards: BTreeSet<u32>,
}

impl Firings {
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn add(&mut self, run: &Run) {
        if let Some(id) = run.firing {
            let firing = Arc::make_mut(&mut self.0).entry(id).or_default();
            firing.runs_in_memory += 1;
        }
    }

    pub(super) fn remove(&mut self, run: &Run) {
        let Some(id) = run.firing else { return };
        let firings = Arc::make_mut(&mut self.0);
        if let Some(firing) = firings.get_mut(&id) {
            firing.runs_in_memory -= 1;
            if firing.runs_in_memory == 0 {
                firings.remove(&id);
            }
        }
    }

    /// Records that `run` succeeded. Returns true exactly once, when the last shard has succeeded.
    pub(super) fn record_success(&mut self, id: u64, run: &Run) -> bool {
        let firing = Arc::make_mut(&mut self.0).get_mut(&id);
        firing.is_some_and(|firing| {
            firing.succeeded_shards.insert(run.shard)
                && firing.succeeded_shards.len() == run.shards as usize
        })
    }
}

impl Scheduler {
    /// Starts to track the unfinished firings from before version 3, when the log reaches it. Even a
    /// new log has such firings, because it starts at version 1.
    pub(super) fn track_existing_firings(&mut self) {
        let mut ids = BTreeMap::new();
        for run in self.runs.values() {
            // Only a run that can still succeed has a `spec`.
            if run
                .spec
                .as_ref()
                .is_some_and(|spec| !spec.children.is_empty())
            {
                ids.entry((run.job, run.due_ms)).or_insert(run.id);
            }
        }

        if ids.is_empty() {
            return;
        }

        for run in Arc::make_mut(&mut self.runs).values_mut() {
            if let (None, Some(&id)) = (run.firing, ids.get(&(run.job, run.due_ms))) {
                Arc::make_mut(run).firing = Some(id);
                self.head.firings.add(run);
                if run.state == RunState::Succeeded {
                    self.head.firings.record_success(id, run);
                }
            }
        }
    }
}
