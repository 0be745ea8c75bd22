//! Remoting requests for queue bounds and consumer offsets.

use diwan_wire_rocketmq::codes::response;
use diwan_wire_rocketmq::queue_key;
use serde_json::Value;

use super::request::{HandlerResult, Reply, Request, invalid_parameter};
use super::session::ClientConnection;
use crate::api::pulls::{PullKey, ResetNotice};
use crate::api::{MessageLog, offsets as by_time};
use crate::state::{Name, Queue, start_offset_for_new_group};

pub(super) async fn query_consumer_offset(
    peer: &ClientConnection,
    request: &Request,
) -> HandlerResult {
    let messages = &peer.messages;
    let group = request.text_field("consumerGroup")?;
    let topic = request.name_field("topic")?;
    let number: u32 = request.parse_field("queueId")?;

    messages.wait_for_commits().await;
    let key = PullKey {
        group: group.into(),
        topic: topic.clone(),
        queue: number,
        link: peer.link.id,
    };
    if let Some(reset) = super::resets::pending_reset(messages, &key) {
        messages
            .pulls()
            .record_notice(&key, ResetNotice::Offered(reset));
    }

    let is_subscribed = messages.all_logs().iter().any(|log| {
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
    let wants_default = request.optional_field("setZeroIfNotFound") != Some("false");
    let queue = queue.filter(|_| wants_default);
    let offset = committed
        .or_else(|| initial_offset(queue?, is_subscribed, now_ms))
        .ok_or_else(|| {
            let reason = "the consumer group has no committed offset for this queue";
            Reply::new(response::QUERY_NOT_FOUND, reason)
        })?;

    Ok(Reply::ok().with_field("offset", offset))
}

/// Returns the offset at which a group without a committed offset starts. With `None` the client
/// applies its own setting, which by default requests the end of the queue and starts there.
///
/// A group `is_subscribed` if it has an offset in another queue of the topic.
fn initial_offset(queue: &Queue, is_subscribed: bool, now_ms: u64) -> Option<u64> {
    // A message could arrive before the client requests the end, and would be skipped.
    let is_empty = queue.first_offset() == queue.next_offset();
    // The queue may have been added while the group was offline.
    let is_added = is_subscribed && queue.first_offset() == 0;
    (is_empty || is_added || start_offset_for_new_group(queue, now_ms) == 0)
        .then(|| queue.first_offset())
}

pub(super) async fn update_consumer_offset(
    messages: &MessageLog,
    request: &Request,
) -> HandlerResult {
    let offset: i64 = request.parse_field("commitOffset")?;
    let offset = u64::try_from(offset)
        .map_err(|_| invalid_parameter("commitOffset must not be negative"))?;
    let group = request.group_field("consumerGroup")?;
    let topic = request.name_field("topic")?;
    let queue = request.parse_field("queueId")?;

    messages
        .commit_offset(group, (topic, queue, offset))
        .await?;
    Ok(Reply::ok())
}

fn inspect_queue<T>(
    messages: &MessageLog,
    request: &Request,
    inspect: impl FnOnce(&Queue) -> T,
) -> Result<T, Reply> {
    let topic = request.text_field("topic")?;
    let number: u32 = request.parse_field("queueId")?;

    let state = messages.state().lock();
    let queue = state.topic(topic).and_then(|topic| topic.queue(number));
    queue.map(inspect).ok_or_else(|| {
        let reason = format!("queue {number} of topic {topic} does not exist");
        Reply::new(response::TOPIC_NOT_EXIST, reason)
    })
}

pub(super) fn get_queue_bound(
    messages: &MessageLog,
    request: &Request,
    inspect: impl FnOnce(&Queue) -> u64,
) -> HandlerResult {
    let offset = inspect_queue(messages, request, inspect)?;
    Ok(Reply::ok().with_field("offset", offset))
}

pub(super) async fn get_earliest_store_time(
    messages: &MessageLog,
    request: &Request,
) -> HandlerResult {
    let first = inspect_queue(messages, request, Queue::first_offset)?;
    let topic = request.text_field("topic")?;
    let number = request.parse_field("queueId")?;
    let ms = messages
        .stored_ms_at(topic, number, first)
        .await?
        .map_or(-1, |ms| ms as i64);
    Ok(Reply::ok().with_field("timestamp", ms))
}

/// Returns the first offset at or after a time. With the boundary `UPPER`, returns the last offset
/// at or before that time, or the start of the queue if there is none.
///
/// Source: apache/rocketmq:store/src/main/java/org/apache/rocketmq/store/ConsumeQueue.java
pub(super) async fn search_offset_by_time(
    messages: &MessageLog,
    request: &Request,
) -> HandlerResult {
    let topic = request.name_field("topic")?;
    let number = request.parse_field("queueId")?;
    let time_ms: i64 = request.parse_field("timestamp")?;
    let boundary = request.optional_field("boundaryType").unwrap_or_default();
    let first = inspect_queue(messages, request, Queue::first_offset)?;

    let offset = if boundary.eq_ignore_ascii_case("UPPER") {
        let after_ms = time_ms.saturating_add(1).max(0);
        let next = by_time::offset_at_time(messages, &topic, number, after_ms).await?;
        next.saturating_sub(1).max(first)
    } else {
        by_time::offset_at_time(messages, &topic, number, time_ms).await?
    };
    Ok(Reply::ok().with_field("offset", offset))
}

pub(super) async fn reset_consumer_offsets(
    messages: &MessageLog,
    request: &Request,
) -> HandlerResult {
    let group = request.group_field("group")?;
    let topic = request.name_field("topic")?;
    let from_ms: i64 = request.parse_field_or("timestamp", -1)?;
    let only_queue: i64 = request.parse_field_or("queueId", -1)?;
    let explicit_offset: i64 = request.parse_field_or("offset", -1)?;
    let only_queue = u32::try_from(only_queue).ok();
    let explicit_offset = u64::try_from(explicit_offset).ok();

    let offsets = by_time::reset_offsets(
        messages,
        &group,
        &topic,
        from_ms,
        only_queue,
        explicit_offset,
    )
    .await?;

    let broker = &messages.settings().broker_name;
    let table = offsets
        .iter()
        .map(|(topic, queue, offset)| format!("{}:{offset}", queue_key(broker, topic, *queue)));
    let table: Vec<String> = table.collect();
    let body = format!("{{\"offsetTable\":{{{}}}}}", table.join(","));
    Ok(Reply::ok().with_body(body))
}

/// Formats a table in RocketMQ's non-standard JSON, in which each key is an object that describes a
/// queue.
pub(super) fn format_queue_table(broker: &str, rows: &[(Name, u32, Value)]) -> String {
    let rows = rows
        .iter()
        .map(|(topic, queue, value)| format!("{}:{value}", queue_key(broker, topic, *queue)));
    let rows: Vec<String> = rows.collect();
    format!("{{{}}}", rows.join(","))
}
