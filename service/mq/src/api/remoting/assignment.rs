//! Server-side rebalancing: assigns queues to remoting consumers and selects pull or pop mode for
//! them.
//!
//! Sources:
//! apache/rocketmq:broker/src/main/java/org/apache/rocketmq/broker/processor/QueryAssignmentProcessor.java,
//! apache/rocketmq:remoting/src/main/java/org/apache/rocketmq/remoting/protocol/body/{QueryAssignmentRequestBody,SetMessageRequestModeRequestBody}.java

use diwan_rocketmq::codes::response;
use diwan_rocketmq::{check_group, share};
use serde_json::{Value, json};

use super::request::{Outcome, Reply, Request, invalid, text_of};
use crate::api::Messages;
use crate::state::{Command, GroupConfig, Name};

/// Returns the name of the group attribute that stores the request mode (pull or pop) for a topic.
fn mode_of(topic: &str) -> String {
    format!("message.request.mode.{topic}")
}

const POP: &str = "POP";
const PULL: &str = "PULL";

pub(super) async fn query(messages: &Messages, request: &Request) -> Outcome {
    let body = request.json()?;
    let [topic, group, client, model] =
        ["topic", "consumerGroup", "clientId", "messageModel"].map(|name| text_of(&body, name));
    let (count, mode) = {
        let state = messages.state().lock();
        let count = state.topic(topic).map(|topic| topic.config.read_queues);
        let group = state.group(group);
        let mode = group.and_then(|group| group.config.attributes.get(&mode_of(topic)).cloned());
        (count, mode)
    };
    let Some(count) = count else {
        let why = format!("topic {topic} does not exist");
        return Err(Reply::new(response::TOPIC_NOT_EXIST, why));
    };
    let is_popped = mode.as_deref() == Some(POP) && model != "BROADCASTING";
    let queues: Vec<i64> = match model {
        // Queue ID -1 lets the server pick a queue for each pop.
        _ if is_popped => vec![-1],
        "BROADCASTING" => (0..i64::from(count)).collect(),
        _ => {
            let members: Vec<String> = messages.clients().consumers(group).into_keys().collect();
            let own = share(&members, client, count as usize);
            own.map(|queue| queue as i64).collect()
        }
    };
    let broker = &messages.settings().broker_name;
    let mode = if is_popped { POP } else { PULL };
    let assignments = queues.into_iter().map(|queue| {
        json!({
            "messageQueue": {"topic": topic, "brokerName": broker, "queueId": queue},
            "mode": mode, "attachments": Value::Null,
        })
    });
    let assignments: Vec<Value> = assignments.collect();
    let body = json!({ "messageQueueAssignments": assignments });
    Ok(Reply::ok().body(body.to_string()))
}

pub(super) async fn set_mode(messages: &Messages, request: &Request) -> Outcome {
    let body = request.json()?;
    let (topic, name) = (text_of(&body, "topic"), text_of(&body, "consumerGroup"));
    let mode = text_of(&body, "mode");
    check_group(name).map_err(invalid)?;
    if topic.starts_with("%RETRY%") || ![POP, PULL].contains(&mode) {
        return Err(invalid(format!(
            "cannot set request mode {mode:?} for topic {topic}: the mode must be POP or PULL, \
             and the topic must not be a retry topic"
        )));
    }
    let known = {
        let state = messages.state().lock();
        state.group(name).map(|group| group.config.clone())
    };
    let mut config = known.unwrap_or_else(|| GroupConfig::new(&Name::from(name)));
    config.attributes.insert(mode_of(topic), mode.to_owned());
    messages.change(Command::Group(config)).await?;
    messages.read().await;
    Ok(Reply::ok())
}
