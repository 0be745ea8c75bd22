//! Group membership of remoting clients, and queue locks for ordered consumption.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use diwan_rocketmq::codes::{request as code, response};
use diwan_rocketmq::{Command as Frame, check_group};
use serde_json::{Value, json};

use super::claim;
use super::request::{Outcome, Reply, Request, invalid, text_of};
use super::session::Peer;
use crate::api::Messages;
use crate::api::clients::{Consumer, Member, Subscription};
use crate::api::filter::TAG;
use crate::state::{Command, CommandResult, Name};

/// Duration of a queue lock, in milliseconds. Clients renew their locks every 20 s.
///
/// Source:
/// apache/rocketmq:broker/src/main/java/org/apache/rocketmq/broker/client/rebalance/RebalanceLockManager.java
pub(super) const LOCK_MS: u64 = 60_000;
/// Maximum number of producer groups, and of consumer groups, in one heartbeat.
const GROUPS_MAX: usize = 10_000;

pub(super) async fn heartbeat(peer: &Peer, request: &Request) -> Outcome {
    let body = request.json()?;
    let client = text_of(&body, "clientID");
    if client.is_empty() {
        return Err(invalid("the heartbeat has no clientID"));
    }
    let access_key = request.optional("AccessKey").map(Name::from);
    let mut rejected = None;
    let sets = [("producerDataSet", false), ("consumerDataSet", true)];
    for (set, is_consumer) in sets {
        let groups = body[set].as_array().map(Vec::as_slice).unwrap_or_default();
        if groups.len() > GROUPS_MAX {
            return Err(invalid(format!(
                "the heartbeat lists more than {GROUPS_MAX} groups"
            )));
        }
        for group in groups {
            let name = text_of(group, "groupName");
            check_group(name).map_err(invalid)?;
            let name = Name::from(name);
            let member = Member {
                link: peer.link.clone(),
                language: request.command.language.name(),
                version: request.command.version,
                heartbeat_ms: peer.messages.now_ms(),
                access_key: access_key.clone(),
                consumer: is_consumer.then(|| consumer(&peer.messages, group)),
            };
            let subscriptions = member
                .consumer
                .iter()
                .flat_map(|it| it.subscriptions.values());
            rejected = subscriptions.fold(rejected, |first, it| {
                first.or_else(|| it.filter.as_ref().err().cloned())
            });
            if is_consumer && peer.messages.state().lock().group(&name).is_none() {
                peer.messages
                    .change(Command::NewGroup(name.clone()))
                    .await?;
            }
            if peer.messages.clients().join(&name, client, member) && is_consumer {
                notify_members(&peer.messages, &name);
            }
        }
    }
    // The client is registered regardless, so that its other groups and subscriptions work.
    rejected.map_or(Ok(Reply::ok()), |error| Err(error.into()))
}

fn subscription(messages: &Messages, data: &Value) -> Subscription {
    let (kind, expression) = (text_of(data, "expressionType"), text_of(data, "subString"));
    Subscription {
        kind: if kind.is_empty() { TAG } else { kind }.to_owned(),
        expression: expression.to_owned(),
        filter: messages.parse_filter(kind, expression),
        version: data["subVersion"].as_i64(),
    }
}

fn consumer(messages: &Messages, group: &Value) -> Consumer {
    let subscriptions = group["subscriptionDataSet"].as_array();
    let subscriptions = subscriptions.into_iter().flatten();
    let subscriptions = subscriptions.map(|one| {
        (
            text_of(one, "topic").to_owned(),
            Arc::new(subscription(messages, one)),
        )
    });
    Consumer {
        subscriptions: subscriptions.collect::<BTreeMap<_, _>>(),
        kind: text_of(group, "consumeType").to_owned(),
        model: text_of(group, "messageModel").to_owned(),
        from_where: text_of(group, "consumeFromWhere").to_owned(),
    }
}

/// Notifies a group's consumers that the membership has changed, so that they rebalance
/// immediately.
fn notify_members(messages: &Messages, group: &Name) {
    for member in messages.clients().consumers(group).values() {
        let mut command = Frame::request(code::NOTIFY_CONSUMER_IDS_CHANGED, 0).oneway();
        command.fields.add("consumerGroup", group);
        member.link.push(command, Bytes::new());
    }
}

pub(super) fn unregister(peer: &Peer, request: &Request) -> Outcome {
    let client = request.text("clientID")?;
    let clients = peer.messages.clients();

    // A producer group has no permission, so only the producer's own connection may remove it.
    if let Some(group) = request.optional("producerGroup")
        && let Some(producer) = clients.producers(group).get(client)
        && producer.link.id == peer.link.id
    {
        clients.leave(group, client, false);
    }

    if let Some(group) = request.optional("consumerGroup")
        && clients.leave(group, client, true)
    {
        let group = Name::from(group);
        claim::left(&peer.messages, &group);
        notify_members(&peer.messages, &group);
    }
    Ok(Reply::ok())
}

/// Removes a closed connection's members and notifies their groups.
pub(super) fn closed(peer: &Peer) {
    for group in peer.messages.clients().closed(peer.link.id) {
        claim::left(&peer.messages, &group);
        notify_members(&peer.messages, &group);
    }
}

pub(super) fn list(messages: &Messages, request: &Request) -> Outcome {
    let group = request.text("consumerGroup")?;
    let members = messages.clients().consumers(group);
    if members.is_empty() {
        let why = format!("no consumer for this group, {group}");
        return Err(Reply::new(response::SYSTEM_ERROR, why));
    }
    let ids: Vec<&String> = members.keys().collect();
    Ok(Reply::ok().body(json!({"consumerIdList": ids}).to_string()))
}

/// Validates a subscription when its consumer starts.
pub(super) fn check(messages: &Messages, request: &Request) -> Outcome {
    let body = request.json()?;
    subscription(messages, &body["subscriptionData"]).filter?;
    Ok(Reply::ok())
}

pub(super) async fn lock(messages: &Messages, request: &Request, ms: u64) -> Outcome {
    let body = request.json()?;
    let queues = body["mqSet"].as_array().into_iter().flatten();
    let queues = queues.filter_map(|queue| {
        let number = u32::try_from(queue["queueId"].as_u64()?).ok()?;
        Some((Name::from(text_of(queue, "topic")), number))
    });
    let group = text_of(&body, "consumerGroup");
    check_group(group).map_err(invalid)?;
    let command = Command::Lock {
        group: group.into(),
        client: text_of(&body, "clientId").to_owned(),
        queues: queues.collect(),
        ms,
    };
    let CommandResult::Locked(locked) = messages.change(command).await? else {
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
    Ok(Reply::ok().body(json!({"lockOKMQSet": locked}).to_string()))
}
