//! Reading messages for delivery, and adding their delivery state to them.

use std::io;
use std::time::Duration;

use bytes::Bytes;
use diwan_wire_rocketmq::{OffsetId, Properties, key, sys_flag};
use tokio::time::sleep;

use super::{MessageLog, delay};
use crate::segment::{Access, SegmentError, SegmentStore};
use crate::state::{
    DeliveryTime, MessageCopy, MessageLocation, Name, Position, PositionTarget, Segment,
    StoredMessage, UNDECIDED_TOPIC,
};

/// Maximum size of the cache of recently read log entries, in bytes.
pub(super) const CACHE_BYTES: usize = 16 << 20;
/// Maximum number of attempts to read a log entry. An entry that is committed on other nodes may
/// not be on this node's disk yet.
const READ_ATTEMPTS_MAX: u32 = 200;
const READ_RETRY_INTERVAL: Duration = Duration::from_millis(5);

/// The store time and the content of a log entry.
pub(super) type TimedEntry = (u64, Bytes);

type SegmentRead<T> =
    fn(&SegmentStore, &Segment, Position, Access) -> Result<Option<T>, SegmentError>;

/// A message prepared for delivery to a consumer.
#[derive(Clone, Debug)]
pub(super) struct DeliveredMessage {
    pub(super) topic: Name,
    pub(super) queue: u32,
    pub(super) offset: u64,
    pub(super) position: Position,
    pub(super) stored_ms: u64,
    /// Delivery time of a delayed message, in milliseconds since the Unix epoch.
    pub(super) due_ms: Option<u64>,
    /// Time at which a transactional message, a retry or a dead letter entered its queue.
    pub(super) arrived_ms: Option<u64>,
    /// The record of a retry or a dead letter.
    pub(super) copy: Option<MessageCopy>,
    pub(super) reconsume_times: u32,
    pub(super) sys_flag: i32,
    pub(super) properties: Properties,
    pub(super) message: StoredMessage,
}

impl DeliveredMessage {
    /// Returns the store time that RocketMQ clients see. RocketMQ stores a message again whenever it
    /// enters a queue.
    pub(super) fn client_stored_ms(&self) -> u64 {
        self.due_ms
            .max(self.arrived_ms)
            .unwrap_or(0)
            .max(self.stored_ms)
    }

    pub(super) fn tag(&self) -> Option<&str> {
        self.properties.get(key::TAGS)
    }
}

/// Adds the properties that RocketMQ stores with a half message. The Java client derives the
/// transaction ID only if the message is still marked as transactional.
///
/// Source:
/// apache/rocketmq:broker/src/main/java/org/apache/rocketmq/broker/transaction/queue/TransactionalMessageBridge.java
fn add_transaction_properties(properties: &mut Properties, message: &StoredMessage) {
    let id = properties.unique_id().to_owned();
    properties.set(key::TRANSACTION, "true");
    properties.set(key::TRANSACTION_ID, id);
    properties.set(key::REAL_TOPIC, &*message.topic);
    properties.set(key::REAL_QUEUE, message.queue.to_string());
}

impl MessageLog {
    /// Returns the store time and content of a log entry, from the cache or the disk. Returns
    /// `None` if this node does not have the entry within about a second.
    pub(super) async fn read_entry(&self, index: u64) -> io::Result<Option<TimedEntry>> {
        let inner = &self.0;
        if let Some(entry) = inner.cache.get(&index) {
            return Ok(Some(entry));
        }

        for _ in 0..READ_ATTEMPTS_MAX {
            let log = inner.log.clone();
            if let Some((time, entry)) = inner.readers.disk.run(move || log.read(index)).await?? {
                let entry = (self.state().lock().stored_ms(index, time.0 / 1_000), entry);
                inner.cache.add(index, entry.clone(), entry.1.len());
                return Ok(Some(entry));
            }
            sleep(READ_RETRY_INTERVAL).await;
        }

        Ok(None)
    }

