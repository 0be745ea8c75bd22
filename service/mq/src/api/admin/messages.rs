//! The admin API for messages: sending, reading, delayed messages and undecided transactions.

use axum::Json;
use base64::prelude::{BASE64_STANDARD, Engine as _};
use diwan_admin::mq::{
    BodyQuery, DelayedList, DelayedMessage, Delivery, HalfMessage, HalfMessageList,
    HalfMessageQuery, Message, SendMessage, SentMessage, Tail, TailQuery,
};
use diwan_admin::server::{Call, Reply};
use diwan_admin::{ApiError, ListQuery};
use diwan_rocketmq::{OffsetId, Properties, check_topic, key};

use crate::api::message::{BODY_BYTES_MAX, Outgoing};
use crate::api::{Delivered, Messages, offsets, produce};
use crate::state::{Broker, DeliveryTime, Half, Position, checksum};

/// The maximum number of messages of one log in a response.
pub(super) const COUNT_MAX: usize = 1_000;
/// The maximum number of messages that a search by unique ID compares.
const SAME_ID_MAX: usize = 256;

pub(super) async fn send(messages: Messages, call: Call) -> Reply<SentMessage> {
    let topic = call.path("topic");
    check_topic(topic).map_err(ApiError::invalid)?;
    let new: SendMessage = call.json()?;
    if new.body.is_empty() || new.body.len() > BODY_BYTES_MAX {
        return Err(ApiError::invalid(format!(
            "the message body must be between 1 and {BODY_BYTES_MAX} bytes long"
        )));
    }
    let queues = messages
        .state()
        .lock()
        .topic(topic)
        .map(|it| it.config.write_queues);
    let queues = queues.unwrap_or(crate::api::route::AUTO_QUEUES);
    if new.queue > 0 && new.queue >= queues {
        let why = format!("topic {topic} has {queues} writable queues, numbered from 0");
        return Err(ApiError::invalid(why));
    }
    let mut properties = Properties::default();
    for (name, value) in [(key::TAGS, new.tag), (key::KEYS, new.key)] {
        if let Some(value) = value {
            properties.set(name, value);
        }
    }
    let sent = messages.send(Outgoing {
        topic: topic.into(),
        queue: Some(new.queue),
        flag: 0,
        sys_flag: 0,
        born_ms: messages.now_ms(),
        born_host: messages.store_host(),
        reconsume_times: 0,
        properties,
        body: new.body.into(),
        due: new.delay_ms.map_or(DeliveryTime::Now, DeliveryTime::After),
        is_half: false,
    });
    let sent = sent.await?;
    Ok(Json(SentMessage {
        id: sent.stored.map(|stored| id(&messages, stored.place)),
        queue: sent.queue,
        offset: sent.offset(),
    }))
}

pub(super) fn id(messages: &Messages, position: Position) -> String {
    let host = messages.store_host();
    let offset = position.offset();
    OffsetId { host, offset }.to_string()
}

/// Parses an offset ID of this log. With several logs, the host in the ID selects the log.
pub(super) fn position(messages: &Messages, id: &str) -> Option<Position> {
    let id = id.parse::<OffsetId>().ok()?;
    let (host, is_alone) = (id.host.to_string(), messages.all().len() == 1);
    let state = messages.state().lock();
    let is_own = is_alone || state.nodes().values().any(|at| at.broker == host);
    is_own.then_some(Position(id.offset as u64))
}

pub(super) fn describe(
    messages: &Messages,
    message: &Delivered,
    BodyQuery { body_bytes_max }: BodyQuery,
) -> Message {
    let whole = &message.message.body;
    let text = str::from_utf8(whole).ok();
    let end = body_bytes_max.unwrap_or(usize::MAX).min(whole.len());
    // Do not cut a character in two.
    let end = (0..=end).rfind(|end| text.is_none_or(|text| text.is_char_boundary(*end)));
    let body = &whole[..end.unwrap_or(0)];
    let trace = message
        .properties
        .get("traceparent")
        .and_then(|it| it.split('-').nth(1));
    let properties = message.properties.iter();
    let properties = properties.map(|(name, value)| (name.to_owned(), value.to_owned()));
    Message {
        id: id(messages, message.place),
        topic: message.topic.to_string(),
        queue: message.queue,
        offset: Some(message.offset),
        stored_ms: message.stored_ms,
        born_host: message.message.born_host.to_string(),
        reconsumed: message.reconsume_times,
        properties: properties.collect(),
        bytes: message.message.body.len(),
        body: String::from_utf8_lossy(body).into_owned(),
        body_base64: text.is_none().then(|| BASE64_STANDARD.encode(body)),
        truncated: body.len() < whole.len(),
        origin_topic: message.properties.get(key::RETRY_TOPIC).map(str::to_owned),
        trace: trace
            .filter(|id| id.len() == 32 && id.bytes().all(|it| it.is_ascii_hexdigit()))
            .map(str::to_owned),
        groups: None,
        waits_for: None,
    }
}

