//! Group membership of remoting clients, and queue locks for ordered consumption.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use diwan_wire_rocketmq::codes::{request as code, response};
use diwan_wire_rocketmq::{Command as Frame, check_group};
use serde_json::{Value, json};
use tokio::time::Instant;

use super::claim;
use super::request::{HandlerResult, Reply, Request, invalid_parameter, json_text};
use super::session::ClientConnection;
use crate::api::MessageLog;
use crate::api::clients::{ConsumerSettings, GroupMember, Subscription};
use crate::api::filter::TAG;
use crate::state::{Command, CommandResult, Name};

/// Duration of a queue lock, in milliseconds. Clients renew their locks every 20 s.
///
/// Source:
/// apache/rocketmq:broker/src/main/java/org/apache/rocketmq/broker/client/rebalance/RebalanceLockManager.java
pub(super) const LOCK_MS: u64 = 60_000;
/// Maximum number of producer groups, and of consumer groups, in one heartbeat.
const GROUPS_MAX: usize = 10_000;

/// Registers a client as a member of each producer and consumer group that its heartbeat lists. A
/// consumer group that does not exist is created.
pub(super) async fn handle_heartbeat(peer: &ClientConnection, request: &Request) -> HandlerResult {
    let body = request.json_body()?;
    let client = json_text(&body, "clientID");
    if client.is_empty() {
        return Err(invalid_parameter("the heartbeat has no clientID"));
    }

    let access_key = request.optional_field("AccessKey").map(Name::from);
    let mut filter_error = None;
    let sets = [("producerDataSet", false), ("consumerDataSet", true)];
    for (set, is_consumer) in sets {
        let groups = body[set].as_array().map(Vec::as_slice).unwrap_or_default();
        if groups.len() > GROUPS_MAX {
            return Err(invalid_parameter(format!(
                "the heartbeat lists more than {GROUPS_MAX} groups"
            )));
        }

        for group in groups {
            let name = json_text(group, "groupName");
            check_group(name).map_err(invalid_parameter)?;
            let name = Name::from(name);
            let member = GroupMember {
                link: peer.link.clone(),
                language: request.command.language.name(),
                version: request.command.version,
                heartbeat_ms: peer.messages.now_ms(),
                last_heartbeat: Instant::now(),
                first_heartbeat: Instant::now(),
                access_key: access_key.clone(),
                consumer: is_consumer.then(|| parse_consumer(&peer.messages, group)),
            };

            // Remember the first invalid filter for the response.
            let mut subscriptions = member
                .consumer
                .iter()
                .flat_map(|consumer| consumer.subscriptions.values());
            filter_error = filter_error.or_else(|| {
                subscriptions.find_map(|subscription| subscription.filter.as_ref().err().cloned())
            });

            if is_consumer {
                peer.messages.align_group(&name).await?;
            }
            if is_consumer && peer.messages.state().lock().group(&name).is_none() {
                peer.messages
                    .submit(Command::NewGroup(name.clone()))
                    .await?;
            }
            // A new consumer makes the group's members rebalance their queues.
            if peer.messages.clients().join(&name, client, member) && is_consumer {
                notify_members(&peer.messages, &name);
            }
        }
    }

    // The client is registered regardless, so that its other groups and subscriptions work.
    filter_error.map_or(Ok(Reply::ok()), |error| Err(error.into()))
}

fn parse_subscription(messages: &MessageLog, data: &Value) -> Subscription {
    let kind = json_text(data, "expressionType");
    let expression = json_text(data, "subString");
    Subscription {
        kind: if kind.is_empty() { TAG } else { kind }.to_owned(),
        expression: expression.to_owned(),
        filter: messages.parse_filter(kind, expression),
        version: data["subVersion"].as_i64(),
    }
}

