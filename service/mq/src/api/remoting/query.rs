//! Looking up messages by offset ID, key or unique ID.

use std::cmp::Reverse;
use std::io;
use std::ops::RangeInclusive;

use diwan_auth::Right;
use diwan_rocketmq::codes::response;
use diwan_rocketmq::{key, sys_flag};

use super::request::{Outcome, Reply, Request, invalid};
use super::rights;
use crate::api::produce::keys;
use crate::api::{Delivered, Messages};
use crate::segment::{KeySearch, Queued};
use crate::state::{Broker, Name, Position, checksum, key_checksum};

/// Maximum number of messages returned by one query.
const COUNT_MAX: usize = 64;
/// Size from which no further message is added to a response, so that it fits into a frame.
const RESPONSE_BYTES: usize = 8 << 20;
/// Maximum number of retries or dead letters that a query by key reads.
const UNINDEXED_MESSAGES_MAX: usize = 100_000;

pub(super) async fn by_place(messages: &Messages, request: &Request) -> Outcome {
    let offset: i64 = request.number("offset")?;
    let place = u64::try_from(offset).map_err(|_| invalid("the offset must not be negative"))?;
    let place = Position(place);
    let queued = messages.at(place, false).await?;
    let is_queued = queued.is_some();
    let found = if is_queued {
        queued
    } else {
        pending_message(messages, place).await?
    };
    let Some(mut message) = found else {
        let why = format!("can not find message by the offset, {offset}");
        return Err(Reply::new(response::SYSTEM_ERROR, why));
    };
    rights::check_topic(messages, request, Right::Consume, &message.topic)?;

    if !is_queued {
        move_to_system_topic(messages, &mut message);
    }
    let mut body = Vec::new();
    message.write(messages.store_host(), &mut body);
    Ok(Reply::ok().body(body))
}

/// Returns the delayed or half message at `place`, which is in no queue yet.
async fn pending_message(messages: &Messages, place: Position) -> io::Result<Option<Delivered>> {
    let is_pending = messages.scan(move |state| {
        state.half(place).is_some() || state.timed().any(|(_, other, _)| other == place)
    });
    if is_pending.await? {
        messages.at(place, true).await
    } else {
        Ok(None)
    }
}

