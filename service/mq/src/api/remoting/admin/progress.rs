//! Reports on the offsets of topics and the progress of consumer groups.

use std::collections::BTreeMap;
use std::time::Duration;

use diwan_rocketmq::codes::response;
use serde::Serialize;
use serde_json::{Value, json};

use super::{no_topic, topic_list};
use crate::api::Messages;
use crate::api::remoting::offsets::queue_table;
use crate::api::remoting::request::{Outcome, Reply, Request, invalid};
use crate::api::statistics::Counter;
use crate::state::{Backlog, Broker, Command, Group, Name, Progress};

/// Period over which the rates in these reports are averaged.
const RATE_PERIOD: Duration = Duration::from_secs(60);

/// Returns the store time of the message at `offset`, or `None` if the queue does not have it.
async fn stored_ms(
    messages: &Messages,
    (topic, queue): (&str, u32),
    offset: Option<u64>,
) -> std::io::Result<Option<u64>> {
    match offset {
        Some(offset) => messages.time_at(topic, queue, offset).await,
        None => Ok(None),
    }
}

fn rate(messages: &Messages, counter: &Counter) -> f64 {
    let growth = messages.growth(counter, RATE_PERIOD);
    growth.map_or(0.0, |growth| growth.per_second)
}

fn no_group(name: &str) -> Reply {
    let why = format!("consumer group {name} does not exist");
    Reply::new(response::SUBSCRIPTION_GROUP_NOT_EXIST, why)
}

pub(super) async fn topic_stats(messages: &Messages, request: &Request) -> Outcome {
    let (name, state) = (request.name("topic")?, messages.frozen());
    let topic = state.topic(&name).ok_or_else(|| no_topic(&name))?;
    let mut rows = Vec::new();
    for (number, queue) in topic.queues() {
        let updated = stored_ms(messages, (&name, number), queue.next().checked_sub(1)).await?;
        let value = json!({
            "minOffset": queue.first(), "maxOffset": queue.next(),
            "lastUpdateTimestamp": updated.unwrap_or(0),
        });
        rows.push((name.clone(), number, value));
    }
    let table = queue_table(&messages.settings().broker_name, &rows);
    let rate = rate(messages, &Counter::TopicMessages(name));
    let body = format!("{{\"offsetTable\":{table},\"topicPutTps\":{rate:.3}}}");
    Ok(Reply::ok().body(body))
}

/// Returns the queues in which a group has an offset, by topic.
fn backlogs<'a>(state: &'a Broker, group: &'a Group) -> BTreeMap<&'a Name, Vec<Backlog<'a>>> {
    let mut topics = BTreeMap::<_, Vec<_>>::new();
    for backlog in state.backlogs(group).filter(|it| it.offset.is_some()) {
        topics.entry(backlog.topic).or_default().push(backlog);
    }
    topics
}

/// Returns the offset up to which a queue's messages have been delivered to the group. For pull
/// consumers, only the committed offset is known.
fn delivered_offset(backlog: &Backlog<'_>) -> u64 {
    let untouched = backlog.progress.and_then(Progress::untouched);
    untouched.max(backlog.offset).unwrap_or(0)
}

