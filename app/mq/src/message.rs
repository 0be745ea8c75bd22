//! Outgoing and received messages.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicU16, Ordering::Relaxed};
use std::time::Duration;

use bytes::Bytes;
use diwan_core_random::random;
use diwan_wire_calendar::DateTime;
use diwan_wire_rocketmq::{Compression, Properties, key};

use crate::MqError;

/// Maximum size of a decompressed message body.
const BODY_BYTES_MAX: usize = 64 << 20;

/// A message to be sent.
#[derive(Clone, Debug)]
pub struct Message {
    pub(crate) topic: String,
    pub(crate) body: Bytes,
    pub(crate) properties: Properties,
}

impl Message {
    /// Creates a message for `topic`.
    pub fn new(topic: impl Into<String>, body: impl Into<Bytes>) -> Self {
        Self {
            topic: topic.into(),
            body: body.into(),
            properties: Properties::default(),
        }
    }

    /// Sets the tag, which consumers can filter by.
    pub fn tag(mut self, tag: &str) -> Self {
        self.properties.set(key::TAGS, tag);
        self
    }

    /// Sets the keys by which operators can look up the message. Separate multiple keys with
    /// spaces.
    pub fn key(mut self, keys: &str) -> Self {
        self.properties.set(key::KEYS, keys);
        self
    }

    /// Sets a user property.
    pub fn property(mut self, name: &str, value: &str) -> Self {
        self.properties.set(name, value);
        self
    }

    /// Delays delivery by `delay`.
    pub fn after(mut self, delay: Duration) -> Self {
        let ms = delay.as_millis().to_string();
        self.properties.set(key::TIMER_DELAY_MS, ms);
        self
    }

    /// Sets the message group. Messages of one group are delivered in the order in which they were
    /// sent.
    pub fn group(mut self, name: &str) -> Self {
        self.properties.set(key::SHARDING_KEY, name);
        self
    }
}

/// A message received from a broker.
#[derive(Clone, Debug)]
pub struct ReceivedMessage {
    /// The topic that the message was originally sent to.
    pub topic: String,
    /// Message ID assigned by the producer. It stays the same on redelivery.
    pub id: String,
    /// Message body.
    pub body: Bytes,
    /// Number of previous deliveries to this consumer group.
    pub times: u32,
    /// Time at which the broker stored the message, in milliseconds since the Unix epoch.
    pub stored_ms: u64,
    pub(crate) properties: Properties,
    pub(crate) physical_offset: i64,
    pub(crate) offset: i64,
}

impl ReceivedMessage {
    /// Returns the message's tag.
    pub fn tag(&self) -> Option<&str> {
        self.properties.get(key::TAGS)
    }

    /// Returns the message's lookup keys.
    pub fn keys(&self) -> impl Iterator<Item = &str> {
        let keys = self.properties.get(key::KEYS).unwrap_or_default();
        keys.split(' ').filter(|key| !key.is_empty())
    }

    /// Returns the value of a property.
    pub fn property(&self, name: &str) -> Option<&str> {
        self.properties.get(name)
    }

    /// Decodes all messages in a response body.
    pub(crate) fn read_all(body: &Bytes) -> Result<Vec<Self>, MqError> {
        let invalid = |error: &dyn ToString| MqError::Answer(error.to_string());
        let mut messages = Vec::new();
        let mut position = 0;

        while position < body.len() {
            let (message, bytes) = diwan_wire_rocketmq::Message::read(&body[position..])
                .map_err(|error| invalid(&error))?;
            let properties = Properties::read(message.properties);

            let payload = match Compression::from_flags(message.sys_flag) {
                None => body.slice_ref(message.body),
                Some(compression) => {
                    let unpacked = compression.decompress(message.body, BODY_BYTES_MAX);
                    // If decompression fails, pass the body to the application unchanged.
                    unpacked.map_or_else(|_| body.slice_ref(message.body), Bytes::from)
                }
            };

            let id = properties.get(key::UNIQUE_ID).unwrap_or_default();
            messages.push(Self {
                topic: properties
                    .get(key::RETRY_TOPIC)
                    .unwrap_or(message.topic)
                    .to_owned(),
                id: id.to_owned(),
                body: payload,
                times: message.reconsume_times.max(0) as u32,
                stored_ms: message.stored_ms.max(0) as u64,
                physical_offset: message.physical_offset,
                offset: message.queue_offset,
                properties,
            });
            position += bytes;
        }

        Ok(messages)
    }
}

/// Generates a unique message ID in RocketMQ's format: a process identifier, the time within the
/// month, and a counter. Source:
/// apache/rocketmq:common/src/main/java/org/apache/rocketmq/common/message/MessageClientIDSetter.java
pub(crate) fn new_id() -> String {
    static PROCESS: OnceLock<[u64; 2]> = OnceLock::new();
    static NEXT: AtomicU16 = AtomicU16::new(0);
    let process = PROCESS.get_or_init(|| [random(), random()]);
    let ms = diwan_core_clock::unix_ms();
    let first = process[0];
    let second = process[1] as u16;
    let next = NEXT.fetch_add(1, Relaxed);
    format!(
        "{first:016X}{second:04X}{:08X}{next:04X}",
        ms_since_month_start(ms)
    )
}

/// Returns the milliseconds since the start of the month, in UTC.
fn ms_since_month_start(unix_ms: u64) -> u32 {
    let time = DateTime::from_unix_ms(unix_ms.cast_signed());
    (i64::from(time.date.day - 1) * 86_400_000 + time.ms_of_day) as u32
}

#[cfg(test)]
mod tests {
    use std::collections::HashSet;

    use super::*;

    #[test]
    fn ids_are_unique_and_encode_the_time_within_the_month() {
        let ids: HashSet<String> = (0..1_000).map(|_| new_id()).collect();
        assert_eq!(ids.len(), 1_000);
        assert!(ids.iter().all(|id| id.len() == 32));

        const DAY: u64 = 86_400_000;
        for (ms, expected) in [
            (0, 0),
            (DAY * 31 + 5, 5),
            // 2024-02-29, 2026-12-20, 2000-03-01.
            (1_709_164_800_000, 28 * DAY),
            (1_797_724_800_000, 19 * DAY),
            (951_868_800_000, 0),
        ] {
            assert_eq!(u64::from(ms_since_month_start(ms)), expected, "{ms}");
        }
    }
}
