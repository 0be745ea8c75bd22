//! Looking up messages by offset ID, key or unique ID.

use std::cmp::Reverse;
use std::io;
use std::ops::RangeInclusive;

use diwan_core_auth::Right;
use diwan_wire_rocketmq::codes::response;
use diwan_wire_rocketmq::{key, sys_flag};

use super::request::{HandlerResult, Reply, Request, invalid_parameter};
use super::rights;
use crate::api::batch::indexed_keys;
use crate::api::{DeliveredMessage, MessageLog};
use crate::segment::{KeySearch, QueuedMessage};
use crate::state::{Broker, Name, Position, checksum, key_checksum};

/// Maximum number of messages returned by one query.
const COUNT_MAX: usize = 64;
/// Size from which no further message is added to a response, so that it fits into a frame.
const RESPONSE_BYTES: usize = 8 << 20;
/// Maximum number of retries or dead letters that a query by key reads.
const UNINDEXED_MESSAGES_MAX: usize = 100_000;

pub(super) async fn view_by_offset_id(messages: &MessageLog, request: &Request) -> HandlerResult {
    let offset: i64 = request.parse_field("offset")?;
    let position =
        u64::try_from(offset).map_err(|_| invalid_parameter("the offset must not be negative"))?;
    let position = Position(position);

    let queued = messages.read_committed(position).await?;
    let is_queued = queued.is_some();
    let found = if is_queued {
        queued
    } else {
        pending_message(messages, position).await?
    };

    let Some(mut message) = found else {
        let reason = format!("can not find message by the offset, {offset}");
        return Err(Reply::new(response::SYSTEM_ERROR, reason));
    };
    rights::check_topic_permission(messages, request, Right::Consume, &message.topic)?;

    if !is_queued {
        move_to_system_topic(messages, &mut message);
    }

    let mut body = Vec::new();
    messages.write_remoting(&message, &mut body);
    Ok(Reply::ok().with_body(body))
}

/// Returns the delayed or half message at `position`, which is in no queue yet.
async fn pending_message(
    messages: &MessageLog,
    position: Position,
) -> io::Result<Option<DeliveredMessage>> {
    let is_pending = messages.scan_state(move |state| {
        state.half_message(position).is_some()
            || state
                .delayed_messages()
                .any(|(_, timed_position, _)| timed_position == position)
    });
    if is_pending.await? {
        messages.read_at_position(position, true).await
    } else {
        Ok(None)
    }
}

/// Shows a pending message in the system topic in which RocketMQ would keep it.
///
/// Source: apache/rocketmq:broker/src/main/java/org/apache/rocketmq/broker/util/HookUtils.java
fn move_to_system_topic(messages: &MessageLog, message: &mut DeliveredMessage) {
    let system_topic = if messages
        .state()
        .lock()
        .half_message(message.position)
        .is_some()
    {
        message.sys_flag &= !sys_flag::TRANSACTION;
        "RMQ_SYS_TRANS_HALF_TOPIC"
    } else if message.properties.get(key::TIMER_DELIVER_MS).is_some() {
        "rmq_sys_wheel_timer"
    } else {
        "SCHEDULE_TOPIC_XXXX"
    };

    message.properties.set(key::REAL_TOPIC, &*message.topic);
    message
        .properties
        .set(key::REAL_QUEUE, message.queue.to_string());
    message.topic = system_topic.into();
    message.due_ms = None;
}

/// Finds messages by one of their keys or by their unique ID.
pub(super) async fn query_by_key(messages: &MessageLog, request: &Request) -> HandlerResult {
    if !messages.is_primary_responder() {
        // Clients query every node and would get duplicates, so only one node returns results.
        return Err(Reply::new(
            response::QUERY_NOT_FOUND,
            "another node handles message queries",
        ));
    }

    let mut query = KeyQuery::from_request(request)?;
    messages.catch_up().await;
    let mut matches = query.find_matches(messages).await?;
    if matches.is_empty() && query.is_unique_id {
        // Clients derive the period from the ID or from their own clock, so it may be wrong.
        query.period_ms = 0..=u64::MAX;
        matches = query.find_matches(messages).await?;
    }

    if matches.is_empty() {
        return Err(Reply::new(
            response::QUERY_NOT_FOUND,
            "can not find message, maybe time range not correct",
        ));
    }

    // RocketMQ selects the newest messages, and returns them with the oldest first.
    matches.reverse();
    Ok(Reply::ok()
        .with_field("indexLastUpdateTimestamp", messages.now_ms())
        .with_field("indexLastUpdatePhyoffset", 0)
        .with_body(matches.concat()))
}

