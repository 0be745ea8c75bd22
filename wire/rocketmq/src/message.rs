//! The binary formats of pulled messages and of message batches. Source:
//! apache/rocketmq:common/src/main/java/org/apache/rocketmq/common/message/{MessageDecoder,MessageVersion}.java

use std::fmt;
use std::net::{IpAddr, SocketAddr};
use std::str::FromStr;

use crate::TOPIC_BYTES_MAX;

/// Magic numbers of a message: the first for topics of up to 127 bytes, the second for longer ones.
const MAGIC: [u32; 2] = [0xDAA3_20A7, 0xDAA3_20AB];

/// Bits of [`Message::sys_flag`].
/// Source: apache/rocketmq:common/src/main/java/org/apache/rocketmq/common/sysflag/MessageSysFlag.java
pub mod sys_flag {
    pub const COMPRESSED: i32 = 1;
    /// Mask of the transaction state of a transactional message.
    pub const TRANSACTION: i32 = 12;
    pub const PREPARED: i32 = 4;
    pub const COMMIT: i32 = 8;
    pub const ROLLBACK: i32 = 12;
    pub const BORN_HOST_V6: i32 = 16;
    pub const STORE_HOST_V6: i32 = 32;
    /// Mask of the compression algorithm: 0 or 3 for zlib, 1 for LZ4, 2 for Zstandard.
    pub const COMPRESSION: i32 = 7 << 8;
}

/// A message in a queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Message<'a> {
    pub topic: &'a str,
    pub queue_id: i32,
    pub queue_offset: i64,
    /// Storage position of the message, which is part of its [`OffsetId`].
    pub physical_offset: i64,
    /// Application-defined flag.
    pub flag: i32,
    /// See [`sys_flag`].
    pub sys_flag: i32,
    pub born_ms: i64,
    pub born_host: SocketAddr,
    pub stored_ms: i64,
    pub store_host: SocketAddr,
    pub reconsume_times: i32,
    pub prepared_offset: i64,
    pub properties: &'a str,
    pub body: &'a [u8],
}

/// Error from decoding a message.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum MessageError {
    /// A batch has too many messages or properties for its size.
    #[error(transparent)]
    TooManyElements(#[from] diwan_wire_limits::TooManyElements),
    /// The input is truncated or a length is invalid.
    #[error("byte {at}: message truncated, {bytes} bytes expected")]
    Short {
        /// Byte offset of the truncated field.
        at: usize,
        /// Number of bytes that the field needs.
        bytes: usize,
    },
    /// The magic number is unknown.
    #[error("byte 4: invalid message magic number {0:#x}")]
    Magic(u32),
    /// A string is invalid at this byte offset.
    #[error("byte {0}: invalid UTF-8")]
    Text(usize),
}

/// Returns the body checksum that is stored in a message.
pub fn body_crc(body: &[u8]) -> u32 {
    crc32fast::hash(body) & 0x7fff_ffff
}

impl<'a> Message<'a> {
    /// Appends the message in the format that clients pull.
    pub fn write(&self, out: &mut Vec<u8>) {
        let start = out.len();
        let has_long_topic = self.topic.len() > TOPIC_BYTES_MAX;

        // The total length is filled in at the end.
        out.extend([0; 4]);
        out.extend(MAGIC[usize::from(has_long_topic)].to_be_bytes());
        out.extend(body_crc(self.body).to_be_bytes());
        out.extend(self.queue_id.to_be_bytes());
        out.extend(self.flag.to_be_bytes());
        out.extend(self.queue_offset.to_be_bytes());
        out.extend(self.physical_offset.to_be_bytes());

        let mut flags = self.sys_flag & !(sys_flag::BORN_HOST_V6 | sys_flag::STORE_HOST_V6);
        if self.born_host.is_ipv6() {
            flags |= sys_flag::BORN_HOST_V6;
        }
        if self.store_host.is_ipv6() {
            flags |= sys_flag::STORE_HOST_V6;
        }
        out.extend(flags.to_be_bytes());

        out.extend(self.born_ms.to_be_bytes());
        write_host(self.born_host, out);
        out.extend(self.stored_ms.to_be_bytes());
        write_host(self.store_host, out);
        out.extend(self.reconsume_times.to_be_bytes());
        out.extend(self.prepared_offset.to_be_bytes());

        out.extend((self.body.len() as u32).to_be_bytes());
        out.extend_from_slice(self.body);
        if has_long_topic {
            out.extend((self.topic.len() as u16).to_be_bytes())
        } else {
            out.push(self.topic.len() as u8)
        }
        out.extend_from_slice(self.topic.as_bytes());
        out.extend((self.properties.len() as u16).to_be_bytes());
        out.extend_from_slice(self.properties.as_bytes());

        let bytes = (out.len() - start) as u32;
        out[start..start + 4].copy_from_slice(&bytes.to_be_bytes());
    }

