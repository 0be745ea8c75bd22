//! The messages of one send request, which are stored together in one log entry.

use super::message::ProducedMessage;
use super::produce::indexed_keys;
use crate::state::Name;

/// Maximum size of a batch in the log, in bytes. A Raft entry has at most 8 MiB, and a
/// [`Position`](crate::state::Position) addresses no more. The rest is left for the entry's header.
const ENTRY_BYTES_MAX: usize = (8 << 20) - (4 << 10);
/// Upper bound for the header and the padding of a message in the log, in bytes.
const MESSAGE_OVERHEAD_BYTES: usize = 120;
/// Size of an indexed key in the log, in bytes.
const KEY_BYTES: usize = 4;

/// Reason why messages cannot be stored as one batch.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum BatchError {
    #[error("the batch contains no messages")]
    Empty,
    #[error("all messages of a batch must have the same topic")]
    MixedTopics,
    #[error(
        "the batch of {count} messages needs {bytes} bytes in the log, but the maximum is \
         {ENTRY_BYTES_MAX}; send smaller batches"
    )]
    TooLarge { count: usize, bytes: usize },
}

/// At least one message. All messages have the same topic, and they fit into one log entry.
#[derive(Debug)]
pub(super) struct MessageBatch(Vec<ProducedMessage>);

impl MessageBatch {
    pub(super) fn new(messages: Vec<ProducedMessage>) -> Result<Self, BatchError> {
        let first = messages.first().ok_or(BatchError::Empty)?;
        if messages.iter().any(|message| message.topic != first.topic) {
            return Err(BatchError::MixedTopics);
        }

        let bytes = messages.iter().map(stored_bytes_max).sum();
        if bytes > ENTRY_BYTES_MAX {
            let count = messages.len();
            return Err(BatchError::TooLarge { count, bytes });
        }
        Ok(Self(messages))
    }

    pub(super) fn topic(&self) -> &Name {
        &self.0[0].topic
    }

    pub(super) fn messages(&self) -> &[ProducedMessage] {
        &self.0
    }

    pub(super) fn into_messages(self) -> Vec<ProducedMessage> {
        self.0
    }
}

impl From<ProducedMessage> for MessageBatch {
    /// A single message always fits, because its body and its properties are limited.
    fn from(message: ProducedMessage) -> Self {
        Self(vec![message])
    }
}

/// Returns an upper bound for the size of a message in the log.
fn stored_bytes_max(message: &ProducedMessage) -> usize {
    // Each name and each value is followed by a separator.
    let properties = message.properties.iter();
    let property_bytes: usize = properties
        .map(|(name, value)| name.len() + value.len() + 2)
        .sum();
    let key_bytes = KEY_BYTES * indexed_keys(&message.properties).count();

    MESSAGE_OVERHEAD_BYTES + key_bytes + message.topic.len() + property_bytes + message.body.len()
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use diwan_storage_service_host::Service as _;
    use diwan_wire_rocketmq::{Properties, key};

    use super::*;
    use crate::api::produce::to_put;
    use crate::state::{Broker, Command, DeliveryTime, Position, PositionTarget};

    fn outgoing_message(key_count: usize, body_bytes: usize) -> ProducedMessage {
        let mut properties = Properties::default();
        properties.set(key::KEYS, "k ".repeat(key_count));

        ProducedMessage {
            topic: "orders".into(),
            queue: None,
            flag: 0,
            sys_flag: 0,
            born_ms: 0,
            born_host: ([127, 0, 0, 1], 1).into(),
            reconsume_times: 0,
            properties,
            body: vec![0; body_bytes].into(),
            due: DeliveryTime::Now,
            is_half: false,
        }
    }

    #[test]
    fn the_estimate_is_never_below_the_size_in_the_log() {
        for key_count in [0, 1, 3_000] {
            for body_bytes in 0..32 {
                let message = outgoing_message(key_count, body_bytes);
                let estimate = stored_bytes_max(&message);

                let entry = Broker::encode(&[Command::Put(Arc::new(to_put(message, 0)))]);
                assert!(
                    entry.len() <= estimate,
                    "{key_count} keys, {body_bytes} bytes"
                );
            }
        }
    }

    #[test]
    fn a_position_addresses_the_end_of_the_largest_batch() {
        let target = PositionTarget::Entry {
            index: 1,
            entry_offset: ENTRY_BYTES_MAX,
        };
        assert_eq!(Position::entry(1, ENTRY_BYTES_MAX).target(), target);
    }
}
