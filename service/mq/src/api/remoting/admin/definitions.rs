//! Creating, reading and deleting the definitions of topics and consumer groups.

use std::collections::BTreeMap;

use diwan_rocketmq::codes::response;
use diwan_rocketmq::{check_group, check_topic};
use serde::Deserialize;
use serde_json::{Map, Value, json};

use crate::api::Messages;
use crate::api::remoting::request::{Outcome, Reply, Request, invalid, text_of};
use crate::api::system_topics::SYSTEM_ATTRIBUTE;
use crate::state::{
    Attributes, Command, GroupConfig, QUEUES_MAX, READABLE, RETENTION_ATTRIBUTE, TopicConfig,
    WRITABLE,
};

/// Maximum number of topics or groups in one request.
const LIST_MAX: usize = 10_000;
/// Number of definitions that are submitted to the log together.
const BATCH: usize = 100;

/// Changes of attributes. The key `+name` sets an attribute, and `-name` removes it.
///
/// Source:
/// apache/rocketmq:common/src/main/java/org/apache/rocketmq/common/attribute/AttributeParser.java
type AttributeChanges = BTreeMap<String, Option<String>>;

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct TopicList {
    topic_config_list: Vec<TopicDefinition>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct TopicDefinition {
    topic_name: String,
    read_queue_nums: u32,
    write_queue_nums: u32,
    perm: Option<u32>,
    #[serde(default)]
    order: bool,
    attributes: Option<AttributeChanges>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct GroupList {
    pub(super) group_config_list: Vec<GroupDefinition>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct GroupDefinition {
    group_name: String,
    consume_enable: Option<bool>,
    consume_message_orderly: Option<bool>,
    retry_max_times: Option<i64>,
    #[serde(default)]
    group_retry_policy: Value,
    attributes: Option<AttributeChanges>,
}

fn change_attributes(attributes: &mut Attributes, changes: Option<AttributeChanges>) {
    for (key, value) in changes.into_iter().flatten() {
        if let Some(name) = key.strip_prefix('+') {
            attributes.insert(name.to_owned(), value.unwrap_or_default());
        } else if let Some(name) = key.strip_prefix('-') {
            attributes.remove(name);
        }
    }
}

/// Validates all definitions of a request, and only then stores them.
async fn store<T>(
    messages: &Messages,
    definitions: Vec<T>,
    command: fn(&Messages, T) -> Result<Command, Reply>,
) -> Outcome {
    if definitions.len() > LIST_MAX {
        return Err(invalid(format!(
            "the list has more than {LIST_MAX} elements"
        )));
    }
    let commands = definitions.into_iter().map(|it| command(messages, it));
    for batch in commands.collect::<Result<Vec<_>, _>>()?.chunks(BATCH) {
        messages.change_all(batch.to_vec()).await?;
    }
    messages.read().await;
    Ok(Reply::ok())
}

fn topic_command(messages: &Messages, topic: TopicDefinition) -> Result<Command, Reply> {
    let name = topic.topic_name;
    check_topic(&name).map_err(invalid)?;
    let state = messages.state().lock();
    let known = state.topic(&name).map(|it| it.config.attributes.clone());
    drop(state);
    let mut config = TopicConfig {
        read_queues: topic.read_queue_nums,
        write_queues: topic.write_queue_nums,
        perm: topic.perm.unwrap_or(READABLE | WRITABLE),
        is_ordered: topic.order,
        attributes: known.unwrap_or_default(),
        ..TopicConfig::new(&name, 1)
    };
    if config.queues() > QUEUES_MAX {
        let why = format!("too many queues: topic {name} may have at most {QUEUES_MAX}");
        return Err(Reply::new(response::SYSTEM_ERROR, why));
    }
    change_attributes(&mut config.attributes, topic.attributes);
    config.attributes.remove(SYSTEM_ATTRIBUTE);
    if let Some(hours) = config.attributes.get(RETENTION_ATTRIBUTE)
        && !hours.parse().is_ok_and(|hours: i64| hours >= -1)
    {
        return Err(invalid(format!(
            "invalid {RETENTION_ATTRIBUTE} {hours:?} of topic {name}: use a number of hours, or -1 for the default"
        )));
    }
    Ok(Command::Topic(config))
}

pub(super) async fn set_topic(messages: &Messages, request: &Request) -> Outcome {
    // The header has the changes as `+name=value,-name`.
    let changes = request.optional("attributes").unwrap_or_default();
    let changes = changes.split(',').map(|change| {
        let (key, value) = change.split_once('=').unwrap_or((change, ""));
        (key.to_owned(), Some(value.to_owned()))
    });
    let topic = TopicDefinition {
        topic_name: request.text("topic")?.to_owned(),
        read_queue_nums: request.number("readQueueNums")?,
        write_queue_nums: request.number("writeQueueNums")?,
        perm: Some(request.number_or("perm", READABLE | WRITABLE)?),
        order: request.number_or("order", false)?,
        attributes: Some(changes.collect()),
    };
    store(messages, vec![topic], topic_command).await
}

pub(super) async fn set_topics(messages: &Messages, request: &Request) -> Outcome {
    let list: TopicList = request.typed()?;
    store(messages, list.topic_config_list, topic_command).await
}

pub(super) async fn delete_topic(messages: &Messages, request: &Request) -> Outcome {
    let name = request.name("topic")?;
    // As in RocketMQ, a missing topic is not an error.
    let gone = messages.change(Command::DeleteTopic(name)).await;
    match gone {
        Ok(_) | Err(crate::api::ChangeError::Refused(_)) => Ok(Reply::ok()),
        Err(error) => Err(error.into()),
    }
}

fn group_command(messages: &Messages, group: GroupDefinition) -> Result<Command, Reply> {
    let name = group.group_name;
    check_group(&name).map_err(invalid)?;
    let state = messages.state().lock();
    let known = state.group(&name).map(|it| it.config.attributes.clone());
    drop(state);
    let mut attributes = known.unwrap_or_default();
    change_attributes(&mut attributes, group.attributes);
    let defaults = GroupConfig::new(&name);
    let retries_max = group.retry_max_times.filter(|max| *max >= 0);
    Ok(Command::Group(GroupConfig {
        is_enabled: group.consume_enable.unwrap_or(defaults.is_enabled),
        is_ordered: group.consume_message_orderly.unwrap_or(defaults.is_ordered),
        retries_max: retries_max.map_or(defaults.retries_max, |max| max.min(10_000) as u32),
        retry_ms: retry_ms(&group.group_retry_policy),
        attributes,
        ..defaults
    }))
}

pub(super) async fn set_groups(messages: &Messages, groups: Vec<GroupDefinition>) -> Outcome {
    store(messages, groups, group_command).await
}

/// Converts a RocketMQ group retry policy to a list of backoffs in milliseconds.
///
/// Source:
/// apache/rocketmq:remoting/src/main/java/org/apache/rocketmq/remoting/protocol/subscription/GroupRetryPolicy.java
fn retry_ms(policy: &Value) -> Vec<u64> {
    let customized = policy["customizedRetryPolicy"]["next"].as_array();
    if let ("CUSTOMIZED", Some(next)) = (text_of(policy, "type"), customized) {
        return next.iter().filter_map(Value::as_u64).take(100).collect();
    }
    let exponential = &policy["exponentialRetryPolicy"];
    if text_of(policy, "type") != "EXPONENTIAL" || !exponential.is_object() {
        return Vec::new();
    }
    let number = |name: &str, otherwise| exponential[name].as_u64().unwrap_or(otherwise);
    let (initial, max) = (number("initial", 5_000), number("max", 7_200_000));
    let multiplier = number("multiplier", 2);
    let delays = std::iter::successors(Some(initial), |last| Some(last.saturating_mul(multiplier)));
    delays.take(32).map(|ms| ms.min(max)).collect()
}

pub(super) async fn delete_group(messages: &Messages, request: &Request) -> Outcome {
    let name = request.name("groupName")?;
    // RocketMQ 4 calls the field `removeOffset`.
    let removes_offsets =
        request.number_or("cleanOffset", false)? || request.number_or("removeOffset", false)?;
    let command = if removes_offsets || !messages.wait_for_version_5().await {
        Command::DeleteGroup(name)
    } else {
        Command::DeleteGroupKeepingOffsets(name)
    };

    messages.change(command).await?;
    messages.read().await;
    Ok(Reply::ok())
}

fn group_json(config: &GroupConfig) -> Value {
    // Tools write back what they have read, so the policy must be included.
    let backoffs = (!config.retry_ms.is_empty()).then(|| json!({"next": config.retry_ms}));
    json!({
        "groupName": config.name, "consumeEnable": config.is_enabled, "consumeFromMinEnable": true, "consumeBroadcastEnable": true,
        "consumeMessageOrderly": config.is_ordered, "retryQueueNums": 1, "retryMaxTimes": config.retries_max, "brokerId": 0,
        "whichBrokerWhenConsumeSlowly": 1, "notifyConsumerIdsChangedEnable": true, "groupSysFlag": 0, "consumeTimeoutMinute": 15,
        "groupRetryPolicy": {"type": "CUSTOMIZED", "customizedRetryPolicy": backoffs},
        "attributes": config.attributes,
    })
}

fn topic_json(config: &TopicConfig) -> Value {
    json!({
        "topicName": config.name, "readQueueNums": config.read_queues, "writeQueueNums": config.write_queues, "perm": config.perm,
        "topicFilterType": "SINGLE_TAG", "topicSysFlag": 0, "order": config.is_ordered, "attributes": config.attributes,
    })
}

fn data_version() -> Value {
    json!({"counter": 1, "stateVersion": 0, "timestamp": 0})
}

pub(super) fn groups(messages: &Messages) -> Outcome {
    let state = messages.frozen();
    let groups = state
        .groups()
        .map(|(name, group)| (name.to_string(), group_json(&group.config)));
    let groups: Map<String, Value> = groups.collect();
    let body = json!({"subscriptionGroupTable": groups, "forbiddenTable": {}, "dataVersion": data_version()});
    Ok(Reply::ok().body(body.to_string()))
}

pub(super) fn group(messages: &Messages, request: &Request) -> Outcome {
    let name = request.text("group")?;
    let state = messages.state().lock();
    match state.group(name) {
        Some(group) => Ok(Reply::ok().body(group_json(&group.config).to_string())),
        None => {
            let why = format!("No group in this broker. group: {name}");
            Err(Reply::new(response::SUBSCRIPTION_GROUP_NOT_EXIST, why))
        }
    }
}

pub(super) fn topic_configs(messages: &Messages) -> Outcome {
    let state = messages.frozen();
    let topics = state
        .topics()
        .map(|(name, topic)| (name.to_string(), topic_json(&topic.config)));
    let topics: Map<String, Value> = topics.collect();
    let body = json!({"topicConfigTable": topics, "dataVersion": data_version()});
    Ok(Reply::ok().body(body.to_string()))
}

pub(super) fn topic_config(messages: &Messages, request: &Request) -> Outcome {
    let name = request.text("topic")?;
    let state = messages.state().lock();
    match state.topic(name) {
        Some(topic) => {
            let mut body = topic_json(&topic.config);
            body["mappingDetail"] = Value::Null;
            Ok(Reply::ok().body(body.to_string()))
        }
        None => {
            let why = format!("No topic in this broker. topic: {name}");
            Err(Reply::new(response::TOPIC_NOT_EXIST, why))
        }
    }
}