fn parse_consumer(messages: &MessageLog, group: &Value) -> ConsumerSettings {
    let subscriptions = group["subscriptionDataSet"]
        .as_array()
        .into_iter()
        .flatten()
        .map(|entry| {
            (
                json_text(entry, "topic").to_owned(),
                Arc::new(parse_subscription(messages, entry)),
            )
        });
    ConsumerSettings {
        subscriptions: subscriptions.collect::<BTreeMap<_, _>>(),
        kind: json_text(group, "consumeType").to_owned(),
        model: json_text(group, "messageModel").to_owned(),
        from_where: json_text(group, "consumeFromWhere").to_owned(),
    }
}

/// Notifies a group's consumers that the membership has changed, so that they rebalance
/// immediately.
fn notify_members(messages: &MessageLog, group: &Name) {
    for (_, member) in messages.clients().consumer_connections(group) {
        let mut command = Frame::request(code::NOTIFY_CONSUMER_IDS_CHANGED, 0).oneway();
        command.fields.add("consumerGroup", group);
        member.link.push(command, Bytes::new());
    }
}

/// Moves a group's queues after a consumer has left, or the routing has changed its selection.
pub(in crate::api) fn rebalance_group(messages: &MessageLog, group: &Name) {
    claim::release_claims_if_last_consumer(messages, group);
    notify_members(messages, group);
}

pub(super) async fn unregister_client(peer: &ClientConnection, request: &Request) -> HandlerResult {
    let client = request.text_field("clientID")?;
    let clients = peer.messages.clients();

    // A producer group has no permission, so only the producer's own connection may remove it.
    if let Some(group) = request.optional_field("producerGroup")
        && let Some(producer) = clients.producers(group).get(client)
        && producer.link.id == peer.link.id
    {
        clients.leave(group, client, false);
    }

    if let Some(group) = request.optional_field("consumerGroup") {
        // The next consumer may query another node, and the process may exit after the response.
        peer.messages.wait_for_commits().await;
        if clients.leave(group, client, true) {
            rebalance_group(&peer.messages, &Name::from(group));
        }
    }
    Ok(Reply::ok())
}

/// Removes a closed connection's members and notifies their groups.
pub(super) fn on_connection_closed(peer: &ClientConnection) {
    for group in peer.messages.clients().remove_connection(peer.link.id) {
        rebalance_group(&peer.messages, &group);
    }
}

pub(super) fn list_consumer_ids(messages: &MessageLog, request: &Request) -> HandlerResult {
    let group = request.text_field("consumerGroup")?;
    let ids = messages.member_list(group);
    if ids.is_empty() {
        let reason = format!("no consumer for this group, {group}");
        return Err(Reply::new(response::SYSTEM_ERROR, reason));
    }
    Ok(Reply::ok().with_body(json!({"consumerIdList": ids}).to_string()))
}

/// Validates a subscription when its consumer starts.
pub(super) fn check_client_config(messages: &MessageLog, request: &Request) -> HandlerResult {
    let body = request.json_body()?;
    parse_subscription(messages, &body["subscriptionData"]).filter?;
    Ok(Reply::ok())
}

pub(super) async fn lock_queues(
    messages: &MessageLog,
    request: &Request,
    ms: u64,
) -> HandlerResult {
    let body = request.json_body()?;
    let queues = body["mqSet"]
        .as_array()
        .into_iter()
        .flatten()
        .filter_map(|queue| {
            let number = u32::try_from(queue["queueId"].as_u64()?).ok()?;
            Some((Name::from(json_text(queue, "topic")), number))
        });

    let group = json_text(&body, "consumerGroup");
    check_group(group).map_err(invalid_parameter)?;
    let command = Command::Lock {
        group: group.into(),
        client: json_text(&body, "clientId").to_owned(),
        queues: queues.collect(),
        ms,
    };

    let CommandResult::Locked(locked) = messages.submit(command).await? else {
        return Err(Reply::new(
            response::SYSTEM_ERROR,
            "the broker returned no result for the queue lock request",
        ));
    };

    let broker = &messages.settings().broker_name;
    let locked = locked
        .iter()
        .map(|(topic, queue)| json!({"topic": topic, "brokerName": broker, "queueId": queue}));
    let locked: Vec<Value> = locked.collect();
    Ok(Reply::ok().with_body(json!({"lockOKMQSet": locked}).to_string()))
}
