//! Prepares a pop of sealed messages, whose records the state machine does not have.

use std::io;

use super::{ChangeError, MessageLog};
use crate::state::{
    Broker, Command, MessageLocation, Pop, Position, Postpone, RecordLoad, retry_topic,
};

/// Number of records that one command loads.
const LOAD_RECORDS: usize = 512;
/// Maximum number of loads, and of trial reads, before one pop.
const QUEUES_MAX: usize = 8;

/// The queues whose index could not be read for a pop.
#[derive(Default)]
pub(super) struct UnreadableIndexes {
    /// Each queue with the offset from which it is unreadable.
    offsets: Vec<(u32, u64)>,
    /// The reason for the first failure.
    pub(super) error: Option<ChangeError>,
}

impl UnreadableIndexes {
    pub(super) fn add(&mut self, queue: u32, offset: u64, error: io::Error) {
        if !self.offsets.contains(&(queue, offset)) {
            self.offsets.push((queue, offset));
        }
        self.error.get_or_insert_with(|| error.into());
    }
}

/// Returns the queues of the topic from which `pop` may take messages. Without priorities, the
/// first one varies, so that no queue is starved.
pub(super) fn rotated_queues(state: &Broker, pop: &Pop) -> impl Iterator<Item = u32> + use<> {
    let topic = state.topic(&pop.topic);
    let count = topic.map_or(1, |topic| topic.config.read_queues.max(1));
    // The log index is hashed because it may advance by a multiple of the queue count between pops.
    let start = crc32fast::hash(&state.last_applied_index().to_le_bytes()) % count;
    let rotation_len = if pop.queue.is_some() { 0 } else { count };
    let follows_priorities = state.follows_priorities(pop);

    let rotated = (0..rotation_len).map(move |step| {
        if follows_priorities {
            count - 1 - step
        } else {
            (start + step) % count
        }
    });
    pop.queue.into_iter().chain(rotated)
}

impl MessageLog {
    /// Returns whether the group has not received all sealed messages that `pop` may take.
    pub(super) fn has_sealed_backlog(&self, pop: &Pop) -> bool {
        let state = self.state().lock();
        let Some(topic) = state
            .topic(&pop.topic)
            .filter(|_| state.last_sealed_index() > 0)
        else {
            return false;
        };

        let group = state.group(&pop.group);
        rotated_queues(&state, pop).any(|number| {
            let progress = group.and_then(|group| group.progress(&pop.topic, number));
            let next = progress.and_then(|it| it.first_undelivered().or(it.offset));
            topic
                .queue(number)
                .is_some_and(|it| next.unwrap_or(0).max(it.first_offset()) < it.first_unsealed())
        })
    }

    /// Loads the sealed records that `pop` needs. Returns whether there were any. A queue whose
    /// records are unreadable is added to `unreadable`.
    pub(super) async fn load_sealed_records(
        &self,
        pop: &Pop,
        unreadable: &mut UnreadableIndexes,
    ) -> Result<bool, ChangeError> {
        if self.state().lock().last_sealed_index() == 0 {
            return Ok(false);
        }

        let mut loads = Vec::new();
        for (queue, segment, from) in self.pending_loads(pop) {
            let records = match self
                .read_records(&pop.topic, queue, from, LOAD_RECORDS)
                .await
            {
                Ok(records) => records,
                Err(error) => {
                    unreadable.add(queue, from, error);
                    continue;
                }
            };
            // If the first record has expired in the meantime, nothing is loaded.
            if records.first().is_some_and(|(offset, _)| *offset == from) {
                loads.push(Command::Load(RecordLoad {
                    group: pop.group.clone(),
                    topic: pop.topic.clone(),
                    queue,
                    segment,
                    from,
                    records: records.into_iter().map(|(_, record)| record).collect(),
                }));
            }
        }

        let has_loads = !loads.is_empty();
        if has_loads {
            self.submit_all(loads).await?;
            self.catch_up().await;
        }

        // Older log versions cannot undo an attempt, so the pop must fail before it counts one.
        if !self.state().lock().counts_only_sent_attempts() {
            for position in self.upcoming_sealed_positions(pop) {
                self.read_stored_message(position).await?;
            }
        }
        Ok(has_loads)
    }

    /// Lets an unordered group pass over the `unreadable` messages. Returns whether it has tried.
    pub(super) async fn postpone_unreadable(
        &self,
        pop: &Pop,
        unreadable: &UnreadableIndexes,
    ) -> Result<bool, ChangeError> {
        if unreadable.offsets.is_empty()
            || self.is_ordered(pop)
            || !self.state().lock().counts_only_sent_attempts()
        {
            return Ok(false);
        }

        let commands = unreadable.offsets.iter().map(|&(queue, offset)| {
            Command::Postpone(Postpone {
                group: pop.group.clone(),
                topic: pop.topic.clone(),
                queue,
                offset,
            })
        });
        self.submit_all(commands.collect()).await?;
        self.catch_up().await;
        Ok(true)
    }

    /// Returns the queue, segment and first offset of each load that `pop` needs.
    fn pending_loads(&self, pop: &Pop) -> Vec<(u32, u64, u64)> {
        let state = self.state().lock();
        let now_ms = state.timeout_ms(self.now_ms());

        let loads = rotated_queues(&state, pop).filter_map(|number| {
            let queue = state.topic(&pop.topic)?.queue(number)?;
            let progress = state.group(&pop.group)?.progress(&pop.topic, number)?;
            let postponed = progress.postponed_to_load(queue, now_ms);
            let from = postponed.or_else(|| progress.next_offset_to_load(queue, pop.count))?;
            Some((number, queue.run_at(from)?.segment, from))
        });
        loads.take(QUEUES_MAX).collect()
    }

    /// Returns sealed messages that `pop` may deliver, with due redeliveries first in each queue.
    fn upcoming_sealed_positions(&self, pop: &Pop) -> Vec<Position> {
        let state = self.state().lock();
        let now_ms = state.timeout_ms(self.now_ms());
        let retries = retry_topic(&pop.group);
        let queues = rotated_queues(&state, pop).map(|number| (&pop.topic, number));
        let upcoming = queues.chain([(&retries, 0)]).filter_map(|(topic, number)| {
            let queue = state.topic(topic)?.queue(number)?;
            let progress = state.group(&pop.group)?.progress(topic, number)?;
            Some(progress.upcoming_positions(queue, now_ms))
        });

        let is_sealed = |position: &Position| {
            matches!(state.locate(*position), Some(MessageLocation::Segment(..)))
        };
        upcoming
            .flatten()
            .filter(is_sealed)
            .take(QUEUES_MAX)
            .collect()
    }
}
