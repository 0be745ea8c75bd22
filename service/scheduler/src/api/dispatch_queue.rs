//! Dispatch queues of the runs that this node sends to executors. Each run is queued once, and the
//! runs of a job are sent in order of their due times.

use std::collections::{BTreeMap, HashSet};
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use tokio::sync::oneshot;

use crate::state::{Route, RunState, Trigger};

/// Sort key of a queued run: its queue, send time and ID. A queue belongs to a job, and also to one
/// executor if the route spreads runs.
type QueueKey = ((i32, u64), u64, u64);

#[derive(Default)]
struct Runs {
    /// IDs of the runs that this node is handling.
    all: HashSet<u64>,
    /// Runs that no executor has accepted yet. The channel wakes a waiting run and reports whether
    /// its predecessor found no executor.
    lines: BTreeMap<QueueKey, Option<oneshot::Sender<bool>>>,
}

impl Runs {
    fn first(
        &mut self,
        line: (i32, u64),
    ) -> Option<(&QueueKey, &mut Option<oneshot::Sender<bool>>)> {
        let first = self.lines.range_mut((line, 0, 0)..).next();
        first.filter(|(place, _)| place.0 == line)
    }
}

/// The dispatch queues of all jobs. Cheap to clone.
#[derive(Clone, Default)]
pub(super) struct Lines(Arc<Mutex<Runs>>);

/// Guard that marks a run as being handled by this node until it is dropped.
pub(super) struct Mark {
    lines: Lines,
    place: QueueKey,
}

fn place(trigger: &Trigger) -> QueueKey {
    let run = &trigger.run;
    let is_spread = match trigger.spec.route {
        Route::First | Route::Last | Route::ConsistentHash | Route::Failover | Route::Busyover => {
            false
        }
        Route::Round
        | Route::Random
        | Route::LeastFrequentlyUsed
        | Route::LeastRecentlyUsed
        | Route::ShardingBroadcast => true,
    };
    let executor = run.executor.as_ref().filter(|_| is_spread);
    let executor = executor.map_or(0, |address| {
        let mut hasher = DefaultHasher::new();
        address.hash(&mut hasher);
        hasher.finish()
    });
    ((run.job, executor), run.send_at_ms, run.id)
}

impl Lines {
    fn lock(&self) -> MutexGuard<'_, Runs> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Queues a run. Returns `None` if this node is already handling it.
    pub(super) fn begin(&self, trigger: &Trigger) -> Option<Mark> {
        let place = place(trigger);
        let mut runs = self.lock();
        if !runs.all.insert(trigger.run.id) {
            return None;
        }
        if trigger.run.state == RunState::Decided {
            runs.lines.insert(place, None);
        }
        let lines = self.clone();
        Some(Mark { lines, place })
    }
}

impl Mark {
    /// Waits until all earlier runs have left the queue. Returns whether the previous run found no
    /// executor.
    pub(super) async fn turn(&self) -> bool {
        let woken = {
            let mut runs = self.lines.lock();
            if runs
                .first(self.place.0)
                .is_none_or(|(first, _)| *first == self.place)
            {
                return false;
            }
            let (wake, woken) = oneshot::channel();
            runs.lines.insert(self.place, Some(wake));
            woken
        };
        woken.await.unwrap_or_default()
    }

    /// Leaves the queue and wakes the next run.
    pub(super) fn leave(&self, found_nobody: bool) {
        let mut runs = self.lines.lock();
        if runs.lines.remove(&self.place).is_some()
            && let Some((_, next)) = runs.first(self.place.0)
            && let Some(wake) = next.take()
        {
            // The send fails only if the waiting task has ended.
            let _ = wake.send(found_nobody);
        }
    }
}

impl Drop for Mark {
    fn drop(&mut self) {
        self.leave(false);
        self.lines.lock().all.remove(&self.place.2);
    }
}
