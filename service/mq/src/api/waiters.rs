//! Wake-ups for long polls that wait for new messages.

use std::collections::HashMap;
use std::sync::Arc;

use parking_lot::{Mutex, MutexGuard};
use tokio::sync::Notify;

use crate::state::Name;

/// Number of new entries after which the table is swept for entries without waiters.
const SWEEP_THRESHOLD: usize = 1_024;

/// Notifiers for waiting consumers, per queue and per topic.
#[derive(Default)]
pub(super) struct ArrivalNotifiers(Mutex<WaitingQueues>);

#[derive(Default)]
struct WaitingQueues {
    by_queue: HashMap<(Name, Option<u32>), Arc<Notify>>,
    sweep_at: usize,
}

impl ArrivalNotifiers {
    fn lock(&self) -> MutexGuard<'_, WaitingQueues> {
        self.0.lock()
    }

    /// Returns the notifier for new messages in a queue, or in any queue of the topic if `queue` is
    /// `None`.
    ///
    /// To avoid missing a message, create the `notified` future first, then check the queue, then
    /// await the future.
    pub(super) fn notifier_for(&self, topic: &Name, queue: Option<u32>) -> Arc<Notify> {
        let mut table = self.lock();
        if table.by_queue.len() >= table.sweep_at {
            table
                .by_queue
                .retain(|_, notify| Arc::strong_count(notify) > 1);
            table.sweep_at = table.by_queue.len() + SWEEP_THRESHOLD;
        }
        let notify = table.by_queue.entry((topic.clone(), queue));
        notify.or_default().clone()
    }

    pub(super) fn notify_arrival(&self, topic: &Name, queue: u32) {
        let table = self.lock();
        for queue in [Some(queue), None] {
            if let Some(notify) = table.by_queue.get(&(topic.clone(), queue)) {
                notify.notify_waiters();
            }
        }
    }

    pub(super) fn notify_all(&self) {
        self.lock()
            .by_queue
            .values()
            .for_each(|notify| notify.notify_waiters());
    }
}
