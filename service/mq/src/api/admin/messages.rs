//! The admin API for messages: sending, reading, delayed messages and undecided transactions.

use std::net::SocketAddr;

use axum::Json;
use base64::prelude::{BASE64_STANDARD, Engine as _};
use diwan_core_auth::{Principal, Scope};
use diwan_core_cold::{ColdCollect as _, ColdSort as _};
use diwan_wire_admin::mq::{
    BodyQuery, DelayedList, DelayedMessage, Delivery, HalfMessage, HalfMessageList,
    HalfMessageQuery, Message, SendMessage, SentMessage, Tail, TailQuery,
};
use diwan_wire_admin::server::{ApiRequest, Reply};
use diwan_wire_admin::{ApiError, ListQuery};
use diwan_wire_rocketmq::{OffsetId, Properties, check_topic, key};

use super::permissions::{readable_topic, writable_topic};
use crate::api::message::{BODY_BYTES_MAX, ProducedMessage};
use crate::api::{DeliveredMessage, MessageLog, batch, offsets};
use crate::segment::QueuedMessage;
use crate::state::{Broker, DeliveryTime, HalfMessageState, Position, checksum};

/// The maximum number of messages of one log in a response.
pub(super) const MESSAGES_PER_LOG_MAX: usize = 1_000;
/// The maximum number of messages that a search by unique ID compares.
const SAME_ID_MAX: usize = 256;

/// Sends one message on behalf of an operator.
pub(super) async fn send_message(messages: MessageLog, call: ApiRequest) -> Reply<SentMessage> {
    let topic = writable_topic(&call)?;
    check_topic(topic).map_err(ApiError::invalid)?;

    let request: SendMessage = call.json()?;
    if request.body.is_empty() || request.body.len() > BODY_BYTES_MAX {
        return Err(ApiError::invalid(format!(
            "the message body must be between 1 and {BODY_BYTES_MAX} bytes long"
        )));
    }

    // A topic that does not exist yet would be created with the default number of queues.
    let queues = messages
        .state()
        .lock()
        .topic(topic)
        .map(|topic| topic.config.write_queues);
    let queues = queues.unwrap_or(crate::api::route::AUTO_QUEUES);
    if request.queue > 0 && request.queue >= queues {
        let reason = format!("topic {topic} has {queues} writable queues, numbered from 0");
        return Err(ApiError::invalid(reason));
    }

    let mut properties = Properties::default();
    for (name, value) in [(key::TAGS, request.tag), (key::KEYS, request.key)] {
        if let Some(value) = value {
            properties.set(name, value);
        }
    }

    let sent = messages.send(ProducedMessage {
        topic: topic.into(),
        queue: Some(request.queue),
        flag: 0,
        sys_flag: 0,
        born_ms: messages.now_ms(),
        born_host: messages.store_host(),
        reconsume_times: 0,
        properties,
        body: request.body.into(),
        due: request
            .delay_ms
            .map_or(DeliveryTime::Now, DeliveryTime::After),
        is_half: false,
    });
    let sent = sent.await?;

    // The message has no ID from a client, so the other log lines identify it by its position.
    let position = sent.stored.map(|stored| stored.place);
    let id = position.map(|position| format_offset_id(&messages, position));
    tracing::debug!(
        message_id = id,
        topic,
        position = position.map(|position| position.0),
        "stored a message from the admin API"
    );

    Ok(Json(SentMessage {
        id,
        queue: sent.queue,
        offset: sent.offset(),
    }))
}

pub(in crate::api) fn format_offset_id(messages: &MessageLog, position: Position) -> String {
    let host = messages.store_host();
    let offset = position.offset();
    OffsetId { host, offset }.to_string()
}

/// Parses an offset ID of this log. With several logs, the host in the ID selects the log.
pub(super) fn parse_offset_id(messages: &MessageLog, id: &str) -> Option<Position> {
    let id = id.parse::<OffsetId>().ok()?;
    let is_only_log = messages.all_logs().len() == 1;

    // A node may advertise a host name, and the ID then has only its port in common with that.
    let state = messages.state().lock();
    let mut addresses = state.nodes().values().map(|node| &node.broker);
    let names_host = |address: &String| match address.parse::<SocketAddr>() {
        Ok(address) => address == id.host,
        Err(_) => address.ends_with(&format!(":{}", id.host.port())),
    };
    let belongs_to_log = is_only_log || addresses.any(names_host);
    belongs_to_log.then_some(Position(id.offset as u64))
}

