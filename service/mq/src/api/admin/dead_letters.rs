//! The admin API for dead letters.

use axum::Json;
use diwan_admin::ApiError;
use diwan_admin::mq::{DeadLetterList, DeadLetterSelection, DeadLettersRemoved};
use diwan_admin::server::{Call, Reply};
use diwan_rocketmq::{OffsetId, key};
use diwan_service_host::Service as _;

use super::messages::{COUNT_MAX, describe, paging, position};
use crate::api::Messages;
use crate::state::{Back, Broker, Command, CommandResult, Position, checksum, dead_topic};

pub(super) fn count_letters(state: &Broker, group: &str) -> usize {
    let topic = state.topic(&dead_topic(group)).into_iter();
    let queues = topic.flat_map(|topic| topic.queues());
    queues
        .map(|(_, queue)| (queue.next() - queue.first()) as usize)
        .sum()
}

/// Returns the queue, offset and position of a group's oldest dead letters.
fn dead_records(state: &Broker, group: &str, limit: usize) -> Vec<(u32, u64, Position)> {
    let topic = state.topic(&dead_topic(group)).into_iter();
    let records = topic
        .flat_map(|topic| topic.queues())
        .flat_map(|(number, queue)| {
            queue
                .unsealed_from(0)
                .map(move |(offset, record)| (number, offset, record.place))
        });
    records.take(limit).collect()
}

pub(super) async fn list(messages: Messages, call: Call) -> Reply<DeadLetterList> {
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
    let (mut page, mut found, mut count, body) = (Vec::new(), 0, 0, call.query()?);
    for log in messages.all() {
        count += count_letters(&log.frozen(), group);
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
                let letter =
                    letter.filter(|it| query.matches(&String::from_utf8_lossy(&it.message.body)));
                let Some(letter) = letter else {
                    continue;
                };
                page.extend(query.includes(found).then(|| describe(&log, &letter, body)));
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

/// Resends the selected dead letters, or all of them, to their group, or drops them.
pub(super) async fn remove(messages: Messages, call: Call) -> Reply<DeadLettersRemoved> {
    let (group, action) = (call.path("group"), call.path("action"));
    if action != "resend" && action != "drop" {
        return Err(ApiError::missing("action", action));
    }
    if let DeadLetterSelection { ids: Some(ids) } = call.json_or_default()? {
        return remove_selected(&messages, group, &ids, action == "resend").await;
    }
    let mut count = 0;
    for log in messages.all() {
        // Fix the number of batches first, because a resent message may soon become a dead letter
        // again.
        for _ in 0..count_letters(&log.frozen(), group).div_ceil(COUNT_MAX) {
            count += remove_batch(&log, group, action == "resend").await?;
        }
    }
    Ok(Json(DeadLettersRemoved { messages: count }))
}

async fn remove_selected(
    messages: &Messages,
    group: &str,
    ids: &[String],
    resends: bool,
) -> Reply<DeadLettersRemoved> {
    if ids.len() > COUNT_MAX || ids.iter().any(|id| id.parse::<OffsetId>().is_err()) {
        return Err(ApiError::invalid_field(
            "ids",
            format!("expected up to {COUNT_MAX} IDs from the list of dead letters"),
        ));
    }
    let mut count = 0;
    for log in messages.all() {
        let places: Vec<_> = ids.iter().filter_map(|id| position(&log, id)).collect();
        if places.is_empty() {
            continue;
        }
        // Before log version 4, every node applies the command as a tick.
        let CommandResult::Each(removed) = log
            .change(Command::RemoveDead {
                group: group.into(),
                places,
                resends,
            })
            .await?
        else {
            return Err(ApiError::not_upgraded());
        };
        count += removed.len();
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
            from: Some((topic.clone(), letter.queue, letter.offset)),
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