pub(super) async fn tail(messages: Messages, call: Call) -> Reply<Tail> {
    let (name, query) = (call.path("topic"), call.query::<TailQuery>()?);
    let mut after = query.after.iter().flat_map(|after| after.split(';'));
    let (mut found, mut cursors) = (Vec::new(), Vec::new());
    for log in messages.all() {
        let (own, cursor) = tail_of(&log, name, &query, after.next()).await?;
        found.extend(
            own.iter()
                .map(|message| describe(&log, message, BodyQuery::default())),
        );
        cursors.push(cursor);
    }
    if cursors.iter().all(Option::is_none) {
        return Err(ApiError::missing("topic", name));
    }
    found.sort_by_key(|message| (message.stored_ms, message.queue, message.offset));
    let cursors: Vec<String> = cursors.into_iter().map(Option::unwrap_or_default).collect();
    Ok(Json(Tail {
        messages: found,
        after: cursors.join(";"),
    }))
}

/// Returns the messages of one log and its cursor, which is `None` if the log lacks the topic.
async fn tail_of(
    messages: &Messages,
    name: &str,
    tail: &TailQuery,
    after: Option<&str>,
) -> Result<(Vec<Delivered>, Option<String>), ApiError> {
    let limit = tail.limit.unwrap_or(100).min(COUNT_MAX);
    let ends: Option<Vec<u64>> = {
        let state = messages.state().lock();
        let topic = state.topic(name);
        topic.map(|topic| topic.queues().map(|(_, queue)| queue.next()).collect())
    };
    let Some(ends) = ends else {
        return Ok((Vec::new(), None));
    };
    let mut next = ends.clone();
    if let Some(after) = after.filter(|after| !after.is_empty()) {
        let after: Result<Vec<u64>, _> = after.split(',').map(str::parse).collect();
        next = after.map_err(ApiError::invalid)?;
        next.resize(ends.len(), 0);
    } else if let Some(from_ms) = tail.from_ms {
        for (queue, offset) in (0..).zip(&mut next) {
            *offset = offsets::by_time(messages, name, queue, from_ms as i64)
                .await
                .map_err(ApiError::internal)?;
        }
    }
    let mut found = Vec::new();
    for (queue, offset) in (0..).zip(&mut next) {
        while found.len() < limit {
            let records = messages.records(name, queue, *offset, 1).await;
            let Some((at, record)) = records.map_err(ApiError::internal)?.pop() else {
                break;
            };
            *offset = at + 1;
            if tail
                .tag
                .as_ref()
                .is_some_and(|tag| checksum(tag) != record.tag)
            {
                continue;
            }
            let message = messages
                .message(&name.into(), queue, at, record.place)
                .await
                .map_err(ApiError::internal)?;
            let has_key = |message: &Delivered| {
                let mut keys = produce::keys(&message.properties);
                tail.key
                    .as_ref()
                    .is_none_or(|wanted| keys.any(|key| key == wanted))
            };
            found.extend(message.filter(has_key));
        }
    }
    let next: Vec<String> = next.iter().map(ToString::to_string).collect();
    Ok((found, Some(next.join(","))))
}

/// Returns the query and the number of entries to read from each log.
///
/// Without parameters, a list has the first `COUNT_MAX` entries of every log.
pub(super) fn paging(call: &Call) -> Result<(ListQuery, usize), ApiError> {
    let query = call.list()?;
    if query == ListQuery::default() {
        Ok((query, COUNT_MAX))
    } else {
        Ok((query.limited(COUNT_MAX, COUNT_MAX), usize::MAX))
    }
}

/// Finds a message by its unique ID or its offset ID.
pub(super) async fn show(messages: Messages, call: Call) -> Reply<Message> {
    let id = call.path("id");
    for log in messages.all() {
        if let Some(found) = find(&log, id).await? {
            return Ok(Json(found));
        }
    }
    Err(ApiError::missing("message", id))
}

