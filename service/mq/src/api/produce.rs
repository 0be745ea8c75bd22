//! Storing producers' messages in the log.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use diwan_rocketmq::{Properties, key};
use diwan_service_host::{Early, SubmitError};
use tokio::time::Instant;

use super::batch::Batch;
use super::message::Outgoing;
use super::{ChangeError, Messages, SUBMIT_TIMEOUT, changed, route};
use crate::state::{
    Command, CommandResult, Content, DeliveryTime, Name, NewMessage, Put, QUEUES_MAX, Rejection,
    Stored, checksum, key_checksum,
};

/// Maximum number of indexed keys per message. A trace message has the ID and the keys of every
/// message that it describes.
const KEYS_MAX: usize = 2_048;

/// The settings of a topic that determine where and how a message is stored.
#[derive(Clone, Copy)]
struct Destination {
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
        let sent = self.send_all(message.into()).await?;
        let unknown = || SubmitError::Unknown("the log returned no result for the message".into());
        Ok(sent.into_iter().next().ok_or_else(unknown)?)
    }

    /// Stores a batch as one log entry. Messages for the same queue get consecutive offsets.
    ///
    /// # Errors
    ///
    /// The batch was not stored, or the outcome is unknown.
    pub(super) async fn send_all(&self, batch: Batch) -> Result<Vec<SendResult>, ChangeError> {
        self.send_all_by(batch, self).await
    }

    /// Like [`Self::send_all`], but submits the batch through `log`.
    ///
    /// # Errors
    ///
    /// The batch was not stored, or the outcome is unknown.
    pub(super) async fn send_all_by(
        &self,
        batch: Batch,
        log: &impl Submit,
    ) -> Result<Vec<SendResult>, ChangeError> {
        let started = Instant::now();
        let topic = batch.topic().clone();
        let messages = batch.into_messages();
        let count = messages.len();
        let bytes = messages.iter().map(|message| message.body.len()).sum();

        let sent = if self.is_full() {
            Err(Rejection::DiskFull.into())
        } else {
            self.store(&topic, messages, log).await
        };
        match &sent {
            Ok(_) => self.count_in(&topic, count, bytes, started),
            Err(ChangeError::Refused(Rejection::DiskFull)) => {
                let refused = &self.0.refused_for_room;
                refused.fetch_add(count as u64, Relaxed);
            }
            Err(_) => {}
        }
        sent
    }

    fn destination(&self, name: &Name) -> Result<Destination, Rejection> {
        let state = self.state().lock();
        let topic = state.topic(name);
        let config = &topic
            .ok_or_else(|| Rejection::NoTopic(name.clone()))?
            .config;
        Ok(Destination {
            write_queues: config.write_queues,
            open_queues: if state.has_version_4() {
                config.queues()
            } else {
                config.write_queues
            },
            is_async: config.is_async(),
        })
    }

    /// Moves messages whose queue does not exist to one that does. Their producer has a route from
    /// before the topic was shrunk or recreated.
    async fn redirect(
        &self,
        name: &Name,
        messages: &mut [Outgoing],
    ) -> Result<Destination, Rejection> {
        // The producer's route may instead be newer than this node's state.
        self.read().await;
        let destination = self.destination(name)?;
        if destination.write_queues == 0 {
            return Err(Rejection::NotWritable(name.clone()));
        }
        for queue in messages.iter_mut().filter_map(|it| it.queue.as_mut()) {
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

    async fn store(
        &self,
        name: &Name,
        mut messages: Vec<Outgoing>,
        log: &impl Submit,
    ) -> Result<Vec<SendResult>, ChangeError> {
        self.topic_to_write(name, route::AUTO_QUEUES).await?;
        let mut destination = self.destination(name)?;
        let is_outside = |it: &Outgoing| it.queue >= Some(destination.open_queues);
        if destination.write_queues == 0 || messages.iter().any(is_outside) {
            destination = Box::pin(self.redirect(name, &mut messages)).await?;
        }

        let is_plain = |message: &Outgoing| !message.is_half && message.due == DeliveryTime::Now;
        let is_early = destination.is_async && messages.iter().all(is_plain);

        // Requests that name no queue are spread by the ID of their first message.
        let first_id = messages.first().map_or(0, |it| id_checksum(&it.properties));
        let default_queue = first_id % destination.write_queues.max(1);
        let puts = messages.into_iter().map(|it| to_put(it, default_queue));
        self.store_entry(puts.collect(), is_early, log).await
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
}

/// Builds the command that stores a message. `default_queue` applies if it names no queue.
pub(super) fn to_put(message: Outgoing, default_queue: u32) -> Put {
    let Outgoing {
        topic, properties, ..
    } = message;
    let immunity = properties.get(key::CHECK_IMMUNITY_SEC);

    Put {
        queue: message.queue.unwrap_or(default_queue),
        tag: checksum(properties.get(key::TAGS).unwrap_or_default()),
        id: id_checksum(&properties),
        keys: keys(&properties)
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

fn id_checksum(properties: &Properties) -> u32 {
    checksum(properties.get(key::UNIQUE_ID).unwrap_or_default())
}

/// Returns the keys of a message that are indexed.
pub(super) fn keys(properties: &Properties) -> impl Iterator<Item = &str> {
    let keys = properties.get(key::KEYS).unwrap_or_default();
    keys.split(' ').filter(|key| !key.is_empty()).take(KEYS_MAX)
}