/// Formats a group's progress in some topics as RocketMQ's `ConsumeStats`.
async fn consume_stats(
    messages: &Messages,
    group: &Name,
    topics: &[(&Name, Vec<Backlog<'_>>)],
) -> Result<String, Reply> {
    let (mut rows, mut total_rate) = (Vec::new(), 0.0);
    for (topic, backlogs) in topics {
        let counter = Counter::GroupMessages(group.clone(), (*topic).clone());
        total_rate += rate(messages, &counter);
        for backlog in backlogs {
            let last = backlog.offset.and_then(|offset| offset.checked_sub(1));
            let last_ms = stored_ms(messages, (topic, backlog.number), last).await?;
            let value = json!({
                "brokerOffset": backlog.queue.next(), "consumerOffset": backlog.offset,
                "pullOffset": delivered_offset(backlog), "lastTimestamp": last_ms.unwrap_or(0),
            });
            rows.push(((*topic).clone(), backlog.number, value));
        }
    }
    let table = queue_table(&messages.settings().broker_name, &rows);
    Ok(format!(
        "{{\"consumeTps\":{total_rate:.3},\"offsetTable\":{table}}}"
    ))
}

pub(super) async fn group_stats(messages: &Messages, request: &Request) -> Outcome {
    let (name, state) = (request.name("consumerGroup")?, messages.frozen());
    let group = state.group(&name).ok_or_else(|| no_group(&name))?;
    let wanted = request.optional("topicList").or(request.optional("topic"));
    let mut topics = Vec::from_iter(backlogs(&state, group));
    topics.retain(|(topic, _)| wanted.is_none_or(|list| list.split(';').any(|it| it == &***topic)));
    Ok(Reply::ok().body(consume_stats(messages, &name, &topics).await?))
}

pub(super) async fn all_group_stats(messages: &Messages, request: &Request) -> Outcome {
    let (is_ordered_only, state) = (request.number_or("isOrder", false)?, messages.frozen());
    let (mut groups, mut lag, mut in_flight) = (Vec::new(), 0, 0);
    for (name, group) in state.groups() {
        let mut topics = Vec::new();
        for (topic, backlogs) in backlogs(&state, group) {
            if is_ordered_only && state.topic(topic).is_none_or(|it| !it.config.is_ordered) {
                continue;
            }
            lag += backlogs.iter().map(Backlog::lag).sum::<u64>();
            in_flight += backlogs.iter().map(Backlog::in_flight).sum::<usize>();
            topics.push(consume_stats(messages, name, &[(topic, backlogs)]).await?);
        }
        groups.push(format!(
            "{{{}:[{}]}}",
            Value::from(&**name),
            topics.join(",")
        ));
        tokio::task::coop::consume_budget().await;
    }
    let address = Value::from(&*messages.settings().advertised.broker);
    Ok(Reply::ok().body(format!(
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

pub(super) async fn time_spans(messages: &Messages, request: &Request) -> Outcome {
    let (name, state) = (request.text("topic")?, messages.frozen());
    let topic = state.topic(name).ok_or_else(|| no_topic(name))?;
    let group = state.group(request.text("group")?);
    let signed = |ms: Option<u64>| ms.map_or(-1, |ms| ms as i64);
    let mut spans = Vec::new();
    for (queue_id, queue) in topic.queues() {
        let committed = group.and_then(|group| group.progress(name, queue_id)?.offset);
        let committed = committed.unwrap_or(0).max(queue.first());
        let first_ms = stored_ms(messages, (name, queue_id), Some(queue.first())).await?;
        let last_ms = stored_ms(messages, (name, queue_id), queue.next().checked_sub(1)).await?;
        let consumed_ms = stored_ms(messages, (name, queue_id), committed.checked_sub(1)).await?;
        let next_ms = stored_ms(messages, (name, queue_id), Some(committed)).await?;
        spans.push(TimeSpan {
            message_queue: MessageQueue {
                topic: name,
                broker_name: &messages.settings().broker_name,
                queue_id,
            },
            min_time_stamp: signed(first_ms),
            max_time_stamp: signed(last_ms),
            consume_time_stamp: signed(consumed_ms.or(first_ms)),
            delay_time: next_ms.map_or(0, |ms| messages.now_ms().saturating_sub(ms)),
        });
    }
    Reply::json(&BTreeMap::from([("consumeTimeSpanSet", spans)]))
}

/// Returns all committed offsets, by `TOPIC@GROUP` and queue.
pub(super) fn all_offsets(messages: &Messages) -> Outcome {
    let mut table = BTreeMap::<String, BTreeMap<u32, u64>>::new();
    for (name, group) in messages.frozen().groups() {
        for (topic, queue, progress) in group.all() {
            if let Some(offset) = progress.offset {
                let queues = table.entry(format!("{topic}@{name}")).or_default();
                queues.insert(queue, offset);
            }
        }
    }
    Reply::json(&BTreeMap::from([("offsetTable", table)]))
}

/// Copies a group's committed offsets in one topic, or in all topics, to another group.
pub(super) async fn clone_offsets(messages: &Messages, request: &Request) -> Outcome {
    let (source, target) = (request.group("srcGroup")?, request.group("destGroup")?);
    if source == target {
        return Err(invalid("srcGroup and destGroup must differ"));
    }
    messages.read().await;
    let (wanted, state) = (request.optional("topic"), messages.frozen());
    let progress = state.group(&source).ok_or_else(|| no_group(&source))?.all();
    let offsets = progress
        .filter(|(topic, ..)| wanted.is_none_or(|wanted| wanted == &***topic))
        // A retry topic belongs to its own group.
        .filter(|(topic, ..)| !topic.starts_with("%RETRY%"))
        .filter_map(|(topic, queue, progress)| Some((topic.clone(), queue, progress.offset?)));
    let (group, offsets) = (target, offsets.collect());
    // The consumers of an existing group would overwrite a plain commit.
    let command = if state
        .group(&group)
        .is_some_and(|it| it.all().next().is_some())
    {
        Command::Reset { group, offsets }
    } else {
        Command::Consumed { group, offsets }
    };
    messages.change(command).await?;
    messages.read().await;
    Ok(Reply::ok())
}

pub(super) fn groups_of_topic(messages: &Messages, request: &Request) -> Outcome {
    let (topic, state) = (request.text("topic")?, messages.frozen());
    let groups = state
        .groups()
        .filter(|(_, group)| group.all().any(|(its, ..)| &**its == topic));
    let groups: Vec<&Name> = groups.map(|(name, _)| name).collect();
    Reply::json(&BTreeMap::from([("groupList", groups)]))
}

pub(super) fn topics_of_group(messages: &Messages, request: &Request) -> Outcome {
    let (group, state) = (request.text("group")?, messages.frozen());
    let progress = state.group(group).into_iter().flat_map(|group| group.all());
    topic_list(progress.map(|(topic, ..)| &**topic))
}
