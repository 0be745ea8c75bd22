//! Protection for consumers that keep running across a restore.
//!
//! A restore shortens the queues, and new messages reuse the lost offsets. A consumer that still
//! holds an offset from before the restore would skip those messages.

use std::sync::Arc;

use diwan_storage_service_host::Output;

use super::broker::Broker;
use super::command::{CommandResult, Event};
use super::position::Name;

/// The gap in receipt numbers at a restore. It keeps an old receipt from acknowledging a new
/// message that has the same offset.
const RECEIPT_GAP: u64 = 1 << 40;

impl Broker {
    /// Records the end of each queue, and resets each group to its committed offset. Commits are
    /// then ignored until a consumer has acknowledged the reset.
    pub(super) fn apply_restore_marker(&mut self, output: &mut Output<Self>) -> CommandResult {
        let queues = self.topics.iter().flat_map(|(name, topic)| {
            let ends = topic.queues().filter(|(_, queue)| queue.next_offset() > 0);
            ends.map(|(number, queue)| ((name.clone(), number), queue.next_offset()))
        });
        self.head.restored_ends = Some(queues.collect());
        self.head.receipts += RECEIPT_GAP;

        for (name, group) in self.groups.clone().iter() {
            let mut group = Arc::clone(group);
            // The consumers could not name their subscriptions between the backup and the restore.
            Arc::make_mut(&mut group).named_ms.clear();
            for ((topic, number), progress) in &mut Arc::make_mut(&mut group).progress {
                // Pop consumers hold no offset of their own, so they need no reset.
                if let Some(offset) = progress.offset.filter(|_| !progress.has_pop_state()) {
                    progress.reset(offset.min(self.queue_end(topic, *number)));
                }
            }
            self.groups.insert(name.clone(), group);
            output.event(Event::Reset(name.clone()));
        }

        CommandResult::Done
    }

    /// Returns the offset that the next message of a queue gets, or 0 if there is no such queue.
    pub fn queue_end(&self, topic: &str, queue: u32) -> u64 {
        let queue = self.topic(topic).and_then(|topic| topic.queue(queue));
        queue.map_or(0, |queue| queue.next_offset())
    }

    /// Returns the offset at which a consumer resumes when its own offset is beyond the end of the
    /// queue. This is the group's committed offset, or else the end of the queue at the last
    /// restore, or else the current end.
    pub fn resume_offset(&self, group: &str, topic: &Name, queue: u32) -> u64 {
        let end = self.queue_end(topic, queue);
        let progress = self
            .group(group)
            .and_then(|group| group.progress(topic, queue));
        let committed = progress.and_then(|progress| progress.offset);
        let restored = self
            .head
            .restored_ends
            .as_ref()
            .map(|ends| ends.get(&(topic.clone(), queue)).map_or(0, |end| *end));
        let mut candidates = committed.into_iter().chain(restored);
        candidates.find(|offset| *offset <= end).unwrap_or(end)
    }
}
