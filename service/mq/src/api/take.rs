//! Pop consumption with long polling, shared by remoting and gRPC consumers.

use std::mem;
use std::time::Duration;

use diwan_service_host::SubmitError;
use tokio::time::{Instant, sleep, sleep_until};

use super::deliver::Delivered;
use super::filter::Filter;
use super::{ChangeError, Messages, PAUSE};
use crate::state::{
    Command, CommandResult, Delivery, Name, Pop, READABLE, Receipt, Rejection, retry_topic,
};

/// Maximum long-polling time of a pop, in milliseconds.
pub(super) const WAIT_MS_MAX: u64 = 60_000;

/// Returns the topic that holds a delivered message: the group's retry topic or the requested
/// topic.
pub(super) fn topic_of(pop: &Pop, delivery: &Delivery) -> Name {
    if delivery.is_retry {
        retry_topic(&pop.group)
    } else {
        pop.topic.clone()
    }
}

/// Returns the receipt with which a delivered message is acknowledged.
pub(super) fn receipt(pop: &Pop, delivery: &Delivery) -> Receipt {
    Receipt {
        group: pop.group.clone(),
        topic: topic_of(pop, delivery),
        queue: delivery.queue,
        offset: delivery.offset,
        number: delivery.receipt,
        until_ms: None,
    }
}

/// Drop guard that invokes a callback if a pop fails or is cancelled after the log may have
/// assigned messages to the consumer.
struct Undelivered<'a, F: Fn()>(Option<&'a F>);

impl<F: Fn()> Drop for Undelivered<'_, F> {
    fn drop(&mut self) {
        if let Some(tell) = self.0 {
            tell();
        }
    }
}

impl Messages {
    /// Pops messages for a consumer, waiting for some to become available. Returns an empty list if
    /// there are none by `until`.
    ///
    /// `on_lost` is called if the pop fails or is cancelled after its command was submitted.
    ///
    /// # Errors
    ///
    /// The topic does not exist or may not be consumed, or the log is unavailable.
    pub(super) async fn take(
        &self,
        pop: &Pop,
        filter: &Filter,
        until: Instant,
        on_lost: impl Fn(),
    ) -> Result<Vec<(Delivery, Delivered)>, ChangeError> {
        let retries = retry_topic(&pop.group);
        let mut is_first = true;
        loop {
            let arrivals = self.waiters().of(&pop.topic, pop.queue);
            let arrived = arrivals.notified();
            let again = self.waiters().of(&retries, Some(0));
            let wanted_again = again.notified();
            let wait_ms = match self.is_ready(pop, &retries)? {
                Ok(()) => {
                    let has_backlog = self.has_sealed_backlog(pop);
                    let has_loaded = self.read_ahead(pop).await?;
                    let command = self.pop_command(pop, filter).await?;
                    let has_selections =
                        matches!(&command, Command::PopSelected(_, all) if !all.is_empty());
                    let mut undelivered = Undelivered(Some(&on_lost));
                    let answer = self.change(command).await;
                    if let Err(
                        ChangeError::Refused(_) | ChangeError::Log(SubmitError::NotDone(_)),
                    ) = answer
                    {
                        undelivered.0.take();
                    }
                    let CommandResult::Popped(found) = answer? else {
                        return Err(ChangeError::Read(
                            "unexpected result from a pop command".to_owned(),
                        ));
                    };
                    let found = self.read_taken(pop, filter, found).await?;
                    undelivered.0.take();
                    // A group's first pop records its start offsets. A filter can be evaluated, and
                    // sealed records can be loaded, only after that.
                    let is_starting = mem::take(&mut is_first)
                        && (filter.is_sql() && !has_selections || has_backlog);
                    if !found.is_empty() || !is_starting && Instant::now() >= until {
                        return Ok(found);
                    }
                    if filter.is_sql() || has_backlog {
                        // The next selection or load must start from the offsets that this pop has left.
                        self.read().await;
                    }
                    if !has_selections && !has_loaded && !is_starting {
                        // The state machine's clock may lag slightly behind this node's, so pause
                        // before retrying.
                        sleep(PAUSE).await;
                    }
                    continue;
                }
                Err(wait_ms) => wait_ms.min(WAIT_MS_MAX),
            };
            let due = Instant::now() + Duration::from_millis(wait_ms);
            tokio::select! {
                () = arrived => {}
                () = wanted_again => {}
                () = sleep_until(due.min(until)) => {}
            }
            if Instant::now() >= until {
                self.count_empty_read();
                return Ok(Vec::new());
            }
        }
    }

    async fn pop_command(&self, pop: &Pop, filter: &Filter) -> Result<Command, ChangeError> {
        if !filter.is_sql() {
            return Ok(Command::Pop(pop.clone()));
        }
        if !self.state().lock().has_version_4() {
            let why = "popping with an SQL92 filter is available after all members are upgraded";
            return Err(SubmitError::NotDone(why.into()).into());
        }
        let selections = self.select(pop, filter).await?;
        Ok(Command::PopSelected(pop.clone(), selections))
    }

    /// Checks whether a message is deliverable now. The inner error is the time in milliseconds
    /// until one becomes visible.
    fn is_ready(&self, pop: &Pop, retries: &Name) -> Result<Result<(), u64>, ChangeError> {
        let state = self.state().lock();
        let now_ms = state.timeout_ms(self.now_ms());
        let topic = state
            .topic(&pop.topic)
            .ok_or_else(|| Rejection::NoTopic(pop.topic.clone()))?;
        if topic.config.perm & READABLE == 0 {
            return Err(Rejection::NotReadable(pop.topic.clone()).into());
        }
        let Some(group) = state.group(&pop.group) else {
            return Ok(Ok(()));
        };
        group.may_consume()?;
        let again = state
            .topic(retries)
            .filter(|_| state.pops_retries(&pop.group));
        let again = again.and_then(|topic| topic.queue(0));
        let again = again.map(|queue| (retries, 0, queue));
        let queues = topic
            .queues()
            .filter(|(number, _)| {
                pop.queue
                    .map_or(*number < topic.config.read_queues.max(1), |only| {
                        only == *number
                    })
            })
            .map(|(number, queue)| (&pop.topic, number, queue));
        let mut next_ms = u64::MAX;
        for (topic, number, queue) in again.into_iter().chain(queues) {
            match group.is_ready(topic, number, queue, now_ms) {
                Ok(()) => return Ok(Ok(())),
                Err(due_ms) => next_ms = next_ms.min(due_ms),
            }
        }
        Ok(Err(next_ms.saturating_sub(now_ms)))
    }

    async fn read_taken(
        &self,
        pop: &Pop,
        filter: &Filter,
        found: Vec<Delivery>,
    ) -> Result<Vec<(Delivery, Delivered)>, ChangeError> {
        let started = Instant::now();
        let (mut read, mut unwanted) = (Vec::new(), Vec::new());
        for one in found {
            let topic = topic_of(pop, &one);
            let message = self.message(&topic, one.queue, one.offset, one.place);
            let Some(message) = message.await? else {
                continue;
            };
            // The state machine matched only the tag's checksum, which can collide. Compare the tag
            // itself.
            if one.is_retry || filter.matches_tag(message.tag()) {
                read.push((one, message));
            } else {
                unwanted.push(receipt(pop, &one))
            }
        }
        let bytes = read.iter().map(|(_, it)| it.message.body.len()).sum();
        self.count_out(&pop.group, &pop.topic, read.len(), bytes, started);
        if !unwanted.is_empty() {
            self.change(Command::Ack(unwanted)).await?;
        }
        Ok(read)
    }
}
