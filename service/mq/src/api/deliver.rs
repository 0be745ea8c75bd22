//! Messages as consumers get them: what stands in the log, and what has become of it.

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

/// Entries that were read lately stay in memory, up to so many bytes.
const CACHE_BYTES: usize = 16 << 20;
/// An entry that the others have may be on its way to this node's disk.
const WRITE_ATTEMPTS: u32 = 200;
const WRITE_PAUSE: Duration = Duration::from_millis(5);

type Entry = (u64, Bytes);

/// Entries that were read lately.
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

/// A message as a consumer gets it.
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
    /// Appends it as clients of the first generation read it.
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
    /// An entry of the log.
    pub(super) async fn entry(&self, index: u64) -> io::Result<Option<Entry>> {
        let inner = &self.0;
        if let Some(entry) = inner.cache.lock().by_index.get(&index) {
            return Ok(Some(entry.clone()));
        }
        for _ in 0..WRITE_ATTEMPTS {
            let entries = inner.log.entries.clone();
            // It may wait for the disk.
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

    /// Reads a message and its store time in milliseconds since 1970.
    async fn stored(&self, place: Position) -> io::Result<Option<(u64, StoredMessage)>> {
        let Some((Location { index, at }, (entry_ms, entry))) = self.entry_of(place).await? else {
            return Ok(None);
        };
        let message = StoredMessage::read(&entry, at).ok_or_else(|| {
            io::Error::other(format!("entry {index} has no message at byte {at}"))
        })?;
        Ok(Some((message.stored_ms.unwrap_or(entry_ms), message)))
    }

    /// Returns the store time of a message in milliseconds since 1970.
    pub(super) async fn stored_ms(&self, place: Position) -> io::Result<Option<u64>> {
        Ok(self.stored(place).await?.map(|(ms, _)| ms))
    }

    /// What a place is a copy of, if it is one.
    pub(super) fn origin(&self, place: Position) -> Option<Copied> {
        match place.target() {
            Target::Copy(number) => self.state().lock().copied(number).cloned(),
            Target::Entry { .. } => None,
        }
    }

    /// A message of a queue; None if it is gone.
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
            // Nobody gets one that is not committed.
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
                // Who sends it on does not mean to delay it again.
                properties.remove(name);
            }
        }
        if properties.get(key::REPLY_TO_CLIENT).is_some() {
            // Whoever answers sends to a topic of this name.
            properties.set(key::CLUSTER, &*self.settings().cluster);
        }
        let mut reconsume_times = message.reconsume_times;
        if let Some(copied) = &copied {
            let id = OffsetId {
                host: self.store_host(),
                offset: copied.of.offset(),
            };
            reconsume_times = reconsume_times.saturating_add(copied.times);
            // What a consumer has sent to its group's topic itself says where it is from.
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

    /// A message whose transaction is not decided.
    pub(super) async fn half(&self, place: Position) -> Option<Half> {
        let look = || self.state().lock().half(place).cloned();
        if look().is_none() {
            // The leader's answer may be here before its entry.
            self.read().await;
        }
        look()
    }

    /// Whether a message has gone since somebody found it.
    pub(super) fn is_gone(&self, topic: &str, queue: u32, offset: u64) -> bool {
        let state = self.state().lock();
        let queue = state.topic(topic).and_then(|topic| topic.queue(queue));
        queue.is_none_or(|queue| offset < queue.first())
    }

    /// The message at a place, whatever queue it is in; with `is_waiting`, one that no queue has yet.
    pub(super) async fn at(
        &self,
        place: Position,
        is_waiting: bool,
    ) -> io::Result<Option<Delivered>> {
        let first = self.origin(place).map_or(place, |copied| copied.of);
        let Target::Entry { index, .. } = first.target() else {
            return Ok(None);
        };
        // Whoever makes an id up waits for nothing.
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
            // Copies stand in the first queue, as does what came when its own was gone.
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
