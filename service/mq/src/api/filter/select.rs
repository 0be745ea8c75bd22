//! Evaluation of an SQL92 filter before a pop.
//!
//! The state machine cannot read message properties. The node therefore reads the next messages of
//! each queue and sends the matching offsets with the pop. A message that does not match is never
//! in flight, so it cannot block an ordered group or become a retry or a dead letter.

use std::io;
use std::time::Duration;

use tokio::time::Instant;

use super::Filter;
use crate::api::Messages;
use crate::api::read_ahead::{UnreadableIndexes, rotated_queues};
use crate::state::{Pop, Selection};

/// Maximum number of messages that are read from one queue for one pop.
const MESSAGES_PER_QUEUE_MAX: u64 = 1_024;
/// Maximum number of queues that are read for one pop.
const QUEUES_MAX: usize = 64;
/// Time after which no further message is read for a pop.
const SCAN_TIME_MAX: Duration = Duration::from_millis(200);
/// Number of batches of matches that are selected. Concurrent consumers select the same messages,
/// and the surplus lets more than one of them receive a batch.
const BATCHES: usize = 4;

impl Messages {
    /// Evaluates a filter for the messages that `pop` would deliver next. A queue whose index is
    /// unreadable is added to `unreadable`.
    pub(in crate::api) async fn select(
        &self,
        pop: &Pop,
        filter: &Filter,
        unreadable: &mut UnreadableIndexes,
    ) -> Vec<Selection> {
        let deadline = Instant::now() + SCAN_TIME_MAX;
        let mut wanted = BATCHES * pop.count as usize;
        let mut selections = Vec::new();
        for (queue, from) in self.undelivered(pop) {
            let selection = self.select_in(pop, filter, (queue, from), wanted, deadline);
            match selection.await {
                Ok(Some(selection)) => {
                    wanted -= selection.matches.len();
                    selections.push(selection);
                }
                Ok(None) => {}
                Err(error) => unreadable.add(queue, from, error),
            }
            if wanted == 0 || Instant::now() >= deadline {
                break;
            }
        }
        selections
    }

    /// Returns queues from which the group can receive new messages now, each with the offset of
    /// the first such message.
    fn undelivered(&self, pop: &Pop) -> Vec<(u32, u64)> {
        let state = self.state().lock();
        let now_ms = state.timeout_ms(self.now_ms());
        let Some((topic, group)) = state.topic(&pop.topic).zip(state.group(&pop.group)) else {
            return Vec::new();
        };
        let queues = rotated_queues(&state, pop).filter_map(|number| {
            let queue = topic.queue(number)?;
            group.is_ready(&pop.topic, number, queue, now_ms).ok()?;
            let progress = group.progress(&pop.topic, number)?;
            let from = progress.reset.or(progress.untouched()).or(progress.offset);
            let from = from?.max(queue.first());
            (from < queue.next()).then_some((number, from))
        });
        queues.take(QUEUES_MAX).collect()
    }

    async fn select_in(
        &self,
        pop: &Pop,
        filter: &Filter,
        (queue, from): (u32, u64),
        wanted: usize,
        deadline: Instant,
    ) -> io::Result<Option<Selection>> {
        let mut selection = None::<Selection>;
        for offset in from..from + MESSAGES_PER_QUEUE_MAX {
            let place = match self.position_at(&pop.topic, queue, offset).await {
                Ok(Some(place)) => place,
                Err(error) if selection.is_none() => return Err(error),
                _ => break,
            };
            let is_selected = match self.message(&pop.topic, queue, offset, place).await {
                Ok(Some(message)) => self.matches_sql(filter, &pop.group, &message),
                // The selection ends before a message that this node does not have yet.
                Ok(None) => break,
                // The pop releases an unreadable message, and a later one evaluates the filter.
                Err(_) if self.state().lock().has_version_5() => true,
                Err(error) => return Err(error),
            };

            let selection = selection.get_or_insert_with(|| Selection {
                queue,
                offsets: from..from,
                first: place,
                matches: Vec::new(),
            });
            selection.offsets.end = offset + 1;
            if is_selected {
                selection.matches.push(offset);
            }
            if selection.matches.len() == wanted || Instant::now() >= deadline {
                break;
            }
            tokio::task::coop::consume_budget().await;
        }
        Ok(selection)
    }
}