struct KeyQuery<'a> {
    topic: Name,
    key: &'a str,
    is_unique_id: bool,
    period_ms: RangeInclusive<u64>,
    count: usize,
}

impl<'a> KeyQuery<'a> {
    fn from_request(request: &'a Request) -> Result<Self, Reply> {
        let time_ms = |field, default: i64| {
            let ms = request.parse_field_or(field, default);
            ms.map(|ms| u64::try_from(ms).unwrap_or(0))
        };
        let is_unique_id = request.optional_field("_UNIQUE_KEY_QUERY") == Some("true")
            || request.optional_field("indexType") == Some("U");

        Ok(Self {
            topic: request.name_field("topic")?,
            key: request.text_field("key")?,
            is_unique_id,
            period_ms: time_ms("beginTimestamp", 0)?..=time_ms("endTimestamp", i64::MAX)?,
            count: request
                .parse_field_or("maxNum", COUNT_MAX)?
                .clamp(1, COUNT_MAX),
        })
    }

    /// Returns the newest matching messages in the encoding of the response, the newest first.
    async fn find_matches(&self, messages: &MessageLog) -> io::Result<Vec<Vec<u8>>> {
        let mut matches = Vec::<Vec<u8>>::new();
        let mut before = None;
        loop {
            let candidates = self.next_candidates(messages, before).await?;
            let Some(last) = candidates.last() else {
                return Ok(matches);
            };
            before = Some(last.position);

            for QueuedMessage {
                topic,
                queue,
                offset,
                position,
            } in candidates
            {
                let message = messages
                    .read_for_delivery(&topic, queue, offset, position)
                    .await?;
                let Some(message) = message.filter(|message| self.matches(message)) else {
                    tokio::task::coop::consume_budget().await;
                    continue;
                };

                let mut encoded = Vec::new();
                messages.write_remoting(&message, &mut encoded);
                matches.push(encoded);

                let bytes: usize = matches.iter().map(Vec::len).sum();
                if matches.len() == self.count || bytes >= RESPONSE_BYTES {
                    return Ok(matches);
                }
            }
        }
    }

    async fn next_candidates(
        &self,
        messages: &MessageLog,
        before: Option<Position>,
    ) -> io::Result<Vec<QueuedMessage>> {
        let topic = self.topic.clone();
        if !self.is_unique_id && is_indexed_elsewhere(&topic) {
            return messages
                .scan_state(move |state| unindexed_messages(state, &topic, before))
                .await?;
        }

        let period_ms = self.period_ms.clone();
        let key_hash = if self.is_unique_id {
            checksum(self.key)
        } else {
            key_checksum(&topic, self.key)
        };

        let page = messages.scan_keys(move |reader| {
            let search = KeySearch {
                topic: Some(&topic),
                checksums: &[key_hash].into(),
                period_ms,
            };
            reader.search_page(&search, before)
        });
        page.await
    }

    fn matches(&self, message: &DeliveredMessage) -> bool {
        let has_key = if self.is_unique_id {
            message.properties.get(key::UNIQUE_ID) == Some(self.key)
        } else {
            indexed_keys(&message.properties).any(|key| key == self.key)
        };
        let time_ms = message.due_ms.unwrap_or(0).max(message.stored_ms);
        has_key && self.period_ms.contains(&time_ms)
    }
}

/// Returns whether a topic's messages are indexed under the topics to which they were first sent.
fn is_indexed_elsewhere(topic: &str) -> bool {
    topic.starts_with("%DLQ%") || topic.starts_with("%RETRY%")
}

/// Returns the messages of a retry or dead-letter topic that precede `before`, the newest first.
/// The records of these topics are always in memory.
fn unindexed_messages(
    state: &Broker,
    name: &Name,
    before: Option<Position>,
) -> io::Result<Vec<QueuedMessage>> {
    let queues = state
        .topic(name)
        .into_iter()
        .flat_map(|topic| topic.queues());
    let records = queues.flat_map(|(queue, index)| {
        index
            .unsealed_from(0)
            .map(move |(offset, record)| QueuedMessage {
                topic: name.clone(),
                queue,
                offset,
                position: record.place,
            })
    });

    let earlier = records.filter(|queued| before.is_none_or(|before| queued.position < before));
    let mut found: Vec<_> = earlier.take(UNINDEXED_MESSAGES_MAX + 1).collect();
    if found.len() > UNINDEXED_MESSAGES_MAX {
        return Err(io::Error::other(format!(
            "{name} has more than {UNINDEXED_MESSAGES_MAX} messages; query it by unique ID instead"
        )));
    }

    found.sort_unstable_by_key(|queued| Reverse(queued.position));
    Ok(found)
}
