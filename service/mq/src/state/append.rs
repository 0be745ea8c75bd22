//! Appends consecutive messages to their queues in one step.
//!
//! The state and the results are exactly those of storing the messages one by one, because nodes of
//! earlier releases apply the same entries that way.

use std::sync::Arc;

use diwan_storage_service_host::Output;

use super::broker::Broker;
use super::command::{Append, AppendedMessage, CommandResult, Event, Rejection, StoredLocation};
use super::position::{Name, Position};
use super::queue::IndexRecord;

impl Broker {
    /// Stores messages of the entry that is being applied, and returns the result of each.
    pub(super) fn append_messages(
        &mut self,
        append: &Append,
        now_ms: u64,
        output: &mut Output<Self>,
    ) -> Vec<CommandResult> {
        let mut results = Vec::with_capacity(append.messages.len());
        let mut keys = &append.keys[..];

        let has_same_queue =
            |left: &AppendedMessage, right: &AppendedMessage| left.queue == right.queue;
        for messages in append.messages.chunk_by(has_same_queue) {
            let outcome = self.extend_queue(&append.topic, messages, now_ms);
            if let Ok((queue, _)) = outcome {
                output.event_once(Event::Arrived(append.topic.clone(), queue));
            }

            for (message, number) in messages.iter().zip(0..) {
                let own_keys;
                (own_keys, keys) = keys.split_at(message.key_count);

                results.push(match &outcome {
                    Ok((queue, first_offset)) => {
                        let position = Position::entry(self.head.index, message.entry_offset);
                        self.index_keys(own_keys, position, message.id);
                        CommandResult::Stored(StoredLocation {
                            queue: *queue,
                            offset: first_offset + number,
                            place: position,
                            is_repeated: false,
                        })
                    }
                    Err(rejection) => CommandResult::Refused(rejection.clone()),
                });
            }
        }
        results
    }

    /// Appends messages that name the same queue. Returns the queue that they have entered, and the
    /// offset of the first one.
    fn extend_queue(
        &mut self,
        name: &Name,
        messages: &[AppendedMessage],
        now_ms: u64,
    ) -> Result<(u32, u64), Rejection> {
        let queue = self.writable_queue(name, messages[0].queue)?;
        let index = self.head.index;
        let has_sizes = self.records_message_sizes();
        let records = messages.iter().map(|message| IndexRecord {
            place: Position::entry(index, message.entry_offset),
            tag: message.tag,
            id: message.id,
            bytes: if has_sizes { message.bytes } else { 0 },
        });

        let topic = self.topics.get_mut(name);
        let topic = Arc::make_mut(topic.ok_or_else(|| Rejection::NoTopic(name.clone()))?);
        let (queue, queue_index) = topic.queue_for_append(queue, now_ms);
        let first_offset = queue_index.next_offset();
        queue_index.extend(records, index);

        self.head.totals.messages += messages.len() as u64;
        Ok((queue, first_offset))
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "a test")]

    use diwan_storage_log::LogTime;
    use diwan_storage_service_host::{Context, Service as _};
    use proptest::prelude::*;

    use super::super::entry::decode_puts;
    use super::super::{
        Command, DeduplicationKey, DeliveryTime, EncodedMessages, NewMessage, READABLE,
        TopicConfig, VERSION, write_snapshot,
    };
    use super::*;

    /// Most messages are plain. Some name a missing queue, a missing topic or a read-only topic.
    fn any_message() -> impl Strategy<Value = NewMessage<'static>> {
        let topic = prop_oneof![20 => Just("orders"), 1 => Just("missing"), 1 => Just("closed")];
        let queue = prop_oneof![8 => Just(1), 1 => 0..4_u32];

        (topic, queue, 0..30_usize, any::<u32>()).prop_map(|(topic, queue, kind, id)| NewMessage {
            topic,
            queue,
            tag: id % 3,
            id,
            keys: &[7, 8][..kind % 3],
            due: match kind {
                0 => DeliveryTime::After(0),
                1 => DeliveryTime::At(u64::MAX),
                _ => DeliveryTime::Now,
            },
            is_half: kind == 2,
            check_after_s: 0,
            unique: (kind == 3).then(DeduplicationKey::default),
            flag: 0,
            sys_flag: 0,
            born_ms: 1,
            born_host: ([127, 0, 0, 1], 9).into(),
            reconsume_times: 0,
            properties: "",
            body: &[0; 30][..kind],
        })
    }

    /// Applies entries, and returns their encoded results and the final snapshot.
    fn apply_entries(
        version: u32,
        entries: impl Iterator<Item = Vec<Command>>,
    ) -> (Vec<Vec<u8>>, Vec<u8>) {
        let closed = TopicConfig {
            perm: READABLE,
            ..TopicConfig::new("closed", 2)
        };
        let topics = vec![
            Command::Topic(TopicConfig::new("orders", 2)),
            Command::Topic(closed),
        ];

        let mut broker = Broker::default();
        let mut encoded_results = Vec::new();
        for (commands, index) in std::iter::once(topics).chain(entries).zip(1..) {
            let context = Context {
                index,
                now: LogTime(index * 40_000_000),
                wall: None,
                epoch: 1 + index / 3,
                version,
            };
            let apply = |command| broker.apply(context, command, &mut Output::default());
            let results: Vec<_> = commands.into_iter().map(apply).collect();
            encoded_results.push(Broker::encode_responses(&results).to_vec());
        }

        let mut snapshot = Vec::new();
        write_snapshot(&broker, &mut snapshot).unwrap();
        (encoded_results, snapshot)
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(24))]

        #[test]
        fn appending_equals_storing_one_by_one(
            version in 1..=VERSION,
            requests in prop::collection::vec(prop::collection::vec(any_message(), 1..400), 1..6),
        ) {
            let mut entries = Vec::new();
            for messages in requests {
                let mut encoded = EncodedMessages::default();
                messages.iter().for_each(|message| encoded.push(message));
                entries.push(Broker::encode(&[Command::Store(encoded)]));
            }

            let appended = apply_entries(version, entries.iter().map(|entry| Broker::decode(entry)));
            let stored = apply_entries(version, entries.iter().map(|entry| decode_puts(entry)));
            prop_assert!(appended == stored);
        }
    }
}
