//! The name server's key-value store. Admin tools use it for the queue layout of ordered topics.
//!
//! Only that namespace is supported. A value is stored as an attribute of its topic, so it is
//! replicated and is deleted with the topic. It does not affect routes, as in a RocketMQ name
//! server with the default `orderMessageEnable=false`.

use std::collections::BTreeMap;

use diwan_rocketmq::codes::response;
use diwan_rocketmq::name_server::ORDER_NAMESPACE;
use serde_json::json;

use crate::api::Messages;
use crate::api::remoting::request::{Outcome, Reply, Request, invalid};
use crate::state::{Command, Topic, TopicConfig};

const ATTRIBUTE: &str = "order.brokers";
const VALUE_BYTES_MAX: usize = 8 << 10;

fn not_found() -> Reply {
    Reply::new(response::QUERY_NOT_FOUND, "no such configuration item")
}

/// Returns the topic that a request names, from the first log that has it.
async fn find(
    messages: &Messages,
    request: &Request,
) -> Result<Option<(Messages, TopicConfig)>, Reply> {
    let (namespace, key) = (request.text("namespace")?, request.text("key")?);
    if namespace == ORDER_NAMESPACE {
        for log in messages.all() {
            log.read().await;
            let config = log.state().lock().topic(key).map(|it| it.config.clone());
            if let Some(config) = config {
                return Ok(Some((log, config)));
            }
        }
    }
    Ok(None)
}

pub(super) async fn get(messages: &Messages, request: &Request) -> Outcome {
    let (_, config) = find(messages, request).await?.ok_or_else(not_found)?;
    let value = config.attributes.get(ATTRIBUTE).ok_or_else(not_found)?;
    Ok(Reply::ok().field("value", value))
}

pub(super) fn list(messages: &Messages, request: &Request) -> Outcome {
    let value = |topic: &Topic| topic.config.attributes.get(ATTRIBUTE).cloned();
    let mut table = BTreeMap::new();
    if request.text("namespace")? == ORDER_NAMESPACE {
        for state in messages.all().iter().rev().map(Messages::frozen) {
            let topics = state.topics();
            table.extend(topics.filter_map(|(name, it)| Some((name.to_string(), value(it)?))));
        }
    }
    if table.is_empty() {
        return Err(not_found());
    }
    Ok(Reply::ok().body(json!({ "table": table }).to_string()))
}

pub(super) async fn put(messages: &Messages, request: &Request) -> Outcome {
    let value = request.text("value")?;
    if value.len() > VALUE_BYTES_MAX {
        return Err(invalid(format!(
            "the value exceeds {VALUE_BYTES_MAX} bytes"
        )));
    }
    let (log, mut config) = find(messages, request).await?.ok_or_else(|| {
        invalid(format!(
            "only the namespace {ORDER_NAMESPACE} is supported, and the key must be a topic of \
             this cluster"
        ))
    })?;
    let attributes = &mut config.attributes;
    attributes.insert(ATTRIBUTE.to_owned(), value.to_owned());
    log.change(Command::Topic(config)).await?;
    Ok(Reply::ok())
}

pub(super) async fn delete(messages: &Messages, request: &Request) -> Outcome {
    if let Some((log, mut config)) = find(messages, request).await?
        && config.attributes.remove(ATTRIBUTE).is_some()
    {
        log.change(Command::Topic(config)).await?;
    }
    Ok(Reply::ok())
}
