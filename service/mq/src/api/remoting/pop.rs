//! Pop consumption for remoting clients. A client identifies a popped message by its queue offset
//! and the end of its invisible time.
//!
//! Sources:
//! apache/rocketmq:remoting/src/main/java/org/apache/rocketmq/remoting/protocol/header/{PopMessageRequestHeader,PopMessageResponseHeader,
//! AckMessageRequestHeader,ChangeInvisibleTimeRequestHeader,ExtraInfoUtil}.java

use std::collections::BTreeMap;
use std::time::Duration;

use diwan_wire_rocketmq::codes::response;
use diwan_wire_rocketmq::key;
use tokio::time::Instant;

use super::request::{HandlerResult, Reply, Request, invalid_parameter};
use super::session::ClientConnection;
use crate::api::clients::pop_client_id;
use crate::api::filter::MessageFilter;
use crate::api::{DeliveredMessage, MessageLog, long_poll};
use crate::state::Broker;
use crate::state::{Command, CommandResult, Pop, Receipt, checksum, retry_topic};

/// Maximum number of messages per pop. RocketMQ has the same limit.
const COUNT_MAX: u32 = 32;
/// Maximum invisible time, in milliseconds.
const INVISIBLE_MS_MAX: u64 = 43_200_000;
/// Revive queue IDs reported to clients. Diwan has no revive queues, but clients recognise an
/// ordered pop by its ID.
///
/// Source: apache/rocketmq:common/src/main/java/org/apache/rocketmq/common/KeyBuilder.java
const REVIVE_QUEUE: u32 = 0;
const ORDERED_REVIVE_QUEUE: u32 = 999;

/// Handles `POP_MESSAGE`: waits for messages, and returns them with the header fields from which
/// the client builds their receipts.
pub(super) async fn pop_messages(peer: &ClientConnection, request: &Request) -> HandlerResult {
    let messages = &peer.messages;
    let (pop, filter) = parse_pop(peer, request)?;
    let hide_ms = pop.hide_ms;
    if pop.is_ordered && !messages.wait_for_version(Broker::has_ordered_pops).await {
        let reason = "ordered pops are available after all members are upgraded";
        return Err(Reply::new(response::SERVICE_NOT_AVAILABLE, reason));
    }

    let wait_ms: u64 = request.parse_field_or("pollTime", 0)?;
    let deadline = Instant::now() + Duration::from_millis(wait_ms.min(long_poll::WAIT_MS_MAX));
    let is_selected = || messages.is_link_selected(&pop.group, &peer.link);
    let long_poll = messages.pop_with_long_poll(&pop, &filter, deadline, is_selected, || ());
    let mut received = tokio::select! {
        received = long_poll => received?,
        // The long poll of a consumer that has stopped must not spend a delivery attempt.
        () = peer.link.pushes.closed() => Vec::new(),
    };

    let deliveries: Vec<_> = received.iter().map(|(delivery, _)| delivery).collect();
    let remaining = messages.undelivered_count(&pop, &deliveries);
    let Some(first) = deliveries.first() else {
        let reply = Reply::new(response::POLLING_TIMEOUT, "no new messages");
        let reply = add_pop_header(reply, messages.now_ms(), hide_ms, pop.is_ordered);
        return Err(reply.with_field("restNum", remaining));
    };
    let popped_ms = first.until_ms.saturating_sub(hide_ms);

    let mut body = Vec::new();
    for (delivery, message) in &mut received {
        // Each earlier delivery that was not acknowledged counts as one reconsumption.
        message.reconsume_times += delivery.attempt.saturating_sub(1);
        if delivery.attempt > 1 {
            message.properties.set("ORIGIN_GROUP", &*pop.group);
        }
        // A forwarded message may still have its old receipt, which the client would then use.
        message.properties.remove(key::POP_RECEIPT);
        messages.write_remoting(message, &mut body);
    }

    let reply = Reply::new(response::SUCCESS, "FOUND").with_body(body);
    let reply =
        add_pop_header(reply, popped_ms, hide_ms, pop.is_ordered).with_field("restNum", remaining);
    let popped = received.iter().map(|(_, message)| message);
    Ok(add_offsets(reply, popped, pop.is_ordered))
}

/// Parses a pop request and its filter.
fn parse_pop(peer: &ClientConnection, request: &Request) -> Result<(Pop, MessageFilter), Reply> {
    let expression = request.command.fields.get("exp").unwrap_or_default();
    let kind = request.command.fields.get("expType").unwrap_or_default();
    let filter = peer.messages.parse_filter(kind, expression)?;

    let hide_ms: u64 = request.parse_field("invisibleTime")?;
    if hide_ms == 0 || hide_ms > INVISIBLE_MS_MAX {
        let reason = format!(
            "invalid invisibleTime {hide_ms}: it must be between 1 and {INVISIBLE_MS_MAX} ms"
        );
        return Err(invalid_parameter(reason));
    }

    let queue: i64 = request.parse_field("queueId")?;
    let count: u32 = request.parse_field("maxMsgNums")?;
    let attempt = request.command.fields.get("attemptId").unwrap_or_default();

    let pop = Pop {
        group: request.group_field("consumerGroup")?,
        topic: request.name_field("topic")?,
        // A negative queue ID selects all queues.
        queue: u32::try_from(queue).ok(),
        client: pop_client_id(peer.link.id),
        count: count.clamp(1, COUNT_MAX),
        tags: filter.tag_checksums().to_vec(),
        hide_ms,
        // Mode 0 starts a new group at the oldest message.
        // Source: apache/rocketmq:common/src/main/java/org/apache/rocketmq/common/constant/ConsumeInitMode.java
        from_first: request.command.fields.get("initMode") == Some("0"),
        renews: false,
        attempt: u64::from(checksum(attempt)),
        is_ordered: request.parse_field_or("order", false)?,
        id: 0,
    };
    Ok((pop, filter))
}