    /// Decodes the message at the start of `bytes`, and returns it with its length.
    ///
    /// # Errors
    ///
    /// Returns an error if the message is truncated or malformed.
    pub fn read(bytes: &'a [u8]) -> Result<(Self, usize), MessageError> {
        let mut cursor = MessageCursor { bytes, position: 0 };
        let length = cursor.read_i32()? as u32 as usize;
        cursor.bytes = bytes.get(..length).ok_or(MessageError::Short {
            at: 0,
            bytes: length,
        })?;

        let magic = cursor.read_i32()? as u32;
        let has_long_topic = match MAGIC.iter().position(|candidate| *candidate == magic) {
            Some(index) => index == 1,
            None => return Err(MessageError::Magic(magic)),
        };

        // The checksum of the body is skipped.
        cursor.read_i32()?;
        let queue_id = cursor.read_i32()?;
        let flag = cursor.read_i32()?;
        let queue_offset = cursor.read_i64()?;
        let physical_offset = cursor.read_i64()?;
        let flags = cursor.read_i32()?;
        let born_ms = cursor.read_i64()?;
        let born_host = cursor.read_host(flags & sys_flag::BORN_HOST_V6 != 0)?;
        let stored_ms = cursor.read_i64()?;
        let store_host = cursor.read_host(flags & sys_flag::STORE_HOST_V6 != 0)?;
        let reconsume_times = cursor.read_i32()?;
        let prepared_offset = cursor.read_i64()?;

        let body_bytes = cursor.read_i32()? as u32 as usize;
        let body = cursor.take(body_bytes)?;
        let topic_bytes = if has_long_topic {
            cursor.read_u16()?
        } else {
            usize::from(cursor.take(1)?[0])
        };
        let topic = cursor.read_str(topic_bytes)?;
        let properties_bytes = cursor.read_u16()?;
        let properties = cursor.read_str(properties_bytes)?;

        let message = Self {
            topic,
            queue_id,
            queue_offset,
            physical_offset,
            flag,
            sys_flag: flags,
            born_ms,
            born_host,
            stored_ms,
            store_host,
            reconsume_times,
            prepared_offset,
            properties,
            body,
        };
        Ok((message, length))
    }
}

fn write_host(host: SocketAddr, out: &mut Vec<u8>) {
    match host.ip() {
        IpAddr::V4(ip) => out.extend(ip.octets()),
        IpAddr::V6(ip) => out.extend(ip.octets()),
    }
    out.extend(u32::from(host.port()).to_be_bytes());
}

struct MessageCursor<'a> {
    bytes: &'a [u8],
    position: usize,
}

impl<'a> MessageCursor<'a> {
    fn take(&mut self, bytes: usize) -> Result<&'a [u8], MessageError> {
        let offset = self.position;
        let end = offset.checked_add(bytes);
        let slice = end
            .and_then(|end| self.bytes.get(offset..end))
            .ok_or(MessageError::Short { at: offset, bytes })?;
        self.position += bytes;
        Ok(slice)
    }

    fn read_array<const N: usize>(&mut self) -> Result<[u8; N], MessageError> {
        let mut array = [0; N];
        array.copy_from_slice(self.take(N)?);
        Ok(array)
    }

    fn read_u16(&mut self) -> Result<usize, MessageError> {
        Ok(u16::from_be_bytes(self.read_array()?).into())
    }

    fn read_i32(&mut self) -> Result<i32, MessageError> {
        Ok(i32::from_be_bytes(self.read_array()?))
    }

    fn read_i64(&mut self) -> Result<i64, MessageError> {
        Ok(i64::from_be_bytes(self.read_array()?))
    }

    fn read_host(&mut self, is_v6: bool) -> Result<SocketAddr, MessageError> {
        let ip = if is_v6 {
            IpAddr::from(self.read_array::<16>()?)
        } else {
            IpAddr::from(self.read_array::<4>()?)
        };
        Ok(SocketAddr::new(ip, self.read_i32()? as u16))
    }

    fn read_str(&mut self, bytes: usize) -> Result<&'a str, MessageError> {
        let offset = self.position;
        std::str::from_utf8(self.take(bytes)?).map_err(|_| MessageError::Text(offset))
    }
}

