//! Creating, reading and deleting the definitions of topics and consumer groups.

use std::collections::BTreeMap;

use diwan_core_cold::ColdCollect as _;
use diwan_wire_rocketmq::codes::response;
use diwan_wire_rocketmq::{check_group, check_topic};
use serde::Deserialize;
use serde_json::{Map, Value, json};

use crate::api::MessageLog;
use crate::api::priority::LITE_REJECTION;
use crate::api::remoting::request::{HandlerResult, Reply, Request, invalid_parameter, json_text};
use crate::api::system_topics::SYSTEM_ATTRIBUTE;
use crate::state::{
    Attributes, Broker, Command, GroupConfig, PRIORITY, PRIORITY_FACTOR_ATTRIBUTE, QUEUES_MAX,
    READABLE, RETENTION_ATTRIBUTE, TopicConfig, WRITABLE,
};

/// Maximum number of topics or groups in one request.
const DEFINITIONS_PER_REQUEST_MAX: usize = 10_000;
/// Number of definitions that are submitted to the log together.
const SUBMIT_BATCH_SIZE: usize = 100;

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

/// Validates all definitions of a request, and only then stores them. They apply to all logs, but
/// only the addressed log gets a topic that it lacks.
async fn store_definitions<T>(
    messages: &MessageLog,
    definitions: Vec<T>,
    command: fn(&MessageLog, T) -> Result<Command, Reply>,
) -> HandlerResult {
    if definitions.len() > DEFINITIONS_PER_REQUEST_MAX {
        return Err(invalid_parameter(format!(
            "the list has more than {DEFINITIONS_PER_REQUEST_MAX} elements"
        )));
    }

    let logs = messages.all_logs();
    for log in &logs {
        log.catch_up().await;
    }
    let commands = definitions
        .into_iter()
        .map(|definition| command(messages, definition));
    let commands = commands.collect::<Result<Vec<_>, _>>()?;

    for log in logs {
        let is_addressed = log.settings().number == messages.settings().number;
        let mut commands = commands.clone();
        commands.retain(|command| match command {
            Command::Topic(config) => {
                is_addressed || log.state().lock().topic(&config.name).is_some()
            }
            _ => true,
        });

        for batch in commands.chunks(SUBMIT_BATCH_SIZE) {
            log.submit_all(batch.to_vec()).await?;
        }
        log.catch_up().await;
    }
    Ok(Reply::ok())
}

fn topic_command(messages: &MessageLog, topic: TopicDefinition) -> Result<Command, Reply> {
    let name = topic.topic_name;
    check_topic(&name).map_err(invalid_parameter)?;

    let stored = messages.topic_definition(&name);
    let is_added = messages.state().lock().topic(&name).is_none();
    let moves_keys =
        |stored: &TopicConfig| is_added || stored.write_queues != topic.write_queue_nums;
    if stored.as_ref().is_some_and(moves_keys) {
        tracing::warn!(
            topic = name,
            "an admin tool changes the number of queues: new messages of a key can overtake its \
             unconsumed ones"
        );
    }

    let stored_attributes = stored.map(|stored| stored.attributes);
    let mut config = TopicConfig {
        read_queues: topic.read_queue_nums,
        write_queues: topic.write_queue_nums,
        perm: topic.perm.unwrap_or(READABLE | WRITABLE),
        is_ordered: topic.order,
        attributes: stored_attributes.unwrap_or_default(),
        ..TopicConfig::new(&name, 1)
    };
    if config.queue_count() > QUEUES_MAX {
        let reason = format!("too many queues: topic {name} may have at most {QUEUES_MAX}");
        return Err(Reply::new(response::SYSTEM_ERROR, reason));
    }

    change_attributes(&mut config.attributes, topic.attributes);
    config.attributes.remove(SYSTEM_ATTRIBUTE);
    match config.message_type() {
        "LITE" => return Err(invalid_parameter(LITE_REJECTION)),
        PRIORITY if !messages.state().lock().has_priority_topics() => {
            let reason = "priority topics are available after all members are upgraded";
            return Err(Reply::new(response::SERVICE_NOT_AVAILABLE, reason));
        }
        _ => {}
    }
    if let Some(hours) = config.attributes.get(RETENTION_ATTRIBUTE)
        && !hours.parse().is_ok_and(|hours: i64| hours >= -1)
    {
        return Err(invalid_parameter(format!(
            "invalid {RETENTION_ATTRIBUTE} {hours:?} of topic {name}: use a number of hours, or -1 for the default"
        )));
    }

    Ok(Command::Topic(config))
}

pub(super) async fn set_topic(messages: &MessageLog, request: &Request) -> HandlerResult {
    // The header has the changes as `+name=value,-name`.
    let changes_text = request.optional_field("attributes").unwrap_or_default();
    let changes = changes_text.split(',').map(|change| {
        let (key, value) = change.split_once('=').unwrap_or((change, ""));
        (key.to_owned(), Some(value.to_owned()))
    });

    let topic = TopicDefinition {
        topic_name: request.text_field("topic")?.to_owned(),
        read_queue_nums: request.parse_field("readQueueNums")?,
        write_queue_nums: request.parse_field("writeQueueNums")?,
        perm: Some(request.parse_field_or("perm", READABLE | WRITABLE)?),
        order: request.parse_field_or("order", false)?,
        attributes: Some(changes.cold_collect()),
    };
    if changes_text.contains(PRIORITY) {
        messages.wait_for_version(Broker::has_priority_topics).await;
    }
    store_definitions(messages, vec![topic], topic_command).await
}

pub(super) async fn set_topics(messages: &MessageLog, request: &Request) -> HandlerResult {
    let list: TopicList = request.typed_body()?;
    store_definitions(messages, list.topic_config_list, topic_command).await
}

