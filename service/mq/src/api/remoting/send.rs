//! Remoting send requests: single messages, batches and replies.

use diwan_wire_rocketmq::codes::{request as code, response};
use diwan_wire_rocketmq::{
    OffsetId, Properties, check_topic, key, split_batch as read_batch, sys_flag,
};

use super::request::{HandlerResult, Reply, Request, invalid_parameter};
use super::session::ClientConnection;
use crate::api::batch::{BatchBuilder, MessageBatch};
use crate::api::message::{BODY_BYTES_MAX, PROPERTIES_BYTES_MAX, ProducedMessage, REGION};
use crate::api::priority::{LITE_REJECTION, priority_of};
use crate::api::produce::SendResult;
use crate::api::remoting_message::EARLIER_RETRIES;
use crate::api::{delay, route};
use crate::state::{DeliveryTime, Name, dead_letter_topic};

/// Header of a send request. Version 1 uses full field names, and version 2 uses single letters.
struct SendHeader {
    topic: Name,
    queue: i32,
    queues_if_created: u32,
    sys_flag: i32,
    born_ms: u64,
    flag: i32,
    reconsume_times: u32,
    reconsume_times_max: i64,
}

impl SendHeader {
    fn from_request(request: &Request) -> Result<Self, Reply> {
        let is_short_form = matches!(
            request.command.code,
            code::SEND_MESSAGE_V2 | code::SEND_BATCH_MESSAGE | code::SEND_REPLY_MESSAGE_V2
        );
        let name = |long, letter| if is_short_form { letter } else { long };

        let topic = request.name_field(name("topic", "b"))?;
        check_topic(&topic).map_err(invalid_parameter)?;
        Ok(Self {
            topic,
            queue: request.parse_field(name("queueId", "e"))?,
            queues_if_created: request
                .parse_field_or(name("defaultTopicQueueNums", "d"), route::AUTO_QUEUES)
                .unwrap_or(route::AUTO_QUEUES),
            sys_flag: request.parse_field_or(name("sysFlag", "f"), 0)?,
            born_ms: request.parse_field_or(name("bornTimestamp", "g"), 0)?,
            flag: request.parse_field_or(name("flag", "h"), 0)?,
            reconsume_times: request.parse_field_or(name("reconsumeTimes", "j"), 0)?,
            reconsume_times_max: request.parse_field_or(name("maxReconsumeTimes", "l"), -1)?,
        })
    }
}

fn encoded_properties(request: &Request) -> &str {
    let name = match request.command.code {
        code::SEND_MESSAGE | code::SEND_REPLY_MESSAGE => "properties",
        _ => "i",
    };
    request.command.fields.get(name).unwrap_or_default()
}

fn check_sizes(properties: &str, body: &[u8]) -> Result<(), Reply> {
    if body.is_empty() || body.len() > BODY_BYTES_MAX || properties.len() > PROPERTIES_BYTES_MAX {
        let reason = format!(
            "invalid message size: the body must have 1 to {BODY_BYTES_MAX} bytes and the \
             properties at most {PROPERTIES_BYTES_MAX} bytes, but they have {} and {}",
            body.len(),
            properties.len()
        );
        return Err(Reply::new(response::MESSAGE_ILLEGAL, reason));
    }
    Ok(())
}

/// Either the property or the flag marks a half message. A consumer that sends a committed message
/// to its retry topic may leave the mark on it.
fn is_half_message(header: &SendHeader, properties: &Properties) -> bool {
    let is_marked = properties.get(key::TRANSACTION) == Some("true")
        || header.sys_flag & sys_flag::TRANSACTION == sys_flag::PREPARED;
    is_marked && !header.topic.starts_with("%RETRY%")
}

/// Converts a message from a send request for storage.
fn build_message<'a>(
    peer: &ClientConnection,
    header: &SendHeader,
    properties: &str,
    body: &'a [u8],
) -> ProducedMessage<&'a [u8]> {
    let properties = Properties::read(properties);
    let is_half = is_half_message(header, &properties);

    ProducedMessage {
        topic: header.topic.clone(),
        // A negative number means that the producer has not chosen a queue.
        queue: u32::try_from(header.queue).ok(),
        flag: header.flag,
        // A producer cannot set any other transaction state in the flags.
        sys_flag: if is_half {
            header.sys_flag & !sys_flag::TRANSACTION | sys_flag::PREPARED
        } else {
            header.sys_flag & !sys_flag::TRANSACTION
        },
        born_ms: header.born_ms,
        born_host: peer.link.peer,
        reconsume_times: header.reconsume_times,
        due: peer
            .messages
            .settings()
            .delay_levels
            .delivery_time(&properties),
        is_half,
        properties,
        body,
    }
}

