//! Reports on the offsets of topics and the progress of consumer groups.

use std::collections::BTreeMap;
use std::time::Duration;

use diwan_wire_rocketmq::codes::response;
use serde::Serialize;
use serde_json::{Value, json};

use super::{topic_list_reply, topic_not_found};
use crate::api::MessageLog;
use crate::api::remoting::offsets::format_queue_table;
use crate::api::remoting::request::{HandlerResult, Reply, Request, invalid_parameter};
use crate::api::statistics::CounterKey;
use crate::state::{Backlog, Broker, Command, ConsumerProgress, Group, Name};

/// Period over which the rates in these reports are averaged.
const RATE_PERIOD: Duration = Duration::from_secs(60);

/// Returns the store time of the message at `offset`, or `None` if the queue does not have it.
async fn stored_ms_at_offset(
    messages: &MessageLog,
    (topic, queue): (&str, u32),
    offset: Option<u64>,
) -> std::io::Result<Option<u64>> {
    match offset {
        Some(offset) => messages.stored_ms_at(topic, queue, offset).await,
        None => Ok(None),
    }
}

fn rate_per_second(messages: &MessageLog, counter: &CounterKey) -> f64 {
    let growth = messages.counter_growth(counter, RATE_PERIOD);
    growth.map_or(0.0, |growth| growth.per_second)
}

fn group_not_found(name: &str) -> Reply {
    let reason = format!("consumer group {name} does not exist");
    Reply::new(response::SUBSCRIPTION_GROUP_NOT_EXIST, reason)
}

pub(super) async fn topic_stats(messages: &MessageLog, request: &Request) -> HandlerResult {
    let name = request.name_field("topic")?;
    let state = messages.frozen_state();
    let topic = state.topic(&name).ok_or_else(|| topic_not_found(&name))?;

    let mut rows = Vec::new();
    for (number, queue) in topic.queues() {
        let updated_ms = stored_ms_at_offset(
            messages,
            (&name, number),
            queue.next_offset().checked_sub(1),
        )
        .await?;
        let value = json!({
            "minOffset": queue.first_offset(), "maxOffset": queue.next_offset(),
            "lastUpdateTimestamp": updated_ms.unwrap_or(0),
        });
        rows.push((name.clone(), number, value));
    }

    let table = format_queue_table(&messages.settings().broker_name, &rows);
    let rate = rate_per_second(messages, &CounterKey::TopicMessages(name));
    let body = format!("{{\"offsetTable\":{table},\"topicPutTps\":{rate:.3}}}");
    Ok(Reply::ok().with_body(body))
}

/// Returns the queues in which a group has an offset, by topic.
fn backlogs_by_topic<'a>(
    state: &'a Broker,
    group: &'a Group,
) -> BTreeMap<&'a Name, Vec<Backlog<'a>>> {
    let mut topics = BTreeMap::<_, Vec<_>>::new();
    for backlog in state.backlogs(group).filter(|it| it.offset.is_some()) {
        topics.entry(backlog.topic).or_default().push(backlog);
    }
    topics
}

/// Returns the offset up to which a queue's messages have been delivered to the group. For pull
/// consumers, only the committed offset is known.
fn delivered_offset(backlog: &Backlog<'_>) -> u64 {
    let untouched = backlog
        .progress
        .and_then(ConsumerProgress::first_undelivered);
    untouched.max(backlog.offset).unwrap_or(0)
}

