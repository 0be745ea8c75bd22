//! Server-side rebalancing: assigns queues to remoting consumers and selects pull or pop mode for
//! them.
//!
//! Sources:
//! apache/rocketmq:broker/src/main/java/org/apache/rocketmq/broker/processor/QueryAssignmentProcessor.java,
//! apache/rocketmq:remoting/src/main/java/org/apache/rocketmq/remoting/protocol/body/{QueryAssignmentRequestBody,SetMessageRequestModeRequestBody}.java

use diwan_wire_rocketmq::codes::response;
use diwan_wire_rocketmq::{Route, assigned_queues, check_group};
use serde_json::{Value, json};

use super::request::{HandlerResult, Reply, Request, invalid_parameter, json_text};
use crate::api::MessageLog;
use crate::state::{Command, GroupConfig, Name, READABLE};

/// Returns the name of the group attribute that stores the request mode (pull or pop) for a topic.
fn mode_attribute_name(topic: &str) -> String {
    format!("message.request.mode.{topic}")
}

const POP: &str = "POP";
const PULL: &str = "PULL";
/// Queue ID with which a pop lets the broker pick a queue.
const ANY_QUEUE: i64 = -1;

/// A broker name and a queue ID.
type QueueId<'a> = (&'a str, i64);

/// Assigns queues of all broker groups. A client asks any one broker of the route, so each broker
/// must compute the same result.
pub(super) async fn query_assignment(messages: &MessageLog, request: &Request) -> HandlerResult {
    let body = request.json_body()?;
    let topic = json_text(&body, "topic");
    let group = json_text(&body, "consumerGroup");
    let is_broadcast = json_text(&body, "messageModel") == "BROADCASTING";

    let route = messages.route_of_all_groups(topic).await;
    if route.queues.is_empty() {
        let reason = format!("topic {topic} does not exist");
        return Err(Reply::new(response::TOPIC_NOT_EXIST, reason));
    }

    let mut queues = readable_queues(&route);
    let is_popped = !is_broadcast && is_pop_mode(messages, group, topic);
    if is_popped {
        queues.dedup_by_key(|(broker, _)| *broker);
        queues.iter_mut().for_each(|(_, id)| *id = ANY_QUEUE);
    } else if !is_broadcast {
        let members = messages.member_list(group);
        if members.is_empty() {
            // The heartbeat has not reached this broker yet. The client keeps its current queues.
            return Reply::json(&json!({}));
        }
        let strategy = json_text(&body, "strategyName");
        queues = allocate_queues(&queues, &members, json_text(&body, "clientId"), strategy);
    }

    let mode = if is_popped { POP } else { PULL };
    let assignments = queues.into_iter().map(|(broker, id)| {
        json!({
            "messageQueue": {"topic": topic, "brokerName": broker, "queueId": id},
            "mode": mode, "attachments": Value::Null,
        })
    });
    Reply::json(&json!({ "messageQueueAssignments": assignments.collect::<Vec<_>>() }))
}

fn is_pop_mode(messages: &MessageLog, group: &str, topic: &str) -> bool {
    let group = messages.group_definition(group);
    let mode = group.and_then(|mut group| group.attributes.remove(&mode_attribute_name(topic)));
    mode.is_some_and(|mode| mode == POP)
}

fn readable_queues(route: &Route) -> Vec<QueueId<'_>> {
    let brokers = route
        .queues
        .iter()
        .filter(|(.., perm)| perm & READABLE != 0);
    let queues =
        brokers.flat_map(|(name, read, ..)| (0..*read).map(|id| (name.as_str(), id.into())));
    queues.collect()
}

/// Returns the queues of one member. RocketMQ's brokers implement the same two strategies.
fn allocate_queues<'a>(
    queues: &[QueueId<'a>],
    members: &[String],
    client: &str,
    strategy: &str,
) -> Vec<QueueId<'a>> {
    if strategy == "AVG_BY_CIRCLE"
        && let Some(index) = members.iter().position(|member| member == client)
    {
        return queues
            .iter()
            .copied()
            .skip(index)
            .step_by(members.len())
            .collect();
    }
    queues[assigned_queues(members, client, queues.len())].to_vec()
}

pub(super) async fn set_request_mode(messages: &MessageLog, request: &Request) -> HandlerResult {
    let body = request.json_body()?;
    let topic = json_text(&body, "topic");
    let name = json_text(&body, "consumerGroup");
    let mode = json_text(&body, "mode");
    check_group(name).map_err(invalid_parameter)?;
    if topic.starts_with("%RETRY%") || ![POP, PULL].contains(&mode) {
        return Err(invalid_parameter(format!(
            "cannot set request mode {mode:?} for topic {topic}: the mode must be POP or PULL, \
             and the topic must not be a retry topic"
        )));
    }

    let existing = messages.group_definition(name);
    let mut config = existing.unwrap_or_else(|| GroupConfig::new(&Name::from(name)));
    config
        .attributes
        .insert(mode_attribute_name(topic), mode.to_owned());

    for log in messages.all_logs() {
        log.submit(Command::Group(config.clone())).await?;
        log.catch_up().await;
    }
    Ok(Reply::ok())
}