/// Converts a message for the admin API, with its body truncated to `body_bytes_max`. A body that
/// is not UTF-8 is also given in Base64.
pub(super) fn describe_message(
    messages: &MessageLog,
    message: &DeliveredMessage,
    BodyQuery { body_bytes_max }: BodyQuery,
) -> Message {
    let full_body = &message.message.body;
    let text = str::from_utf8(full_body).ok();
    let end = body_bytes_max.unwrap_or(usize::MAX).min(full_body.len());
    // Do not cut a character in two.
    let end = (0..=end).rfind(|end| text.is_none_or(|text| text.is_char_boundary(*end)));
    let body = &full_body[..end.unwrap_or(0)];

    // The trace ID is the second field of a W3C `traceparent`, and has 32 hexadecimal digits.
    let trace_id = message
        .properties
        .get("traceparent")
        .and_then(|header| header.split('-').nth(1))
        .filter(|id| id.len() == 32 && id.bytes().all(|byte| byte.is_ascii_hexdigit()));
    let properties = message
        .properties
        .iter()
        .map(|(name, value)| (name.to_owned(), value.to_owned()));

    Message {
        id: format_offset_id(messages, message.position),
        topic: message.topic.to_string(),
        queue: message.queue,
        offset: Some(message.offset),
        stored_ms: message.stored_ms,
        born_host: message.message.born_host.to_string(),
        reconsumed: message.reconsume_times,
        properties: properties.cold_collect(),
        bytes: message.message.body.len(),
        body: String::from_utf8_lossy(body).into_owned(),
        body_base64: text.is_none().then(|| BASE64_STANDARD.encode(body)),
        truncated: body.len() < full_body.len(),
        origin_topic: message.properties.get(key::RETRY_TOPIC).map(str::to_owned),
        trace: trace_id.map(str::to_owned),
        groups: None,
        waits_for: None,
    }
}

pub(super) async fn tail_topic(messages: MessageLog, call: ApiRequest) -> Reply<Tail> {
    let name = readable_topic(&call)?;
    let query = call.query::<TailQuery>()?;
    let mut after = query.after.iter().flat_map(|after| after.split(';'));

    let mut tail_messages = Vec::new();
    let mut cursors = Vec::new();
    for log in messages.all_logs() {
        let (log_messages, cursor) = tail_log(&log, name, &query, after.next()).await?;
        tail_messages.extend(
            log_messages
                .iter()
                .map(|message| describe_message(&log, message, BodyQuery::default())),
        );
        cursors.push(cursor);
    }

    if cursors.iter().all(Option::is_none) {
        return Err(ApiError::missing("topic", name));
    }

    tail_messages.cold_sort_by_key(|message| (message.stored_ms, message.queue, message.offset));
    let cursors: Vec<String> = cursors.into_iter().map(Option::unwrap_or_default).collect();
    Ok(Json(Tail {
        messages: tail_messages,
        after: cursors.join(";"),
    }))
}

/// Returns the messages of one log and its cursor, which is `None` if the log lacks the topic.
async fn tail_log(
    messages: &MessageLog,
    topic_name: &str,
    query: &TailQuery,
    after: Option<&str>,
) -> Result<(Vec<DeliveredMessage>, Option<String>), ApiError> {
    let limit = query.limit.unwrap_or(100).min(MESSAGES_PER_LOG_MAX);

    let end_offsets: Option<Vec<u64>> = {
        let state = messages.state().lock();
        let topic = state.topic(topic_name);
        topic.map(|topic| {
            topic
                .queues()
                .map(|(_, queue)| queue.next_offset())
                .collect()
        })
    };
    let Some(end_offsets) = end_offsets else {
        return Ok((Vec::new(), None));
    };

    // A cursor lists the next offset of each queue. Without one, the tail starts at the requested
    // time, or else at the end.
    let mut next_offsets = end_offsets.clone();
    if let Some(after) = after.filter(|after| !after.is_empty()) {
        let after: Result<Vec<u64>, _> = after.split(',').map(str::parse).collect();
        next_offsets = after.map_err(ApiError::invalid)?;
        // A queue that was added after the cursor was issued starts at offset 0.
        next_offsets.resize(end_offsets.len(), 0);
    } else if let Some(from_ms) = query.from_ms {
        for (queue, offset) in (0..).zip(&mut next_offsets) {
            *offset = offsets::offset_at_time(messages, topic_name, queue, from_ms as i64)
                .await
                .map_err(ApiError::internal)?;
        }
    }

    let mut matching = Vec::new();
    for (queue, offset) in (0..).zip(&mut next_offsets) {
        while matching.len() < limit {
            let records = messages.read_records(topic_name, queue, *offset, 1).await;
            let Some((record_offset, record)) = records.map_err(ApiError::internal)?.pop() else {
                break;
            };
            *offset = record_offset + 1;
            // The index has the tag's checksum, which saves reading other messages.
            if query
                .tag
                .as_ref()
                .is_some_and(|tag| checksum(tag) != record.tag)
            {
                continue;
            }

            let message = messages
                .read_for_delivery(&topic_name.into(), queue, record_offset, record.place)
                .await
                .map_err(ApiError::internal)?;
            let has_key = |message: &DeliveredMessage| {
                let mut keys = batch::indexed_keys(&message.properties);
                query
                    .key
                    .as_ref()
                    .is_none_or(|wanted_key| keys.any(|key| key == wanted_key))
            };
            matching.extend(message.filter(has_key));
        }
    }

    let next_offsets: Vec<String> = next_offsets.iter().map(ToString::to_string).collect();
    Ok((matching, Some(next_offsets.join(","))))
}

