//! Storing producers' messages in the log.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use diwan_rocketmq::{Properties, key};
use diwan_service_host::{Early, Service as _, SubmitError};

use super::message::Outgoing;
use super::{ChangeError, Messages, SUBMIT_TIMEOUT, changed, route};
use crate::state::{
    Broker, Command, CommandResult, Content, DeliveryTime, NewMessage, Put, Rejection, Stored,
    checksum, key_checksum,
};

/// Result of storing one message.
pub(super) struct SendResult {
    pub(super) queue: u32,
    /// Location of the stored message. `None` if the topic has durability `async` and the message
    /// is not committed yet.
    pub(super) stored: Option<Stored>,
}

impl SendResult {
    /// Returns the queue offset reported to the producer, or -1 if none is assigned yet.
    pub(super) fn offset(&self) -> i64 {
        self.stored.map_or(-1, |stored| stored.offset as i64)
    }
}

/// A way to submit commands to the log, either directly or through a worker's batcher.
pub(super) trait Submit {
    /// Submits commands that are stored consecutively in the log, and returns their results.
    async fn change_all(&self, commands: Vec<Command>) -> Result<Vec<CommandResult>, ChangeError>;
}

impl Submit for Messages {
    async fn change_all(&self, commands: Vec<Command>) -> Result<Vec<CommandResult>, ChangeError> {
        self.change_all(commands).await
    }
}

impl Messages {
    /// Stores a message. On success it is on the disks of a majority, unless its topic has
    /// durability `async`.
    ///
    /// # Errors
    ///
    /// The message was not stored, or the outcome is unknown.
    pub(super) async fn send(&self, message: Outgoing) -> Result<SendResult, ChangeError> {
        let sent = self.send_all(vec![message]).await?;
        let unknown = || SubmitError::Unknown("the log returned no result for the message".into());
        Ok(sent.into_iter().next().ok_or_else(unknown)?)
    }

    /// Stores messages for one topic. Messages for the same queue get consecutive offsets.
    ///
    /// # Errors
    ///
    /// Some messages were not stored, or the outcome is unknown.
    pub(super) async fn send_all(
        &self,
        messages: Vec<Outgoing>,
    ) -> Result<Vec<SendResult>, ChangeError> {
        self.send_all_by(messages, self).await
    }

    /// Stores messages for one topic, submitting them through `log`.
    ///
    /// # Errors
    ///
    /// Some messages were not stored, or the outcome is unknown.
    pub(super) async fn send_all_by(
        &self,
        messages: Vec<Outgoing>,
        log: &impl Submit,
    ) -> Result<Vec<SendResult>, ChangeError> {
        let (count, bytes) = (
            messages.len(),
            messages.iter().map(|message| message.body.len()).sum(),
        );
        let sent = if self.is_full() {
            Err(Rejection::DiskFull.into())
        } else {
            self.store(messages, log).await
        };
        match &sent {
            Ok(_) => self.count_in(bytes),
            Err(ChangeError::Refused(Rejection::DiskFull)) => {
                let refused = &self.0.refused_for_room;
                refused.fetch_add(count as u64, Relaxed);
            }
            Err(_) => {}
        }
        sent
    }

    async fn store(
        &self,
        messages: Vec<Outgoing>,
        log: &impl Submit,
    ) -> Result<Vec<SendResult>, ChangeError> {
        let Some(name) = messages.first().map(|message| message.topic.clone()) else {
            return Ok(Vec::new());
        };
        self.topic_to_write(&name, route::AUTO_QUEUES).await?;
        let topic = {
            let state = self.state().lock();
            let topic = state.topic(&name);
            topic.map(|topic| (topic.config.write_queues, topic.config.is_async()))
        };
        let (queues, is_async) = topic.ok_or(Rejection::NoTopic(name))?;
        let is_plain = |message: &Outgoing| !message.is_half && message.due == DeliveryTime::Now;
        let is_early = is_async && messages.iter().all(is_plain);
        let (mut sent, mut entry, mut bytes) = (Vec::with_capacity(messages.len()), Vec::new(), 0);
        for message in messages {
            if entry.len() >= Broker::BATCH_MAX || bytes >= Broker::BATCH_BYTES_MAX {
                let whole = std::mem::take(&mut entry);
                sent.extend(self.store_entry(whole, is_early, log).await?);
                bytes = 0;
            }
            let put = self.put(message, queues);
            bytes += put.bytes();
            entry.push(put);
        }
        sent.extend(self.store_entry(entry, is_early, log).await?);
        Ok(sent)
    }

