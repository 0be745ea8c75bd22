//! Reading messages for delivery, and adding their delivery state to them.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use bytes::Bytes;
use diwan_rocketmq::{Message, OffsetId, Properties, key, sys_flag};
use tokio::time::sleep;

use super::message::{PROPERTIES_BYTES_MAX, REGION};
use super::{Messages, delay};
use crate::segment::{Access, SegmentError, Store};
use crate::state::{
    Copied, DeliveryTime, Location, Name, Position, Segment, StoredMessage, Target, UNDECIDED_TOPIC,
};

/// Maximum size of the cache of recently read log entries, in bytes.
pub(super) const CACHE_BYTES: usize = 16 << 20;
/// Maximum number of attempts to read a log entry. An entry that is committed on other nodes may
/// not be on this node's disk yet.
const WRITE_ATTEMPTS: u32 = 200;
const WRITE_PAUSE: Duration = Duration::from_millis(5);

/// The store time and the content of a log entry.
pub(super) type Entry = (u64, Bytes);

type SegmentRead<T> = fn(&Store, &Segment, Position, Access) -> Result<Option<T>, SegmentError>;

/// A message prepared for delivery to a consumer.
#[derive(Clone, Debug)]
pub(super) struct Delivered {
    pub(super) topic: Name,
    pub(super) queue: u32,
    pub(super) offset: u64,
    pub(super) place: Position,
    pub(super) stored_ms: u64,
    /// Delivery time of a delayed message, in milliseconds since the Unix epoch.
    pub(super) due_ms: Option<u64>,
    pub(super) reconsume_times: u32,
    pub(super) sys_flag: i32,
    pub(super) properties: Properties,
    pub(super) message: StoredMessage,
}

impl Delivered {
    /// Returns the store time that RocketMQ clients see. RocketMQ stores a delayed message again
    /// when it is due.
    pub(super) fn client_stored_ms(&self) -> u64 {
        self.due_ms.unwrap_or(0).max(self.stored_ms)
    }

    /// Appends the message to `out` in the encoding of the remoting protocol.
    pub(super) fn write(&self, store_host: SocketAddr, out: &mut Vec<u8>) {
        let is_committed = self.sys_flag & sys_flag::TRANSACTION == sys_flag::COMMIT;
        let mut properties = self.properties.write();
        // Java consumers record a trace only for a message that has a region.
        let region = [key::REGION, "\u{1}", REGION, "\u{2}"];
        let bytes = properties.len() + region.iter().map(|part| part.len()).sum::<usize>();
        if bytes <= PROPERTIES_BYTES_MAX && self.properties.get(key::REGION).is_none() {
            properties.extend(region);
        }
        let message = Message {
            topic: &self.topic,
            queue_id: self.queue as i32,
            queue_offset: self.offset as i64,
            physical_offset: self.place.offset(),
            flag: self.message.flag,
            sys_flag: self.sys_flag,
            born_ms: self.message.born_ms as i64,
            born_host: self.message.born_host,
            stored_ms: self.client_stored_ms() as i64,
            store_host,
            reconsume_times: self.reconsume_times as i32,
            prepared_offset: if is_committed { self.place.offset() } else { 0 },
            properties: &properties,
            body: &self.message.body,
        };
        message.write(out);
    }

    pub(super) fn tag(&self) -> Option<&str> {
        self.properties.get(key::TAGS)
    }
}

impl Messages {
    /// Returns the store time and content of a log entry, from the cache or the disk. Returns
    /// `None` if this node does not have the entry within about a second.
    pub(super) async fn entry(&self, index: u64) -> io::Result<Option<Entry>> {
        let inner = &self.0;
        if let Some(entry) = inner.cache.get(&index) {
            return Ok(Some(entry));
        }
        for _ in 0..WRITE_ATTEMPTS {
            let log = inner.log.clone();
            if let Some((time, entry)) = inner.readers.disk.run(move || log.read(index)).await?? {
                let entry = (self.state().lock().stored_ms(index, time.0 / 1_000), entry);
                inner.cache.add(index, entry.clone(), entry.1.len());
                return Ok(Some(entry));
            }
            sleep(WRITE_PAUSE).await;
        }
        Ok(None)
    }

