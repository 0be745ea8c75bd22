//! Reads the messages that a pop was assigned, and releases those that cannot be sent.
//!
//! A delivery attempt counts only after the node has reported that it sent the message. Otherwise an
//! outage or a crash would turn messages into dead letters.

use std::collections::BTreeSet;
use std::io;
use std::time::Duration;

use diwan_storage_service_host::SubmitError;
use tokio::time::{Instant, sleep};

use super::debug_log::log_delivery;
use super::deliver::DeliveredMessage;
use super::filter::MessageFilter;
use super::long_poll::{delivery_topic, receipt_for};
use super::{ChangeError, MessageLog};
use crate::state::{Command, CommandResult, Delivery, Pop, Release};

/// Time for which a release is repeated while the log has no leader.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(600);
/// Longest time between sending a message and reporting it. Most messages are acknowledged
/// meanwhile, and then need no report.
const REPORT_DELAY: Duration = Duration::from_millis(500);

/// The result of one pop command.
#[derive(Default)]
pub(super) struct PopResult {
    pub(super) messages: Vec<(Delivery, DeliveredMessage)>,
    /// The reason why further messages were released.
    pub(super) read_error: Option<ChangeError>,
}

/// Releases all messages of a pop when it is dropped, which also covers a cancelled request.
struct ReleaseGuard<'a> {
    messages: &'a MessageLog,
    pop: &'a Pop,
    on_lost: &'a dyn Fn(),
    is_armed: bool,
}

impl Drop for ReleaseGuard<'_> {
    fn drop(&mut self) {
        if self.is_armed {
            (self.on_lost)();
            self.messages.release_unsent(self.pop, &[]);
        }
    }
}

impl MessageLog {
    /// Submits `command`, which contains `pop`, and reads the assigned messages. `on_lost` is called
    /// if this fails or is cancelled after messages may have been assigned.
    pub(super) async fn pop_and_read(
        &self,
        command: Command,
        pop: &Pop,
        filter: &MessageFilter,
        on_lost: &dyn Fn(),
    ) -> Result<PopResult, ChangeError> {
        self.wait_for_replay_budget(&pop.group).await;
        let mut guard = ReleaseGuard {
            messages: self,
            pop,
            on_lost,
            is_armed: true,
        };

        let deliveries = match self.submit(command).await {
            Ok(CommandResult::Popped(deliveries)) => deliveries,
            Ok(other) => {
                let reason = format!("unexpected result from a pop command: {other:?}");
                return Err(ChangeError::Read(reason));
            }
            Err(error) => {
                guard.is_armed = matches!(error, ChangeError::Log(SubmitError::Unknown(_)));
                return Err(error);
            }
        };
        let popped = self.read_deliveries(pop, filter, deliveries).await?;

        let sent = popped.messages.iter().map(|(delivery, _)| delivery.clone());
        let sent: Vec<Delivery> = sent.collect();
        match &popped.read_error {
            Some(error) if !self.state().lock().counts_only_sent_attempts() => {
                return Err(error.clone());
            }
            Some(_) => self.release_unsent(pop, &sent),
            None if sent.is_empty() => {}
            None => self.report_later(pop.clone(), sent),
        }
        guard.is_armed = false;
        Ok(popped)
    }

    /// Reports the messages `sent`, unless the consumer acknowledges them soon.
    fn report_later(&self, pop: Pop, sent: Vec<Delivery>) {
        let messages = self.clone();
        tokio::spawn(async move {
            sleep(REPORT_DELAY.min(Duration::from_millis(pop.hide_ms / 2))).await;
            if !messages.are_acknowledged(&pop, &sent) {
                messages.release_unsent(&pop, &sent);
            }
        });
    }

    fn are_acknowledged(&self, pop: &Pop, sent: &[Delivery]) -> bool {
        let state = self.state().lock();
        let Some(group) = state.group(&pop.group) else {
            return false;
        };

        sent.iter().all(|delivery| {
            let progress = group.progress(&delivery_topic(pop, delivery), delivery.queue);
            progress.is_some_and(|progress| progress.is_acknowledged(delivery.offset))
        })
    }

