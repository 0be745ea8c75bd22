//! The runs that this node brings to executors: each once, and those of a job in the order of their due times.

use std::collections::{BTreeMap, HashSet};
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use tokio::sync::oneshot;

use crate::state::{Route, RunState, Trigger};

/// The line, which is a job and, where the route spreads its runs, an executor; when a run is to be sent; the run.
type QueueKey = ((i32, u64), u64, u64);

#[derive(Default)]
struct Runs {
    /// Those that this node looks after.
    all: HashSet<u64>,
    /// Those that no executor has yet. One that waits for its turn is told whether the one before found nobody.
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

/// All of them. Cheap to clone.
#[derive(Clone, Default)]
pub(super) struct Lines(Arc<Mutex<Runs>>);

/// A run that this node looks after, until this is dropped.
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

    /// Puts a run into its line, unless this node is at it already.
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
    /// Waits until those before it have left the line. Whether the last of them found no executor.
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

    /// The next one may go.
    pub(super) fn leave(&self, found_nobody: bool) {
        let mut runs = self.lines.lock();
        if runs.lines.remove(&self.place).is_some()
            && let Some((_, next)) = runs.first(self.place.0)
            && let Some(wake) = next.take()
        {
            // Whoever does not wait any more has gone.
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