/// Returns the query and the number of entries to read from each log.
///
/// Without parameters, a list has the first `MESSAGES_PER_LOG_MAX` entries of every log.
pub(super) fn paging_parameters(call: &ApiRequest) -> Result<(ListQuery, usize), ApiError> {
    let query = call.list_query()?;
    if query == ListQuery::default() {
        Ok((query, MESSAGES_PER_LOG_MAX))
    } else {
        Ok((
            query.with_limit_bounds(MESSAGES_PER_LOG_MAX, MESSAGES_PER_LOG_MAX),
            usize::MAX,
        ))
    }
}

/// Finds a message by its unique ID or its offset ID.
pub(super) async fn get_message(messages: MessageLog, call: ApiRequest) -> Reply<Message> {
    let caller = call.extension::<Principal>()?;
    let id = call.path_parameter("id");
    for log in messages.all_logs() {
        if let Some(message) = find_message_in_log(&log, caller, id).await? {
            return Ok(Json(message));
        }
    }
    Err(ApiError::missing("message", id))
}

/// Finds a message in one log by its offset ID or its unique ID. It may be in a queue, or still
/// wait for its delivery time or its transaction. A message that `caller` may not read is skipped.
async fn find_message_in_log(
    messages: &MessageLog,
    caller: &Principal,
    message_id: &str,
) -> Result<Option<Message>, ApiError> {
    // A retry or a dead letter is shown as its source message, with its state in each group.
    let offset_id = parse_offset_id(messages, message_id).map(|position| {
        messages
            .copy_record(position)
            .map_or(position, |copy| copy.of)
    });

    let candidates = find_id_candidates(messages, offset_id, checksum(message_id)).await;
    for (candidate, waits_for) in candidates.map_err(ApiError::internal)? {
        let QueuedMessage {
            topic,
            queue,
            offset,
            position,
        } = candidate;
        if !caller.may_read(&Scope::Topic(&topic)) {
            continue;
        }

        let Some(message) = messages
            .read_for_delivery(&topic, queue, offset, position)
            .await
            .map_err(ApiError::internal)?
        else {
            continue;
        };
        // Different unique IDs can have the same checksum.
        if Some(position) != offset_id && message.properties.get(key::UNIQUE_ID) != Some(message_id)
        {
            continue;
        }

        let mut description = describe_message(messages, &message, BodyQuery::default());
        if let Some(reason) = waits_for {
            description.offset = None;
            description.waits_for = Some(reason.to_owned());
        } else {
            let scan = messages.scan_state(move |state| delivery_states(state, &message));
            let mut deliveries = scan.await.map_err(ApiError::internal)?;
            deliveries.retain(|delivery| caller.may_read(&Scope::ConsumerGroup(&delivery.group)));
            description.groups = Some(deliveries);
        }
        return Ok(Some(description));
    }

    Ok(None)
}

