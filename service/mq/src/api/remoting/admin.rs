//! Remoting admin requests: routes, topics, consumer groups and consumption statistics.

use std::collections::{BTreeMap, BTreeSet};

use diwan_rocketmq::codes::response;
use diwan_rocketmq::{check_group, check_topic};
use serde_json::{Map, Value, json};

use super::offsets::queue_table;
use super::request::{Outcome, Reply, Request, invalid, text_of};
use crate::api::Messages;
use crate::state::{Attributes, Command, GroupConfig, Name, TopicConfig};

/// First client version that accepts only standard JSON.
///
/// Source:
/// apache/rocketmq:namesrv/src/main/java/org/apache/rocketmq/namesrv/processor/ClientRequestProcessor.java
const STANDARD_JSON: i32 = 401;

pub(super) async fn route(messages: &Messages, request: &Request) -> Outcome {
    let topic = request.text("topic")?;
    let standard = request.command.version >= STANDARD_JSON
        || request.command.fields.get("acceptStandardJsonOnly") == Some("true");
    match messages.route(topic).await {
        Some(route) => Ok(Reply::ok().body(route.write(standard))),
        None => {
            let why = format!("No topic route info in name server for the topic: {topic}");
            Err(Reply::new(response::TOPIC_NOT_EXIST, why))
        }
    }
}

pub(super) fn cluster(messages: &Messages) -> Outcome {
    let cluster = Value::from(&*messages.settings().cluster);
    let (mut names, mut table) = (Vec::new(), Vec::new());
    for log in messages.all() {
        let broker = log.broker();
        let (name, mut data) = (Value::from(&*broker.name), String::new());
        broker.write(false, &mut data);
        table.push(format!("{name}:{data}"));
        names.push(name.to_string());
    }
    let (names, table) = (names.join(","), table.join(","));
    let body =
        format!("{{\"brokerAddrTable\":{{{table}}},\"clusterAddrTable\":{{{cluster}:[{names}]}}}}");
    Ok(Reply::ok().body(body))
}

/// Returns the broker's runtime statistics. The thread pool figures are always 0, because Diwan has
/// no such pools.
pub(super) fn runtime(messages: &Messages) -> Outcome {
    let totals = messages.state().lock().totals().clone();
    let mut table = Map::new();
    for name in [
        "sendThreadPoolQueueSize",
        "pullThreadPoolQueueSize",
        "ackThreadPoolQueueSize",
        "sendThreadPoolQueueHeadWaitTimeMills",
        "pullThreadPoolQueueHeadWaitTimeMills",
        "ackThreadPoolQueueHeadWaitTimeMills",
    ] {
        table.insert(name.to_owned(), "0".into());
    }
    table.insert("brokerVersionDesc".to_owned(), "diwan".into());
    table.insert(
        "msgPutTotalTodayNow".to_owned(),
        totals.messages.to_string().into(),
    );
    Ok(Reply::ok().body(json!({ "table": table }).to_string()))
}

/// Applies comma-separated attribute changes: `+name=value` sets an attribute, and `-name` removes
/// it.
///
/// Source:
/// apache/rocketmq:common/src/main/java/org/apache/rocketmq/common/attribute/AttributeParser.java
fn set_attributes(attributes: &mut Attributes, changes: &str) {
    for change in changes.split(',') {
        if let Some((name, value)) = change.strip_prefix('+').and_then(|one| one.split_once('=')) {
            attributes.insert(name.to_owned(), value.to_owned());
        } else if let Some(name) = change.strip_prefix('-') {
            attributes.remove(name);
        }
    }
}

pub(super) async fn set_topic(messages: &Messages, request: &Request) -> Outcome {
    let name = request.name("topic")?;
    check_topic(&name).map_err(invalid)?;
    let known = {
        let state = messages.state().lock();
        state
            .topic(&name)
            .map(|topic| topic.config.attributes.clone())
    };
    let mut config = TopicConfig {
        read_queues: request.number("readQueueNums")?,
        write_queues: request.number("writeQueueNums")?,
        perm: request.number_or("perm", 6)?,
        is_ordered: request.number_or("order", false)?,
        attributes: known.unwrap_or_default(),
        ..TopicConfig::new(&name, 1)
    };
    set_attributes(
        &mut config.attributes,
        request.command.fields.get("attributes").unwrap_or_default(),
    );
    messages.change(Command::Topic(config)).await?;
    messages.read().await;
    Ok(Reply::ok())
}

pub(super) async fn delete_topic(messages: &Messages, request: &Request) -> Outcome {
    let name = request.name("topic")?;
    // Admin tools send the deletion to both the broker and the name server, so a missing topic is
    // not an error.
    let gone = messages.change(Command::DeleteTopic(name)).await;
    match gone {
        Ok(_) | Err(crate::api::ChangeError::Refused(_)) => Ok(Reply::ok()),
        Err(error) => Err(error.into()),
    }
}

