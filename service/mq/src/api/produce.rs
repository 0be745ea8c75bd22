//! Storing producers' messages in the log.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use diwan_storage_service_host::{EarlyResult, SubmitError};
use diwan_wire_rocketmq::{Properties, key};
use tokio::time::Instant;

use super::batch::MessageBatch;
use super::message::ProducedMessage;
use super::{ChangeError, MessageLog, SUBMIT_TIMEOUT, debug_log, fail_on_rejection, route};
use crate::state::{
    Command, CommandResult, DeliveryTime, MessageContent, Name, NewMessage, Put, QUEUES_MAX,
    Rejection, StoredLocation, checksum, key_checksum,
};

/// Maximum number of indexed keys per message. A trace message has the ID and the keys of every
/// message that it describes.
const KEYS_MAX: usize = 2_048;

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

/// A way to submit commands to the log, either directly or through a worker's batcher.
pub(super) trait CommandSubmitter {
    /// Submits commands that are stored consecutively in the log, and returns their results.
    async fn submit_all(&self, commands: Vec<Command>) -> Result<Vec<CommandResult>, ChangeError>;
}

impl CommandSubmitter for MessageLog {
    async fn submit_all(&self, commands: Vec<Command>) -> Result<Vec<CommandResult>, ChangeError> {
        self.submit_all(commands).await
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
        let results = self.send_batch(message.into()).await?;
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
        batch: MessageBatch,
        log: &impl CommandSubmitter,
    ) -> Result<Vec<SendResult>, ChangeError> {
        let started = Instant::now();
        let topic = batch.topic().clone();
        let messages = batch.into_messages();
        let count = messages.len();
        let bytes = messages.iter().map(|message| message.body.len()).sum();
        let logged_ids = debug_log::logged_ids(&messages);

        let result = if self.is_majority_low_on_disk() {
            Err(Rejection::DiskFull.into())
        } else {
            self.store_messages(&topic, messages, log).await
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
            open_queues: if state.has_version_4() {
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
        name: &Name,
        messages: &mut [ProducedMessage],
    ) -> Result<TopicWriteSettings, Rejection> {
        // The producer's route may instead be newer than this node's state.
        self.catch_up().await;
        let destination = self.write_settings(name)?;
        if destination.write_queues == 0 {
            return Err(Rejection::NotWritable(name.clone()));
        }

        for queue in messages
            .iter_mut()
            .filter_map(|message| message.queue.as_mut())
        {
            if *queue >= QUEUES_MAX {
                return Err(Rejection::NoQueue {
                    topic: name.clone(),
                    queue: *queue,
                    queues: destination.write_queues,
                });
            } else if *queue >= destination.open_queues {
                *queue %= destination.write_queues;
            }
        }
        Ok(destination)
    }

    async fn store_messages(
        &self,
        name: &Name,
        mut messages: Vec<ProducedMessage>,
        log: &impl CommandSubmitter,
    ) -> Result<Vec<SendResult>, ChangeError> {
        self.ensure_topic(name, route::AUTO_QUEUES).await?;
        let mut destination = self.write_settings(name)?;
        let is_outside = |message: &ProducedMessage| message.queue >= Some(destination.open_queues);
        if destination.write_queues == 0 || messages.iter().any(is_outside) {
            destination = Box::pin(self.redirect_to_open_queues(name, &mut messages)).await?;
        }

        let is_plain =
            |message: &ProducedMessage| !message.is_half && message.due == DeliveryTime::Now;
        let is_early = destination.is_async && messages.iter().all(is_plain);

        // Requests that name no queue are spread by the ID of their first message.
        let first_id = messages
            .first()
            .map_or(0, |message| id_checksum(&message.properties));
        let default_queue = first_id % destination.write_queues.max(1);
        let puts = messages
            .into_iter()
            .map(|message| to_put(message, default_queue));
        self.store_entry(puts.collect(), is_early, log).await
    }

    /// Stores messages as one log entry. With `is_early`, returns as soon as the leader has
    /// accepted the entry.
    async fn store_entry(
        &self,
        puts: Vec<Put>,
        is_early: bool,
        log: &impl CommandSubmitter,
    ) -> Result<Vec<SendResult>, ChangeError> {
        let queues: Vec<u32> = puts.iter().map(|put| put.queue).collect();
        let commands: Vec<_> = puts
            .into_iter()
            .map(|put| Command::Put(Arc::new(put)))
            .collect();

        let results = if is_early {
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
            log.submit_all(commands).await?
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

/// Builds the command that stores a message. `default_queue` applies if it names no queue.
pub(super) fn to_put(message: ProducedMessage, default_queue: u32) -> Put {
    let ProducedMessage {
        topic, properties, ..
    } = message;
    let immunity = properties.get(key::CHECK_IMMUNITY_SEC);

    Put {
        queue: message.queue.unwrap_or(default_queue),
        tag: checksum(properties.get(key::TAGS).unwrap_or_default()),
        id: id_checksum(&properties),
        keys: indexed_keys(&properties)
            .map(|key| key_checksum(&topic, key))
            .collect(),
        due: message.due,
        is_half: message.is_half,
        check_after_s: immunity
            .and_then(|seconds| seconds.parse().ok())
            .unwrap_or(0),
        // A repeated ID does not prove a retry, because applications also send one message object
        // several times. The host never resubmits a command that may have been applied.
        unique: None,
        content: MessageContent::New(NewMessage {
            flag: message.flag,
            sys_flag: message.sys_flag,
            born_ms: message.born_ms,
            born_host: message.born_host,
            reconsume_times: message.reconsume_times,
            properties: properties.write(),
            body: message.body,
        }),
        topic,
    }
}

fn id_checksum(properties: &Properties) -> u32 {
    checksum(properties.get(key::UNIQUE_ID).unwrap_or_default())
}

/// Returns the keys of a message that are indexed.
pub(super) fn indexed_keys(properties: &Properties) -> impl Iterator<Item = &str> {
    let keys = properties.get(key::KEYS).unwrap_or_default();
    keys.split(' ').filter(|key| !key.is_empty()).take(KEYS_MAX)
}
