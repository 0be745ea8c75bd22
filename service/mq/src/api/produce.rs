//! Storing producers' messages in the log.

use std::sync::atomic::Ordering::Relaxed;

use diwan_storage_service_host::{EarlyResult, SubmitError};
use tokio::time::Instant;

use super::batch::{ANY_QUEUE, MessageBatch};
use super::message::ProducedMessage;
use super::{ChangeError, MessageLog, SUBMIT_TIMEOUT, debug_log, fail_on_rejection};
use crate::state::{
    Command, CommandResult, EncodedMessages, Name, QUEUES_MAX, Rejection, StoredLocation,
};

/// The settings of a topic that determine where and how a message is stored.
#[derive(Clone, Copy)]
struct TopicWriteSettings {
    write_queues: u32,
    /// Number of queues that accept messages. It includes the queues that are only read, because
    /// producers with an older route still send to them.
    open_queues: u32,
    is_async: bool,
}

/// Result of storing one message.
pub(super) struct SendResult {
    pub(super) queue: u32,
    /// Location of the stored message. `None` if the topic has durability `async` and the message
    /// is not committed yet.
    pub(super) stored: Option<StoredLocation>,
}

impl SendResult {
    /// Returns the queue offset reported to the producer, or -1 if none is assigned yet.
    pub(super) fn offset(&self) -> i64 {
        self.stored.map_or(-1, |stored| stored.offset as i64)
    }
}

/// A way to submit messages to the log, either directly or through a worker's batcher.
pub(super) trait MessageSubmitter {
    /// Submits messages that are stored consecutively in the log, and returns the result of each.
    async fn submit_messages(
        &self,
        messages: EncodedMessages,
    ) -> Result<Vec<CommandResult>, ChangeError>;
}

impl MessageSubmitter for MessageLog {
    async fn submit_messages(
        &self,
        messages: EncodedMessages,
    ) -> Result<Vec<CommandResult>, ChangeError> {
        self.submit_all(vec![Command::Store(messages)]).await
    }
}

impl MessageLog {
    /// Stores a message. On success it is on the disks of a majority, unless its topic has
    /// durability `async`.
    ///
    /// # Errors
    ///
    /// The message was not stored, or the outcome is unknown.
    pub(super) async fn send(&self, message: ProducedMessage) -> Result<SendResult, ChangeError> {
        let results = self.send_batch((&message).into()).await?;
        let unknown = || SubmitError::Unknown("the log returned no result for the message".into());
        Ok(results.into_iter().next().ok_or_else(unknown)?)
    }

    /// Stores a batch as one log entry. Messages for the same queue get consecutive offsets.
    ///
    /// # Errors
    ///
    /// The batch was not stored, or the outcome is unknown.
    pub(super) async fn send_batch(
        &self,
        batch: MessageBatch,
    ) -> Result<Vec<SendResult>, ChangeError> {
        self.send_batch_through(batch, self).await
    }

    /// Like [`Self::send_batch`], but submits the batch through `log`.
    ///
    /// # Errors
    ///
    /// The batch was not stored, or the outcome is unknown.
    pub(super) async fn send_batch_through(
        &self,
        mut batch: MessageBatch,
        log: &impl MessageSubmitter,
    ) -> Result<Vec<SendResult>, ChangeError> {
        let started = Instant::now();
        let topic = batch.topic.clone();
        let count = batch.messages.count();
        let bytes = batch.body_bytes;
        let logged_ids = std::mem::take(&mut batch.logged_ids);

        let result = if self.is_majority_low_on_disk() {
            Err(Rejection::DiskFull.into())
        } else {
            let entry_bytes = batch.messages.as_bytes().len() as u64;
            match self.0.throttle.admit(&topic, entry_bytes, started).await {
                Ok(()) => self.store_messages(batch, log).await,
                Err(error) => Err(SubmitError::NotDone(error.to_string()).into()),
            }
        };
        debug_log::log_stored(&topic, &logged_ids, &result);

        match &result {
            Ok(_) => self.count_received(&topic, count, bytes, started),
            Err(ChangeError::Refused(Rejection::DiskFull)) => {
                let rejections = &self.0.low_disk_rejections;
                rejections.fetch_add(count as u64, Relaxed);
            }
            Err(_) => {}
        }
        result
    }

