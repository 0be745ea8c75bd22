//! Reads the messages that a pop was assigned, and releases those that cannot be sent.
//!
//! The log counts a delivery attempt when it assigns a message. If the node then fails to send the
//! message, the attempt must be undone, or an outage would turn messages into dead letters.

use std::collections::BTreeSet;
use std::io;
use std::time::Duration;

use diwan_service_host::SubmitError;
use tokio::time::Instant;

use super::deliver::Delivered;
use super::filter::Filter;
use super::take::{receipt, topic_of};
use super::{ChangeError, Messages};
use crate::state::{Command, CommandResult, Delivery, Pop, Release};

/// Time for which a release is repeated while the log has no leader.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(600);

/// The result of one pop command.
#[derive(Default)]
pub(super) struct Popped {
    pub(super) messages: Vec<(Delivery, Delivered)>,
    /// The reason why further messages were released.
    pub(super) read_error: Option<ChangeError>,
}

/// Releases all messages of a pop when it is dropped, which also covers a cancelled request.
struct ReleaseGuard<'a> {
    messages: &'a Messages,
    pop: &'a Pop,
    on_lost: &'a dyn Fn(),
    is_armed: bool,
}

impl Drop for ReleaseGuard<'_> {
    fn drop(&mut self) {
        if self.is_armed {
            (self.on_lost)();
            self.messages.release(self.pop, Vec::new());
        }
    }
}

impl Messages {
    /// Submits `command`, which contains `pop`, and reads the assigned messages. `on_lost` is called
    /// if this fails or is cancelled after messages may have been assigned.
    pub(super) async fn pop_and_read(
        &self,
        command: Command,
        pop: &Pop,
        filter: &Filter,
        on_lost: &dyn Fn(),
    ) -> Result<Popped, ChangeError> {
        let mut guard = ReleaseGuard {
            messages: self,
            pop,
            on_lost,
            is_armed: true,
        };

        let deliveries = match self.change(command).await {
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

        if let Some(error) = &popped.read_error {
            if !self.state().lock().has_version_5() {
                return Err(error.clone());
            }
            let sent = popped.messages.iter().map(|(delivery, _)| delivery.receipt);
            self.release(pop, sent.collect());
        }
        guard.is_armed = false;
        Ok(popped)
    }

    /// Releases the messages of a pop in the background, except those with the receipts `sent`.
    fn release(&self, pop: &Pop, sent: Vec<u64>) {
        // A request can be dropped while its runtime shuts down.
        let Ok(runtime) = tokio::runtime::Handle::try_current() else {
            return;
        };
        let release = Command::Release(Release {
            group: pop.group.clone(),
            topic: pop.topic.clone(),
            pop: pop.id,
            sent,
        });

        let messages = self.clone();
        runtime.spawn(async move {
            let host = &messages.0.host;
            if let Err(error) = host.submit_repeatedly(release, RELEASE_TIMEOUT).await {
                tracing::warn!(%error, "cannot release messages that were not sent; their attempt counts");
            }
        });
    }

    async fn read_deliveries(
        &self,
        pop: &Pop,
        filter: &Filter,
        deliveries: Vec<Delivery>,
    ) -> Result<Popped, ChangeError> {
        let started = Instant::now();
        let is_ordered = pop.is_ordered || self.is_ordered_group(&pop.group);
        let mut popped = Popped::default();
        let mut unwanted = Vec::new();
        let mut blocked_queues = BTreeSet::new();

        for delivery in deliveries {
            let queue = (delivery.is_retry, delivery.queue);
            if blocked_queues.contains(&queue) {
                continue;
            }

            match self.read_delivery(pop, &delivery).await {
                Ok(Some(message)) if self.is_wanted(pop, filter, &delivery, &message) => {
                    popped.messages.push((delivery, message));
                }
                Ok(Some(_)) => unwanted.push(receipt(pop, &delivery)),
                Ok(None) => {}
                Err(error) => {
                    // A node that lags would wait again for each of the queue's newer messages.
                    if is_ordered || error.kind() == io::ErrorKind::WouldBlock {
                        blocked_queues.insert(queue);
                    }
                    popped.read_error.get_or_insert_with(|| error.into());
                }
            }
        }

        if !unwanted.is_empty() {
            self.change(Command::Ack(unwanted)).await?;
        }
        let messages = &popped.messages;
        let bytes = messages.iter().map(|(_, it)| it.message.body.len()).sum();
        self.count_out(&pop.group, &pop.topic, messages.len(), bytes, started);
        Ok(popped)
    }

    fn is_ordered_group(&self, group: &str) -> bool {
        let state = self.state().lock();
        state
            .group(group)
            .is_some_and(|group| group.config.is_ordered)
    }

    /// Reads an assigned message. Returns `None` if it has been deleted.
    async fn read_delivery(&self, pop: &Pop, delivery: &Delivery) -> io::Result<Option<Delivered>> {
        let topic = topic_of(pop, delivery);
        let read = || self.message(&topic, delivery.queue, delivery.offset, delivery.place);
        if let Some(message) = read().await? {
            return Ok(Some(message));
        }

        // The leader has assigned the message, but this node may not have applied it yet.
        if self.read().await {
            if self.is_gone(&topic, delivery.queue, delivery.offset) {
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
    fn is_wanted(
        &self,
        pop: &Pop,
        filter: &Filter,
        delivery: &Delivery,
        message: &Delivered,
    ) -> bool {
        delivery.is_retry
            || filter.matches_tag(message.tag())
                && (delivery.attempt > 1 || self.matches_sql(filter, &pop.group, message))
    }
}
