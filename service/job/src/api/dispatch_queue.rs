//! Dispatch queues of the runs that this node sends to executors. Each run is queued once, and the
//! runs of a job are sent in order of their due times.

use std::collections::{BTreeMap, HashSet};
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::sync::Arc;

use parking_lot::{Mutex, MutexGuard};
use tokio::sync::oneshot;

use crate::state::{Route, RunDispatch, RunState};

/// Sort key of a queued run: its queue, send time and ID. A queue belongs to a job, and also to one
/// executor if the route spreads runs.
type QueueKey = ((i32, u64), u64, u64);

#[derive(Default)]
struct QueuedRuns {
    /// IDs of the runs that this node is handling.
    handled: HashSet<u64>,
    /// Runs that no executor has accepted yet. The channel wakes a waiting run and reports whether
    /// its predecessor found no executor.
    waiting: BTreeMap<QueueKey, Option<oneshot::Sender<bool>>>,
}

impl QueuedRuns {
    fn first_in_queue(
        &mut self,
        queue: (i32, u64),
    ) -> Option<(&QueueKey, &mut Option<oneshot::Sender<bool>>)> {
        let first = self.waiting.range_mut((queue, 0, 0)..).next();
        first.filter(|(key, _)| key.0 == queue)
    }
}

/// The dispatch queues of all jobs. Cheap to clone.
#[derive(Clone, Default)]
pub(super) struct DispatchQueues(Arc<Mutex<QueuedRuns>>);

/// Guard that marks a run as being handled by this node until it is dropped.
pub(super) struct DispatchGuard {
    queues: DispatchQueues,
    key: QueueKey,
}

fn queue_key(trigger: &RunDispatch) -> QueueKey {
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

    let executor = run
        .executor
        .as_ref()
        .filter(|_| is_spread)
        .map_or(0, |address| {
            let mut hasher = DefaultHasher::new();
            address.hash(&mut hasher);
            hasher.finish()
        });

    ((run.job, executor), run.send_at_ms, run.id)
}

impl DispatchQueues {
    fn lock(&self) -> MutexGuard<'_, QueuedRuns> {
        self.0.lock()
    }

    /// Queues a run. Returns `None` if this node is already handling it.
    pub(super) fn enqueue(&self, trigger: &RunDispatch) -> Option<DispatchGuard> {
        let key = queue_key(trigger);
        let mut runs = self.lock();
        if !runs.handled.insert(trigger.run.id) {
            return None;
        }
        if trigger.run.state == RunState::Decided {
            runs.waiting.insert(key, None);
        }
        let queues = self.clone();
        Some(DispatchGuard { queues, key })
    }
}

impl DispatchGuard {
    /// Waits until all earlier runs have left the queue. Returns whether the previous run found no
    /// executor.
    pub(super) async fn wait_for_turn(&self) -> bool {
        let woken = {
            let mut runs = self.queues.lock();
            if runs
                .first_in_queue(self.key.0)
                .is_none_or(|(first, _)| *first == self.key)
            {
                return false;
            }
            let (wake, woken) = oneshot::channel();
            runs.waiting.insert(self.key, Some(wake));
            woken
        };

        woken.await.unwrap_or_default()
    }

    /// Leaves the queue and wakes the next run.
    pub(super) fn leave_queue(&self, found_no_executor: bool) {
        let mut runs = self.queues.lock();
        if runs.waiting.remove(&self.key).is_some()
            && let Some((_, next)) = runs.first_in_queue(self.key.0)
            && let Some(wake) = next.take()
        {
            // The send fails only if the waiting task has ended.
            let _ = wake.send(found_no_executor);
        }
    }
}

impl Drop for DispatchGuard {
    fn drop(&mut self) {
        self.leave_queue(false);
        self.queues.lock().handled.remove(&self.key.2);
    }
}