    fn write_settings(&self, name: &Name) -> Result<TopicWriteSettings, Rejection> {
        let state = self.state().lock();
        let topic = state.topic(name);
        let config = &topic
            .ok_or_else(|| Rejection::NoTopic(name.clone()))?
            .config;

        Ok(TopicWriteSettings {
            write_queues: config.write_queues,
            open_queues: if state.stores_beyond_write_queues() {
                config.queue_count()
            } else {
                config.write_queues
            },
            is_async: config.is_async(),
        })
    }

    /// Moves messages whose queue does not exist to one that does. Their producer has a route from
    /// before the topic was shrunk or recreated.
    async fn redirect_to_open_queues(
        &self,
        batch: &mut MessageBatch,
    ) -> Result<TopicWriteSettings, Rejection> {
        // The producer's route may instead be newer than this node's state.
        self.catch_up().await;
        let destination = self.write_settings(&batch.topic)?;
        if destination.write_queues == 0 {
            return Err(Rejection::NotWritable(batch.topic.clone()));
        }
        if let Some(queue) = batch.queue_max.filter(|queue| *queue >= QUEUES_MAX) {
            return Err(Rejection::NoQueue {
                topic: batch.topic.clone(),
                queue,
                queues: destination.write_queues,
            });
        }

        batch.messages.map_queues(|queue| {
            if (destination.open_queues..QUEUES_MAX).contains(&queue) {
                queue % destination.write_queues
            } else {
                queue
            }
        });
        Ok(destination)
    }

    async fn store_messages(
        &self,
        mut batch: MessageBatch,
        log: &impl MessageSubmitter,
    ) -> Result<Vec<SendResult>, ChangeError> {
        self.ensure_topic(&batch.topic, batch.queues_if_created)
            .await?;
        let mut destination = self.write_settings(&batch.topic)?;
        if destination.write_queues == 0 || batch.queue_max >= Some(destination.open_queues) {
            destination = Box::pin(self.redirect_to_open_queues(&mut batch)).await?;
        }

        // Requests that name no queue are spread by the ID of their first message.
        if batch.has_any_queue {
            let default_queue = batch.first_id % destination.write_queues;
            let assign = |queue| {
                if queue == ANY_QUEUE {
                    default_queue
                } else {
                    queue
                }
            };
            batch.messages.map_queues(assign);
        }

        let is_early = destination.is_async && batch.is_immediate;
        self.store_entry(batch.messages, is_early, log).await
    }

    /// Stores messages as one log entry. With `is_early`, returns as soon as the leader has
    /// accepted the entry.
    async fn store_entry(
        &self,
        messages: EncodedMessages,
        is_early: bool,
        log: &impl MessageSubmitter,
    ) -> Result<Vec<SendResult>, ChangeError> {
        let results = if is_early {
            let queues: Vec<u32> = messages.queues().collect();
            let commands = vec![Command::Store(messages)];
            match self.0.host.submit_early(commands, SUBMIT_TIMEOUT).await {
                // The entry is not committed yet, so the messages have no offsets. A task awaits
                // the outcome.
                Ok(EarlyResult::Accepted(outcome)) => {
                    tokio::spawn(self.clone().await_async_commit(queues.len(), outcome));
                    let sent = queues.into_iter().map(|queue| SendResult {
                        queue,
                        stored: None,
                    });
                    return Ok(sent.collect());
                }
                Ok(EarlyResult::Done(results)) => fail_on_rejection(Ok(results))?,
                Err(error) => fail_on_rejection(Err(error))?,
            }
        } else {
            log.submit_messages(messages).await?
        };

        let results = results.into_iter().map(|result| match result {
            CommandResult::Stored(stored) => Ok(SendResult {
                queue: stored.queue,
                stored: Some(stored),
            }),
            other => {
                let reason = format!("unexpected result from storing a message: {other:?}");
                Err(SubmitError::Unknown(reason).into())
            }
        });
        results.collect()
    }

    /// Waits for the outcome of messages that were acknowledged before their commit, and counts
    /// them if it fails.
    async fn await_async_commit(
        self,
        count: usize,
        outcome: impl Future<Output = Result<Vec<CommandResult>, SubmitError>>,
    ) {
        if let Err(why) = fail_on_rejection(outcome.await) {
            self.0.lost_async_messages.fetch_add(count as u64, Relaxed);
            tracing::warn!(%why, count, "acknowledged messages of a topic with durability async may have been lost");
        }
    }
}
