//! The admin API for dead letters.

use axum::Json;
use diwan_storage_service_host::Service as _;
use diwan_wire_admin::ApiError;
use diwan_wire_admin::mq::{DeadLetterList, DeadLetterSelection, DeadLettersRemoved};
use diwan_wire_admin::server::{ApiRequest, Reply};
use diwan_wire_rocketmq::OffsetId;

use super::messages::{MESSAGES_PER_LOG_MAX, describe_message, paging_parameters, parse_offset_id};
use super::permissions::{readable_group, writable_group};
use crate::api::MessageLog;
use crate::state::{
    Broker, Command, CommandResult, Position, SendBack, checksum, dead_letter_topic,
};

pub(super) fn count_dead_letters(state: &Broker, group: &str) -> usize {
    let topic = state.topic(&dead_letter_topic(group)).into_iter();
    let queues = topic.flat_map(|topic| topic.queues());
    queues
        .map(|(_, queue)| (queue.next_offset() - queue.first_offset()) as usize)
        .sum()
}

/// Returns the queue, offset and position of a group's oldest dead letters.
fn oldest_dead_letters(state: &Broker, group: &str, limit: usize) -> Vec<(u32, u64, Position)> {
    let topic = state.topic(&dead_letter_topic(group)).into_iter();
    let records = topic
        .flat_map(|topic| topic.queues())
        .flat_map(|(number, queue)| {
            queue
                .unsealed_from(0)
                .map(move |(offset, record)| (number, offset, record.place))
        });
    records.take(limit).collect()
}

/// Lists one page of a group's dead letters, log by log and the oldest first. The query can filter
/// them by a string in the body.
pub(super) async fn list_dead_letters(
    messages: MessageLog,
    call: ApiRequest,
) -> Reply<DeadLetterList> {
    let group = readable_group(&call)?;
    let (query, per_log) = paging_parameters(&call)?;
    let topic = dead_letter_topic(group);
    let is_filtered = !query.contains.is_empty();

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

    let mut page = Vec::new();
    let mut match_count = 0;
    let mut letter_count = 0;
    let body_query = call.query()?;
    for log in messages.all_logs() {
        letter_count += count_dead_letters(&log.frozen_state(), group);
        let group = group.to_owned();
        let records = log
            .scan_state(move |state| oldest_dead_letters(state, &group, per_log))
            .await;

        for (queue, offset, position) in records.map_err(ApiError::internal)? {
            if match_count == scan_limit {
                break;
            }
            // A filter needs every body. Without one, only the page's messages are read.
            if is_filtered || query.includes(match_count) {
                let letter = log
                    .read_for_delivery(&topic, queue, offset, position)
                    .await
                    .map_err(ApiError::internal)?;
                let letter = letter
                    .filter(|letter| query.matches(&String::from_utf8_lossy(&letter.message.body)));
                let Some(letter) = letter else {
                    continue;
                };
                page.extend(
                    query
                        .includes(match_count)
                        .then(|| describe_message(&log, &letter, body_query)),
                );
            }
            match_count += 1;
        }
    }

    // A filtered scan that stopped at its limit does not know the total.
    let (more, total) = if is_filtered {
        (
            match_count > query.end(),
            (match_count < scan_limit).then_some(match_count),
        )
    } else {
        (letter_count > match_count, Some(letter_count))
    };
    Ok(Json(DeadLetterList {
        messages: page,
        more,
        total,
        count: letter_count,
    }))
}

/// Resends the selected dead letters, or all of them, to their group, or drops them.
pub(super) async fn remove_dead_letters(
    messages: MessageLog,
    call: ApiRequest,
) -> Reply<DeadLettersRemoved> {
    let group = writable_group(&call)?;
    let action = call.path_parameter("action");
    if action != "resend" && action != "drop" {
        return Err(ApiError::missing("action", action));
    }

    if let DeadLetterSelection { ids: Some(ids) } = call.json_or_default()? {
        return remove_selected(&messages, group, &ids, action == "resend").await;
    }

    let mut count = 0;
    for log in messages.all_logs() {
        // Fix the number of batches first, because a resent message may soon become a dead letter
        // again.
        for _ in 0..count_dead_letters(&log.frozen_state(), group).div_ceil(MESSAGES_PER_LOG_MAX) {
            count += remove_batch(&log, group, action == "resend").await?;
        }
    }
    Ok(Json(DeadLettersRemoved { messages: count }))
}

async fn remove_selected(
    messages: &MessageLog,
    group: &str,
    ids: &[String],
    resends: bool,
) -> Reply<DeadLettersRemoved> {
    if ids.len() > MESSAGES_PER_LOG_MAX || ids.iter().any(|id| id.parse::<OffsetId>().is_err()) {
        return Err(ApiError::invalid_field(
            "ids",
            format!("expected up to {MESSAGES_PER_LOG_MAX} IDs from the list of dead letters"),
        ));
    }

    let mut count = 0;
    for log in messages.all_logs() {
        let positions: Vec<_> = ids
            .iter()
            .filter_map(|id| parse_offset_id(&log, id))
            .collect();
        if positions.is_empty() {
            continue;
        }

        // Before log version 4, every node applies the command as a tick.
        let CommandResult::Each(removed) = log
            .submit(Command::RemoveDead {
                group: group.into(),
                places: positions,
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

/// Removes the oldest dead letters of one log, and returns their number. With `resends`, each is
/// first sent back to the group for another delivery.
async fn remove_batch(
    messages: &MessageLog,
    group: &str,
    resends: bool,
) -> Result<usize, ApiError> {
    let topic = dead_letter_topic(group);
    let records = oldest_dead_letters(&messages.state().lock(), group, MESSAGES_PER_LOG_MAX);
    let mut letters = Vec::new();
    for (queue, offset, position) in records {
        letters.extend(
            messages
                .read_for_delivery(&topic, queue, offset, position)
                .await
                .map_err(ApiError::internal)?,
        );
    }

    // A resent letter refers to its source message. It is due at once, whatever its attempts.
    let resend_commands = letters.iter().filter(|_| resends).map(|letter| {
        Command::Back(SendBack {
            group: group.into(),
            place: messages
                .copy_record(letter.position)
                .map_or(letter.position, |copied| copied.of),
            tag: checksum(letter.tag().unwrap_or_default()),
            id: checksum(letter.properties.unique_id()),
            after_ms: Some(0),
            level: 0,
            times_max: u32::MAX,
            bytes: letter.message.bytes,
            from: Some((topic.clone(), letter.queue, letter.offset)),
        })
    });
    for batch in resend_commands
        .collect::<Vec<_>>()
        .chunks(Broker::BATCH_MAX)
    {
        messages.submit_all(batch.to_vec()).await?;
    }

    // The letters are dropped only after they have been resent, so a failure loses none.
    let queues = letters.chunk_by(|letter, next| letter.queue == next.queue);
    for last in queues.filter_map(<[_]>::last).collect::<Vec<_>>() {
        let drop_command = Command::Drop {
            topic: last.topic.clone(),
            queue: last.queue,
            before: last.offset + 1,
        };
        messages.submit(drop_command).await?;
    }

    // The next batch must not see these letters again.
    messages.catch_up().await;
    Ok(letters.len())
}
