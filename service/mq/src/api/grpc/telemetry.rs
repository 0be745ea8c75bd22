//! The telemetry stream that each gRPC client keeps open. It carries the client's settings and the
//! server's commands.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use diwan_rocketmq::proto::{
    Code, PubSub, ReconnectEndpointsCommand, RecoverOrphanedTransactionCommand, Settings, Status,
    Telemetry, TelemetryCommand,
};
use diwan_rocketmq::{check_group, proto, sys_flag};
use prost::Message as _;

use super::body::{INVALID_ARGUMENT, Requests, Responder};
use super::clients::{Client, Session, Subscriptions};
use super::namespace::{self, Names};
use super::{consume, convert, ok, settings, status};
use crate::api::clients::Subscription;
use crate::api::{Delivered, Messages};
use crate::state::{Command, Name};

static NEXT_STREAM: AtomicU64 = AtomicU64::new(1);

/// Processes a client's telemetry stream until it closes.
pub(super) async fn attend(
    messages: &Messages,
    client: &Client,
    mut requests: Requests,
    answer: Responder,
) {
    let stream = NEXT_STREAM.fetch_add(1, Relaxed);
    if client.id.is_empty() {
        return answer.fail(INVALID_ARGUMENT, "the x-mq-client-id header is missing");
    }
    loop {
        let command = match requests.next().await {
            Ok(Some(message)) => TelemetryCommand::decode(message.bytes),
            Ok(None) => break,
            Err((code, why)) => {
                answer.fail(code, &why);
                break;
            }
        };
        match command {
            Ok(TelemetryCommand {
                command: Some(Telemetry::Settings(settings)),
                ..
            }) => settle(messages, client, stream, settings, &answer).await,
            // Other commands are responses to requests that this server never sends.
            Ok(_) => {}
            Err(error) => {
                answer.fail(INVALID_ARGUMENT, &error.to_string());
                break;
            }
        }
    }
    messages.grpc_clients().ended(&client.id, stream);
}

/// Resolves the names in a consumer's settings, and parses its filters.
fn groups(messages: &Messages, settings: &proto::Subscription) -> BTreeMap<Name, Subscriptions> {
    let mut groups = BTreeMap::<Name, Subscriptions>::new();
    for entry in &settings.subscriptions {
        let topic = namespace::local_topic(messages, entry.topic.as_ref());
        let filter = entry.expression.clone().unwrap_or_default();
        let kind = consume::filter_type(&filter);
        let subscription = Subscription {
            filter: messages.parse_filter(&kind, &filter.expression),
            kind,
            expression: filter.expression,
            version: None,
        };
        let group = groups.entry(namespace::group(settings.group.as_ref(), &topic));
        group
            .or_default()
            .insert(topic.to_string(), Arc::new(subscription));
    }
    if groups.is_empty() {
        let exists = |name: &Name| messages.state().lock().group(name).is_some();
        let group = Names::of(settings.group.as_ref()).resolve(exists);
        groups.insert(group, Subscriptions::new());
    }
    groups
}

/// Validates a consumer's groups and filters, and creates the groups that do not exist.
async fn join(messages: &Messages, groups: &BTreeMap<Name, Subscriptions>) -> Result<(), Status> {
    for (group, subscriptions) in groups {
        check_group(group).map_err(|error| status(Code::IllegalConsumerGroup, error))?;
        if let Some(error) = subscriptions
            .values()
            .find_map(|it| it.filter.as_ref().err())
        {
            return Err(status(Code::IllegalFilterExpression, error));
        }
        if messages.state().lock().group(group).is_none() {
            messages.change(Command::NewGroup(group.clone())).await?;
        }
    }
    Ok(())
}

async fn settle(
    messages: &Messages,
    client: &Client,
    stream: u64,
    settings: Settings,
    answer: &Responder,
) {
    let mut session = Session {
        stream,
        peer: client.peer,
        namespace: String::new(),
        request_timeout_ms: settings.request_timeout.map(|timeout| timeout.ms()),
        topics: Vec::new(),
        groups: BTreeMap::new(),
        telemetry: answer.clone(),
    };
    match &settings.pub_sub {
        Some(PubSub::Subscription(subscription)) => {
            session.groups = groups(messages, subscription);
        }
        Some(PubSub::Publishing(publishing)) => {
            session.namespace = namespace::namespace_of(publishing.topics.first()).to_owned();
            for topic in &publishing.topics {
                let topic = namespace::local_topic(messages, Some(topic));
                session.topics.push(topic);
            }
        }
        None => {}
    }
    // These settings create the groups and make the client a member.
    if let Err(denied) = client.may_own(&session) {
        answer.send(&TelemetryCommand {
            status: Some(denied),
            command: None,
        });
        return;
    }
    let outcome = join(messages, &session.groups).await.err();
    let group = session.groups.keys().next().map_or("", |name| name);
    let settings = settings::settle(messages, settings, group);
    messages
        .grpc_clients()
        .lock()
        .insert(client.id.clone(), session);
    answer.send(&TelemetryCommand {
        status: Some(outcome.unwrap_or_else(ok)),
        command: Some(Telemetry::Settings(settings)),
    });
}

/// Tells all gRPC clients to reconnect, because this node is shutting down.
pub(in crate::api) fn send_elsewhere(messages: &Messages) {
    for session in messages.grpc_clients().lock().values() {
        let nonce = session.stream.to_string();
        session.telemetry.send(&TelemetryCommand {
            status: None,
            command: Some(Telemetry::ReconnectEndpointsCommand(
                ReconnectEndpointsCommand { nonce },
            )),
        });
    }
}

/// Sends a transaction check to a gRPC producer of the message's topic. Returns false if no such
/// producer is reachable.
pub(in crate::api) fn recover(messages: &Messages, half: &Delivered, checks: u32) -> bool {
    let clients = messages.grpc_clients().lock();
    let publishes = |session: &&Session| session.topics.contains(&half.topic);
    let mut producers: Vec<&Session> = clients.values().filter(publishes).collect();
    producers.sort_by_key(|session| session.stream);
    let nth = checks as usize % producers.len().max(1);
    let Some(producer) = producers.get(nth) else {
        return false;
    };
    let mut half = half.clone();
    half.sys_flag = half.sys_flag & !sys_flag::TRANSACTION | sys_flag::PREPARED;
    producer.telemetry.send(&TelemetryCommand {
        status: None,
        command: Some(Telemetry::RecoverOrphanedTransactionCommand(
            RecoverOrphanedTransactionCommand {
                transaction_id: half.place.0.to_string(),
                message: Some(convert::to_proto(messages, &half, &producer.namespace)),
            },
        )),
    })
}
