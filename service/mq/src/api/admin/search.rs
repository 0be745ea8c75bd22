//! `GET /mq/v1/messages`: finds the newest messages by topic, key, tag and time.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::io;
use std::ops::Range;

use axum::Json;
use diwan_admin::mq::{BodyQuery, Message, MessageList, MessageQuery};
use diwan_admin::server::{Call, Reply};
use diwan_admin::{ApiError, Period};

use super::messages::{COUNT_MAX, describe};
use crate::api::{Messages, offsets, produce};
use crate::segment::{Queued, Reader, SegmentError};
use crate::state::{Broker, Name, checksum, key_checksum};

const DEFAULT_LIMIT: usize = 100;
/// The maximum number of messages of one log that a search by key reads.
const KEYED_MAX: usize = 10_000;
/// The size at which a response ends early.
const BODIES_BYTES_MAX: usize = 32 << 20;

/// The number of records that a search by tag reads at a time.
const PAGE_RECORDS: u64 = 1_024;

/// Returns the checksums that `key` has in `topic`, or in each topic.
fn key_checksums(state: &Broker, topic: Option<&str>, key: &str) -> BTreeSet<u32> {
    match topic {
        Some(topic) => [key_checksum(topic, key)].into(),
        None => state
            .topics()
            .map(|(topic, _)| key_checksum(topic, key))
            .collect(),
    }
}

/// Returns the newest `count` messages with a tag among the given offsets of each queue.
fn newest(
    reader: Reader<'_>,
    name: &Name,
    ranges: Vec<Range<u64>>,
    tag: Option<u32>,
    count: usize,
) -> Result<Vec<Queued>, SegmentError> {
    let queues = reader
        .state
        .topic(name)
        .into_iter()
        .flat_map(|topic| topic.queues());
    let mut all = Vec::new();
    for ((number, queue), range) in queues.zip(ranges) {
        let (first, mut end) = (range.start.max(queue.first()), range.end.min(queue.next()));
        let wanted = all.len() + count;
        while first < end && all.len() < wanted {
            let part = queue
                .run_at(end - 1)
                .map_or(queue.first_unsealed(), |run| run.start);
            let from = end.saturating_sub(PAGE_RECORDS).max(part).max(first);
            let records = reader.records(name, number, from, (end - from) as usize)?;
            let tagged = records
                .into_iter()
                .rev()
                .filter(|(_, it)| tag.is_none_or(|tag| tag == it.tag));
            all.extend(tagged.map(|(offset, record)| Queued {
                topic: name.clone(),
                queue: number,
                offset,
                place: record.place,
            }));
            end = from;
        }
        all.sort_unstable_by_key(|it| Reverse(it.place));
        all.truncate(count);
    }
    Ok(all)
}

async fn candidates(
    log: &Messages,
    wanted: &MessageQuery,
    period: Period,
    count: usize,
) -> io::Result<Vec<Queued>> {
    if let Some(key) = wanted.key.clone() {
        let topic = wanted.topic.as_deref().map(Name::from);
        let only = topic.clone();
        let period_ms = period.from_ms.unwrap_or(0)..=period.to_ms.unwrap_or(u64::MAX);
        let checksums = move |state: &Broker| key_checksums(state, only.as_deref(), &key);
        return log.search(topic, checksums, period_ms, KEYED_MAX).await;
    }
    let name = Name::from(wanted.topic.as_deref().unwrap_or_default());
    let queues = log
        .frozen()
        .topic(&name)
        .map_or(0, |topic| topic.queues().count());
    let mut ranges = vec![0..u64::MAX; queues];
    for (number, range) in (0..).zip(&mut ranges) {
        let signed = |ms: u64| i64::try_from(ms).unwrap_or(i64::MAX);
        if let Some(from_ms) = period.from_ms {
            range.start = offsets::by_time(log, &name, number, signed(from_ms)).await?;
        }
        if let Some(to_ms) = period.to_ms {
            range.end =
                offsets::by_time(log, &name, number, signed(to_ms.saturating_add(1))).await?;
        }
    }
    let tag = wanted.tag.as_deref().map(checksum);
    log.scan_segments(move |reader| newest(reader, &name, ranges, tag, count))
        .await
}

/// Returns up to `count` matches of one log, and whether it stopped at the size limit.
async fn search_log(
    log: &Messages,
    wanted: &MessageQuery,
    (period, body): (Period, BodyQuery),
    count: usize,
) -> io::Result<(Vec<Message>, bool)> {
    let (mut found, mut bytes) = (Vec::new(), 0);
    for Queued {
        topic,
        queue,
        offset,
        place,
    } in candidates(log, wanted, period, count).await?
    {
        if found.len() == count || bytes > BODIES_BYTES_MAX {
            return Ok((found, true));
        }
        let Some(message) = log.message(&topic, queue, offset, place).await? else {
            continue;
        };
        // The index has only checksums, and lacks the times of unsealed messages.
        let has_key = |key: &String| {
            period.includes(message.stored_ms)
                && produce::keys(&message.properties).any(|it| it == key)
        };
        if wanted.key.as_ref().is_none_or(has_key)
            && wanted
                .tag
                .as_deref()
                .is_none_or(|tag| message.tag() == Some(tag))
        {
            let message = describe(log, &message, body);
            bytes += message.body.len();
            found.push(message);
        }
    }
    Ok((found, false))
}

pub(super) async fn search(messages: Messages, call: Call) -> Reply<MessageList> {
    let (wanted, options) = (
        call.query::<MessageQuery>()?,
        (call.query()?, call.query()?),
    );
    let logs = messages.all();
    match &wanted.topic {
        Some(topic) if logs.iter().all(|log| log.frozen().topic(topic).is_none()) => {
            return Err(ApiError::missing("topic", topic));
        }
        None if wanted.key.is_none() => {
            return Err(ApiError::invalid_field(
                "topic",
                "required unless key is set",
            ));
        }
        _ => {}
    }
    let limit = wanted.limit.unwrap_or(DEFAULT_LIMIT).min(COUNT_MAX);
    let mut list = MessageList::default();
    for log in &logs {
        let (found, more) = search_log(log, &wanted, options, limit + 1)
            .await
            .map_err(ApiError::internal)?;
        list.messages.extend(found);
        list.more |= more;
    }
    list.messages
        .sort_by_key(|message| Reverse(message.stored_ms));
    list.more |= list.messages.len() > limit;
    list.messages.truncate(limit);
    Ok(Json(list))
}