async fn find(messages: &Messages, wanted: &str) -> Result<Option<Message>, ApiError> {
    let sum = checksum(wanted);
    // A retry or a dead letter is shown as its source message, with its state in each group.
    let offset_id = position(messages, wanted)
        .map(|place| messages.origin(place).map_or(place, |copy| copy.of));
    let queued = match offset_id {
        Some(place) => {
            let find = messages.scan_segments(move |reader| reader.find(None, place));
            find.await.map(Vec::from_iter)
        }
        None => Ok(Vec::new()),
    };
    let mut queued = queued.map_err(ApiError::internal)?;
    if queued.is_empty() {
        // Some clients' unique IDs also parse as offset IDs.
        let search = messages.search(None, move |_| [sum].into(), 0..=u64::MAX, SAME_ID_MAX);
        queued = search.await.map_err(ApiError::internal)?;
        queued.reverse();
    }
    let scan = messages.scan(move |state| {
        let queued = queued.into_iter().filter(|it| !it.topic.starts_with('%'));
        let mut found =
            Vec::from_iter(queued.map(|it| (it.topic, it.queue, it.offset, it.place, None)));
        let timed = state
            .timed()
            .map(|(_, place, one)| (place, one, "its time"));
        let halves = state
            .halves()
            .map(|(place, one)| (place, &one.waiter, "its transaction"));
        for (place, one, what) in timed.chain(halves) {
            if one.id == sum || Some(place) == offset_id {
                found.push((one.topic.clone(), one.queue, 0, place, Some(what)));
            }
        }
        found
    });
    for (topic, queue, offset, place, waits_for) in scan.await.map_err(ApiError::internal)? {
        let Some(message) = messages
            .message(&topic, queue, offset, place)
            .await
            .map_err(ApiError::internal)?
        else {
            continue;
        };
        if Some(place) != offset_id && message.properties.get(key::UNIQUE_ID) != Some(wanted) {
            continue;
        }
        let mut found = describe(messages, &message, BodyQuery::default());
        if let Some(reason) = waits_for {
            (found.offset, found.waits_for) = (None, Some(reason.to_owned()));
        } else {
            let scan = messages.scan(move |state| deliveries(state, &message));
            found.groups = Some(scan.await.map_err(ApiError::internal)?);
        }
        return Ok(Some(found));
    }
    Ok(None)
}

/// Returns the state of a message in each consumer group.
fn deliveries(state: &Broker, message: &Delivered) -> Vec<Delivery> {
    let groups = state.groups().filter_map(|(name, group)| {
        let progress = group.progress(&message.topic, message.queue)?;
        let copies = state.copies_of(message.place, name);
        let is_dead = copies.clone().any(|copied| copied.is_dead);
        let again = copies
            .filter(|copied| !copied.is_dead)
            .map(|copied| copied.times)
            .max();
        let given = progress.attempts(message.offset);
        let what = match given {
            _ if is_dead => "dead",
            Some(_) => "given",
            None if again.is_some() => "again",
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
            state: what.to_owned(),
            attempts: given,
            reconsumed: again,
        })
    });
    groups.collect()
}

/// Returns whether more than one check of a half message has been due, even if none was sent.
fn is_stuck(half: &Half) -> bool {
    half.checks.saturating_add(half.unsent_checks) > 1
}

pub(super) async fn transactions(messages: Messages, call: Call) -> Reply<HalfMessageList> {
    let (HalfMessageQuery { stuck }, (query, per_log)) = (call.query()?, paging(&call)?);
    let (mut transactions, mut total) = (Vec::new(), 0);
    for log in messages.all() {
        let state = log.frozen();
        let matches = state
            .halves()
            .filter(|(_, half)| (!stuck || is_stuck(half)) && query.matches(&half.waiter.topic));
        for (index, (position, half)) in matches.enumerate() {
            if index < per_log && query.includes(total) {
                transactions.push(HalfMessage {
                    id: id(&log, position),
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
pub(super) async fn delayed(messages: Messages, call: Call) -> Reply<DelayedList> {
    let (query, logs) = (call.list()?.limited(100, COUNT_MAX), messages.all());
    super::in_all_logs(&messages, move |states| {
        let all = logs
            .iter()
            .zip(states)
            .flat_map(|(log, state)| state.timed().map(move |one| (log, one)));
        let page = query.scan(&mut all.filter(|(_, (.., waiter))| query.matches(&waiter.topic)));
        let messages = page
            .items
            .into_iter()
            .map(|(log, (due_ms, place, waiter))| DelayedMessage {
                id: id(log, place),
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