    /// Reads a message with `from_log` or `from_segment`, depending on its location. Returns `None`
    /// if the message has been deleted, or if this node does not have it yet.
    async fn read_stored<T: Send + 'static>(
        &self,
        position: Position,
        from_log: fn(u64, StoredMessage) -> T,
        from_segment: SegmentRead<T>,
    ) -> io::Result<Option<T>> {
        let locate = || self.state().lock().locate(position);
        while let Some(location) = locate() {
            let result = match location {
                MessageLocation::Log {
                    index,
                    at: entry_offset,
                } => match self.read_entry(index).await? {
                    Some((ms, entry)) => {
                        return Ok(StoredMessage::read(&entry, entry_offset)
                            .map(|message| from_log(ms, message)));
                    }
                    None => Ok(None),
                },
                MessageLocation::Segment(segment, origin) => {
                    let read = move |store: &SegmentStore, access| {
                        from_segment(store, &segment, origin, access)
                    };
                    self.read_from_store(read).await?
                }
            };

            // The message may have moved to a segment or to the tier since it was located.
            if matches!(result, Ok(Some(_))) || locate() == Some(location) {
                return result.map_err(|error| self.count_failed_read(error));
            }
        }

        Ok(None)
    }

    /// Reads a message and its store time in milliseconds since the Unix epoch.
    pub(super) async fn read_stored_message(
        &self,
        position: Position,
    ) -> io::Result<Option<(u64, StoredMessage)>> {
        self.read_stored(
            position,
            |ms, message| (ms, message),
            SegmentStore::read_message,
        )
        .await
    }

    /// Returns the store time of a message in milliseconds since the Unix epoch.
    pub(super) async fn read_stored_ms(&self, position: Position) -> io::Result<Option<u64>> {
        self.read_stored(position, |ms, _| ms, SegmentStore::stored_ms)
            .await
    }

    /// Returns the copy record if `position` refers to a retry or dead-letter copy of a message.
    pub(super) fn copy_record(&self, position: Position) -> Option<MessageCopy> {
        match position.target() {
            PositionTarget::Copy(number) => self.state().lock().copy_by_number(number).cloned(),
            PositionTarget::Entry { .. } => None,
        }
    }

    /// Reads a message of a queue and prepares it for delivery. Returns `None` if the message was
    /// deleted or is not on this node yet.
    pub(super) async fn read_for_delivery(
        &self,
        topic: &Name,
        queue: u32,
        offset: u64,
        position: Position,
    ) -> io::Result<Option<DeliveredMessage>> {
        // A retry or a dead letter is only a reference to its source message, which has the bytes.
        let copied = self.copy_record(position);
        let source_position = copied.as_ref().map_or(position, |copied| copied.of);
        let Some((stored_ms, message)) = self.read_stored_message(source_position).await? else {
            return Ok(None);
        };

        let mut properties = Properties::read(&message.properties);
        let mut flags = message.sys_flag;
        if flags & sys_flag::TRANSACTION == sys_flag::PREPARED {
            // Consumers receive a transactional message only after its commit, so mark it as
            // committed.
            flags = flags & !sys_flag::TRANSACTION | sys_flag::COMMIT;
            add_transaction_properties(&mut properties, &message);
        }

        let due_ms = match message.due {
            DeliveryTime::Now => None,
            DeliveryTime::After(ms) => Some(stored_ms.saturating_add(ms)),
            DeliveryTime::At(ms) => Some(ms),
        };
        if let Some(due_ms) = due_ms {
            delay::mark_delivered(&mut properties, due_ms);
        }

        let mut reconsume_times = message.reconsume_times;
        if let Some(copied) = &copied {
            reconsume_times = reconsume_times.saturating_add(copied.times);
            self.add_origin_properties(&mut properties, copied, &message.topic);
        }

        let is_late = copied.is_some() || flags & sys_flag::TRANSACTION != 0;
        let arrived_ms = is_late.then(|| {
            let state = self.state().lock();
            let is_queued = state.half_message(position).is_none();
            state
                .late_arrival_ms(topic, queue, offset)
                .filter(|_| is_queued)
        });

        Ok(Some(DeliveredMessage {
            topic: topic.clone(),
            queue,
            offset,
            position,
            stored_ms,
            due_ms,
            // The recorded time of an arrival is rounded up.
            arrived_ms: arrived_ms.flatten().map(|ms| ms.min(self.now_ms())),
            copy: copied,
            reconsume_times,
            sys_flag: flags,
            properties,
            message,
        }))
    }

    /// Adds the properties by which a retry or a dead letter names its source message.
    fn add_origin_properties(
        &self,
        properties: &mut Properties,
        copied: &MessageCopy,
        source_topic: &str,
    ) {
        let id = OffsetId {
            host: self.store_host(),
            offset: copied.of.offset(),
        };

        // A message that a consumer sent to its group's retry topic itself already names its
        // source topic.
        let declared_topic = properties
            .get(key::RETRY_TOPIC)
            .filter(|_| source_topic.starts_with('%'));
        let origin = declared_topic.unwrap_or(source_topic).to_owned();
        properties.set(key::RETRY_TOPIC, &*origin);
        properties.set(key::ORIGIN_MESSAGE_ID, id.to_string());

        if copied.is_dead {
            // A dead letter that is forwarded to its topic must not wait for its level again.
            properties.remove(key::DELAY_LEVEL);
            properties.set(key::DEAD_TOPIC, origin);
            properties.set(key::DEAD_MESSAGE_ID, id.to_string());
        }
    }

    /// Returns whether the message at `offset` has been deleted from its queue.
    pub(super) fn is_deleted(&self, topic: &str, queue: u32, offset: u64) -> bool {
        let state = self.state().lock();
        let queue = state.topic(topic).and_then(|topic| topic.queue(queue));
        queue.is_none_or(|queue| offset < queue.first_offset())
    }

    /// Reads a queued message that a client may have received from another node.
    pub(super) async fn read_committed(
        &self,
        position: Position,
    ) -> io::Result<Option<DeliveredMessage>> {
        match self.read_at_position(position, false).await? {
            None if self.catch_up().await => self.read_at_position(position, false).await,
            found => Ok(found),
        }
    }

    /// Reads the message at `position` and looks up its queue and offset. With `is_waiting`, the
    /// lookup is skipped, because a half or delayed message is in no queue yet.
    pub(super) async fn read_at_position(
        &self,
        position: Position,
        is_waiting: bool,
    ) -> io::Result<Option<DeliveredMessage>> {
        let source_position = self
            .copy_record(position)
            .map_or(position, |copied| copied.of);
        let PositionTarget::Entry { index, .. } = source_position.target() else {
            return Ok(None);
        };

        // Reject an invalid index here, so that a made-up message ID does not wait for an entry
        // that does not exist.
        let newest = self.state().lock().last_applied_index();
        if index > newest || index == 0 {
            return Ok(None);
        }

        let Some((_, message)) = self.read_stored_message(source_position).await? else {
            return Ok(None);
        };

        let topic = match self.copy_record(position) {
            Some(copied) if copied.is_dead => crate::state::dead_letter_topic(&copied.group),
            Some(copied) => crate::state::retry_topic(&copied.group),
            None => message.topic,
        };
        if is_waiting {
            return self
                .read_for_delivery(&topic, message.queue, 0, position)
                .await;
        }

        // A half message enters either its own topic or that of the undecided ones.
        for topic in [topic, UNDECIDED_TOPIC.into()] {
            let lookup =
                self.look_up_index(move |reader| reader.find_message(Some(&topic), position));
            if let Some(queued) = lookup.await? {
                return self
                    .read_for_delivery(&queued.topic, queued.queue, queued.offset, position)
                    .await;
            }
        }

        Ok(None)
    }
}