/// Shows a pending message in the system topic in which RocketMQ would keep it.
///
/// Source: apache/rocketmq:broker/src/main/java/org/apache/rocketmq/broker/util/HookUtils.java
fn move_to_system_topic(messages: &Messages, message: &mut Delivered) {
    let system_topic = if messages.state().lock().half(message.place).is_some() {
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
pub(super) async fn by_key(messages: &Messages, request: &Request) -> Outcome {
    if !messages.is_asked_first() {
        // Clients query every node and would get duplicates, so only one node returns results.
        return Err(Reply::new(
            response::QUERY_NOT_FOUND,
            "another node handles message queries",
        ));
    }

    let mut query = KeyQuery::read(request)?;
    messages.read().await;
    let mut found = query.find(messages).await?;
    if found.is_empty() && query.is_unique_id {
        // Clients derive the period from the ID or from their own clock, so it may be wrong.
        query.period_ms = 0..=u64::MAX;
        found = query.find(messages).await?;
    }
    if found.is_empty() {
        return Err(Reply::new(
            response::QUERY_NOT_FOUND,
            "can not find message, maybe time range not correct",
        ));
    }

    // RocketMQ selects the newest messages, and returns them with the oldest first.
    found.reverse();
    Ok(Reply::ok()
        .field("indexLastUpdateTimestamp", messages.now_ms())
        .field("indexLastUpdatePhyoffset", 0)
        .body(found.concat()))
}

struct KeyQuery<'a> {
    topic: Name,
    key: &'a str,
    is_unique_id: bool,
    period_ms: RangeInclusive<u64>,
    count: usize,
}

impl<'a> KeyQuery<'a> {
    fn read(request: &'a Request) -> Result<Self, Reply> {
        let time_ms = |field, default: i64| {
            let ms = request.number_or(field, default);
            ms.map(|ms| u64::try_from(ms).unwrap_or(0))
        };
        let is_unique_id = request.optional("_UNIQUE_KEY_QUERY") == Some("true")
            || request.optional("indexType") == Some("U");

        Ok(Self {
            topic: request.name("topic")?,
            key: request.text("key")?,
            is_unique_id,
            period_ms: time_ms("beginTimestamp", 0)?..=time_ms("endTimestamp", i64::MAX)?,
            count: request.number_or("maxNum", COUNT_MAX)?.clamp(1, COUNT_MAX),
        })
    }

    /// Returns the newest matching messages in the encoding of the response, the newest first.
    async fn find(&self, messages: &Messages) -> io::Result<Vec<Vec<u8>>> {
        let mut found = Vec::<Vec<u8>>::new();
        let mut before = None;
        loop {
            let candidates = self.candidates(messages, before).await?;
            let Some(last) = candidates.last() else {
                return Ok(found);
            };
            before = Some(last.place);

            for Queued {
                topic,
                queue,
                offset,
                place,
            } in candidates
            {
                let message = messages.message(&topic, queue, offset, place).await?;
                let Some(message) = message.filter(|message| self.matches(message)) else {
                    tokio::task::coop::consume_budget().await;
                    continue;
                };

                let mut encoded = Vec::new();
                message.write(messages.store_host(), &mut encoded);
                found.push(encoded);

                let bytes: usize = found.iter().map(Vec::len).sum();
                if found.len() == self.count || bytes >= RESPONSE_BYTES {
                    return Ok(found);
                }
            }
        }
    }

    async fn candidates(
        &self,
        messages: &Messages,
        before: Option<Position>,
    ) -> io::Result<Vec<Queued>> {
        let topic = self.topic.clone();
        if !self.is_unique_id && is_indexed_elsewhere(&topic) {
            return messages
                .scan(move |state| all_messages(state, &topic, before))
                .await?;
        }

        let period_ms = self.period_ms.clone();
        let wanted = if self.is_unique_id {
            checksum(self.key)
        } else {
            key_checksum(&topic, self.key)
        };

        let page = messages.scan_keys(move |reader| {
            let search = KeySearch {
                topic: Some(&topic),
                checksums: &[wanted].into(),
                period_ms,
            };
            reader.search_page(&search, before)
        });
        page.await
    }

    fn matches(&self, message: &Delivered) -> bool {
        let has_key = if self.is_unique_id {
            message.properties.get(key::UNIQUE_ID) == Some(self.key)
        } else {
            keys(&message.properties).any(|key| key == self.key)
        };
        has_key && self.period_ms.contains(&message.client_stored_ms())
    }
}

/// Returns whether a topic's messages are indexed under the topics to which they were first sent.
fn is_indexed_elsewhere(topic: &str) -> bool {
    topic.starts_with("%DLQ%") || topic.starts_with("%RETRY%")
}

/// Returns the messages of a retry or dead-letter topic that precede `before`, the newest first.
/// The records of these topics are always in memory.
fn all_messages(state: &Broker, name: &Name, before: Option<Position>) -> io::Result<Vec<Queued>> {
    let queues = state
        .topic(name)
        .into_iter()
        .flat_map(|topic| topic.queues());
    let records = queues.flat_map(|(queue, index)| {
        index.unsealed_from(0).map(move |(offset, record)| Queued {
            topic: name.clone(),
            queue,
            offset,
            place: record.place,
        })
    });

    let earlier = records.filter(|it| before.is_none_or(|before| it.place < before));
    let mut found: Vec<_> = earlier.take(UNINDEXED_MESSAGES_MAX + 1).collect();
    if found.len() > UNINDEXED_MESSAGES_MAX {
        return Err(io::Error::other(format!(
            "{name} has more than {UNINDEXED_MESSAGES_MAX} messages; query it by unique ID instead"
        )));
    }
    found.sort_unstable_by_key(|it| Reverse(it.place));
    Ok(found)
}
