//! The admin API for messages: sending, reading, dead letters and undecided transactions.

use axum::Json;
use diwan_admin::mq::{
    DeadLetterList, DeadLettersRemoved, Delivery, HalfMessage, HalfMessageList, HalfMessageQuery,
    Message, SendMessage, SentMessage, Tail, TailQuery,
};
use diwan_admin::server::{Call, Reply};
use diwan_admin::{ApiError, ListQuery};
use diwan_rocketmq::{OffsetId, Properties, check_topic, key};
use diwan_service_host::Service as _;

use super::missing;
use crate::api::message::{BODY_BYTES_MAX, Outgoing};
use crate::api::{Delivered, Messages, offsets, produce};
use crate::state::{Back, Broker, Command, DeliveryTime, Position, checksum, dead_topic};

/// The maximum number of messages of one log in a response.
const COUNT_MAX: usize = 1_000;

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
        repeatable: None,
        producer: 0,
    });
    let sent = sent.await?;
    Ok(Json(SentMessage {
        id: sent.stored.map(|stored| id(&messages, stored.place)),
        queue: sent.queue,
        offset: sent.offset(),
    }))
}

fn id(messages: &Messages, position: Position) -> String {
    let host = messages.store_host();
    let offset = position.offset();
    OffsetId { host, offset }.to_string()
}

