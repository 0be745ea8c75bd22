//! The admin API for resetting and deleting a consumer group's offsets.

use std::collections::BTreeMap;

use axum::Json;
use diwan_core_auth::{Principal, Scope};
use diwan_wire_admin::mq::{NewOffsets, QueueOffset, ResetOffsets};
use diwan_wire_admin::server::{ApiRequest, Reply};
use diwan_wire_admin::{ApiError, Empty, ErrorCode};

use super::permissions::{readable_group, writable_group};
use crate::api::{ChangeError, MessageLog, offsets};
use crate::state::{Broker, Command, Name};

/// Deletes a group's offsets in one topic, so that they no longer keep its messages.
pub(super) async fn delete_subscription(messages: MessageLog, call: ApiRequest) -> Reply<Empty> {
    let group = Name::from(writable_group(&call)?);
    let topic = Name::from(call.path_parameter("topic"));
    if topic.starts_with("%RETRY%") {
        return Err(ApiError::invalid(
            "a group cannot unsubscribe from its retries; reset its offset instead",
        ));
    }

    let report = messages.collect_consumers(Some(group.clone())).await;
    if let Some(id) = report.groups.values().find_map(|it| it.reader_of(&topic)) {
        let reason = format!("the consumer {id} still reads topic {topic}; stop it first");
        return Err(ApiError::new(ErrorCode::Conflict, reason));
    }
    if report.is_partial {
        let reason = "a node has not reported its consumers, so one of them may read the topic";
        return Err(ApiError::unavailable(reason));
    }

    let mut result = Err(ApiError::not_found(format!(
        "group {group} has no offset in topic {topic}"
    )));
    for log in messages.all_logs() {
        if !log.wait_for_version(Broker::tracks_subscription_use).await {
            return Err(ApiError::not_upgraded());
        }
        log.catch_up().await;

        if !committed_offsets(&log, &group, &topic).is_empty() {
            let (group, topic) = (group.clone(), topic.clone());
            log.submit(Command::Unsubscribe { group, topic }).await?;
            log.catch_up().await;
            result = Ok(Json(Empty {}));
        }
    }
    result
}

pub(super) async fn reset_offsets(messages: MessageLog, call: ApiRequest) -> Reply<NewOffsets> {
    let group = writable_group(&call)?;
    let request: ResetOffsets = call.json()?;
    let caller = call.extension::<Principal>()?;
    caller.read(Scope::Topic(&request.topic))?;
    plan_or_apply_reset(&messages, group, request, true).await
}

/// Returns the result of a reset without changing any offset.
pub(super) async fn preview_reset(messages: MessageLog, call: ApiRequest) -> Reply<NewOffsets> {
    let group = readable_group(&call)?;
    let request: ResetOffsets = call.query()?;
    let caller = call.extension::<Principal>()?;
    caller.read(Scope::Topic(&request.topic))?;
    plan_or_apply_reset(&messages, group, request, false).await
}

/// Returns the logs that a reset selects, after checking its queue and its offset.
async fn selected_logs(
    messages: &MessageLog,
    request: &ResetOffsets,
) -> Result<Vec<MessageLog>, ApiError> {
    let ResetOffsets { topic, broker, .. } = request;
    let mut logs = messages.all_logs();
    let Some(number) = request.queue else {
        if broker.is_some() || request.offset.is_some() {
            return Err(ApiError::invalid(
                "a broker or an offset also needs a queue",
            ));
        }
        return Ok(logs);
    };

    logs.retain(|log| {
        broker
            .as_ref()
            .is_none_or(|name| *name == log.settings().broker_name)
    });
    let mut matching = Vec::new();
    for log in logs {
        log.catch_up().await;
        let state = log.frozen_state();
        if let Some(queue) = state.topic(topic).and_then(|topic| topic.queue(number)) {
            matching.push((queue.first_offset()..=queue.next_offset(), log));
        }
    }

    match (&matching[..], request.offset) {
        ([], _) => Err(ApiError::not_found(format!(
            "topic {topic} has no such queue or broker"
        ))),
        ([_, _, ..], _) => Err(ApiError::invalid(format!(
            "several brokers have queue {number}; name one"
        ))),
        (_, Some(_)) if request.from_ms.is_some() => {
            Err(ApiError::invalid("use either a time or an offset"))
        }
        ([(offsets, _)], Some(offset)) if !offsets.contains(&offset) => {
            Err(ApiError::invalid(format!(
                "invalid offset {offset}: use {} to {}",
                offsets.start(),
                offsets.end()
            )))
        }
        ([(_, log)], _) => Ok(vec![log.clone()]),
    }
}

/// Computes a group's new offsets, and commits them if `applies` is set. Without a time or an offset,
/// they are the ends of the queues.
async fn plan_or_apply_reset(
    messages: &MessageLog,
    group: &str,
    request: ResetOffsets,
    applies: bool,
) -> Reply<NewOffsets> {
    let from_ms = request.from_ms.map_or(-1, |ms| ms as i64);
    let group = Name::from(group);
    let topic = Name::from(&*request.topic);
    let mut all_rows = Vec::new();
    let mut rejection = None;

    for log in selected_logs(messages, &request).await? {
        let result = async {
            let offsets =
                offsets::plan_reset(&log, &group, &topic, from_ms, request.queue, request.offset)
                    .await?;
            let previous = committed_offsets(&log, &group, &topic);

            let rows = offsets.iter().map(|(_, queue, offset)| QueueOffset {
                broker: log.settings().broker_name.to_string(),
                queue: *queue,
                offset: *offset,
                previous: previous.get(queue).copied(),
            });
            let rows = Vec::from_iter(rows);
            let group = group.clone();
            if applies {
                log.submit(Command::Reset { group, offsets }).await?;
            }
            Ok(rows)
        };

        match result.await {
            Ok(rows) => all_rows.extend(rows),
            // The group may have consumed from other logs only.
            Err(error @ ChangeError::Refused(_)) => rejection = Some(error),
            Err(error) => return Err(error.into()),
        }
    }

    match rejection.filter(|_| all_rows.is_empty()) {
        Some(error) => Err(error.into()),
        None => Ok(Json(NewOffsets { offsets: all_rows })),
    }
}

/// Returns a group's offset in each queue of a topic in which it has one.
fn committed_offsets(log: &MessageLog, group: &str, topic: &Name) -> BTreeMap<u32, u64> {
    let state = log.frozen_state();
    let queues = state
        .group(group)
        .into_iter()
        .flat_map(|group| group.all_progress());
    let topic_queues = queues.filter(|(name, ..)| *name == topic);
    topic_queues
        .filter_map(|(_, queue, progress)| Some((queue, progress.offset?)))
        .collect()
}
