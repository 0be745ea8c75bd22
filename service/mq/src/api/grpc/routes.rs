//! Routes and queue assignments for gRPC clients. They cover all logs of this cluster, and the other
//! broker groups that have a gRPC address.
//!
//! Source:
//! apache/rocketmq:proxy/src/main/java/org/apache/rocketmq/proxy/grpc/v2/route/RouteActivity.java

use std::net::IpAddr;

use diwan_core_auth::Right;
use diwan_wire_rocketmq::Route;
use diwan_wire_rocketmq::name_server::Queues;
use diwan_wire_rocketmq::proto::{
    Address, AddressScheme, Assignment, Broker, Code, Endpoints, MessageQueue, MessageType,
    Permission, QueryAssignmentRequest, QueryAssignmentResponse, QueryRouteRequest,
    QueryRouteResponse, Resource, Status,
};

use super::clients::GrpcCaller;
use super::{build_status, namespace, ok_status};
use crate::api::MessageLog;
use crate::api::federation::COMMON_TOPIC;
use crate::state::{PRIORITY, READABLE, TopicConfig, WRITABLE};

/// Queue ID with which a consumer lets the server pick a queue.
const ANY_QUEUE: i32 = -1;

/// The queues that one log of this cluster or one other group has for a topic.
struct BrokerQueues {
    broker: Broker,
    queues: Queues,
    message_types: Vec<i32>,
}

impl BrokerQueues {
    fn is_writable(&self) -> bool {
        self.queues.perm & WRITABLE != 0 && self.queues.write > 0
    }

    fn permission(&self, id: u32) -> Permission {
        let reads = self.queues.perm & READABLE != 0 && id < self.queues.read;
        let writes = self.queues.perm & WRITABLE != 0 && id < self.queues.write;
        match (reads, writes) {
            (true, true) => Permission::ReadWrite,
            (true, false) => Permission::Read,
            (false, true) => Permission::Write,
            (false, false) => Permission::None,
        }
    }

    fn to_message_queue(
        &self,
        topic: Option<&Resource>,
        id: i32,
        permission: Permission,
    ) -> MessageQueue {
        MessageQueue {
            topic: topic.cloned(),
            id,
            permission: permission.into(),
            broker: Some(self.broker.clone()),
            accept_message_types: self.message_types.clone(),
        }
    }
}

pub(super) async fn query_route(
    messages: &MessageLog,
    client: &GrpcCaller,
    request: QueryRouteRequest,
) -> QueryRouteResponse {
    let result = route_queues(messages, client, request).await;
    QueryRouteResponse {
        status: Some(result.as_ref().err().cloned().unwrap_or_else(ok_status)),
        message_queues: result.unwrap_or_default(),
    }
}

async fn route_queues(
    messages: &MessageLog,
    client: &GrpcCaller,
    request: QueryRouteRequest,
) -> Result<Vec<MessageQueue>, Status> {
    let resource = request.topic.as_ref();
    let topic = namespace::resolve_topic(messages, resource).await;
    client.check_metadata_access(&topic)?;

    // A client sends its route queries to its access point, which is therefore this log.
    let distance = -i32::from(messages.settings().number);
    let first_log = request
        .endpoints
        .map(|endpoints| shift_ports(endpoints, distance));

    let mut queues = Vec::new();
    for broker in brokers_of_topic(messages, &topic, first_log).await? {
        let ids = 0..broker.queues.read.max(broker.queues.write);
        queues.extend(
            ids.map(|id| {
                broker.to_message_queue(resource, id.cast_signed(), broker.permission(id))
            }),
        );
    }
    Ok(queues)
}

pub(super) async fn query_assignment(
    messages: &MessageLog,
    client: &GrpcCaller,
    request: QueryAssignmentRequest,
) -> QueryAssignmentResponse {
    let result = assigned_queues(messages, client, request).await;
    let status = result.as_ref().err().cloned().unwrap_or_else(ok_status);

    let assignments = result.into_iter().flatten().map(|queue| Assignment {
        message_queue: Some(queue),
    });
    QueryAssignmentResponse {
        status: Some(status),
        assignments: assignments.collect(),
    }
}