    /// Stores messages as one log entry. With `is_early`, returns as soon as the leader has
    /// accepted the entry.
    async fn store_entry(
        &self,
        puts: Vec<Put>,
        is_early: bool,
        log: &impl Submit,
    ) -> Result<Vec<SendResult>, ChangeError> {
        let queues: Vec<u32> = puts.iter().map(|put| put.queue).collect();
        let commands: Vec<_> = puts
            .into_iter()
            .map(|put| Command::Put(Arc::new(put)))
            .collect();
        let answers = if is_early {
            match self.0.host.submit_early(commands, SUBMIT_TIMEOUT).await {
                Ok(Early::Accepted(outcome)) => {
                    tokio::spawn(self.clone().follow(queues.len(), outcome));
                    let sent = queues.into_iter().map(|queue| SendResult {
                        queue,
                        stored: None,
                    });
                    return Ok(sent.collect());
                }
                Ok(Early::Done(answers)) => changed(Ok(answers))?,
                Err(error) => changed(Err(error))?,
            }
        } else {
            log.change_all(commands).await?
        };
        let answers = answers.into_iter().map(|answer| match answer {
            CommandResult::Stored(stored) => Ok(SendResult {
                queue: stored.queue,
                stored: Some(stored),
            }),
            other => {
                let why = format!("unexpected result from storing a message: {other:?}");
                Err(SubmitError::Unknown(why).into())
            }
        });
        answers.collect()
    }

    /// Waits for the outcome of messages that were acknowledged before their commit, and counts
    /// them if it fails.
    async fn follow(
        self,
        count: usize,
        outcome: impl Future<Output = Result<Vec<CommandResult>, SubmitError>>,
    ) {
        if let Err(why) = changed(outcome.await) {
            self.0.not_kept.fetch_add(count as u64, Relaxed);
            tracing::warn!(%why, count, "acknowledged messages of a topic with durability async may have been lost");
        }
    }

    /// Builds the command that stores a message in a topic with `queues` write queues.
    fn put(&self, message: Outgoing, queues: u32) -> Put {
        let unique = message.unique().filter(|_| self.0.settings.send_once);
        let Outgoing {
            topic, properties, ..
        } = message;
        let id = checksum(properties.get(key::UNIQUE_ID).unwrap_or_default());
        let immunity = properties.get(key::CHECK_IMMUNITY_SEC);
        Put {
            // Without a requested queue, spread the messages by the checksum of their unique ID.
            queue: message.queue.unwrap_or_else(|| id % queues.max(1)),
            tag: checksum(properties.get(key::TAGS).unwrap_or_default()),
            id,
            keys: keys(&properties)
                .map(|key| key_checksum(&topic, key))
                .collect(),
            due: message.due,
            is_half: message.is_half,
            check_after_s: immunity
                .and_then(|seconds| seconds.parse().ok())
                .unwrap_or(0),
            unique,
            content: Content::New(NewMessage {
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
}

/// Returns the first 256 keys of a message.
pub(super) fn keys(properties: &Properties) -> impl Iterator<Item = &str> {
    let keys = properties.get(key::KEYS).unwrap_or_default();
    keys.split(' ').filter(|key| !key.is_empty()).take(256)
}
