//! Encodes the messages of a request in the format of log entries, which `entry` describes.

use std::net::{IpAddr, SocketAddr};

use super::command::{DeduplicationKey, DeliveryTime};
use super::entry::{
    FLAG_HALF, FLAG_RELATIVE_DELAY, FLAG_UNIQUE, KIND_MESSAGE, MESSAGE_FORMAT_VERSION,
    PART_HEADER_BYTES, entry_parts, read_part, size_in_log, u32_at, write_part,
};

/// Byte offset of the queue in a message.
const QUEUE_OFFSET: usize = 4;

/// A message to store. [`Put`](super::Put) and [`StoredMessage`](super::StoredMessage) describe
/// its fields.
#[derive(Clone, Copy, Debug)]
pub struct NewMessage<'a> {
    pub topic: &'a str,
    pub queue: u32,
    pub tag: u32,
    pub id: u32,
    pub keys: &'a [u32],
    pub due: DeliveryTime,
    pub is_half: bool,
    pub check_after_s: u32,
    pub unique: Option<DeduplicationKey>,
    pub flag: i32,
    pub sys_flag: i32,
    pub born_ms: u64,
    pub born_host: SocketAddr,
    pub reconsume_times: u32,
    pub properties: &'a str,
    pub body: &'a [u8],
}

impl NewMessage<'_> {
    fn write(&self, out: &mut Vec<u8>) {
        let (mut flags, due_ms) = match self.due {
            DeliveryTime::Now => (0, 0),
            DeliveryTime::At(ms) => (0, ms),
            DeliveryTime::After(ms) => (FLAG_RELATIVE_DELAY, ms),
        };
        flags |= if self.is_half { FLAG_HALF } else { 0 };
        flags |= if self.unique.is_some() {
            FLAG_UNIQUE
        } else {
            0
        };

        let unique = self.unique.unwrap_or_default();
        let born_ip = match self.born_host.ip() {
            IpAddr::V4(ip) => ip.to_ipv6_mapped(),
            IpAddr::V6(ip) => ip,
        };

        out.extend_from_slice(&[MESSAGE_FORMAT_VERSION, flags]);
        out.extend_from_slice(&(self.topic.len() as u16).to_le_bytes());
        out.extend_from_slice(&self.queue.to_le_bytes());
        out.extend_from_slice(&self.tag.to_le_bytes());
        out.extend_from_slice(&self.id.to_le_bytes());
        out.extend_from_slice(&due_ms.to_le_bytes());
        out.extend_from_slice(&self.born_ms.to_le_bytes());
        out.extend_from_slice(&self.flag.to_le_bytes());
        out.extend_from_slice(&self.sys_flag.to_le_bytes());
        out.extend_from_slice(&self.reconsume_times.to_le_bytes());
        out.extend_from_slice(&(self.keys.len() as u16).to_le_bytes());
        out.extend_from_slice(&(self.properties.len() as u16).to_le_bytes());
        out.extend_from_slice(&born_ip.octets());
        out.extend_from_slice(&u32::from(self.born_host.port()).to_le_bytes());
        out.extend_from_slice(&(self.body.len() as u32).to_le_bytes());
        out.extend_from_slice(&unique.id);
        out.extend_from_slice(&unique.body_crc.to_le_bytes());
        out.extend_from_slice(&self.check_after_s.to_le_bytes());

        for key in self.keys {
            out.extend_from_slice(&key.to_le_bytes());
        }
        out.extend_from_slice(self.topic.as_bytes());
        out.extend_from_slice(self.properties.as_bytes());
        out.extend_from_slice(self.body);
    }
}

/// New messages in the encoding of log entries.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct EncodedMessages {
    parts: Vec<u8>,
    count: usize,
}

impl EncodedMessages {
    /// Returns an empty list with memory for `bytes` of encoded messages.
    pub fn with_capacity(bytes: usize) -> Self {
        Self {
            parts: Vec::with_capacity(bytes),
            count: 0,
        }
    }

    /// Appends a message.
    pub fn push(&mut self, message: &NewMessage<'_>) {
        write_part(KIND_MESSAGE, &mut self.parts, |out| message.write(out));
        self.count += 1;
    }

    /// Returns the number of messages.
    pub fn count(&self) -> usize {
        self.count
    }

    /// Returns the messages as they are written to the log.
    pub fn as_bytes(&self) -> &[u8] {
        &self.parts
    }

    /// Returns the queue of each message.
    pub fn queues(&self) -> impl Iterator<Item = u32> {
        entry_parts(&self.parts).map(|(_, _, message)| u32_at(message, QUEUE_OFFSET))
    }

    /// Replaces the queue of each message.
    pub fn map_queues(&mut self, change: impl Fn(u32) -> u32) {
        let mut part_offset = 0;
        while let Some((_, message)) = read_part(&self.parts, part_offset) {
            let queue = change(u32_at(message, QUEUE_OFFSET));
            let field = part_offset + PART_HEADER_BYTES + QUEUE_OFFSET;
            part_offset += size_in_log(message) as usize;
            self.parts[field..field + 4].copy_from_slice(&queue.to_le_bytes());
        }
    }
}