/// Returns the comma-separated offset IDs. The ID is empty for a message that is not committed yet.
fn offset_ids(peer: &ClientConnection, sent: &[SendResult]) -> String {
    let offset_of = |sent: &SendResult| sent.stored.map(|stored| stored.place.offset());
    OffsetId::join(peer.messages.store_host(), sent.iter().map(offset_of))
}

fn send_response(peer: &ClientConnection, sent: &[SendResult], id: &str) -> HandlerResult {
    let first = sent
        .first()
        .ok_or_else(|| invalid_parameter("the send request contains no messages"))?;
    let reply = Reply::ok()
        .with_field("msgId", offset_ids(peer, sent))
        .with_field("queueId", first.queue)
        .with_field("queueOffset", first.offset())
        .with_field(key::REGION, REGION)
        .with_field(key::TRACE_ON, "true");

    // The batches of RocketMQ 4 have no ID.
    Ok(if id.is_empty() {
        reply
    } else {
        reply.with_field("transactionId", id)
    })
}

/// Returns the dead-letter topic if a message sent to a retry topic has exhausted its retries.
/// Ordered consumers send a message to the retry topic only after giving up on it.
///
/// Source:
/// apache/rocketmq:broker/src/main/java/org/apache/rocketmq/broker/processor/SendMessageProcessor.java,
/// handleRetryAndDLQ
fn dead_letter_topic_if_exhausted(peer: &ClientConnection, header: &SendHeader) -> Option<Name> {
    let group = header.topic.strip_prefix("%RETRY%")?;
    let state = peer.messages.state().lock();
    let stored_group = state.group(group);
    let group_limit = stored_group.map(|stored_group| stored_group.config.retries_max);
    let retries_max = u32::try_from(header.reconsume_times_max)
        .ok()
        .or(group_limit)?;
    let mut queues = stored_group
        .into_iter()
        .flat_map(|stored_group| stored_group.all_progress());
    let now_ms = state.timeout_ms(peer.messages.now_ms());
    let has_locked_queue = queues.any(|(_, _, queue)| queue.lock_owner(now_ms).is_some());
    (has_locked_queue || header.reconsume_times > retries_max).then(|| dead_letter_topic(group))
}

pub(super) async fn send_message(peer: &ClientConnection, request: &Request) -> HandlerResult {
    let header = SendHeader::from_request(request)?;
    if request.command.fields.get("m") == Some("true") {
        return Box::pin(send_batch(peer, request)).await;
    }

    let properties = encoded_properties(request);
    check_sizes(properties, &request.body)?;
    let mut message = build_message(peer, &header, properties, &request.body);
    if let Some(dead_letter_topic) = dead_letter_topic_if_exhausted(peer, &header) {
        (message.topic, message.queue, message.due) =
            (dead_letter_topic, Some(0), DeliveryTime::Now);
        let retries = std::mem::take(&mut message.reconsume_times);
        message.properties.set(key::DELAY_LEVEL, "-1");
        message.properties.set(EARLIER_RETRIES, retries.to_string());
    }

    if message.properties.get(key::LITE_TOPIC).is_some() {
        return Err(Reply::new(response::MESSAGE_ILLEGAL, LITE_REJECTION));
    }
    if let Some(priority) = priority_of(&message.properties) {
        let queues = header.queues_if_created;
        Box::pin(peer.messages.apply_priority(&mut message, priority, queues)).await?;
    }

    let id = message.properties.unique_id();
    let batch = MessageBatch {
        queues_if_created: header.queues_if_created,
        ..MessageBatch::from(&message)
    };
    let storing = peer.messages.send_batch_through(batch, &peer.batcher);
    let reply = send_response(peer, &storing.await?, id)?;

    let due_ms = match message.due {
        DeliveryTime::Now => return Ok(reply),
        DeliveryTime::At(ms) => ms,
        DeliveryTime::After(ms) => peer.messages.now_ms().saturating_add(ms),
    };

    let broker = &peer.messages.settings().broker_name;
    let handle = delay::recall_handle(&header.topic, broker, due_ms, id);
    Ok(reply.with_field("recallHandle", handle))
}