fn add_pop_header(reply: Reply, popped_ms: u64, hide_ms: u64, is_ordered: bool) -> Reply {
    let revive_queue = if is_ordered {
        ORDERED_REVIVE_QUEUE
    } else {
        REVIVE_QUEUE
    };
    reply
        .with_field("popTime", popped_ms)
        .with_field("invisibleTime", hide_ms)
        .with_field("reviveQid", revive_queue)
}

/// Adds the fields from which the client builds each message's receipt. Their entries start with
/// the topic kind, which is 1 for a retry topic, and the queue.
fn add_offsets<'a>(
    reply: Reply,
    messages: impl Iterator<Item = &'a DeliveredMessage>,
    is_ordered: bool,
) -> Reply {
    let mut queues = BTreeMap::<(u8, u32), BTreeMap<u64, u32>>::new();
    for message in messages {
        let kind = u8::from(message.topic.starts_with("%RETRY%"));
        let retries_by_offset = queues.entry((kind, message.queue)).or_default();
        retries_by_offset.insert(message.offset, message.reconsume_times);
    }

    let mut starts = Vec::new();
    let mut offset_lists = Vec::new();
    let mut retry_counts = Vec::new();
    for ((kind, queue), retries_by_offset) in queues {
        let offsets: Vec<_> = retries_by_offset.keys().map(u64::to_string).collect();
        starts.push(format!("{kind} {queue} {}", offsets[0]));
        offset_lists.push(format!("{kind} {queue} {}", offsets.join(",")));

        for (offset, retries) in retries_by_offset
            .iter()
            .filter(|(_, retries)| **retries > 0)
        {
            retry_counts.push(format!("{kind} qo{queue}%{offset} {retries}"));
        }
        let fewest_retries = retries_by_offset.into_values().min().unwrap_or(0);
        retry_counts.push(format!("{kind} {queue} {fewest_retries}"));
    }

    let reply = reply
        .with_field("startOffsetInfo", starts.join(";"))
        .with_field("msgOffsetInfo", offset_lists.join(";"));
    if is_ordered {
        reply.with_field("orderCountInfo", retry_counts.join(";"))
    } else {
        reply
    }
}

/// Builds a receipt from a request. Its `extraInfo` field holds, separated by spaces: first offset,
/// pop time, invisible time, revive queue, topic kind, broker, queue and offset.
fn parse_receipt(request: &Request) -> Result<Receipt, Reply> {
    let group = request.group_field("consumerGroup")?;
    let extra_info = request.text_field("extraInfo")?;
    let invalid_extra_info =
        || invalid_parameter(format!("invalid extraInfo field {extra_info:?}"));
    let parts: Vec<&str> = extra_info.split(' ').collect();
    let number = |index: usize| -> Result<u64, Reply> {
        let part = parts.get(index).ok_or_else(invalid_extra_info)?;
        part.parse().map_err(|_| invalid_extra_info())
    };

    let is_retry = *parts.get(4).ok_or_else(invalid_extra_info)? != "0";
    Ok(Receipt {
        topic: if is_retry {
            retry_topic(&group)
        } else {
            request.name_field("topic")?
        },
        group,
        queue: request.parse_field("queueId")?,
        offset: request.parse_field("offset")?,
        number: 0,
        until_ms: Some(number(1)?.saturating_add(number(2)?)),
    })
}

pub(super) async fn acknowledge_message(messages: &MessageLog, request: &Request) -> HandlerResult {
    let submission = messages.submit(Command::Ack(vec![parse_receipt(request)?]));
    match submission.await? {
        CommandResult::Each(outcomes) if outcomes.iter().all(Result::is_ok) => Ok(Reply::ok()),
        _ => Err(Reply::new(
            response::NO_MESSAGE,
            "the message was already acknowledged or has been redelivered",
        )),
    }
}

pub(super) async fn change_invisible_time(
    messages: &MessageLog,
    request: &Request,
) -> HandlerResult {
    let ms: u64 = request.parse_field("invisibleTime")?;
    if ms > INVISIBLE_MS_MAX {
        let reason =
            format!("invalid invisibleTime {ms}: it must be at most {INVISIBLE_MS_MAX} ms");
        return Err(invalid_parameter(reason));
    }

    let receipt = parse_receipt(request)?;
    let CommandResult::Receipt(until_ms) = messages.submit(Command::Hide { receipt, ms }).await?
    else {
        return Err(Reply::new(
            response::SYSTEM_ERROR,
            "the broker returned no receipt for the new invisible time",
        ));
    };

    let popped_ms = until_ms.saturating_sub(ms);
    let revive_queue = request.text_field("extraInfo")?.split(' ').nth(3);
    let is_ordered = revive_queue.and_then(|id| id.parse().ok()) == Some(ORDERED_REVIVE_QUEUE);
    Ok(add_pop_header(Reply::ok(), popped_ms, ms, is_ordered))
}