/// Formats a group's progress in some topics as RocketMQ's `ConsumeStats`.
async fn format_consume_stats(
    messages: &MessageLog,
    group: &Name,
    topics: &[(&Name, Vec<Backlog<'_>>)],
) -> Result<String, Reply> {
    let mut rows = Vec::new();
    let mut total_rate = 0.0;
    for (topic, backlogs) in topics {
        let counter = CounterKey::GroupMessages(group.clone(), (*topic).clone());
        total_rate += rate_per_second(messages, &counter);
        for backlog in backlogs {
            let last = backlog.offset.and_then(|offset| offset.checked_sub(1));
            let last_ms = stored_ms_at_offset(messages, (topic, backlog.number), last).await?;
            let value = json!({
                "brokerOffset": backlog.queue.next_offset(), "consumerOffset": backlog.offset,
                "pullOffset": delivered_offset(backlog), "lastTimestamp": last_ms.unwrap_or(0),
            });
            rows.push(((*topic).clone(), backlog.number, value));
        }
    }

    let table = format_queue_table(&messages.settings().broker_name, &rows);
    Ok(format!(
        "{{\"consumeTps\":{total_rate:.3},\"offsetTable\":{table}}}"
    ))
}

pub(super) async fn group_stats(messages: &MessageLog, request: &Request) -> HandlerResult {
    let name = request.name_field("consumerGroup")?;
    let state = messages.frozen_state();
    let group = state.group(&name).ok_or_else(|| group_not_found(&name))?;
    let requested_topics = request
        .optional_field("topicList")
        .or(request.optional_field("topic"));
    let mut topics = Vec::from_iter(backlogs_by_topic(&state, group));
    topics.retain(|(topic, _)| {
        requested_topics.is_none_or(|list| list.split(';').any(|it| it == &***topic))
    });
    Ok(Reply::ok().with_body(format_consume_stats(messages, &name, &topics).await?))
}

pub(super) async fn all_group_stats(messages: &MessageLog, request: &Request) -> HandlerResult {
    let is_ordered_only = request.parse_field_or("isOrder", false)?;
    let state = messages.frozen_state();
    let mut groups = Vec::new();
    let mut lag = 0;
    let mut in_flight = 0;

    for (name, group) in state.groups() {
        let mut topics = Vec::new();
        for (topic, backlogs) in backlogs_by_topic(&state, group) {
            if is_ordered_only && state.topic(topic).is_none_or(|it| !it.config.is_ordered) {
                continue;
            }
            lag += backlogs.iter().map(Backlog::lag).sum::<u64>();
            in_flight += backlogs.iter().map(Backlog::in_flight).sum::<usize>();
            topics.push(format_consume_stats(messages, name, &[(topic, backlogs)]).await?);
        }

        groups.push(format!(
            "{{{}:[{}]}}",
            Value::from(&**name),
            topics.join(",")
        ));
        tokio::task::coop::consume_budget().await;
    }

    let address = Value::from(&*messages.settings().advertised.broker);
    Ok(Reply::ok().with_body(format!(
        "{{\"brokerAddr\":{address},\"consumeStatsList\":[{}],\
         \"totalDiff\":{lag},\"totalInflightDiff\":{in_flight}}}",
        groups.join(",")
    )))
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct MessageQueue<'a> {
    topic: &'a str,
    broker_name: &'a str,
    queue_id: u32,
}

/// Store times in a queue, in milliseconds since the Unix epoch. -1 means that there is no message.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct TimeSpan<'a> {
    message_queue: MessageQueue<'a>,
    min_time_stamp: i64,
    max_time_stamp: i64,
    /// Store time of the last message that the group has consumed.
    consume_time_stamp: i64,
    /// Age of the first message that the group has not consumed, in milliseconds.
    delay_time: u64,
}

pub(super) async fn query_time_spans(messages: &MessageLog, request: &Request) -> HandlerResult {
    let name = request.text_field("topic")?;
    let state = messages.frozen_state();
    let topic = state.topic(name).ok_or_else(|| topic_not_found(name))?;
    let group = state.group(request.text_field("group")?);

    let or_minus_one = |ms: Option<u64>| ms.map_or(-1, |ms| ms as i64);
    let mut spans = Vec::new();
    for (queue_id, queue) in topic.queues() {
        let committed = group
            .and_then(|group| group.progress(name, queue_id)?.offset)
            .unwrap_or(0)
            .max(queue.first_offset());
        let first_ms =
            stored_ms_at_offset(messages, (name, queue_id), Some(queue.first_offset())).await?;
        let last_ms = stored_ms_at_offset(
            messages,
            (name, queue_id),
            queue.next_offset().checked_sub(1),
        )
        .await?;
        let consumed_ms =
            stored_ms_at_offset(messages, (name, queue_id), committed.checked_sub(1)).await?;
        let next_ms = stored_ms_at_offset(messages, (name, queue_id), Some(committed)).await?;

        spans.push(TimeSpan {
            message_queue: MessageQueue {
                topic: name,
                broker_name: &messages.settings().broker_name,
                queue_id,
            },
            min_time_stamp: or_minus_one(first_ms),
            max_time_stamp: or_minus_one(last_ms),
            consume_time_stamp: or_minus_one(consumed_ms.or(first_ms)),
            delay_time: next_ms.map_or(0, |ms| messages.now_ms().saturating_sub(ms)),
        });
    }

    Reply::json(&BTreeMap::from([("consumeTimeSpanSet", spans)]))
}

/// Returns all committed offsets, by `TOPIC@GROUP` and queue.
pub(super) fn all_offsets(messages: &MessageLog) -> HandlerResult {
    let mut table = BTreeMap::<String, BTreeMap<u32, u64>>::new();
    for (name, group) in messages.frozen_state().groups() {
        for (topic, queue, progress) in group.all_progress() {
            if let Some(offset) = progress.offset {
                let queues = table.entry(format!("{topic}@{name}")).or_default();
                queues.insert(queue, offset);
            }
        }
    }
    Reply::json(&BTreeMap::from([("offsetTable", table)]))
}

/// Copies a group's committed offsets in one topic, or in all topics, to another group.
pub(super) async fn clone_offsets(messages: &MessageLog, request: &Request) -> HandlerResult {
    let source = request.group_field("srcGroup")?;
    let target = request.group_field("destGroup")?;
    if source == target {
        return Err(invalid_parameter("srcGroup and destGroup must differ"));
    }

    messages.catch_up().await;
    let requested_topics = request.optional_field("topic");
    let state = messages.frozen_state();
    let progress = state
        .group(&source)
        .ok_or_else(|| group_not_found(&source))?
        .all_progress();
    let offsets = progress
        .filter(|(topic, ..)| {
            requested_topics.is_none_or(|requested_topics| requested_topics == &***topic)
        })
        // A retry topic belongs to its own group.
        .filter(|(topic, ..)| !topic.starts_with("%RETRY%"))
        .filter_map(|(topic, queue, progress)| Some((topic.clone(), queue, progress.offset?)));

    let group = target;
    let offsets = offsets.collect();
    // The consumers of an existing group would overwrite a plain commit.
    let command = if state
        .group(&group)
        .is_some_and(|it| it.all_progress().next().is_some())
    {
        Command::Reset { group, offsets }
    } else {
        Command::Consumed { group, offsets }
    };

    messages.submit(command).await?;
    messages.catch_up().await;
    Ok(Reply::ok())
}

pub(super) fn groups_of_topic(messages: &MessageLog, request: &Request) -> HandlerResult {
    let topic = request.text_field("topic")?;
    let state = messages.frozen_state();
    let online = messages.local_groups();

    // A broadcasting group has no offsets, so only its connected members name the topic.
    let groups = state.groups().filter(|(name, group)| {
        let consumers = || messages.local_consumers(name).into_iter();
        group
            .all_progress()
            .any(|(consumed_topic, ..)| &**consumed_topic == topic)
            || online.contains(*name) && consumers().any(|it| it.subscriptions.contains_key(topic))
    });
    let groups: Vec<&Name> = groups.map(|(name, _)| name).collect();
    Reply::json(&BTreeMap::from([("groupList", groups)]))
}

pub(super) fn topics_of_group(messages: &MessageLog, request: &Request) -> HandlerResult {
    let group = request.text_field("group")?;
    let state = messages.frozen_state();
    let progress = state
        .group(group)
        .into_iter()
        .flat_map(|group| group.all_progress());
    topic_list_reply(progress.map(|(topic, ..)| &**topic))
}