/// Error from decoding the body of a batch.
pub type BatchError = MessageError;

/// One message of a batch: its application-defined flag, body and properties.
pub type BatchedMessage<'a> = (i32, &'a [u8], &'a str);

/// Splits the body of a batch into its messages.
///
/// # Errors
///
/// Returns an error if the batch is malformed or has too many elements.
pub fn split_batch(bytes: &[u8]) -> Result<Vec<BatchedMessage<'_>>, BatchError> {
    // Estimated memory of a message and of a property while a broker handles the batch.
    const MESSAGE_COST: usize = 512;
    const PROPERTY_COST: usize = 128;

    let mut cursor = MessageCursor { bytes, position: 0 };
    let mut messages = Vec::new();
    let mut cost = 0;
    while cursor.position < bytes.len() {
        // Skip the length, magic number and checksum. Clients set only the length.
        cursor.take(12)?;
        let flag = cursor.read_i32()?;
        let body = cursor.read_i32()? as u32 as usize;
        let body = cursor.take(body)?;
        let properties = cursor.read_u16()?;
        let properties = cursor.read_str(properties)?;

        let property_count = memchr::memchr_iter(b'\x01', properties.as_bytes()).count();
        cost += MESSAGE_COST + PROPERTY_COST * property_count;
        diwan_wire_limits::check_estimate(bytes, cost)?;
        messages.push((flag, body, properties));
    }

    Ok(messages)
}

/// RocketMQ's offset message ID, which encodes the broker's address and the message's physical
/// offset. Clients parse it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct OffsetId {
    /// Address of the broker that stores the message.
    pub host: SocketAddr,
    /// See [`Message::physical_offset`].
    pub offset: i64,
}

impl OffsetId {
    /// Returns the comma-separated IDs of messages on one host. The ID of `None` is empty.
    pub fn join(host: SocketAddr, offsets: impl ExactSizeIterator<Item = Option<i64>>) -> String {
        let mut host_bytes = Vec::new();
        write_host(host, &mut host_bytes);
        let host_digits: Vec<u8> = host_bytes.into_iter().flat_map(hex_digits).collect();

        let mut ids = Vec::with_capacity(offsets.len() * (host_digits.len() + 17));
        for offset in offsets {
            if let Some(offset) = offset {
                ids.extend_from_slice(&host_digits);
                ids.extend_from_slice(offset.to_be_bytes().map(hex_digits).as_flattened());
            }
            ids.push(b',');
        }
        ids.pop();

        // All bytes are ASCII.
        String::from_utf8(ids).unwrap_or_default()
    }
}

fn hex_digits(byte: u8) -> [u8; 2] {
    [byte >> 4, byte & 0xF].map(|digit| b"0123456789ABCDEF"[usize::from(digit)])
}

impl fmt::Display for OffsetId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&Self::join(self.host, std::iter::once(Some(self.offset))))
    }
}

impl FromStr for OffsetId {
    type Err = MessageError;

    fn from_str(text: &str) -> Result<Self, MessageError> {
        let bytes = hex::decode(text).map_err(|error| match error {
            hex::FromHexError::InvalidHexCharacter { index, .. } => MessageError::Text(index & !1),
            _ => MessageError::Text(text.len() & !1),
        })?;

        let mut cursor = MessageCursor {
            bytes: &bytes,
            position: 0,
        };
        Ok(Self {
            host: cursor.read_host(bytes.len() == 28)?,
            offset: cursor.read_i64()?,
        })
    }
}