    /// Reads a message with `from_log` or `from_segment`, depending on its location. Returns `None`
    /// if the message has been deleted, or if this node does not have it yet.
    async fn read_stored<T: Send + 'static>(
        &self,
        place: Position,
        from_log: fn(u64, StoredMessage) -> T,
        from_segment: SegmentRead<T>,
    ) -> io::Result<Option<T>> {
        let locate = || self.state().lock().locate(place);
        while let Some(location) = locate() {
            let found = match location {
                Location::Log { index, at } => match self.entry(index).await? {
                    Some((ms, entry)) => {
                        return Ok(StoredMessage::read(&entry, at).map(|it| from_log(ms, it)));
                    }
                    None => Ok(None),
                },
                Location::Segment(segment, origin) => {
                    let read =
                        move |store: &Store, access| from_segment(store, &segment, origin, access);
                    self.in_store(read).await?
                }
            };
            // The message may have moved to a segment or to the tier since it was located.
            if matches!(found, Ok(Some(_))) || locate() == Some(location) {
                return found.map_err(|error| self.failed_read(error));
            }
        }
        Ok(None)
    }

    /// Reads a message and its store time in milliseconds since the Unix epoch.
    pub(super) async fn stored(&self, place: Position) -> io::Result<Option<(u64, StoredMessage)>> {
        self.read_stored(place, |ms, message| (ms, message), Store::message)
            .await
    }

    /// Returns the store time of a message in milliseconds since the Unix epoch.
    pub(super) async fn stored_ms(&self, place: Position) -> io::Result<Option<u64>> {
        self.read_stored(place, |ms, _| ms, Store::stored_ms).await
    }

    /// Returns the copy record if `place` refers to a retry or dead-letter copy of a message.
    pub(super) fn origin(&self, place: Position) -> Option<Copied> {
        match place.target() {
            Target::Copy(number) => self.state().lock().copied(number).cloned(),
            Target::Entry { .. } => None,
        }
    }

    /// Reads a message of a queue and prepares it for delivery. Returns `None` if the message was
    /// deleted or is not on this node yet.
    pub(super) async fn message(
        &self,
        topic: &Name,
        queue: u32,
        offset: u64,
        place: Position,
    ) -> io::Result<Option<Delivered>> {
        let copied = self.origin(place);
        let first = copied.as_ref().map_or(place, |copied| copied.of);
        let Some((stored_ms, message)) = self.stored(first).await? else {
            return Ok(None);
        };
        let mut properties = Properties::read(&message.properties);
        let mut flags = message.sys_flag;
        if flags & sys_flag::TRANSACTION == sys_flag::PREPARED {
            // Consumers receive a transactional message only after its commit, so mark it as
            // committed.
            flags = flags & !sys_flag::TRANSACTION | sys_flag::COMMIT;
            properties.remove(key::TRANSACTION);
        }
        let due_ms = match message.due {
            DeliveryTime::Now => None,
            DeliveryTime::After(ms) => Some(stored_ms.saturating_add(ms)),
            DeliveryTime::At(ms) => Some(ms),
        };
        if let Some(due_ms) = due_ms {
            delay::mark_delivered(&mut properties, due_ms);
        }
        if properties.get(key::REPLY_TO_CLIENT).is_some() {
            // The consumer derives the name of the reply topic from this cluster name.
            properties.set(key::CLUSTER, &*self.settings().cluster);
        }
        if **topic == *UNDECIDED_TOPIC {
            properties.set(key::REAL_TOPIC, &*message.topic);
            properties.set(key::REAL_QUEUE, message.queue.to_string());
        }
        let mut reconsume_times = message.reconsume_times;
        if let Some(copied) = &copied {
            let id = OffsetId {
                host: self.store_host(),
                offset: copied.of.offset(),
            };
            reconsume_times = reconsume_times.saturating_add(copied.times);
            // A message that a consumer sent to its group's retry topic itself already names its
            // source topic.
            let said = properties
                .get(key::RETRY_TOPIC)
                .filter(|_| message.topic.starts_with('%'));
            let origin = said.unwrap_or(&message.topic).to_owned();
            properties.set(key::RETRY_TOPIC, &*origin);
            properties.set(key::ORIGIN_MESSAGE_ID, id.to_string());
            if copied.is_dead {
                // A dead letter that is forwarded to its topic must not wait for its level again.
                properties.remove(key::DELAY_LEVEL);
                properties.set(key::DEAD_TOPIC, origin);
                properties.set(key::DEAD_MESSAGE_ID, id.to_string());
            }
        }
        Ok(Some(Delivered {
            topic: topic.clone(),
            queue,
            offset,
            place,
            stored_ms,
            due_ms,
            reconsume_times,
            sys_flag: flags,
            properties,
            message,
        }))
    }

    /// Returns whether the message at `offset` has been deleted from its queue.
    pub(super) fn is_gone(&self, topic: &str, queue: u32, offset: u64) -> bool {
        let state = self.state().lock();
        let queue = state.topic(topic).and_then(|topic| topic.queue(queue));
        queue.is_none_or(|queue| offset < queue.first())
    }

    /// Reads the message at `place` and looks up its queue and offset. With `is_waiting`, the
    /// lookup is skipped, because a half or delayed message is in no queue yet.
    pub(super) async fn at(
        &self,
        place: Position,
        is_waiting: bool,
    ) -> io::Result<Option<Delivered>> {
        let first = self.origin(place).map_or(place, |copied| copied.of);
        let Target::Entry { index, .. } = first.target() else {
            return Ok(None);
        };
        // Reject an invalid index here, so that a made-up message ID does not wait for an entry
        // that does not exist.
        let newest = self.state().lock().newest();
        if index > newest || index == 0 {
            return Ok(None);
        }
        let Some((_, message)) = self.stored(first).await? else {
            return Ok(None);
        };
        let topic = match self.origin(place) {
            Some(copied) if copied.is_dead => crate::state::dead_topic(&copied.group),
            Some(copied) => crate::state::retry_topic(&copied.group),
            None => message.topic,
        };
        if is_waiting {
            return self.message(&topic, message.queue, 0, place).await;
        }

        // A half message enters either its own topic or that of the undecided ones.
        for topic in [topic, UNDECIDED_TOPIC.into()] {
            let lookup = self.look_up(move |reader| reader.find(Some(&topic), place));
            if let Some(found) = lookup.await? {
                return self
                    .message(&found.topic, found.queue, found.offset, place)
                    .await;
            }
        }
        Ok(None)
    }
}
