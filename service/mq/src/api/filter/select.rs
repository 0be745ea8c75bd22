//! Evaluation of an SQL92 filter before a pop.
//!
//! The state machine cannot read message properties. The node therefore reads the next messages of
//! each queue and sends the matching offsets with the pop. A message that does not match is never
//! in flight, so it cannot block an ordered group or become a retry or a dead letter.

use std::io;
use std::time::Duration;

use tokio::time::Instant;

use super::MessageFilter;
use crate::api::MessageLog;
use crate::api::read_ahead::{UnreadableIndexes, rotated_queues};
use crate::state::{FilterSelection, Pop};

/// Maximum number of messages that are read from one queue for one pop.
const MESSAGES_PER_QUEUE_MAX: u64 = 1_024;
/// Maximum number of queues that are read for one pop.
const QUEUES_MAX: usize = 64;
/// Time after which no further message is read for a pop.
const SCAN_TIME_MAX: Duration = Duration::from_millis(200);
/// Number of batches of matches that are selected. Concurrent consumers select the same messages,
/// and the surplus lets more than one of them receive a batch.
const SELECTED_BATCHES: usize = 4;

impl MessageLog {
    /// Evaluates a filter for the messages that `pop` would deliver next. A queue whose index is
    /// unreadable is added to `unreadable`.
    pub(in crate::api) async fn select_matching_offsets(
        &self,
        pop: &Pop,
        filter: &MessageFilter,
        unreadable: &mut UnreadableIndexes,
    ) -> Vec<FilterSelection> {
        let deadline = Instant::now() + SCAN_TIME_MAX;
        let mut remaining = SELECTED_BATCHES * pop.count as usize;
        let mut selections = Vec::new();

        for (queue, from) in self.undelivered_queues(pop) {
            let selection = self.select_in_queue(pop, filter, (queue, from), remaining, deadline);
            match selection.await {
                Ok(Some(selection)) => {
                    remaining -= selection.matches.len();
                    selections.push(selection);
                }
                Ok(None) => {}
                Err(error) => unreadable.add(queue, from, error),
            }
            if remaining == 0 || Instant::now() >= deadline {
                break;
            }
        }

        selections
    }

    /// Returns queues from which the group can receive new messages now, each with the offset of
    /// the first such message.
    fn undelivered_queues(&self, pop: &Pop) -> Vec<(u32, u64)> {
        let state = self.state().lock();
        let now_ms = state.timeout_ms(self.now_ms());
        let Some((topic, group)) = state.topic(&pop.topic).zip(state.group(&pop.group)) else {
            return Vec::new();
        };

        let queues = rotated_queues(&state, pop).filter_map(|number| {
            let queue = topic.queue(number)?;
            group
                .check_deliverable(&pop.topic, number, queue, now_ms)
                .ok()?;
            let progress = group.progress(&pop.topic, number)?;
            let from = progress
                .reset
                .or(progress.first_undelivered())
                .or(progress.offset);
            let from = from?.max(queue.first_offset());
            (from < queue.next_offset()).then_some((number, from))
        });
        queues.take(QUEUES_MAX).collect()
    }

    /// Evaluates an SQL92 filter for a queue's messages from offset `from` on, until `matches_max`
    /// have matched or the deadline passes. Returns the examined range with its matches, or `None`
    /// if no message could be examined.
    async fn select_in_queue(
        &self,
        pop: &Pop,
        filter: &MessageFilter,
        (queue, from): (u32, u64),
        matches_max: usize,
        deadline: Instant,
    ) -> io::Result<Option<FilterSelection>> {
        let mut selection = None::<FilterSelection>;
        for offset in from..from + MESSAGES_PER_QUEUE_MAX {
            let position = match self.position_at(&pop.topic, queue, offset).await {
                Ok(Some(position)) => position,
                Err(error) if selection.is_none() => return Err(error),
                // The queue ends here, or the error is left for the next selection.
                _ => break,
            };

            let is_selected = match self
                .read_for_delivery(&pop.topic, queue, offset, position)
                .await
            {
                Ok(Some(message)) => self.matches_sql(filter, &pop.group, &message),
                // The selection ends before a message that this node does not have yet.
                Ok(None) => break,
                // The pop releases an unreadable message, and a later one evaluates the filter.
                Err(_) if self.state().lock().counts_only_sent_attempts() => true,
                Err(error) => return Err(error),
            };

            let selection = selection.get_or_insert_with(|| FilterSelection {
                queue,
                offsets: from..from,
                first: position,
                matches: Vec::new(),
            });

            selection.offsets.end = offset + 1;
            if is_selected {
                selection.matches.push(offset);
            }

            if selection.matches.len() == matches_max || Instant::now() >= deadline {
                break;
            }
            // Cached messages are read without waiting, so let other tasks run.
            tokio::task::coop::consume_budget().await;
        }
        Ok(selection)
    }
}
