//! Messages on their way into the log.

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

/// What a producer is told of a message that was taken.
pub(super) struct SendResult {
    pub(super) queue: u32,
    /// None while only the leader has it, which its topic allows.
    pub(super) stored: Option<Stored>,
}

impl SendResult {
    /// Its place in its queue, as clients see it; -1 if it has none yet.
    pub(super) fn offset(&self) -> i64 {
        self.stored.map_or(-1, |stored| stored.offset as i64)
    }
}

/// How changes come into the log.
pub(super) trait Submit {
    /// Makes changes that stand side by side there.
    async fn change_all(&self, commands: Vec<Command>) -> Result<Vec<CommandResult>, ChangeError>;
}

impl Submit for Messages {
    async fn change_all(&self, commands: Vec<Command>) -> Result<Vec<CommandResult>, ChangeError> {
        self.change_all(commands).await
    }
}

impl Messages {
    /// Brings a message into the log. Once this returns it is on the disks of a majority, unless its topic is content with less.
    /// # Errors
    /// It was not stored, or that is unknown.
    pub(super) async fn send(&self, message: Outgoing) -> Result<SendResult, ChangeError> {
        let sent = self.send_all(vec![message]).await?;
        let unknown = || SubmitError::Unknown("there is no answer".into());
        Ok(sent.into_iter().next().ok_or_else(unknown)?)
    }

    /// The same for messages to one topic. Those to one queue stand side by side there.
    /// # Errors
    /// Some were not stored, or that is unknown.
    pub(super) async fn send_all(
        &self,
        messages: Vec<Outgoing>,
    ) -> Result<Vec<SendResult>, ChangeError> {
        self.send_all_by(messages, self).await
    }

    /// The same by way of `log`.
    /// # Errors
    /// Some were not stored, or that is unknown.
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

    /// Messages that the log takes as one entry.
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
                let why = format!("an unexpected answer: {other:?}");
                Err(SubmitError::Unknown(why).into())
            }
        });
        answers.collect()
    }

    /// Counts messages that were answered before they were durable, and did not become so.
    async fn follow(
        self,
        count: usize,
        outcome: impl Future<Output = Result<Vec<CommandResult>, SubmitError>>,
    ) {
        if let Err(why) = changed(outcome.await) {
            self.0.not_kept.fetch_add(count as u64, Relaxed);
            tracing::warn!(%why, count, "messages of a topic with durability async are lost, or may be");
        }
    }

    /// The command for a message to a topic with so many queues.
    fn put(&self, message: Outgoing, queues: u32) -> Put {
        let unique = message.unique().filter(|_| self.0.settings.send_once);
        let Outgoing {
            topic, properties, ..
        } = message;
        let id = checksum(properties.get(key::UNIQUE_ID).unwrap_or_default());
        let immunity = properties.get(key::CHECK_IMMUNITY_SEC);
        Put {
            // The rest of an id differs least between two messages: its end does.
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

/// The keys of a message.
pub(super) fn keys(properties: &Properties) -> impl Iterator<Item = &str> {
    let keys = properties.get(key::KEYS).unwrap_or_default();
    keys.split(' ').filter(|key| !key.is_empty()).take(256)
}