fn describe(messages: &Messages, message: &Delivered) -> Message {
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
        body: String::from_utf8_lossy(&message.message.body).into_owned(),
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
        found.extend(own.iter().map(|message| describe(&log, message)));
        cursors.push(cursor);
    }
    if cursors.iter().all(Option::is_none) {
        return Err(missing("topic", name));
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
            let record = {
                let state = messages.state().lock();
                let queue = state.topic(name).and_then(|topic| topic.queue(queue));
                queue.and_then(|queue| queue.iter(*offset).next())
            };
            let Some((at, record)) = record else {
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

pub(super) fn count_letters(messages: &Messages, group: &str) -> usize {
    let state = messages.state().lock();
    let topic = state.topic(&dead_topic(group)).into_iter();
    let queues = topic.flat_map(|topic| topic.queues());
    queues
        .map(|(_, queue)| (queue.next() - queue.first()) as usize)
        .sum()
}

/// Returns the query and the number of entries to read from each log.
///
/// Without parameters, a list has the first `COUNT_MAX` entries of every log.
fn paging(call: &Call) -> Result<(ListQuery, usize), ApiError> {
    let query = call.list()?;
    if query == ListQuery::default() {
        Ok((query, COUNT_MAX))
    } else {
        Ok((query.limited(COUNT_MAX, COUNT_MAX), usize::MAX))
    }
}

/// Returns the queue, offset and position of a group's oldest dead letters.
fn dead_records(state: &Broker, group: &str, limit: usize) -> Vec<(u32, u64, Position)> {
    let topic = state.topic(&dead_topic(group)).into_iter();
    let records = topic
        .flat_map(|topic| topic.queues())
        .flat_map(|(number, queue)| {
            queue
                .iter(0)
                .map(move |(offset, record)| (number, offset, record.place))
        });
    records.take(limit).collect()
}

pub(super) async fn dead(messages: Messages, call: Call) -> Reply<DeadLetterList> {
    let (group, (query, per_log)) = (call.path("group"), paging(&call)?);
    let (topic, is_filtered) = (dead_topic(group), !query.contains.is_empty());
    // Without a filter, the index gives the total, and only the messages of the page are read.
    let scan_limit = if is_filtered {
        query.scan_limit()
    } else {
        query.end()
    };
    let per_log = if is_filtered {
        per_log
    } else {
        per_log.min(scan_limit)
    };
    let (mut page, mut found, mut count) = (Vec::new(), 0, 0);
    for log in messages.all() {
        count += count_letters(&log, group);
        let group = group.to_owned();
        let records = log
            .scan(move |state| dead_records(state, &group, per_log))
            .await;
        for (queue, offset, position) in records.map_err(ApiError::internal)? {
            if found == scan_limit {
                break;
            }
            if is_filtered || query.includes(found) {
                let letter = log
                    .message(&topic, queue, offset, position)
                    .await
                    .map_err(ApiError::internal)?;
                let letter = letter.map(|letter| describe(&log, &letter));
                let Some(letter) = letter.filter(|letter| query.matches(&letter.body)) else {
                    continue;
                };
                page.extend(query.includes(found).then_some(letter));
            }
            found += 1;
        }
    }
    let (more, total) = if is_filtered {
        (found > query.end(), (found < scan_limit).then_some(found))
    } else {
        (count > found, Some(count))
    };
    Ok(Json(DeadLetterList {
        messages: page,
        more,
        total,
        count,
    }))
}

/// Resends all dead letters to their group, or drops them.
pub(super) async fn remove_dead(messages: Messages, call: Call) -> Reply<DeadLettersRemoved> {
    let (group, action) = (call.path("group"), call.path("action"));
    if action != "resend" && action != "drop" {
        return Err(missing("action", action));
    }
    let mut count = 0;
    for log in messages.all() {
        // Fix the number of batches first, because a resent message may soon become a dead letter
        // again.
        for _ in 0..count_letters(&log, group).div_ceil(COUNT_MAX) {
            count += remove_batch(&log, group, action == "resend").await?;
        }
    }
    Ok(Json(DeadLettersRemoved { messages: count }))
}

/// Removes the oldest dead letters of one log, and returns their number.
async fn remove_batch(messages: &Messages, group: &str, resends: bool) -> Result<usize, ApiError> {
    let topic = dead_topic(group);
    let records = dead_records(&messages.state().lock(), group, COUNT_MAX);
    let mut letters = Vec::new();
    for (queue, offset, position) in records {
        letters.extend(
            messages
                .message(&topic, queue, offset, position)
                .await
                .map_err(ApiError::internal)?,
        );
    }
    let again = letters.iter().filter(|_| resends).map(|letter| {
        Command::Back(Back {
            group: group.into(),
            place: messages
                .origin(letter.place)
                .map_or(letter.place, |copied| copied.of),
            tag: checksum(letter.tag().unwrap_or_default()),
            id: checksum(letter.properties.get(key::UNIQUE_ID).unwrap_or_default()),
            after_ms: Some(0),
            times_max: u32::MAX,
            bytes: letter.message.bytes,
        })
    });
    for again in again.collect::<Vec<_>>().chunks(Broker::BATCH_MAX) {
        messages.change_all(again.to_vec()).await?;
    }
    let queues = letters.chunk_by(|one, next| one.queue == next.queue);
    for last in queues.filter_map(<[_]>::last).collect::<Vec<_>>() {
        let gone = Command::Drop {
            topic: last.topic.clone(),
            queue: last.queue,
            before: last.offset + 1,
        };
        messages.change(gone).await?;
    }
    messages.read().await;
    Ok(letters.len())
}

/// Finds a message by its unique ID or its offset ID.
pub(super) async fn show(messages: Messages, call: Call) -> Reply<Message> {
    let id = call.path("id");
    for log in messages.all() {
        if let Some(found) = find(&log, id).await? {
            return Ok(Json(found));
        }
    }
    Err(missing("message", id))
}

async fn find(messages: &Messages, wanted: &str) -> Result<Option<Message>, ApiError> {
    let sum = checksum(wanted);
    let offset_id = wanted.parse::<OffsetId>().ok();
    // With several logs, the host in the ID selects the log.
    let offset_id = offset_id.filter(|id| {
        let host = id.host.to_string();
        let state = messages.state().lock();
        let mut nodes = state.nodes().values();
        messages.all().len() == 1 || nodes.any(|at| at.broker == host)
    });
    let offset_id = offset_id.map(|id| Position(id.offset as u64));
    let scan = messages.scan(move |state| {
        let mut found = Vec::new();
        for (name, topic) in state.topics().filter(|(name, _)| !name.starts_with('%')) {
            for (number, queue) in topic.queues() {
                let records = queue.iter(0);
                let same = records.filter(|(_, one)| one.id == sum || Some(one.place) == offset_id);
                found.extend(
                    same.map(|(offset, one)| (name.clone(), number, offset, one.place, None)),
                );
            }
        }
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
        let mut found = describe(messages, &message);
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

pub(super) async fn transactions(messages: Messages, call: Call) -> Reply<HalfMessageList> {
    let (HalfMessageQuery { stuck }, (query, per_log)) = (call.query()?, paging(&call)?);
    let (mut transactions, mut total) = (Vec::new(), 0);
    for log in messages.all() {
        let state = log.frozen();
        let matches = state
            .halves()
            .filter(|(_, half)| (!stuck || half.checks > 1) && query.matches(&half.waiter.topic));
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