pub(super) async fn delete_topic(messages: &MessageLog, request: &Request) -> HandlerResult {
    let name = request.name_field("topic")?;
    // As in RocketMQ, a missing topic is not an error.
    let result = messages.submit(Command::DeleteTopic(name)).await;
    match result {
        Ok(_) | Err(crate::api::ChangeError::Refused(_)) => Ok(Reply::ok()),
        Err(error) => Err(error.into()),
    }
}

fn group_command(messages: &MessageLog, group: GroupDefinition) -> Result<Command, Reply> {
    let name = group.group_name;
    check_group(&name).map_err(invalid_parameter)?;

    let stored = messages.group_definition(&name);
    let mut attributes = stored.map(|stored| stored.attributes).unwrap_or_default();
    change_attributes(&mut attributes, group.attributes);
    if let Some(factor) = attributes.get(PRIORITY_FACTOR_ATTRIBUTE)
        && !factor.parse().is_ok_and(|percent: u8| percent <= 100)
    {
        return Err(invalid_parameter(format!(
            "invalid {PRIORITY_FACTOR_ATTRIBUTE} {factor:?} of group {name}: use a number from 0 to 100"
        )));
    }

    let defaults = GroupConfig::new(&name);
    let retries_max = group.retry_max_times.filter(|max| *max >= 0);
    Ok(Command::Group(GroupConfig {
        is_enabled: group.consume_enable.unwrap_or(defaults.is_enabled),
        is_ordered: group.consume_message_orderly.unwrap_or(defaults.is_ordered),
        retries_max: retries_max.map_or(defaults.retries_max, |max| max.min(10_000) as u32),
        retry_ms: retry_backoffs_ms(&group.group_retry_policy),
        attributes,
        ..defaults
    }))
}

pub(super) async fn set_groups(
    messages: &MessageLog,
    groups: Vec<GroupDefinition>,
) -> HandlerResult {
    store_definitions(messages, groups, group_command).await
}

/// Converts a RocketMQ group retry policy to a list of backoffs in milliseconds.
///
/// Source:
/// apache/rocketmq:remoting/src/main/java/org/apache/rocketmq/remoting/protocol/subscription/GroupRetryPolicy.java
fn retry_backoffs_ms(policy: &Value) -> Vec<u64> {
    let customized = policy["customizedRetryPolicy"]["next"].as_array();
    if let ("CUSTOMIZED", Some(next)) = (json_text(policy, "type"), customized) {
        return next.iter().filter_map(Value::as_u64).take(100).collect();
    }

    let exponential = &policy["exponentialRetryPolicy"];
    if json_text(policy, "type") != "EXPONENTIAL" || !exponential.is_object() {
        return Vec::new();
    }

    let number = |name: &str, fallback| exponential[name].as_u64().unwrap_or(fallback);
    let initial = number("initial", 5_000);
    let max = number("max", 7_200_000);
    let multiplier = number("multiplier", 2);
    let delays = std::iter::successors(Some(initial), |last| Some(last.saturating_mul(multiplier)));
    delays.take(32).map(|ms| ms.min(max)).collect()
}

pub(super) async fn delete_group(messages: &MessageLog, request: &Request) -> HandlerResult {
    let name = request.name_field("groupName")?;
    // RocketMQ 4 calls the field `removeOffset`.
    let removes_offsets = request.parse_field_or("cleanOffset", false)?
        || request.parse_field_or("removeOffset", false)?;
    let command = if removes_offsets
        || !messages
            .wait_for_version(Broker::keeps_offsets_of_deleted_groups)
            .await
    {
        Command::DeleteGroup(name)
    } else {
        Command::DeleteGroupKeepingOffsets(name)
    };

    messages.submit(command).await?;
    messages.catch_up().await;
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

pub(super) fn list_group_configs(messages: &MessageLog) -> HandlerResult {
    let state = messages.frozen_state();
    let groups = state
        .groups()
        .map(|(name, group)| (name.to_string(), group_json(&group.config)));
    let groups: Map<String, Value> = groups.collect();
    let body = json!({"subscriptionGroupTable": groups, "forbiddenTable": {}, "dataVersion": data_version()});
    Ok(Reply::ok().with_body(body.to_string()))
}

pub(super) fn get_group_config(messages: &MessageLog, request: &Request) -> HandlerResult {
    let name = request.text_field("group")?;
    let state = messages.state().lock();
    match state.group(name) {
        Some(group) => Ok(Reply::ok().with_body(group_json(&group.config).to_string())),
        None => {
            let reason = format!("No group in this broker. group: {name}");
            Err(Reply::new(response::SUBSCRIPTION_GROUP_NOT_EXIST, reason))
        }
    }
}

pub(super) fn list_topic_configs(messages: &MessageLog) -> HandlerResult {
    let state = messages.frozen_state();
    let topics = state
        .topics()
        .map(|(name, topic)| (name.to_string(), topic_json(&topic.config)));
    let topics: Map<String, Value> = topics.collect();
    let body = json!({"topicConfigTable": topics, "dataVersion": data_version()});
    Ok(Reply::ok().with_body(body.to_string()))
}

pub(super) fn get_topic_config(messages: &MessageLog, request: &Request) -> HandlerResult {
    let name = request.text_field("topic")?;
    let state = messages.state().lock();
    match state.topic(name) {
        Some(topic) => {
            let mut body = topic_json(&topic.config);
            body["mappingDetail"] = Value::Null;
            Ok(Reply::ok().with_body(body.to_string()))
        }
        None => {
            let reason = format!("No topic in this broker. topic: {name}");
            Err(Reply::new(response::TOPIC_NOT_EXIST, reason))
        }
    }
}