/// In an ordered group every consumer polls every queue. Otherwise it polls each broker once.
async fn assigned_queues(
    messages: &MessageLog,
    client: &GrpcCaller,
    request: QueryAssignmentRequest,
) -> Result<Vec<MessageQueue>, Status> {
    let resource = request.topic.as_ref();
    let topic = namespace::resolve_topic(messages, resource).await;
    let group = namespace::resolve_group(request.group.as_ref(), &topic);
    client.check_permission(Right::Group, &group)?;
    client.check_permission(Right::Consume, &topic)?;

    let definition = messages.group_definition(&group);
    let is_ordered = definition.is_some_and(|group| group.is_ordered);

    let first_log = request.endpoints.map(|it| guess_first_log(messages, it));
    let brokers = brokers_of_topic(messages, &topic, first_log).await?;

    let mut queues = Vec::new();
    for broker in brokers.iter().filter(|it| it.queues.perm & READABLE != 0) {
        let ids = if is_ordered {
            0..broker.queues.read.cast_signed()
        } else {
            ANY_QUEUE..0
        };
        queues.extend(ids.map(|id| broker.to_message_queue(resource, id, Permission::ReadWrite)));
    }

    if queues.is_empty() {
        let reason = format!("topic {topic} has no readable queue");
        return Err(build_status(Code::Forbidden, reason));
    }
    Ok(queues)
}

/// Returns the brokers of a topic, starting with this cluster's logs. `first_log` is the address
/// under which the client reaches the first of them.
async fn brokers_of_topic(
    messages: &MessageLog,
    topic: &str,
    first_log: Option<Endpoints>,
) -> Result<Vec<BrokerQueues>, Status> {
    // `shared_route` is set if other broker groups share the name servers with this cluster.
    let (mut other_brokers, shared_route) = if messages.federation().is_enabled() {
        let (route, common_route) = tokio::join!(
            messages.route_of_all_groups(topic),
            messages.route_of_all_groups(COMMON_TOPIC),
        );
        let mut other_brokers = other_groups(messages, &route);
        // Java clients before 5.2 reject a route that names this type.
        if messages
            .topic_definition(topic)
            .is_some_and(|it| it.message_type() == PRIORITY)
        {
            for broker in &mut other_brokers {
                broker.message_types = message_types(PRIORITY);
            }
        }

        let is_shared =
            !other_brokers.is_empty() || !other_groups(messages, &common_route).is_empty();
        (other_brokers, is_shared.then_some(route))
    } else {
        (Vec::new(), None)
    };

    let mut own_brokers = Vec::new();
    for log in messages.all_logs() {
        let Some(config) = topic_config(&log, topic).await else {
            continue;
        };

        // The client's address works through any NAT or load balancer. But a client also names it when
        // it asks another group for an assignment, so it may not be this cluster's.
        let name = &log.settings().broker_name;
        let endpoints = match &shared_route {
            Some(route) => {
                let own_address = &log.settings().advertised.grpc;
                parse_endpoints(route.grpc_address(name).unwrap_or(own_address))
            }
            None => first_log
                .clone()
                .map(|endpoints| shift_ports(endpoints, log.settings().number.into())),
        };
        own_brokers.push(own_queues(&log, &config, endpoints));
    }

    select_writable(messages, &mut own_brokers, &mut other_brokers);
    own_brokers.append(&mut other_brokers);
    if own_brokers.is_empty() {
        let reason = format!("topic {topic} does not exist");
        return Err(build_status(Code::TopicNotFound, reason));
    }
    Ok(own_brokers)
}

/// Keeps producers on the cluster to which they connect, unless it is draining or has no writable
/// queue. They send each recall to that cluster, so it must have their delayed messages.
fn select_writable(
    messages: &MessageLog,
    own_brokers: &mut [BrokerQueues],
    other_brokers: &mut [BrokerQueues],
) {
    let is_leaving =
        messages.federation().is_draining || !own_brokers.iter().any(BrokerQueues::is_writable);
    let read_only = if is_leaving && other_brokers.iter().any(BrokerQueues::is_writable) {
        own_brokers
    } else {
        other_brokers
    };

    for broker in read_only {
        broker.queues.perm &= !WRITABLE;
    }
}

