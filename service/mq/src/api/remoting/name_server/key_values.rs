//! The name server's key-value store. Admin tools use it for the queue layout of ordered topics.
//!
//! Only that namespace is supported. A value is stored as an attribute of its topic, so it is
//! replicated and is deleted with the topic. It does not affect routes, as in a RocketMQ name
//! server with the default `orderMessageEnable=false`.

use std::collections::BTreeMap;

use diwan_wire_rocketmq::codes::response;
use diwan_wire_rocketmq::name_server::ORDER_NAMESPACE;
use serde_json::json;

use crate::api::MessageLog;
use crate::api::remoting::request::{HandlerResult, Reply, Request, invalid_parameter};
use crate::state::{Command, Topic, TopicConfig};

const ORDER_ATTRIBUTE: &str = "order.brokers";
const VALUE_BYTES_MAX: usize = 8 << 10;

fn not_found() -> Reply {
    Reply::new(response::QUERY_NOT_FOUND, "no such configuration item")
}

/// Returns the topic that a request names, from the first log that has it.
async fn find_topic(
    messages: &MessageLog,
    request: &Request,
) -> Result<Option<(MessageLog, TopicConfig)>, Reply> {
    let namespace = request.text_field("namespace")?;
    let key = request.text_field("key")?;
    if namespace == ORDER_NAMESPACE {
        for log in messages.all_logs() {
            log.catch_up().await;
            let config = log
                .state()
                .lock()
                .topic(key)
                .map(|topic| topic.config.clone());
            if let Some(config) = config {
                return Ok(Some((log, config)));
            }
        }
    }
    Ok(None)
}

pub(super) async fn get_value(messages: &MessageLog, request: &Request) -> HandlerResult {
    let (_, config) = find_topic(messages, request).await?.ok_or_else(not_found)?;
    let value = config
        .attributes
        .get(ORDER_ATTRIBUTE)
        .ok_or_else(not_found)?;
    Ok(Reply::ok().with_field("value", value))
}

pub(super) fn list_values(messages: &MessageLog, request: &Request) -> HandlerResult {
    let value = |topic: &Topic| topic.config.attributes.get(ORDER_ATTRIBUTE).cloned();
    let mut table = BTreeMap::new();
    if request.text_field("namespace")? == ORDER_NAMESPACE {
        for state in messages
            .all_logs()
            .iter()
            .rev()
            .map(MessageLog::frozen_state)
        {
            let topics = state.topics();
            table
                .extend(topics.filter_map(|(name, topic)| Some((name.to_string(), value(topic)?))));
        }
    }

    if table.is_empty() {
        return Err(not_found());
    }
    Ok(Reply::ok().with_body(json!({ "table": table }).to_string()))
}

pub(super) async fn put_value(messages: &MessageLog, request: &Request) -> HandlerResult {
    let value = request.text_field("value")?;
    if value.len() > VALUE_BYTES_MAX {
        return Err(invalid_parameter(format!(
            "the value exceeds {VALUE_BYTES_MAX} bytes"
        )));
    }

    let (log, mut config) = find_topic(messages, request).await?.ok_or_else(|| {
        invalid_parameter(format!(
            "only the namespace {ORDER_NAMESPACE} is supported, and the key must be a topic of \
             this cluster"
        ))
    })?;

    let attributes = &mut config.attributes;
    attributes.insert(ORDER_ATTRIBUTE.to_owned(), value.to_owned());
    log.submit(Command::Topic(config)).await?;
    Ok(Reply::ok())
}

pub(super) async fn delete_value(messages: &MessageLog, request: &Request) -> HandlerResult {
    if let Some((log, mut config)) = find_topic(messages, request).await?
        && config.attributes.remove(ORDER_ATTRIBUTE).is_some()
    {
        log.submit(Command::Topic(config)).await?;
    }
    Ok(Reply::ok())
}