/// Stores a batch as individual messages with consecutive offsets in one queue.
pub(super) async fn send_batch(peer: &ClientConnection, request: &Request) -> HandlerResult {
    let mut header = SendHeader::from_request(request)?;
    let parts = read_batch(&request.body).map_err(invalid_parameter)?;
    if header.queue < 0 {
        header.queue = 0;
    }

    let delay_levels = &peer.messages.settings().delay_levels;
    let mut builder = BatchBuilder::new(header.topic.clone(), parts.len(), request.body.len());
    // The messages differ only in their flag, their properties and their body.
    let mut message = build_message(peer, &header, "", &[]);

    for (flag, body, properties) in parts {
        check_sizes(properties, body)?;
        message.flag = flag;
        message.body = body;
        message.properties.replace(properties);

        let is_delayed = delay_levels.delivery_time(&message.properties) != DeliveryTime::Now;
        if is_delayed || is_half_message(&header, &message.properties) {
            return Err(Reply::new(
                response::MESSAGE_ILLEGAL,
                "a batch must not contain transactional or delayed messages",
            ));
        }

        builder.push(&message);
    }

    let mut batch = builder
        .finish()
        .map_err(|error| Reply::new(response::MESSAGE_ILLEGAL, error))?;
    batch.queues_if_created = header.queues_if_created;
    let sent = peer
        .messages
        .send_batch_through(batch, &peer.batcher)
        .await?;
    let batch_id = Properties::find(encoded_properties(request), key::UNIQUE_ID);
    send_response(peer, &sent, batch_id.unwrap_or_default())
}

/// Forwards a reply message to the producer that is waiting for it (request-reply pattern).
///
/// Source:
/// apache/rocketmq:broker/src/main/java/org/apache/rocketmq/broker/processor/ReplyMessageProcessor.java
pub(super) fn forward_reply(peer: &ClientConnection, request: &Request) -> HandlerResult {
    let header = SendHeader::from_request(request)?;
    let properties_text = encoded_properties(request);
    if properties_text.len() > PROPERTIES_BYTES_MAX {
        let reason = format!("the properties exceed the limit of {PROPERTIES_BYTES_MAX} bytes");
        return Err(Reply::new(response::MESSAGE_ILLEGAL, reason));
    }

    let mut properties = Properties::read(properties_text);
    let Some(client) = properties.get(key::REPLY_TO_CLIENT).map(str::to_owned) else {
        return Err(invalid_parameter(
            "the reply message has no REPLY_TO_CLIENT property",
        ));
    };

    let now_ms = peer.messages.now_ms();
    properties.set("PUSH_REPLY_TIME", now_ms.to_string());
    properties.set(key::REGION, REGION);
    properties.set(key::TRACE_ON, "true");
    let mut command = diwan_wire_rocketmq::Command::request(code::PUSH_REPLY_MESSAGE_TO_CLIENT, 0);
    let host = peer.messages.store_host();
    // The client's header type requires all of these fields. Those that a reply does not use have
    // RocketMQ's defaults.
    for (name, value) in [
        ("producerGroup", String::new()),
        ("topic", header.topic.to_string()),
        ("defaultTopic", "TBW102".to_owned()),
        ("defaultTopicQueueNums", "4".to_owned()),
        ("queueId", header.queue.max(0).to_string()),
        ("sysFlag", header.sys_flag.to_string()),
        ("bornTimestamp", header.born_ms.to_string()),
        ("flag", header.flag.to_string()),
        ("properties", properties.write()),
        ("reconsumeTimes", "0".to_owned()),
        ("unitMode", "false".to_owned()),
        ("bornHost", peer.link.peer.to_string()),
        ("storeHost", host.to_string()),
        ("storeTimestamp", now_ms.to_string()),
    ] {
        command.fields.add(name, value);
    }

    let link = peer.messages.clients().find_link(&client);
    let is_queued = link.is_some_and(|link| link.push(command, request.body.clone()));
    if !is_queued {
        let reason =
            format!("cannot deliver the reply: producer {client} is not connected to this node");
        return Err(Reply::new(response::SYSTEM_ERROR, reason));
    }

    // A reply is not stored, so it has no ID or offset.
    Ok(Reply::ok()
        .with_field("msgId", "")
        .with_field("queueId", header.queue.max(0))
        .with_field("queueOffset", 0))
}
