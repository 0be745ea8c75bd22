//! Reports on the clients that are connected to this node, and on their subscriptions.

use std::collections::BTreeMap;
use std::sync::Arc;

use diwan_wire_hash::java_string_hash;
use diwan_wire_rocketmq::codes::response;
use serde::Serialize;

use super::topic_not_found;
use crate::api::MessageLog;
use crate::api::clients::{ConsumerSettings, GroupMember, Subscription};
use crate::api::filter::MessageFilter;
use crate::api::remoting::request::{HandlerResult, Reply, Request};

/// Version that is reported for gRPC clients, which have none in the remoting protocol: 5.0.0.
const GRPC_VERSION: i32 = 413;
/// Maximum number of index records in one response.
const RECORDS_MAX: u64 = 1_000;

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Connection {
    client_id: String,
    client_addr: String,
    language: &'static str,
    version: i32,
}

impl Connection {
    fn from_member((id, member): (&String, &GroupMember)) -> Self {
        Self {
            client_id: id.clone(),
            client_addr: member.link.peer.to_string(),
            language: member.language,
            version: member.version,
        }
    }
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct SubscriptionData<'a> {
    topic: &'a str,
    sub_string: &'a str,
    expression_type: &'a str,
    tags_set: &'a [String],
    sub_version: i64,
}

impl<'a> SubscriptionData<'a> {
    fn new(topic: &'a str, subscription: &'a Subscription) -> Self {
        Self {
            topic,
            sub_string: &subscription.expression,
            expression_type: &subscription.kind,
            tags_set: subscription
                .filter
                .as_ref()
                .map_or(&[], MessageFilter::tag_list),
            sub_version: subscription.version.unwrap_or(0),
        }
    }
}

/// Returns the consumers of a group on both protocols.
fn consumers_of_group(messages: &MessageLog, group: &str) -> Vec<(Connection, ConsumerSettings)> {
    let connections = messages.clients().consumer_connections(group).into_iter();
    let remoting = connections.filter_map(|(id, member)| {
        Some((Connection::from_member((&id, &member)), member.consumer?))
    });

    let grpc = messages
        .grpc_clients()
        .consumers(group)
        .into_iter()
        .map(|client| {
            let connection = Connection {
                client_id: client.id,
                client_addr: client.peer.to_string(),
                language: "OTHER",
                version: GRPC_VERSION,
            };
            let consumer = ConsumerSettings {
                subscriptions: client.subscriptions,
                kind: "CONSUME_PASSIVELY".to_owned(),
                model: "CLUSTERING".to_owned(),
                from_where: "CONSUME_FROM_LAST_OFFSET".to_owned(),
            };
            (connection, consumer)
        });

    remoting.chain(grpc).collect()
}

/// Returns a group's newest subscription to a topic.
fn newest_subscription(
    messages: &MessageLog,
    group: &str,
    topic: &str,
) -> Option<Arc<Subscription>> {
    let members = consumers_of_group(messages, group).into_iter();
    let subscriptions = members.filter_map(|(_, mut it)| it.subscriptions.remove(topic));
    subscriptions.max_by_key(|it| it.version)
}

pub(super) fn list_consumer_connections(messages: &MessageLog, request: &Request) -> HandlerResult {
    #[derive(Serialize)]
    #[serde(rename_all = "camelCase")]
    struct Response<'a> {
        connection_set: Vec<&'a Connection>,
        subscription_table: BTreeMap<&'a str, SubscriptionData<'a>>,
        consume_type: &'a str,
        message_model: &'a str,
        consume_from_where: &'a str,
    }

    let group = request.text_field("consumerGroup")?;
    let members = consumers_of_group(messages, group);
    let Some((_, first)) = members.first() else {
        let reason = format!("the consumer group[{group}] not online");
        return Err(Reply::new(response::CONSUMER_NOT_ONLINE, reason));
    };

    let subscriptions = members.iter().flat_map(|(_, it)| &it.subscriptions);
    Reply::json(&Response {
        connection_set: members.iter().map(|(connection, _)| connection).collect(),
        subscription_table: subscriptions
            .map(|(topic, it)| (&**topic, SubscriptionData::new(topic, it)))
            .collect(),
        consume_type: &first.kind,
        message_model: &first.model,
        consume_from_where: &first.from_where,
    })
}

