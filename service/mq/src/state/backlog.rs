//! The unconsumed messages of a consumer group.

use super::broker::Broker;
use super::group::{ConsumerProgress, Group};
use super::position::{Name, retry_topic};
use super::queue::Queue;

/// A queue that a consumer group reads.
pub struct Backlog<'a> {
    pub topic: &'a Name,
    /// The number of the queue in its topic.
    pub number: u32,
    pub queue: &'a Queue,
    /// The offset of the next message to consume, unless the group has none yet.
    pub offset: Option<u64>,
    pub progress: Option<&'a ConsumerProgress>,
}

impl Backlog<'_> {
    /// Returns the offset of the first retained message that the group still needs.
    pub fn first_needed(&self) -> Option<u64> {
        let needed = self.progress.and_then(ConsumerProgress::first_needed);
        Some(needed.or(self.offset)?.max(self.queue.first_offset()))
    }

    /// Returns the number of retained messages that the group still needs.
    pub fn lag(&self) -> u64 {
        self.first_needed()
            .map_or(0, |offset| self.queue.next_offset().saturating_sub(offset))
    }

    /// Returns the estimated size of those messages. This scans the index, so call it on a frozen
    /// state.
    pub fn bytes(&self) -> u64 {
        let Some(first) = self.first_needed() else {
            return 0;
        };

        let runs = self.queue.runs().filter(|run| run.end > first);
        let sealed = runs.map(|run| {
            let late_bytes: u64 = run.late.iter().map(|(_, bytes)| bytes).sum();
            (run.bytes + late_bytes) * (run.end - run.start.max(first)) / (run.end - run.start)
        });
        let records = self.queue.unsealed_from(first);
        let unsealed = records.map(|(_, record)| u64::from(record.bytes));
        sealed.chain(unsealed).sum()
    }

    /// Returns the number of delivered but unacknowledged messages.
    pub fn in_flight(&self) -> usize {
        self.progress.map_or(0, ConsumerProgress::in_flight_count)
    }
}

impl Broker {
    /// Returns each queue that a group reads, with the group's progress in it.
    ///
    /// The group's retry queue is included as soon as it has a message, because a retry is unconsumed
    /// even before the group has an offset there.
    pub fn backlogs<'a>(&'a self, group: &'a Group) -> impl Iterator<Item = Backlog<'a>> {
        let with_progress = group
            .all_progress()
            .filter_map(|(topic, number, progress)| {
                let queue = self.topic(topic)?.queue(number)?;
                let is_retry_topic = topic.starts_with("%RETRY%");
                let offset = progress
                    .offset
                    .or(is_retry_topic.then(|| queue.first_offset()));
                Some(Backlog {
                    topic,
                    number,
                    queue,
                    offset,
                    progress: Some(progress),
                })
            });

        let retries = self
            .topic(&retry_topic(&group.config.name))
            .and_then(|topic| {
                let name = &topic.config.name;
                let queue = topic.queue(0)?;
                let is_new =
                    queue.first_offset() < queue.next_offset() && group.progress(name, 0).is_none();
                is_new.then(|| Backlog {
                    topic: name,
                    number: 0,
                    queue,
                    offset: Some(queue.first_offset()),
                    progress: None,
                })
            });

        with_progress.chain(retries)
    }
}
