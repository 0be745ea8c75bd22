//! Remoting requests to the name server: routes, cluster information and topic lists.
//!
//! Source:
//! apache/rocketmq:namesrv/src/main/java/org/apache/rocketmq/namesrv/processor/DefaultRequestProcessor.java

mod key_values;
mod registration;

use std::collections::BTreeSet;

use diwan_wire_rocketmq::Broker;
use diwan_wire_rocketmq::codes::{request as common, response};
use diwan_wire_rocketmq::name_server::{NodeSummary, code, is_system_topic, write_brokers};
use serde_json::json;

use super::request::{HandlerResult, Reply, Request};
use super::session::ClientConnection;
use crate::api::MessageLog;

/// First client version that accepts only standard JSON.
///
/// Source:
/// apache/rocketmq:namesrv/src/main/java/org/apache/rocketmq/namesrv/processor/ClientRequestProcessor.java
const STANDARD_JSON_VERSION_MIN: i32 = 401;

/// Executes a name server request. Returns `None` for other requests.
pub(super) async fn execute_name_server_request(
    peer: &ClientConnection,
    request: &Request,
) -> Option<HandlerResult> {
    let messages = &peer.messages;
    let outcome = match request.command.code {
        common::GET_ROUTEINFO_BY_TOPIC => get_route(messages, request).await,
        common::GET_BROKER_CLUSTER_INFO => {
            Ok(Reply::ok().with_body(write_brokers(&all_brokers(messages))))
        }
        common::GET_ALL_TOPIC_LIST_FROM_NAMESERVER => {
            topic_list_reply(topics_of_brokers(messages, |_| true))
        }
        common::GET_TOPICS_BY_CLUSTER => cluster_topics(messages, request),
        common::GET_SYSTEM_TOPIC_LIST_FROM_NS => system_topics(messages),
        common::DELETE_TOPIC_IN_NAMESRV => delete_route(messages, request),
        // Diwan has no unit topics.
        code::GET_UNIT_TOPIC_LIST
        | code::GET_HAS_UNIT_SUB_TOPIC_LIST
        | code::GET_HAS_UNIT_SUB_UNUNIT_TOPIC_LIST => topic_list_reply(BTreeSet::new()),
        code::WIPE_WRITE_PERM_OF_BROKER | code::ADD_WRITE_PERM_OF_BROKER => {
            set_write_permission(messages, request)
        }
        code::GET_KV_CONFIG => key_values::get_value(messages, request).await,
        code::GET_KVLIST_BY_NAMESPACE => key_values::list_values(messages, request),
        code::PUT_KV_CONFIG => key_values::put_value(messages, request).await,
        code::DELETE_KV_CONFIG => key_values::delete_value(messages, request).await,
        code::GET_DIWAN_SUMMARY => get_summary(messages).await,
        other if registration::REQUEST_CODES.contains(&other) => {
            registration::execute_registration_request(peer, request)
        }
        _ => return None,
    };

    if let Some(description) = describe_change(request) {
        let key = request.command.fields.get("AccessKey");
        messages.record_audit(peer.link.peer, key, &description, outcome.is_ok());
    }
    Some(outcome)
}

/// Returns whether a request skips the check of its access key. Route queries need no key, as on
/// the RocketMQ name server. The requests of other brokers have their own check.
pub(super) fn is_public(request: &Request) -> bool {
    let code = request.command.code;
    code == common::GET_ROUTEINFO_BY_TOPIC
        || code == common::GET_BROKER_CLUSTER_INFO
        || registration::REQUEST_CODES.contains(&code)
}

/// Describes an operator's change for the audit log. Returns `None` for other requests.
fn describe_change(request: &Request) -> Option<String> {
    let (action, field) = match request.command.code {
        code::WIPE_WRITE_PERM_OF_BROKER => ("remove write permission of broker", "brokerName"),
        code::ADD_WRITE_PERM_OF_BROKER => ("restore write permission of broker", "brokerName"),
        code::PUT_KV_CONFIG => ("set name server key", "key"),
        code::DELETE_KV_CONFIG => ("delete name server key", "key"),
        _ => return None,
    };
    let object = request.command.fields.get(field).unwrap_or_default();
    Some(format!("{action} {object}"))
}

