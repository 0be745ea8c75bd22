//! Pop consumption with long polling, shared by remoting and gRPC consumers.

use std::mem;
use std::time::Duration;

use diwan_storage_service_host::SubmitError;
use tokio::time::{Instant, sleep_until};

use super::deliver::DeliveredMessage;
use super::filter::MessageFilter;
use super::popped::PopResult;
use super::read_ahead::UnreadableIndexes;
use super::routing::SELECTION_INTERVAL;
use super::{ChangeError, MessageLog, POLL_INTERVAL};
use crate::state::{Command, Delivery, Name, Pop, READABLE, Receipt, Rejection, retry_topic};

/// Maximum long-polling time of a pop, in milliseconds.
pub(super) const WAIT_MS_MAX: u64 = 60_000;

/// Returns the topic that holds a delivered message: the group's retry topic or the requested
/// topic.
pub(super) fn delivery_topic(pop: &Pop, delivery: &Delivery) -> Name {
    if delivery.is_retry {
        retry_topic(&pop.group)
    } else {
        pop.topic.clone()
    }
}

/// Returns the receipt with which a delivered message is acknowledged.
pub(super) fn receipt_for(pop: &Pop, delivery: &Delivery) -> Receipt {
    Receipt {
        group: pop.group.clone(),
        topic: delivery_topic(pop, delivery),
        queue: delivery.queue,
        offset: delivery.offset,
        number: delivery.receipt,
        until_ms: None,
    }
}

/// The outcome of one pop command and its preparation.
struct PopRound {
    popped: PopResult,
    /// Whether records were loaded or postponed, or a filter was evaluated, so that the next pop gets
    /// further.
    has_advanced: bool,
    needs_start_offsets: bool,
    /// The reason why one of the queues could not take part.
    index_error: Option<ChangeError>,
}

impl MessageLog {
    /// Pops messages for a consumer, waiting for some to become available. Returns an empty list if
    /// there are none by `deadline`.
    ///
    /// The consumer receives nothing while `is_selected` returns false.
    /// `on_lost` is called if the pop fails or is cancelled after its command was submitted.
    ///
    /// # Errors
    ///
    /// The topic does not exist or may not be consumed, the log is unavailable, or the only
    /// available messages are unreadable.
    pub(super) async fn pop_with_long_poll(
        &self,
        pop: &Pop,
        filter: &MessageFilter,
        deadline: Instant,
        is_selected: impl Fn() -> bool,
        on_lost: impl Fn(),
    ) -> Result<Vec<(Delivery, DeliveredMessage)>, ChangeError> {
        self.align_group(&pop.group).await?;
        let retries = retry_topic(&pop.group);
        let mut is_first_round = true;
        let mut read_error = None;

        loop {
            // Subscribe before the check, so that a message that arrives in between is not missed.
            let arrivals = self.waiters().notifier_for(&pop.topic, pop.queue);
            let arrived = arrivals.notified();
            let retry_arrivals = self.waiters().notifier_for(&retries, Some(0));
            let retry_arrived = retry_arrivals.notified();

            // A pop costs a log entry, so it is submitted only if this node sees a deliverable
            // message.
            if let Err(wait_ms) = self.check_deliverable(pop, &retries)? {
                let due = Instant::now() + Duration::from_millis(wait_ms.min(WAIT_MS_MAX));
                tokio::select! {
                    () = arrived => {}
                    () = retry_arrived => {}
                    () = sleep_until(due.min(deadline)) => {}
                }
            } else if !is_selected() {
                sleep_until(deadline.min(Instant::now() + SELECTION_INTERVAL)).await;
            } else {
                let round = self.pop_round(pop, filter, &on_lost).await?;
                if !round.popped.messages.is_empty() {
                    return Ok(round.popped.messages);
                }

                // A group's first pop records its start offsets. A filter can be evaluated, and
                // sealed records can be loaded, only after that.
                let is_starting = mem::take(&mut is_first_round) && round.needs_start_offsets;
                let has_released = round.popped.read_error.is_some();
                let index_error = round.index_error.clone();
                read_error = round.popped.read_error.or(index_error).or(read_error);
                if is_starting {
                    continue;
                // The round achieved nothing, so an immediate repetition would not either.
                } else if !round.has_advanced && !has_released {
                    if let Some(error) = round.index_error {
                        return Err(error);
                    }
                    // The state machine's clock may lag slightly behind this node's.
                    sleep_until(deadline.min(Instant::now() + POLL_INTERVAL)).await;
                }
            }

            if Instant::now() >= deadline {
                self.count_empty_read();
                return read_error.map_or(Ok(Vec::new()), Err);
            }
        }
    }