    /// Reports the messages `sent` in the background, and releases the pop's other messages.
    fn release_unsent(&self, pop: &Pop, sent: &[Delivery]) {
        // A request can be dropped while its runtime shuts down.
        let Ok(runtime) = tokio::runtime::Handle::try_current() else {
            return;
        };
        let release = Command::Release(Release {
            group: pop.group.clone(),
            topic: pop.topic.clone(),
            pop: pop.id,
            sent: sent.iter().map(|delivery| delivery.receipt).collect(),
        });

        let messages = self.clone();
        runtime.spawn(async move {
            let host = &messages.0.host;
            if let Err(error) = host.submit_repeatedly(release, RELEASE_TIMEOUT).await {
                tracing::warn!(%error, "cannot report the outcome of a pop; its attempt is repeated");
            }
        });
    }

    /// Reads the messages that a pop has delivered. Those that do not pass the filter are
    /// acknowledged, and unreadable ones are left out, with the first error in the result.
    async fn read_deliveries(
        &self,
        pop: &Pop,
        filter: &MessageFilter,
        deliveries: Vec<Delivery>,
    ) -> Result<PopResult, ChangeError> {
        let started = Instant::now();
        let is_ordered = self.is_ordered(pop);
        let mut popped = PopResult::default();
        let mut filtered_out = Vec::new();
        let mut blocked_queues = BTreeSet::new();

        for delivery in deliveries {
            let queue = (delivery.is_retry, delivery.queue);
            if blocked_queues.contains(&queue) {
                continue;
            }

            match self.read_delivery(pop, &delivery).await {
                Ok(Some(message)) if self.passes_filter(pop, filter, &delivery, &message) => {
                    log_delivery(&pop.group, &message);
                    self.charge_replay_budget(&pop.group, &message);
                    popped.messages.push((delivery, message));
                }
                Ok(Some(_)) => filtered_out.push(receipt_for(pop, &delivery)),
                Ok(None) => {}
                Err(error) => {
                    // An ordered queue must not skip a message. A node that lags would wait again
                    // for each of the queue's newer messages.
                    if is_ordered || error.kind() == io::ErrorKind::WouldBlock {
                        blocked_queues.insert(queue);
                    }
                    popped.read_error.get_or_insert_with(|| error.into());
                }
            }
        }

        if !filtered_out.is_empty() {
            self.submit(Command::Ack(filtered_out)).await?;
        }
        let messages = &popped.messages;
        let bytes = messages
            .iter()
            .map(|(_, delivered)| delivered.message.body.len())
            .sum();
        self.count_delivered(&pop.group, &pop.topic, messages.len(), bytes, started);
        Ok(popped)
    }

    /// Returns whether the consumer or its group requires ordered delivery.
    pub(super) fn is_ordered(&self, pop: &Pop) -> bool {
        let state = self.state().lock();
        let group = state.group(&pop.group);
        pop.is_ordered || group.is_some_and(|group| group.config.is_ordered)
    }

    /// Reads an assigned message. Returns `None` if it has been deleted.
    async fn read_delivery(
        &self,
        pop: &Pop,
        delivery: &Delivery,
    ) -> io::Result<Option<DeliveredMessage>> {
        let topic = delivery_topic(pop, delivery);
        let read =
            || self.read_for_delivery(&topic, delivery.queue, delivery.offset, delivery.place);
        if let Some(message) = read().await? {
            return Ok(Some(message));
        }

        // The leader has assigned the message, but this node may not have applied it yet.
        if self.catch_up().await {
            if self.is_deleted(&topic, delivery.queue, delivery.offset) {
                return Ok(None);
            } else if let Some(message) = read().await? {
                return Ok(Some(message));
            }
        }
        let reason = "this node has not replicated all messages yet; retry later";
        Err(io::Error::new(io::ErrorKind::WouldBlock, reason))
    }

    /// Completes the filtering. The state machine matches only the tag's checksum, which can
    /// collide, and an SQL92 selection includes the messages that were unreadable.
    fn passes_filter(
        &self,
        pop: &Pop,
        filter: &MessageFilter,
        delivery: &Delivery,
        message: &DeliveredMessage,
    ) -> bool {
        delivery.is_retry
            || filter.matches_tag(message.tag())
                && (delivery.attempt > 1 || self.matches_sql(filter, &pop.group, message))
    }
}
