//! Finds the queues in which a group makes no progress. It performs no I/O.

use super::consumers::GroupActivity;
use crate::state::{Broker, ConsumerProgress, Group, Name, Queue, READABLE};

/// Time without a pull or a commit after which a queue counts as stalled. A pull is held for up to
/// 30 s, and a client rebalances every 20 s.
pub(super) const STALL_MS: u64 = 60_000;

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Stall {
    /// No consumer reads the queue.
    Unread,
    /// The ordered consumer repeats the message at this offset.
    Retried(u64),
    /// The ordered consumer has not committed for a while. Its first message from this offset on
    /// blocks the queue, unless that has just arrived.
    Uncommitted(u64),
}

/// A group in one log.
pub(super) struct GroupInLog<'a> {
    pub(super) state: &'a Broker,
    pub(super) group: &'a Group,
    pub(super) activity: &'a GroupActivity,
    pub(super) broker: &'a str,
    /// The time on the log's timeout clock.
    pub(super) now_ms: u64,
}

impl GroupInLog<'_> {
    /// Returns the stalled queues of a topic to which a member has subscribed for a while.
    pub(super) fn stalled_queues(&self, name: &Name) -> Vec<(u32, Stall)> {
        let mut consumers = self.activity.consumers.iter();
        let is_subscribed = consumers.any(|consumer| {
            !consumer.is_broadcasting
                && consumer.subscriptions.contains_key(&**name)
                && consumer.connected_ms.is_none_or(|ms| ms >= STALL_MS)
        });
        let topic = self.state.topic(name).filter(|topic| {
            is_subscribed && self.group.config.is_enabled && topic.config.perm & READABLE != 0
        });

        let queues = topic.into_iter().flat_map(|topic| {
            let read_queues = topic.config.read_queues as usize;
            topic.queues().take(read_queues)
        });
        queues
            .filter_map(|(number, queue)| Some((number, self.check_queue(name, number, queue)?)))
            .collect()
    }

    fn check_queue(&self, topic: &Name, number: u32, queue: &Queue) -> Option<Stall> {
        let progress = self.group.progress(topic, number);
        let needed = progress.and_then(ConsumerProgress::first_needed);
        let offset = needed.unwrap_or(0).max(queue.first_offset());
        if offset >= queue.next_offset() {
            return None;
        }

        let is_old = |time_ms: u64| time_ms + STALL_MS <= self.now_ms;
        match progress {
            Some(progress) if progress.in_flight_count() > 0 => {
                // A gRPC push consumer repeats a message without a request to the broker.
                let is_retried =
                    progress.attempts(offset) > Some(1) || is_old(progress.advanced_ms);
                (is_retried && self.group.is_ordered_in(topic, number))
                    .then_some(Stall::Retried(offset))
            }
            Some(progress) if progress.has_pop_state() => {
                is_old(self.group.popped_ms).then_some(Stall::Unread)
            }
            Some(progress) if progress.lock_owner(self.now_ms).is_some() => {
                is_old(progress.advanced_ms).then_some(Stall::Uncommitted(offset))
            }
            _ => {
                let pull = self.activity.last_pull(self.broker, topic, number);
                let is_pulled = pull.is_some_and(|pull| pull.age_ms < STALL_MS);
                // A slow consumer with a full buffer does not pull, but it commits.
                let has_advanced = progress.is_some_and(|it| !is_old(it.advanced_ms));
                (!is_pulled && !has_advanced).then_some(Stall::Unread)
            }
        }
    }
}
