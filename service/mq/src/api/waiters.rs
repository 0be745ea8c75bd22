//! Those who wait for messages.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use tokio::sync::Notify;

use crate::state::Name;

/// Entries that nobody waits for any more are looked for when there are so many more.
const SWEEP: usize = 1_024;

/// Who waits for which queue, or for any queue of a topic.
#[derive(Default)]
pub(super) struct Waiters(Mutex<WaitingQueues>);

#[derive(Default)]
struct WaitingQueues {
    by_queue: HashMap<(Name, Option<u32>), Arc<Notify>>,
    sweep_at: usize,
}

impl Waiters {
    fn lock(&self) -> MutexGuard<'_, WaitingQueues> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// What is notified when a message comes to a queue of a topic, or to any. Whoever waits creates the future, then looks whether something
    /// is there, then waits.
    pub(super) fn of(&self, topic: &Name, queue: Option<u32>) -> Arc<Notify> {
        let mut known = self.lock();
        if known.by_queue.len() >= known.sweep_at {
            known
                .by_queue
                .retain(|_, notify| Arc::strong_count(notify) > 1);
            known.sweep_at = known.by_queue.len() + SWEEP;
        }
        let notify = known.by_queue.entry((topic.clone(), queue));
        notify.or_default().clone()
    }

    pub(super) fn arrived(&self, topic: &Name, queue: u32) {
        let known = self.lock();
        for queue in [Some(queue), None] {
            if let Some(notify) = known.by_queue.get(&(topic.clone(), queue)) {
                notify.notify_waiters();
            }
        }
    }

    pub(super) fn all(&self) {
        self.lock()
            .by_queue
            .values()
            .for_each(|notify| notify.notify_waiters());
    }
}
