//! Reading messages from the log for delivery, and adding their delivery state to them.

use std::collections::{HashMap, VecDeque};
use std::io;
use std::net::SocketAddr;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use diwan_rocketmq::{Message, OffsetId, Properties, key, sys_flag};
use tokio::time::sleep;

use super::Messages;
use crate::state::{Copied, DeliveryTime, Half, Location, Name, Position, StoredMessage, Target};

/// Maximum size of the cache of recently read log entries, in bytes.
const CACHE_BYTES: usize = 16 << 20;
/// Maximum number of attempts to read a log entry. An entry that is committed on other nodes may
/// not be on this node's disk yet.
const WRITE_ATTEMPTS: u32 = 200;
const WRITE_PAUSE: Duration = Duration::from_millis(5);

type Entry = (u64, Bytes);

/// Cache of recently read log entries. The oldest entry is evicted first.
#[derive(Default)]
pub(super) struct Cache(Mutex<Cached>);

#[derive(Default)]
struct Cached {
    by_index: HashMap<u64, Entry>,
    order: VecDeque<u64>,
    bytes: usize,
}

impl Cache {
    fn lock(&self) -> MutexGuard<'_, Cached> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn add(&self, index: u64, entry: &Entry) {
        let mut cached = self.lock();
        if cached.by_index.insert(index, entry.clone()).is_none() {
            cached.order.push_back(index);
            cached.bytes += entry.1.len();
        }
        while cached.bytes > CACHE_BYTES
            && let Some(oldest) = cached.order.pop_front()
        {
            let gone = cached.by_index.remove(&oldest);
            cached.bytes -= gone.map_or(0, |(_, entry)| entry.len());
        }
    }
}

/// A message prepared for delivery to a consumer.
#[derive(Clone, Debug)]
pub(super) struct Delivered {
    pub(super) topic: Name,
    pub(super) queue: u32,
    pub(super) offset: u64,
    pub(super) place: Position,
    pub(super) stored_ms: u64,
    pub(super) reconsume_times: u32,
    pub(super) sys_flag: i32,
    pub(super) properties: Properties,
    pub(super) message: StoredMessage,
}

impl Delivered {
    /// Appends the message to `out` in the encoding of the remoting protocol.
    pub(super) fn write(&self, store_host: SocketAddr, out: &mut Vec<u8>) {
        let is_committed = self.sys_flag & sys_flag::TRANSACTION == sys_flag::COMMIT;
        let message = Message {
            topic: &self.topic,
            queue_id: self.queue as i32,
            queue_offset: self.offset as i64,
            physical_offset: self.place.offset(),
            flag: self.message.flag,
            sys_flag: self.sys_flag,
            born_ms: self.message.born_ms as i64,
            born_host: self.message.born_host,
            stored_ms: self.stored_ms as i64,
            store_host,
            reconsume_times: self.reconsume_times as i32,
            prepared_offset: if is_committed { self.place.offset() } else { 0 },
            properties: &self.properties.write(),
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
        if let Some(entry) = inner.cache.lock().by_index.get(&index) {
            return Ok(Some(entry.clone()));
        }
        for _ in 0..WRITE_ATTEMPTS {
            let entries = inner.log.entries.clone();
            // The read may block on the disk.
            let read = tokio::task::spawn_blocking(move || entries(index)).await;
            if let Some((log_ms, entry)) = read.map_err(io::Error::other)?? {
                let entry = (self.state().lock().stored_ms(index, log_ms), entry);
                inner.cache.add(index, &entry);
                return Ok(Some(entry));
            }
            sleep(WRITE_PAUSE).await;
        }
        Ok(None)
    }

    /// Reads the entry that holds a message's bytes. Returns `None` if the message has been
    /// deleted, or if this node does not have the entry yet.
    async fn entry_of(&self, place: Position) -> io::Result<Option<(Location, Entry)>> {
        let locate = || self.state().lock().locate(place);
        while let Some(location) = locate() {
            if let Some(entry) = self.entry(location.index).await? {
                return Ok(Some((location, entry)));
            }
            // The message may have been copied forward, and its old entry deleted, since `locate`.
            if locate() == Some(location) {
                break;
            }
        }
        Ok(None)
    }

    /// Reads a message and its store time in milliseconds since the Unix epoch.
    async fn stored(&self, place: Position) -> io::Result<Option<(u64, StoredMessage)>> {
        let Some((Location { index, at }, (entry_ms, entry))) = self.entry_of(place).await? else {
            return Ok(None);
        };
        let message = StoredMessage::read(&entry, at).ok_or_else(|| {
            io::Error::other(format!("entry {index} has no message at byte {at}"))
        })?;
        Ok(Some((message.stored_ms.unwrap_or(entry_ms), message)))
    }

    /// Returns the store time of a message in milliseconds since the Unix epoch.
    pub(super) async fn stored_ms(&self, place: Position) -> io::Result<Option<u64>> {
        Ok(self.stored(place).await?.map(|(ms, _)| ms))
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
        if message.due != DeliveryTime::Now {
            for name in [
                key::DELAY_LEVEL,
                key::TIMER_DELAY_MS,
                key::TIMER_DELAY_SEC,
                key::TIMER_DELIVER_MS,
            ] {
                // Remove the delay, so that a consumer that forwards the message does not delay it
                // again.
                properties.remove(name);
            }
        }
        if properties.get(key::REPLY_TO_CLIENT).is_some() {
            // The consumer derives the name of the reply topic from this cluster name.
            properties.set(key::CLUSTER, &*self.settings().cluster);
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
            reconsume_times,
            sys_flag: flags,
            properties,
            message,
        }))
    }

    /// Returns the half message at `place`, or `None` if there is no undecided transaction there.
    pub(super) async fn half(&self, place: Position) -> Option<Half> {
        let look = || self.state().lock().half(place).cloned();
        if look().is_none() {
            // The producer may have received the leader's response before this node applied the
            // entry.
            self.read().await;
        }
        look()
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
        let Some((location, (_, entry))) = self.entry_of(first).await? else {
            return Ok(None);
        };
        let Some(message) = StoredMessage::read(&entry, location.at) else {
            return Ok(None);
        };
        let topic = match self.origin(place) {
            Some(copied) if copied.is_dead => crate::state::dead_topic(&copied.group),
            Some(copied) => crate::state::retry_topic(&copied.group),
            None => message.topic,
        };
        let found = if is_waiting {
            Some((message.queue, 0))
        } else {
            let topic = self.state().lock().topic(&topic).cloned();
            // Queue 0 holds retry and dead-letter copies, and messages whose own queue no longer
            // existed when they arrived.
            [message.queue, 0].into_iter().find_map(|number| {
                let queue = topic.as_ref()?.queue(number)?;
                Some((number, queue.find(place, index)?))
            })
        };
        match found {
            Some((queue, offset)) => self.message(&topic, queue, offset, place).await,
            None => Ok(None),
        }
    }
}