async fn topic_config(log: &MessageLog, name: &str) -> Option<TopicConfig> {
    let local_config = || {
        log.state()
            .lock()
            .topic(name)
            .map(|topic| topic.config.clone())
    };
    if local_config().is_none() {
        log.ensure_system_topic(name).await;
        // The topic may have just been created on another node, so catch up with the leader.
        log.catch_up().await;
    }
    local_config()
}

fn own_queues(
    log: &MessageLog,
    config: &TopicConfig,
    endpoints: Option<Endpoints>,
) -> BrokerQueues {
    BrokerQueues {
        broker: Broker {
            name: log.settings().broker_name.clone(),
            id: 0,
            endpoints,
        },
        queues: Queues {
            read: config.read_queues,
            write: config.write_queues,
            perm: config.perm,
        },
        message_types: message_types(config.message_type()),
    }
}

/// Returns the other groups of a route that have a gRPC address.
fn other_groups(messages: &MessageLog, route: &Route) -> Vec<BrokerQueues> {
    let other_brokers = route
        .queues
        .iter()
        .filter(|(name, ..)| messages.is_other_group(name));
    let other_brokers = other_brokers.filter_map(|&(ref name, read, write, perm)| {
        Some(BrokerQueues {
            broker: Broker {
                name: name.clone(),
                id: 0,
                endpoints: Some(parse_endpoints(route.grpc_address(name)?)?),
            },
            queues: Queues { read, write, perm },
            // The other group checks the type of each message itself.
            message_types: message_types(""),
        })
    });
    other_brokers.collect()
}

/// Returns the message types that a topic accepts. Clients reject other types before sending. A
/// topic without a declared type accepts all but priority messages, whose order it would ignore.
fn message_types(declared: &str) -> Vec<i32> {
    let kinds: &[MessageType] = match declared {
        "NORMAL" => &[MessageType::Normal],
        "FIFO" => &[MessageType::Fifo],
        "DELAY" => &[MessageType::Delay],
        "TRANSACTION" => &[MessageType::Transaction],
        PRIORITY => &[MessageType::Priority],
        _ => &[
            MessageType::Normal,
            MessageType::Fifo,
            MessageType::Delay,
            MessageType::Transaction,
        ],
    };
    kinds.iter().map(|kind| (*kind).into()).collect()
}

/// Converts the access point in a request for an assignment to the address of the first log.
///
/// A client names its access point whichever log it asks. That is assumed to be the first log,
/// unless another one listens on its port.
fn guess_first_log(messages: &MessageLog, access_point: Endpoints) -> Endpoints {
    let port = access_point.addresses.first().map(|address| address.port);
    let is_named = |log: &MessageLog| port == Some(log.settings().grpc.port().into());

    let named = messages.all_logs().into_iter().find(is_named);
    let number = named.map_or(0, |log| log.settings().number);
    shift_ports(access_point, -i32::from(number))
}

/// Converts the endpoints of one log to those of another. The logs use consecutive ports.
fn shift_ports(mut endpoints: Endpoints, distance: i32) -> Endpoints {
    for address in &mut endpoints.addresses {
        address.port = address.port.saturating_add(distance);
    }
    endpoints
}

/// Parses `HOST:PORT`.
fn parse_endpoints(address: &str) -> Option<Endpoints> {
    let (host, port) = address.rsplit_once(':')?;
    let host = host.trim_start_matches('[').trim_end_matches(']');
    let scheme = match host.parse() {
        Ok(IpAddr::V4(_)) => AddressScheme::IPv4,
        Ok(IpAddr::V6(_)) => AddressScheme::IPv6,
        Err(_) => AddressScheme::DomainName,
    };

    let address = Address {
        host: host.to_owned(),
        port: port.parse::<u16>().ok()?.into(),
    };
    Some(Endpoints {
        scheme: scheme.into(),
        addresses: vec![address],
    })
}