    /// Prepares and submits one pop command.
    async fn pop_round(
        &self,
        pop: &Pop,
        filter: &MessageFilter,
        on_lost: &dyn Fn(),
    ) -> Result<PopRound, ChangeError> {
        let pop = Pop {
            id: diwan_core_random::random().max(1),
            ..pop.clone()
        };
        // The state machine does no I/O. Sealed index records and the results of an SQL92 filter
        // are therefore read here, and passed to it through the log.
        let has_backlog = self.has_sealed_backlog(&pop);
        let mut unreadable = UnreadableIndexes::default();
        let has_loaded = self.load_sealed_records(&pop, &mut unreadable).await?;

        let mut has_selections = false;
        let command = if filter.is_sql() {
            if !self.state().lock().pops_with_sql_filters() {
                let reason =
                    "popping with an SQL92 filter is available after all members are upgraded";
                return Err(SubmitError::NotDone(reason.into()).into());
            }
            let selections = self
                .select_matching_offsets(&pop, filter, &mut unreadable)
                .await;
            has_selections = !selections.is_empty();
            Command::PopSelected(pop.clone(), selections)
        } else {
            Command::Pop(pop.clone())
        };

        let has_postponed = self.postpone_unreadable(&pop, &unreadable).await?;
        let popped = self.pop_and_read(command, &pop, filter, on_lost).await?;
        if popped.messages.is_empty() && (filter.is_sql() || has_backlog) {
            // The next selection or load must start from the offsets that this pop has left.
            self.catch_up().await;
        }
        Ok(PopRound {
            popped,
            has_advanced: has_selections || has_loaded || has_postponed,
            needs_start_offsets: has_backlog || filter.is_sql() && !has_selections,
            index_error: unreadable.error,
        })
    }

    /// Returns the number of messages that `pop` has left for later ones. This node may not have
    /// applied the pop yet, so its `deliveries` are also taken into account.
    pub(super) fn undelivered_count(&self, pop: &Pop, deliveries: &[&Delivery]) -> u64 {
        let state = self.state().lock();
        let Some(topic) = state.topic(&pop.topic) else {
            return 0;
        };
        let group = state.group(&pop.group);

        let queues = topic.queues();
        let queues =
            queues.filter(|(number, _)| pop.queue.is_none_or(|only_queue| only_queue == *number));
        let counts = queues.map(|(number, queue)| {
            let progress = group.and_then(|group| group.progress(&pop.topic, number));
            let applied =
                progress.and_then(|progress| progress.first_undelivered().or(progress.offset));
            let delivered = deliveries
                .iter()
                .filter(|delivery| delivery.queue == number && !delivery.is_retry);
            let next = delivered
                .map(|delivery| delivery.offset + 1)
                .chain(applied)
                .max();
            next.map_or(0, |next| {
                queue
                    .next_offset()
                    .saturating_sub(next.max(queue.first_offset()))
            })
        });
        counts.sum()
    }

    /// Checks whether a message is deliverable now. The inner error is the time in milliseconds
    /// until one becomes visible.
    fn check_deliverable(&self, pop: &Pop, retries: &Name) -> Result<Result<(), u64>, ChangeError> {
        let state = self.state().lock();
        let now_ms = state.timeout_ms(self.now_ms());

        let topic = state
            .topic(&pop.topic)
            .ok_or_else(|| Rejection::NoTopic(pop.topic.clone()))?;
        if topic.config.perm & READABLE == 0 {
            return Err(Rejection::NotReadable(pop.topic.clone()).into());
        }

        // A group that does not exist yet needs a pop, which records its start offsets.
        let Some(group) = state.group(&pop.group) else {
            return Ok(Ok(()));
        };
        group.check_enabled()?;

        let retry_queue = state
            .topic(retries)
            .filter(|_| state.pops_retries(&pop.group));
        let retry_queue = retry_queue
            .and_then(|topic| topic.queue(0))
            .map(|queue| (retries, 0, queue));

        let queues = topic
            .queues()
            .filter(|(number, _)| {
                pop.queue
                    .map_or(*number < topic.config.read_queues.max(1), |only_queue| {
                        only_queue == *number
                    })
            })
            .map(|(number, queue)| (&pop.topic, number, queue));

        let mut next_ms = u64::MAX;
        for (topic, number, queue) in retry_queue.into_iter().chain(queues) {
            // A repeated request gets its earlier deliveries again.
            if group.is_repeated_by(pop, topic, number) {
                return Ok(Ok(()));
            }
            match group.check_deliverable(topic, number, queue, now_ms) {
                Ok(()) => return Ok(Ok(())),
                Err(due_ms) => next_ms = next_ms.min(due_ms),
            }
        }

        Ok(Err(next_ms.saturating_sub(now_ms)))
    }
}