async fn get_route(messages: &MessageLog, request: &Request) -> HandlerResult {
    let topic = request.text_field("topic")?;
    let is_standard_json = request.command.version >= STANDARD_JSON_VERSION_MIN
        || request.command.fields.get("acceptStandardJsonOnly") == Some("true");
    match messages.topic_route(topic).await {
        Some(route) => Ok(Reply::ok().with_body(route.write(is_standard_json))),
        None => {
            let reason = format!("No topic route info in name server for the topic: {topic}");
            Err(Reply::new(response::TOPIC_NOT_EXIST, reason))
        }
    }
}

/// Returns this cluster's logs, followed by the registered brokers.
fn all_brokers(messages: &MessageLog) -> Vec<Broker> {
    let mut brokers: Vec<Broker> = messages
        .all_logs()
        .iter()
        .map(MessageLog::broker_entry)
        .collect();
    brokers.extend(messages.federation().directory().brokers());
    brokers
}

/// Returns the topics of the selected brokers.
fn topics_of_brokers(
    messages: &MessageLog,
    is_selected: impl Fn(&Broker) -> bool,
) -> BTreeSet<String> {
    let logs = messages.all_logs();
    let mut topics = BTreeSet::new();
    for (index, broker) in all_brokers(messages).iter().enumerate() {
        match logs.get(index) {
            _ if !is_selected(broker) => {}
            Some(log) => topics.extend(
                log.frozen_state()
                    .topics()
                    .map(|(name, _)| name.to_string()),
            ),
            None => topics.extend(messages.federation().directory().topic_names(&broker.name)),
        }
    }
    topics
}

fn topic_list_reply(topics: BTreeSet<String>) -> HandlerResult {
    Ok(Reply::ok().with_body(json!({ "topicList": topics }).to_string()))
}

fn cluster_topics(messages: &MessageLog, request: &Request) -> HandlerResult {
    let cluster = request.text_field("cluster")?;
    topic_list_reply(topics_of_brokers(messages, |broker| {
        broker.cluster == cluster
    }))
}

/// Lists the system topics. RocketMQ's name server lists only some, and names a broker that has the
/// others. This list is complete, so it names none.
fn system_topics(messages: &MessageLog) -> HandlerResult {
    let mut names = topics_of_brokers(messages, |_| true);
    names.retain(|name| is_system_topic(name));
    let logs = messages.all_logs();
    let own_topics = logs.iter().flat_map(MessageLog::system_topic_names);
    names.extend(own_topics.map(str::to_owned));
    for broker in all_brokers(messages) {
        names.extend([broker.name, broker.cluster]);
    }
    topic_list_reply(names)
}

/// Removes a topic from the routes of registered brokers. Admin tools send this request after they
/// have deleted the topic from the brokers. It deletes no messages, and the routes of this cluster
/// always follow its topics.
fn delete_route(messages: &MessageLog, request: &Request) -> HandlerResult {
    let topic = request.text_field("topic")?;
    let cluster = request.optional_field("clusterName");

    messages
        .federation()
        .directory()
        .delete_topic(topic, cluster);
    Ok(Reply::ok())
}

/// Removes or restores the write permission of a broker in the routes of this node.
fn set_write_permission(messages: &MessageLog, request: &Request) -> HandlerResult {
    let name = request.text_field("brokerName")?;
    let count = topics_of_brokers(messages, |broker| broker.name == name).len();
    let current_brokers = all_brokers(messages);

    let mut read_only = messages.federation().read_only_brokers();
    let field = if request.command.code == code::WIPE_WRITE_PERM_OF_BROKER {
        read_only.insert(name.to_owned());
        "wipeTopicCount"
    } else {
        read_only.remove(name);
        "addTopicCount"
    };

    // Keeping only the names of current brokers bounds the set.
    read_only.retain(|name| current_brokers.iter().any(|broker| broker.name == *name));
    Ok(Reply::ok().with_field(field, count))
}

async fn get_summary(messages: &MessageLog) -> HandlerResult {
    // An operator stops the cluster on the basis of these figures, so they must be current.
    if !messages.catch_up().await {
        let reason = "the message queue's log has no leader";
        return Err(Reply::new(response::SERVICE_NOT_AVAILABLE, reason));
    }

    let logs = messages.all_logs();
    let state = messages.state().lock();
    let names = logs.iter().map(|log| log.settings().broker_name.clone());
    let summary = NodeSummary {
        brokers: names.collect(),
        stored: state.totals().messages,
        timers: state.delayed_count() as u64,
        half_messages: state.half_count() as u64,
    };
    Ok(Reply::ok().with_body(json!(summary).to_string()))
}
