//! The messages of one send request, which are stored together in one log entry.

use diwan_wire_rocketmq::{Properties, key};

use super::debug_log;
use super::message::ProducedMessage;
use crate::state::{DeliveryTime, EncodedMessages, Name, NewMessage, checksum, key_checksum};

/// Maximum size of a batch in the log, in bytes. A Raft entry has at most 8 MiB, and a
/// [`Position`](crate::state::Position) addresses no more. The rest is left for the entry's header.
const ENTRY_BYTES_MAX: usize = (8 << 20) - (4 << 10);
/// Upper bound for the header and the padding of a message in the log, in bytes.
const MESSAGE_OVERHEAD_BYTES: usize = 120;
/// Maximum number of indexed keys per message. A trace message has the ID and the keys of every
/// message that it describes.
const KEYS_MAX: usize = 2_048;
/// The queue of a message whose producer has not chosen one.
pub(super) const ANY_QUEUE: u32 = u32::MAX;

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
pub(super) struct MessageBatch {
    pub(super) topic: Name,
    pub(super) messages: EncodedMessages,
    /// The highest queue that a message names.
    pub(super) queue_max: Option<u32>,
    /// Whether a message has [`ANY_QUEUE`].
    pub(super) has_any_queue: bool,
    /// Whether no message is delayed or transactional.
    pub(super) is_immediate: bool,
    /// Checksum of the first message's unique ID.
    pub(super) first_id: u32,
    pub(super) body_bytes: usize,
    /// The number of queues that the producer expects if the send creates the topic.
    pub(super) queues_if_created: u32,
    /// The unique IDs of the messages, if debug logging is on.
    pub(super) logged_ids: Vec<String>,
}

impl MessageBatch {
    pub(super) fn new(messages: &[ProducedMessage]) -> Result<Self, BatchError> {
        let first = messages.first().ok_or(BatchError::Empty)?;
        if messages.iter().any(|message| message.topic != first.topic) {
            return Err(BatchError::MixedTopics);
        }

        let content_bytes = messages.iter().map(content_bytes).sum();
        let mut builder = BatchBuilder::new(first.topic.clone(), messages.len(), content_bytes);
        messages.iter().for_each(|message| builder.push(message));
        builder.finish()
    }
}

impl<Body: AsRef<[u8]>> From<&ProducedMessage<Body>> for MessageBatch {
    /// A single message always fits, because its body and its properties are limited.
    fn from(message: &ProducedMessage<Body>) -> Self {
        let mut builder = BatchBuilder::new(message.topic.clone(), 1, content_bytes(message));
        builder.push(message);
        builder.batch
    }
}

fn content_bytes(message: &ProducedMessage<impl AsRef<[u8]>>) -> usize {
    message.properties.as_str().len() + message.body.as_ref().len()
}

/// Encodes the messages of one topic without an allocation for each.
pub(super) struct BatchBuilder {
    batch: MessageBatch,
    key_checksums: Vec<u32>,
}

impl BatchBuilder {
    /// Reserves memory for `count` messages whose bodies and properties have `content_bytes`.
    pub(super) fn new(topic: Name, count: usize, content_bytes: usize) -> Self {
        let bytes = count * (MESSAGE_OVERHEAD_BYTES + topic.len()) + content_bytes;
        let batch = MessageBatch {
            topic,
            messages: EncodedMessages::with_capacity(bytes.min(ENTRY_BYTES_MAX)),
            queue_max: None,
            has_any_queue: false,
            is_immediate: true,
            first_id: 0,
            body_bytes: 0,
            queues_if_created: super::route::AUTO_QUEUES,
            logged_ids: Vec::new(),
        };

        Self {
            batch,
            key_checksums: Vec::new(),
        }
    }

    /// Adds a message, which must have the topic of the batch.
    pub(super) fn push(&mut self, message: &ProducedMessage<impl AsRef<[u8]>>) {
        let batch = &mut self.batch;
        let properties = &message.properties;
        let body = message.body.as_ref();
        let id = checksum(properties.unique_id());

        if batch.messages.count() == 0 {
            batch.first_id = id;
        }
        batch.queue_max = batch.queue_max.max(message.queue);
        batch.has_any_queue |= message.queue.is_none();
        batch.is_immediate &= !message.is_half && message.due == DeliveryTime::Now;
        batch.body_bytes += body.len();
        batch.logged_ids.extend(debug_log::logged_id(properties));

        let keys = indexed_keys(properties).map(|key| key_checksum(&batch.topic, key));
        self.key_checksums.clear();
        self.key_checksums.extend(keys);
        let immunity = properties.get(key::CHECK_IMMUNITY_SEC);

        batch.messages.push(&NewMessage {
            topic: &batch.topic,
            queue: message.queue.unwrap_or(ANY_QUEUE),
            tag: checksum(properties.get(key::TAGS).unwrap_or_default()),
            id,
            keys: &self.key_checksums,
            due: message.due,
            is_half: message.is_half,
            check_after_s: immunity
                .and_then(|seconds| seconds.parse().ok())
                .unwrap_or(0),
            // A repeated ID does not prove a retry, because applications also send one message
            // object several times. The host never resubmits a command that may have been applied.
            unique: None,
            flag: message.flag,
            sys_flag: message.sys_flag,
            born_ms: message.born_ms,
            born_host: message.born_host,
            reconsume_times: message.reconsume_times,
            properties: properties.as_str(),
            body,
        });
    }

    pub(super) fn finish(self) -> Result<MessageBatch, BatchError> {
        let count = self.batch.messages.count();
        let bytes = self.batch.messages.as_bytes().len();

        if count == 0 {
            Err(BatchError::Empty)
        } else if bytes > ENTRY_BYTES_MAX {
            Err(BatchError::TooLarge { count, bytes })
        } else {
            Ok(self.batch)
        }
    }
}

/// Returns the keys of a message that are indexed.
pub(super) fn indexed_keys(properties: &Properties) -> impl Iterator<Item = &str> {
    let keys = properties
        .get(key::KEYS)
        .into_iter()
        .flat_map(|keys| keys.split(' '));
    keys.filter(|key| !key.is_empty()).take(KEYS_MAX)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::state::{Position, PositionTarget};

    #[test]
    fn a_position_addresses_the_end_of_the_largest_batch() {
        let target = PositionTarget::Entry {
            index: 1,
            entry_offset: ENTRY_BYTES_MAX,
        };
        assert_eq!(Position::entry(1, ENTRY_BYTES_MAX).target(), target);
    }
}
