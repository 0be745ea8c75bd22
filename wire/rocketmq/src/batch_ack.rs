//! The body of `BATCH_ACK_MESSAGE`, which acknowledges several popped messages.
//!
//! Source:
//! apache/rocketmq:remoting/src/main/java/org/apache/rocketmq/remoting/protocol/body/{BatchAckMessageRequestBody,BatchAck}.java

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde::Deserialize;

use crate::{NameError, check_group, check_topic, json};

/// Maximum number of messages that one request acknowledges.
pub const OFFSETS_MAX: usize = 4_096;

/// Error for an invalid body.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BatchAckError {
    /// The body is not JSON.
    #[error("invalid JSON: {0}")]
    Syntax(#[from] json::JsonError),
    /// A field is missing or has the wrong type.
    #[error("invalid content: {0}")]
    Content(String),
    /// A topic or a group has an invalid name.
    #[error(transparent)]
    Name(#[from] NameError),
    /// A bit set is not Base64, or selects an offset beyond 64 bits.
    #[error("invalid bit set")]
    BitSet,
    /// The request selects more than [`OFFSETS_MAX`] messages.
    #[error("a request may acknowledge at most {OFFSETS_MAX} messages")]
    TooManyOffsets,
}

/// The acknowledged messages that one pop has returned from one queue.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Ack {
    /// Name of the consumer group.
    pub group: String,
    /// Topic from which the consumer has popped.
    pub topic: String,
    /// Whether the messages are in the group's retry topic instead of `topic`.
    pub is_retry: bool,
    /// Number of the queue.
    pub queue: u32,
    /// End of the invisible time, in milliseconds since the Unix epoch.
    pub invisible_until_ms: u64,
    /// Queue offsets of the messages, in ascending order.
    pub offsets: Vec<u64>,
}

#[derive(Deserialize)]
struct BatchAckBody {
    #[serde(default)]
    acks: Vec<AckEntry>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct AckEntry {
    #[serde(alias = "c")]
    consumer_group: String,
    #[serde(alias = "t")]
    topic: String,
    #[serde(alias = "r")]
    retry: String,
    #[serde(alias = "q")]
    queue_id: u32,
    #[serde(alias = "so")]
    start_offset: u64,
    #[serde(alias = "pt")]
    pop_time: u64,
    #[serde(alias = "it")]
    invisible_time: u64,
    #[serde(alias = "b")]
    bit_set: String,
}

impl AckEntry {
    /// Decodes the bit set. Bit `n`, counted from the lowest bit of the first byte, selects the
    /// offset `start_offset + n`.
    fn decode_offsets(&self, count_max: usize) -> Result<Vec<u64>, BatchAckError> {
        let bytes = STANDARD
            .decode(&self.bit_set)
            .map_err(|_| BatchAckError::BitSet)?;

        let mut offsets = Vec::new();
        for (index, byte) in (0_u64..).zip(bytes).filter(|(_, byte)| *byte != 0) {
            for bit in (0..8).filter(|bit| byte & (1 << bit) != 0) {
                if offsets.len() == count_max {
                    return Err(BatchAckError::TooManyOffsets);
                }
                let offset = self.start_offset.checked_add(8 * index + bit);
                offsets.push(offset.ok_or(BatchAckError::BitSet)?);
            }
        }
        Ok(offsets)
    }
}

/// Parses the body of a request.
///
/// # Errors
/// The body is malformed, or acknowledges too many messages.
pub fn parse_acks(body: &[u8]) -> Result<Vec<Ack>, BatchAckError> {
    let body: BatchAckBody = serde_json::from_value(json::parse(body)?)
        .map_err(|error| BatchAckError::Content(error.to_string().chars().take(200).collect()))?;

    let mut acks = Vec::new();
    let mut remaining = OFFSETS_MAX;
    for entry in body.acks {
        check_group(&entry.consumer_group)?;
        check_topic(&entry.topic)?;
        let offsets = entry.decode_offsets(remaining)?;
        remaining -= offsets.len();

        acks.push(Ack {
            group: entry.consumer_group,
            topic: entry.topic,
            is_retry: entry.retry != "0",
            queue: entry.queue_id,
            invisible_until_ms: entry.pop_time.saturating_add(entry.invisible_time),
            offsets,
        });
    }
    Ok(acks)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use proptest::prelude::*;
    use serde_json::json;

    use super::*;

    fn encode_body(start_offset: u64, bit_sets: &[&[u8]]) -> Vec<u8> {
        let entries = bit_sets.iter().map(|bits| {
            json!({
                "c": "billing", "t": "orders", "r": "0", "q": 3, "rq": 0,
                "so": start_offset, "pt": 1_000, "it": 500, "b": STANDARD.encode(bits),
            })
        });
        let body = json!({ "acks": entries.collect::<Vec<_>>() });
        body.to_string().into_bytes()
    }

    proptest! {
        #[test]
        fn each_bit_selects_one_offset(start: u32, bits: BTreeSet<u8>) {
            let mut bytes = [0; 32];
            for bit in &bits {
                bytes[usize::from(bit / 8)] |= 1 << (bit % 8);
            }

            let expected = Ack {
                group: "billing".into(),
                topic: "orders".into(),
                is_retry: false,
                queue: 3,
                invisible_until_ms: 1_500,
                offsets: bits.iter().map(|bit| u64::from(start) + u64::from(*bit)).collect(),
            };
            prop_assert_eq!(parse_acks(&encode_body(start.into(), &[&bytes]))?, [expected]);
        }

        #[test]
        fn a_truncated_body_is_rejected(cut: prop::sample::Index) {
            let body = encode_body(7, &[&[5]]);
            prop_assert!(parse_acks(&body[..cut.index(body.len()).max(1)]).is_err());
        }
    }

    #[test]
    fn the_limit_applies_to_all_entries_together() {
        let full = [0xFF; OFFSETS_MAX / 8];

        assert_eq!(
            parse_acks(&encode_body(0, &[&full])).unwrap()[0]
                .offsets
                .len(),
            OFFSETS_MAX
        );
        assert_eq!(
            parse_acks(&encode_body(0, &[&full, &[1]])),
            Err(BatchAckError::TooManyOffsets)
        );
    }

    #[test]
    fn an_offset_beyond_64_bits_is_rejected() {
        assert_eq!(
            parse_acks(&encode_body(u64::MAX, &[&[2]])),
            Err(BatchAckError::BitSet)
        );
    }
}
