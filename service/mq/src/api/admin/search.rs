//! `GET /mq/v1/messages`: finds the newest messages by topic, key, tag and time.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::io;
use std::ops::Range;

use axum::Json;
use diwan_core_auth::{Principal, Scope};
use diwan_core_cold::ColdSort as _;
use diwan_wire_admin::mq::{BodyQuery, Message, MessageList, MessageQuery};
use diwan_wire_admin::server::{ApiRequest, Reply};
use diwan_wire_admin::{ApiError, Period};

use super::messages::{MESSAGES_PER_LOG_MAX, describe_message};
use crate::api::{MessageLog, batch, offsets};
use crate::segment::{IndexReader, QueuedMessage, SegmentError};
use crate::state::{Broker, Name, checksum, key_checksum};

const DEFAULT_LIMIT: usize = 100;
/// The maximum number of messages of one log that a search by key reads.
const KEY_MATCHES_MAX: usize = 10_000;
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
fn newest_with_tag(
    reader: IndexReader<'_>,
    name: &Name,
    ranges: Vec<Range<u64>>,
    tag: Option<u32>,
    count: usize,
) -> Result<Vec<QueuedMessage>, SegmentError> {
    let queues = reader
        .state
        .topic(name)
        .into_iter()
        .flat_map(|topic| topic.queues());

    let mut newest = Vec::new();
    for ((number, queue), range) in queues.zip(ranges) {
        let first = range.start.max(queue.first_offset());
        let mut end = range.end.min(queue.next_offset());
        let target_len = newest.len() + count;
        // Read the queue backwards, a page at a time. A page does not cross the start of a sealed
        // run or of the unsealed records.
        while first < end && newest.len() < target_len {
            let run_start = queue
                .run_at(end - 1)
                .map_or(queue.first_unsealed(), |run| run.start);
            let from = end.saturating_sub(PAGE_RECORDS).max(run_start).max(first);
            let records = reader.records(name, number, from, (end - from) as usize)?;

            let tagged = records
                .into_iter()
                .rev()
                .filter(|(_, record)| tag.is_none_or(|tag| tag == record.tag));
            newest.extend(tagged.map(|(offset, record)| QueuedMessage {
                topic: name.clone(),
                queue: number,
                offset,
                position: record.place,
            }));
            end = from;
        }

        // Positions grow with time, so this keeps the newest messages of all queues so far.
        newest.cold_sort_by_key(|record| Reverse(record.position));
        newest.truncate(count);
    }
    Ok(newest)
}

async fn find_candidates(
    log: &MessageLog,
    query: &MessageQuery,
    period: Period,
    count: usize,
) -> io::Result<Vec<QueuedMessage>> {
    if let Some(key) = query.key.clone() {
        let topic = query.topic.as_deref().map(Name::from);
        let topic_filter = topic.clone();
        let period_ms = period.from_ms.unwrap_or(0)..=period.to_ms.unwrap_or(u64::MAX);
        let checksums = move |state: &Broker| key_checksums(state, topic_filter.as_deref(), &key);
        return log
            .search_by_key(topic, checksums, period_ms, KEY_MATCHES_MAX)
            .await;
    }

    let name = Name::from(query.topic.as_deref().unwrap_or_default());
    let queues = log
        .frozen_state()
        .topic(&name)
        .map_or(0, |topic| topic.queues().count());
    let mut ranges = vec![0..u64::MAX; queues];
    for (number, range) in (0..).zip(&mut ranges) {
        let to_signed = |ms: u64| i64::try_from(ms).unwrap_or(i64::MAX);
        if let Some(from_ms) = period.from_ms {
            range.start = offsets::offset_at_time(log, &name, number, to_signed(from_ms)).await?;
        }
        if let Some(to_ms) = period.to_ms {
            range.end =
                offsets::offset_at_time(log, &name, number, to_signed(to_ms.saturating_add(1)))
                    .await?;
        }
    }

    let tag = query.tag.as_deref().map(checksum);
    log.scan_segments(move |reader| newest_with_tag(reader, &name, ranges, tag, count))
        .await
}

/// Returns up to `count` matches of one log, and whether it stopped at the size limit.
async fn search_log(
    log: &MessageLog,
    caller: &Principal,
    query: &MessageQuery,
    (period, body_query): (Period, BodyQuery),
    count: usize,
) -> io::Result<(Vec<Message>, bool)> {
    let mut matches = Vec::new();
    let mut body_bytes_total = 0;
    for QueuedMessage {
        topic,
        queue,
        offset,
        position,
    } in find_candidates(log, query, period, count).await?
    {
        if !caller.may_read(&Scope::Topic(&topic)) {
            continue;
        }
        if matches.len() == count || body_bytes_total > BODIES_BYTES_MAX {
            return Ok((matches, true));
        }

        let Some(message) = log
            .read_for_delivery(&topic, queue, offset, position)
            .await?
        else {
            continue;
        };

        // The index has only checksums, and lacks the times of unsealed messages.
        let has_key = |key: &String| {
            period.includes(message.stored_ms)
                && batch::indexed_keys(&message.properties).any(|message_key| message_key == key)
        };
        if query.key.as_ref().is_none_or(has_key)
            && query
                .tag
                .as_deref()
                .is_none_or(|tag| message.tag() == Some(tag))
        {
            let message = describe_message(log, &message, body_query);
            body_bytes_total += message.body.len();
            matches.push(message);
        }
    }

    Ok((matches, false))
}

/// Searches all logs for messages by topic, key, tag and period, and returns the newest first.
pub(super) async fn search_messages(messages: MessageLog, call: ApiRequest) -> Reply<MessageList> {
    let query = call.query::<MessageQuery>()?;
    let period_and_body_query = (call.query()?, call.query()?);
    let caller = call.extension::<Principal>()?;
    if let Some(topic) = &query.topic {
        caller.read(Scope::Topic(topic))?;
    }

    let logs = messages.all_logs();
    match &query.topic {
        Some(topic)
            if logs
                .iter()
                .all(|log| log.frozen_state().topic(topic).is_none()) =>
        {
            return Err(ApiError::missing("topic", topic));
        }
        None if query.key.is_none() => {
            return Err(ApiError::invalid_field(
                "topic",
                "required unless key is set",
            ));
        }
        _ => {}
    }

    let limit = query
        .limit
        .unwrap_or(DEFAULT_LIMIT)
        .min(MESSAGES_PER_LOG_MAX);
    let mut list = MessageList::default();

    // One message more than the limit is requested, to find out whether there are more.
    for log in &logs {
        let (matches, more) = search_log(log, caller, &query, period_and_body_query, limit + 1)
            .await
            .map_err(ApiError::internal)?;
        list.messages.extend(matches);
        list.more |= more;
    }

    list.messages
        .cold_sort_by_key(|message| Reverse(message.stored_ms));
    list.more |= list.messages.len() > limit;
    list.messages.truncate(limit);
    Ok(Json(list))
}