pub(super) fn query_subscription(messages: &MessageLog, request: &Request) -> HandlerResult {
    #[derive(Serialize)]
    #[serde(rename_all = "camelCase")]
    struct Response<'a> {
        group: &'a str,
        topic: &'a str,
        subscription_data: Option<SubscriptionData<'a>>,
    }

    let group = request.text_field("group")?;
    let topic = request.text_field("topic")?;
    let subscription = newest_subscription(messages, group, topic);
    Reply::json(&Response {
        group,
        topic,
        subscription_data: subscription
            .as_ref()
            .map(|it| SubscriptionData::new(topic, it)),
    })
}

pub(super) fn list_producer_connections(messages: &MessageLog, request: &Request) -> HandlerResult {
    let group = request.text_field("producerGroup")?;
    let members = messages.clients().producers(group);
    if members.is_empty() {
        let reason = format!("the producer group[{group}] not exist");
        return Err(Reply::new(response::SYSTEM_ERROR, reason));
    }
    let connections: Vec<_> = members.iter().map(Connection::from_member).collect();
    Reply::json(&BTreeMap::from([("connectionSet", connections)]))
}

pub(super) fn list_all_producers(messages: &MessageLog) -> HandlerResult {
    #[derive(Serialize)]
    #[serde(rename_all = "camelCase")]
    struct Producer {
        client_id: String,
        #[serde(rename = "remoteIP")]
        remote_ip: String,
        language: &'static str,
        version: i32,
        last_update_timestamp: u64,
    }

    let groups = messages
        .clients()
        .all_producers()
        .into_iter()
        .map(|(group, members)| {
            let producers = members.into_iter().map(|(client_id, member)| Producer {
                client_id,
                remote_ip: member.link.peer.to_string(),
                language: member.language,
                version: member.version,
                last_update_timestamp: member.heartbeat_ms,
            });
            (group, producers.collect::<Vec<_>>())
        });
    Reply::json(&BTreeMap::from([("data", BTreeMap::from_iter(groups))]))
}

/// Lists the index records of a queue, each with the result of a group's filter.
pub(super) async fn query_consume_queue(messages: &MessageLog, request: &Request) -> HandlerResult {
    #[derive(Serialize)]
    #[serde(rename_all = "camelCase")]
    struct Record {
        physic_offset: i64,
        physic_size: u32,
        tags_code: i32,
        eval: bool,
    }
    #[derive(Serialize)]
    #[serde(rename_all = "camelCase")]
    struct Response<'a> {
        min_queue_index: u64,
        max_queue_index: u64,
        subscription_data: Option<SubscriptionData<'a>>,
        queue_data: Vec<Record>,
    }

    let topic = request.name_field("topic")?;
    let number = request.parse_field("queueId")?;
    let from: u64 = request.parse_field("index")?;
    let count: u64 = request.parse_field("count")?;
    let state = messages.frozen_state();
    let queue = state
        .topic(&topic)
        .and_then(|topic| topic.queue(number))
        .ok_or_else(|| topic_not_found(&topic))?;

    let group = request.optional_field("consumerGroup");
    let subscription = group.and_then(|group| newest_subscription(messages, group, &topic));
    let filter = subscription
        .as_ref()
        .and_then(|subscription| subscription.filter.as_ref().ok());

    let mut queue_data = Vec::new();
    for offset in from..from.saturating_add(count.min(RECORDS_MAX)) {
        let Some(position) = messages.position_at(&topic, number, offset).await? else {
            continue;
        };
        if let Some(message) = messages
            .read_for_delivery(&topic, number, offset, position)
            .await?
        {
            queue_data.push(Record {
                physic_offset: position.offset(),
                physic_size: message.message.bytes,
                // In RocketMQ's index, the tag code is the Java hash of the tag.
                tags_code: java_string_hash(message.tag().unwrap_or_default()),
                eval: filter.is_some_and(|filter| filter.matches(&message.properties)),
            });
        }
    }

    Reply::json(&Response {
        min_queue_index: queue.first_offset(),
        max_queue_index: queue.next_offset(),
        subscription_data: subscription
            .as_ref()
            .map(|subscription| SubscriptionData::new(&topic, subscription)),
        queue_data,
    })
}
