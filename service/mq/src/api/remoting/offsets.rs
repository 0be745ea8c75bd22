//! Remoting requests for queue bounds and consumer offsets.

use diwan_rocketmq::codes::response;
use diwan_rocketmq::queue_key;
use serde_json::Value;

use super::consumer_requests;
use super::request::{Outcome, Reply, Request, invalid};
use crate::api::{Messages, offsets as by_time};
use crate::state::{Command, Name, Queue, first_offset};

pub(super) fn query(messages: &Messages, request: &Request) -> Outcome {
    let group = request.text("consumerGroup")?;
    let topic = request.name("topic")?;
    let number: u32 = request.number("queueId")?;
    let is_subscribed = messages.all().iter().any(|log| {
        let state = log.state().lock();
        state
            .group(group)
            .is_some_and(|group| group.has_offset_in(&topic))
    });
    let now_ms = messages.now_ms();
    let state = messages.state().lock();
    let progress = state
        .group(group)
        .and_then(|group| group.progress(&topic, number));
    let queue = state.topic(&topic).and_then(|topic| topic.queue(number));
    let committed = progress.and_then(|progress| progress.offset);
    let wants_default = request.optional("setZeroIfNotFound") != Some("false");
    let queue = queue.filter(|_| wants_default);
    let offset = committed.or_else(|| initial_offset(queue?, is_subscribed, now_ms));
    let offset = offset.ok_or_else(|| {
        let why = "the consumer group has no committed offset for this queue";
        Reply::new(response::QUERY_NOT_FOUND, why)
    })?;
    Ok(Reply::ok().field("offset", offset))
}

/// Returns the offset at which a group without a committed offset starts. With `None` the client
/// applies its own setting, which by default requests the end of the queue and starts there.
///
/// A group `is_subscribed` if it has an offset in another queue of the topic.
fn initial_offset(queue: &Queue, is_subscribed: bool, now_ms: u64) -> Option<u64> {
    // A message could arrive before the client requests the end, and would be skipped.
    let is_empty = queue.first() == queue.next();
    // The queue may have been added while the group was offline.
    let is_added = is_subscribed && queue.first() == 0;
    (is_empty || is_added || first_offset(queue, now_ms) == 0).then(|| queue.first())
}

pub(super) async fn update(messages: &Messages, request: &Request) -> Outcome {
    let offset: i64 = request.number("commitOffset")?;
    let offset = u64::try_from(offset).map_err(|_| invalid("commitOffset must not be negative"))?;
    let command = Command::Consumed {
        group: request.group("consumerGroup")?,
        offsets: vec![(request.name("topic")?, request.number("queueId")?, offset)],
    };
    messages.change(command).await?;
    Ok(Reply::ok())
}

fn queue<T>(
    messages: &Messages,
    request: &Request,
    look: impl FnOnce(&Queue) -> T,
) -> Result<T, Reply> {
    let topic = request.text("topic")?;
    let number: u32 = request.number("queueId")?;
    let state = messages.state().lock();
    let found = state.topic(topic).and_then(|topic| topic.queue(number));
    found.map(look).ok_or_else(|| {
        let why = format!("queue {number} of topic {topic} does not exist");
        Reply::new(response::TOPIC_NOT_EXIST, why)
    })
}

pub(super) fn bounds(
    messages: &Messages,
    request: &Request,
    look: impl FnOnce(&Queue) -> u64,
) -> Outcome {
    let offset = queue(messages, request, look)?;
    Ok(Reply::ok().field("offset", offset))
}

pub(super) async fn earliest(messages: &Messages, request: &Request) -> Outcome {
    let first = queue(messages, request, Queue::first)?;
    let (topic, number) = (request.text("topic")?, request.number("queueId")?);
    let ms = messages.time_at(topic, number, first).await?;
    let ms = ms.map_or(-1, |ms| ms as i64);
    Ok(Reply::ok().field("timestamp", ms))
}

/// Returns the first offset at or after a time. With the boundary `UPPER`, returns the last offset
/// at or before that time, or the start of the queue if there is none.
///
/// Source: apache/rocketmq:store/src/main/java/org/apache/rocketmq/store/ConsumeQueue.java
pub(super) async fn search(messages: &Messages, request: &Request) -> Outcome {
    let topic = request.name("topic")?;
    let number = request.number("queueId")?;
    let time_ms: i64 = request.number("timestamp")?;
    let boundary = request.optional("boundaryType").unwrap_or_default();
    let first = queue(messages, request, Queue::first)?;

    let offset = if boundary.eq_ignore_ascii_case("UPPER") {
        let after_ms = time_ms.saturating_add(1).max(0);
        let next = by_time::by_time(messages, &topic, number, after_ms).await?;
        next.saturating_sub(1).max(first)
    } else {
        by_time::by_time(messages, &topic, number, time_ms).await?
    };
    Ok(Reply::ok().field("offset", offset))
}

pub(super) async fn reset(messages: &Messages, request: &Request) -> Outcome {
    let group = request.group("group")?;
    let topic = request.name("topic")?;
    let from_ms: i64 = request.number_or("timestamp", -1)?;
    let only: i64 = request.number_or("queueId", -1)?;
    let given: i64 = request.number_or("offset", -1)?;
    let (only, given) = (u32::try_from(only).ok(), u64::try_from(given).ok());
    let offsets = by_time::reset(messages, &group, &topic, from_ms, only, given).await?;
    consumer_requests::tell_reset(messages, &group, &offsets);
    let broker = &messages.settings().broker_name;
    let table = offsets
        .iter()
        .map(|(topic, queue, offset)| format!("{}:{offset}", queue_key(broker, topic, *queue)));
    let table: Vec<String> = table.collect();
    let body = format!("{{\"offsetTable\":{{{}}}}}", table.join(","));
    Ok(Reply::ok().body(body))
}

/// Formats a table in RocketMQ's non-standard JSON, in which each key is an object that describes a
/// queue.
pub(super) fn queue_table(broker: &str, rows: &[(Name, u32, Value)]) -> String {
    let rows = rows
        .iter()
        .map(|(topic, queue, value)| format!("{}:{value}", queue_key(broker, topic, *queue)));
    let rows: Vec<String> = rows.collect();
    format!("{{{}}}", rows.join(","))
}
