//! A producer's message before it is stored, and its deduplication key.

use std::net::SocketAddr;

use bytes::Bytes;
use diwan_rocketmq::Properties;

use crate::state::{DeliveryTime, Name, Unique};

/// Maximum size of a message body, in bytes. RocketMQ has the same limit.
pub(super) const BODY_BYTES_MAX: usize = 4 << 20;
/// Maximum size of a message's encoded properties, in bytes. Clients read the length as a signed
/// 16-bit integer.
pub(super) const PROPERTIES_BYTES_MAX: usize = 32_767;

/// Region that is reported to clients. They copy it into their message traces.
pub(super) const REGION: &str = "DefaultRegion";

/// A message received from a producer and not yet stored.
#[derive(Clone, Debug)]
pub(super) struct Outgoing {
    pub(super) topic: Name,
    /// Target queue, or `None` to let the broker choose.
    pub(super) queue: Option<u32>,
    pub(super) flag: i32,
    pub(super) sys_flag: i32,
    pub(super) born_ms: u64,
    pub(super) born_host: SocketAddr,
    pub(super) reconsume_times: u32,
    pub(super) properties: Properties,
    pub(super) body: Bytes,
    pub(super) due: DeliveryTime,
    pub(super) is_half: bool,
    /// Unique ID assigned by the producer. Set only if this send may be a retry of a stored
    /// message.
    pub(super) repeatable: Option<[u8; 16]>,
    /// The checksum of the producer group (remoting) or of the client ID (gRPC).
    pub(super) producer: u32,
}

impl Outgoing {
    /// Returns the key that identifies a retried send. Messages to retry and dead-letter topics
    /// have none, because they are legitimately sent several times with the same ID.
    pub(super) fn unique(&self) -> Option<Unique> {
        let is_groups = self.topic.starts_with('%');
        Some(Unique {
            id: self.repeatable.filter(|_| !is_groups)?,
            body_crc: self.fingerprint(),
        })
    }

    /// Returns a checksum of everything that stays the same when a producer retries a send. A
    /// consumer that republishes a message keeps its ID and body, so those two are not sufficient.
    fn fingerprint(&self) -> u32 {
        // Some clients serialize the properties in a different order on each attempt.
        let properties = self.properties.iter().map(|(name, value)| {
            let mut hasher = crc32fast::Hasher::new();
            for part in [name, "\u{1}", value] {
                hasher.update(part.as_bytes());
            }
            hasher.finalize()
        });
        let properties = properties.fold(0, u32::wrapping_add);
        let mut hasher = crc32fast::Hasher::new();
        hasher.update(&self.body);
        for number in [
            properties,
            self.producer,
            self.flag.cast_unsigned(),
            self.reconsume_times,
        ] {
            hasher.update(&number.to_le_bytes());
        }
        hasher.finalize()
    }
}

/// Converts a message's unique ID to 16 bytes. Remoting clients use 32 hexadecimal digits, and gRPC
/// clients use 34. Any other ID is hashed with MD5.
pub(super) fn unique_id(id: &str) -> [u8; 16] {
    let digits = match id.len() {
        34 => id.strip_prefix("01").unwrap_or_default(),
        _ => id,
    };
    hex::FromHex::from_hex(digits).unwrap_or_else(|_| md5::compute(id).0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_id_is_its_digits_or_its_sum() {
        let old = "00112233445566778899AABBCCDDEEFF";
        let bytes: Vec<u8> = (0..16).map(|digit| digit * 17).collect();
        assert_eq!(unique_id(old)[..], bytes);
        assert_eq!(unique_id(&format!("01{old}"))[..], bytes);
        for other in ["", "7", "+0112233445566778899AABBCCDDEEFF", "é"] {
            assert_eq!(unique_id(other), md5::compute(other).0);
        }
    }
}