/// Returns the messages that are at the position `offset_id`, or whose unique ID has `id_checksum`.
/// One that is in no queue yet has the offset 0, and comes with what it waits for.
async fn find_id_candidates(
    messages: &MessageLog,
    offset_id: Option<Position>,
    id_checksum: u32,
) -> std::io::Result<Vec<(QueuedMessage, Option<&'static str>)>> {
    let mut queued = match offset_id {
        Some(position) => {
            let find = messages.scan_segments(move |reader| reader.find_message(None, position));
            Vec::from_iter(find.await?)
        }
        None => Vec::new(),
    };

    if queued.is_empty() {
        // Some clients' unique IDs also parse as offset IDs.
        let search = messages.search_by_key(
            None,
            move |_| [id_checksum].into(),
            0..=u64::MAX,
            SAME_ID_MAX,
        );
        queued = search.await?;
        queued.reverse();
    }

    let scan = messages.scan_state(move |state| {
        // Copies in retry and dead-letter topics, whose names start with `%`, are left out.
        let queued = queued
            .into_iter()
            .filter(|candidate| !candidate.topic.starts_with('%'));
        let mut candidates = Vec::from_iter(queued.map(|candidate| (candidate, None)));

        let timed = state
            .delayed_messages()
            .map(|(_, position, waiting)| (position, waiting, "its time"));
        let halves = state
            .half_messages()
            .map(|(position, waiting)| (position, &waiting.waiter, "its transaction"));
        for (position, waiting, reason) in timed.chain(halves) {
            if waiting.id == id_checksum || Some(position) == offset_id {
                let candidate = QueuedMessage {
                    topic: waiting.topic.clone(),
                    queue: waiting.queue,
                    offset: 0,
                    position,
                };
                candidates.push((candidate, Some(reason)));
            }
        }
        candidates
    });
    scan.await
}

/// Returns the state of a message in each consumer group.
fn delivery_states(state: &Broker, message: &DeliveredMessage) -> Vec<Delivery> {
    let groups = state.groups().filter_map(|(name, group)| {
        let progress = group.progress(&message.topic, message.queue)?;
        let copies = state.copies_of(message.position, name);
        let is_dead = copies.clone().any(|copied| copied.is_dead);
        let retry_count = copies
            .filter(|copied| !copied.is_dead)
            .map(|copied| copied.times)
            .max();

        let attempts = progress.attempts(message.offset);
        let delivery_state = match attempts {
            _ if is_dead => "dead",
            Some(_) => "given",
            None if retry_count.is_some() => "again",
            None if progress
                .offset
                .is_some_and(|offset| offset > message.offset) =>
            {
                "consumed"
            }
            None => "waiting",
        };

        Some(Delivery {
            group: name.to_string(),
            state: delivery_state.to_owned(),
            attempts,
            reconsumed: retry_count,
        })
    });
    groups.collect()
}

/// Returns whether more than one check of a half message has been due, even if none was sent.
fn is_stuck(half: &HalfMessageState) -> bool {
    half.checks.saturating_add(half.unsent_checks) > 1
}

pub(super) async fn list_half_messages(
    messages: MessageLog,
    call: ApiRequest,
) -> Reply<HalfMessageList> {
    let caller = call.extension::<Principal>()?;
    let HalfMessageQuery { stuck } = call.query()?;
    let (query, per_log) = paging_parameters(&call)?;
    let mut transactions = Vec::new();
    let mut total = 0;

    for log in messages.all_logs() {
        let state = log.frozen_state();
        let matches = state
            .half_messages()
            .filter(|(_, half)| caller.may_read(&Scope::Topic(&half.waiter.topic)))
            .filter(|(_, half)| (!stuck || is_stuck(half)) && query.matches(&half.waiter.topic));
        for (index, (position, half)) in matches.enumerate() {
            if index < per_log && query.includes(total) {
                transactions.push(HalfMessage {
                    id: format_offset_id(&log, position),
                    topic: half.waiter.topic.to_string(),
                    since_ms: half.since_ms,
                    asked: half.checks,
                });
            }
            total += 1;
        }
    }

    let more = total > query.offset.saturating_add(transactions.len());
    Ok(Json(HalfMessageList {
        transactions,
        more,
        total: Some(total),
    }))
}

/// Lists the delayed messages of each log in the order of their delivery times.
pub(super) async fn list_delayed_messages(
    messages: MessageLog,
    call: ApiRequest,
) -> Reply<DelayedList> {
    let caller = call.extension::<Principal>()?.clone();
    let query = call
        .list_query()?
        .with_limit_bounds(100, MESSAGES_PER_LOG_MAX);
    let logs = messages.all_logs();
    super::list_from_all_logs(&messages, move |states| {
        let delayed_entries = logs
            .iter()
            .zip(states)
            .flat_map(|(log, state)| state.delayed_messages().map(move |entry| (log, entry)));
        let page = query.scan(&mut delayed_entries.filter(|(_, (.., waiter))| {
            query.matches(&waiter.topic) && caller.may_read(&Scope::Topic(&waiter.topic))
        }));

        let messages = page
            .items
            .into_iter()
            .map(|(log, (due_ms, position, waiter))| DelayedMessage {
                id: format_offset_id(log, position),
                topic: waiter.topic.to_string(),
                due_ms,
            });
        Json(DelayedList {
            messages: messages.collect(),
            more: page.more,
            total: page.total,
        })
    })
    .await
}