pub(super) async fn set_group(messages: &Messages, request: &Request) -> Outcome {
    let body = request.json()?;
    let name = text_of(&body, "groupName");
    check_group(name).map_err(invalid)?;
    let known = {
        let state = messages.state().lock();
        state
            .group(name)
            .map(|group| group.config.attributes.clone())
    };
    let mut attributes = known.unwrap_or_default();
    let changes = body["attributes"].as_object().into_iter().flatten();
    let changes = changes.map(|(name, value)| {
        if name.starts_with('-') {
            name.clone()
        } else {
            format!("{name}={}", value.as_str().unwrap_or_default())
        }
    });
    set_attributes(&mut attributes, &changes.collect::<Vec<_>>().join(","));
    let config = GroupConfig {
        is_enabled: body["consumeEnable"].as_bool().unwrap_or(true),
        is_ordered: body["consumeMessageOrderly"].as_bool().unwrap_or(false),
        retries_max: body["retryMaxTimes"]
            .as_u64()
            .map_or(16, |max| max.min(10_000) as u32),
        retry_ms: retry_ms(&body["groupRetryPolicy"]),
        attributes,
        ..GroupConfig::new(name)
    };
    messages.change(Command::Group(config)).await?;
    messages.read().await;
    Ok(Reply::ok())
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
    messages.change(Command::DeleteGroup(name)).await?;
    Ok(Reply::ok())
}

fn group_json(config: &GroupConfig) -> Value {
    json!({
        "groupName": config.name, "consumeEnable": config.is_enabled, "consumeFromMinEnable": true, "consumeBroadcastEnable": true,
        "consumeMessageOrderly": config.is_ordered, "retryQueueNums": 1, "retryMaxTimes": config.retries_max, "brokerId": 0,
        "whichBrokerWhenConsumeSlowly": 1, "notifyConsumerIdsChangedEnable": true, "groupSysFlag": 0, "consumeTimeoutMinute": 15,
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

pub(super) async fn topic_stats(messages: &Messages, request: &Request) -> Outcome {
    let name = request.name("topic")?;
    let queues = {
        let state = messages.state().lock();
        let topic = state.topic(&name);
        topic.map(|topic| {
            let queues = topic.queues().map(|(number, queue)| {
                let last = queue.next().checked_sub(1).and_then(|last| queue.get(last));
                (number, queue.first(), queue.next(), last)
            });
            queues.collect::<Vec<_>>()
        })
    };
    let Some(queues) = queues else {
        let why = format!("topic[{name}] not exist");
        return Err(Reply::new(response::TOPIC_NOT_EXIST, why));
    };
    let mut rows = Vec::new();
    for (number, first, next, last) in queues {
        let updated = match last {
            Some(last) => messages.stored_ms(last.place).await?.unwrap_or(0),
            None => 0,
        };
        let value = json!({"minOffset": first, "maxOffset": next, "lastUpdateTimestamp": updated});
        rows.push((name.clone(), number, value));
    }
    let table = queue_table(&messages.settings().broker_name, &rows);
    let body = format!("{{\"offsetTable\":{table},\"topicPutTps\":0.0}}");
    Ok(Reply::ok().body(body))
}

pub(super) async fn consume_stats(messages: &Messages, request: &Request) -> Outcome {
    let name = request.text("consumerGroup")?;
    let only = request
        .command
        .fields
        .get("topic")
        .filter(|topic| !topic.is_empty());
    let mut consumed = Vec::new();
    {
        let state = messages.frozen();
        let Some(group) = state.group(name) else {
            let why = format!("consumer group {name} does not exist");
            return Err(Reply::new(response::SUBSCRIPTION_GROUP_NOT_EXIST, why));
        };
        for (topic, number, progress) in group.all() {
            let queue = state.topic(topic).and_then(|topic| topic.queue(number));
            if let (Some(queue), Some(offset)) = (queue, progress.offset)
                && only.is_none_or(|only| only == &**topic)
            {
                let last = offset.checked_sub(1).and_then(|last| queue.get(last));
                consumed.push((topic.clone(), number, queue.next(), offset, last));
            }
        }
    }
    let mut rows = Vec::new();
    for (topic, number, next, offset, last) in consumed {
        let at = match last {
            Some(last) => messages.stored_ms(last.place).await?.unwrap_or(0),
            None => 0,
        };
        let value = json!({"brokerOffset": next, "consumerOffset": offset, "pullOffset": offset, "lastTimestamp": at});
        rows.push((topic, number, value));
    }
    let table = queue_table(&messages.settings().broker_name, &rows);
    Ok(Reply::ok().body(format!("{{\"consumeTps\":0.0,\"offsetTable\":{table}}}")))
}

pub(super) fn topics(messages: &Messages) -> Outcome {
    let mut topics = BTreeSet::new();
    for log in messages.all() {
        let state = log.frozen();
        topics.extend(state.topics().map(|(name, _)| name.clone()));
    }
    Ok(Reply::ok().body(json!({"topicList": topics}).to_string()))
}

pub(super) fn system_topics() -> Outcome {
    Ok(Reply::ok().body(json!({"topicList": ["TBW102"]}).to_string()))
}

pub(super) fn who_consumes(messages: &Messages, request: &Request) -> Outcome {
    let topic = request.text("topic")?;
    let state = messages.frozen();
    let groups = state
        .groups()
        .filter(|(_, group)| group.all().any(|(its, ..)| &**its == topic));
    let groups: Vec<&Name> = groups.map(|(name, _)| name).collect();
    Ok(Reply::ok().body(json!({"groupList": groups}).to_string()))
}

pub(super) fn consumed_topics(messages: &Messages, request: &Request) -> Outcome {
    let group = request.text("group")?;
    let state = messages.frozen();
    let topics = state.group(group).into_iter().flat_map(|group| group.all());
    let topics: BTreeMap<&Name, ()> = topics.map(|(topic, ..)| (topic, ())).collect();
    let topics: Vec<&Name> = topics.into_keys().collect();
    Ok(Reply::ok().body(json!({"topicList": topics}).to_string()))
}
