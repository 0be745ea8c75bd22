//! Routes, queue assignments and client settings for gRPC clients.

use std::ops::Range;

use diwan_rocketmq::proto::{
    Assignment, Backoff, Broker, Code, CustomizedBackoff, Duration, Endpoints, ExponentialBackoff,
    MessageQueue, MessageType, Metric, Permission, PubSub, QueryAssignmentRequest,
    QueryAssignmentResponse, QueryRouteRequest, QueryRouteResponse, Resource, RetryPolicy,
    Settings, Status,
};

use super::{namespace, ok, status};
use crate::api::Messages;
use crate::api::message::BODY_BYTES_MAX;
use crate::state::{GroupConfig, Name, READABLE, TopicConfig, WRITABLE};

/// Number of messages that a push consumer requests per call.
const BATCH: i32 = 32;
/// Long-polling timeout for receive calls, in milliseconds. It is short because a push consumer
/// waits for its pending calls when it closes.
pub(super) const POLL_MS: u64 = 5_000;

/// Returns the message types that a topic accepts. Clients reject other types before sending. A
/// topic without a declared type accepts all.
fn accepted(config: &TopicConfig) -> Vec<i32> {
    let kinds: &[MessageType] = match config.message_type() {
        "NORMAL" => &[MessageType::Normal],
        "FIFO" => &[MessageType::Fifo],
        "DELAY" => &[MessageType::Delay],
        "TRANSACTION" => &[MessageType::Transaction],
        _ => &[
            MessageType::Normal,
            MessageType::Fifo,
            MessageType::Delay,
            MessageType::Transaction,
        ],
    };
    kinds.iter().map(|kind| (*kind).into()).collect()
}

fn queue(
    messages: &Messages,
    (topic, config): (Option<&Resource>, &TopicConfig),
    id: i32,
    endpoints: Option<Endpoints>,
) -> MessageQueue {
    let number = u32::try_from(id).unwrap_or(0);
    let reads = config.perm & READABLE != 0 && number < config.read_queues;
    let writes = config.perm & WRITABLE != 0 && number < config.write_queues;
    let permission = match (reads, writes) {
        (true, true) => Permission::ReadWrite,
        (true, false) => Permission::Read,
        (false, true) => Permission::Write,
        (false, false) => Permission::None,
    };
    MessageQueue {
        topic: topic.cloned(),
        id,
        permission: permission.into(),
        broker: Some(Broker {
            name: messages.settings().broker_name.clone(),
            id: 0,
            // Echo the endpoints that the client used, because they work through any NAT or load
            // balancer.
            endpoints,
        }),
        accept_message_types: accepted(config),
    }
}

async fn topic(messages: &Messages, name: &Name) -> Option<TopicConfig> {
    let look = || {
        let state = messages.state().lock();
        state.topic(name).map(|topic| topic.config.clone())
    };
    match look() {
        None => {
            messages.ensure_system_topic(name).await;
            // The topic may have just been created on another node, so catch up with the leader.
            messages.read().await;
            look()
        }
        found => found,
    }
}

/// Returns the endpoints of another log on this node. The logs use consecutive ports.
fn endpoints_of(
    messages: &Messages,
    log: &Messages,
    endpoints: Option<Endpoints>,
) -> Option<Endpoints> {
    let further = i32::from(log.settings().number) - i32::from(messages.settings().number);
    let mut endpoints = endpoints?;
    for address in &mut endpoints.addresses {
        address.port += further;
    }
    Some(endpoints)
}

/// Returns a topic's queues across all logs, each with the broker name and endpoints of its log.
async fn queues(
    messages: &Messages,
    (resource, name): (Option<&Resource>, &Name),
    endpoints: Option<Endpoints>,
    ids: impl Fn(&Messages, &TopicConfig) -> Range<i32>,
) -> Result<Vec<MessageQueue>, Status> {
    let mut queues = Vec::new();
    for log in messages.all() {
        if let Some(config) = topic(&log, name).await {
            let endpoints = endpoints_of(messages, &log, endpoints.clone());
            let all = ids(&log, &config)
                .map(|id| queue(&log, (resource, &config), id, endpoints.clone()));
            queues.extend(all);
        }
    }
    if queues.is_empty() {
        Err(status(
            Code::TopicNotFound,
            format!("topic {name} does not exist"),
        ))
    } else {
        Ok(queues)
    }
}

pub(super) async fn route(messages: &Messages, request: QueryRouteRequest) -> QueryRouteResponse {
    let topic = request.topic.as_ref();
    let name = namespace::topic(messages, topic).await;
    let all = |_: &Messages, config: &TopicConfig| 0..config.queues() as i32;
    match queues(messages, (topic, &name), request.endpoints, all).await {
        Ok(message_queues) => QueryRouteResponse {
            status: Some(ok()),
            message_queues,
        },
        Err(refused) => QueryRouteResponse {
            status: Some(refused),
            message_queues: Vec::new(),
        },
    }
}

/// Returns a consumer's queue assignment. In an ordered group every consumer polls every queue.
/// Otherwise the queue ID is -1, and the server picks a queue.
pub(super) async fn assignment(
    messages: &Messages,
    request: QueryAssignmentRequest,
) -> QueryAssignmentResponse {
    let topic = request.topic.as_ref();
    let name = namespace::topic(messages, topic).await;
    let group = namespace::group(request.group.as_ref(), &name);
    let own = |log: &Messages, config: &TopicConfig| {
        let state = log.state().lock();
        let group = state.group(&group);
        if group.is_some_and(|group| group.config.is_ordered) {
            0..config.read_queues as i32
        } else {
            -1..0
        }
    };
    match queues(messages, (topic, &name), request.endpoints, own).await {
        Ok(queues) => {
            let assignments = queues.into_iter().map(|mut queue| {
                queue.permission = Permission::ReadWrite.into();
                Assignment {
                    message_queue: Some(queue),
                }
            });
            QueryAssignmentResponse {
                status: Some(ok()),
                assignments: assignments.collect(),
            }
        }
        Err(refused) => QueryAssignmentResponse {
            status: Some(refused),
            assignments: Vec::new(),
        },
    }
}

/// Returns a consumer group's retry policy: the maximum number of attempts and the backoff before
/// each retry.
fn backoff(messages: &Messages, group: &GroupConfig) -> RetryPolicy {
    let delays = messages.settings().delay_levels.backoffs_ms(group);
    let next = delays.iter().copied().map(Duration::of_ms).collect();
    RetryPolicy {
        max_attempts: group.retries_max.saturating_add(1) as i32,
        strategy: Some(Backoff::CustomizedBackoff(CustomizedBackoff { next })),
    }
}

/// Completes the settings that a client has sent with the values that the server determines. A
/// consumer receives the settings of `group`.
pub(super) fn settle(messages: &Messages, mut settings: Settings, group: &str) -> Settings {
    settings.backoff_policy = Some(RetryPolicy {
        max_attempts: 3,
        strategy: Some(Backoff::ExponentialBackoff(ExponentialBackoff {
            initial: Some(Duration::of_ms(10)),
            max: Some(Duration::of_ms(1_000)),
            multiplier: 2.0,
        })),
    });
    settings.metric = Some(Metric {
        on: false,
        endpoints: None,
    });
    match &mut settings.pub_sub {
        Some(PubSub::Publishing(publishing)) => {
            publishing.max_body_size = BODY_BYTES_MAX as i32;
            publishing.validate_message_type = true;
        }
        Some(PubSub::Subscription(subscription)) => {
            let config = {
                let state = messages.state().lock();
                state.group(group).map(|group| group.config.clone())
            };
            let config = config.unwrap_or_else(|| GroupConfig::new(group));
            subscription.fifo = Some(config.is_ordered);
            subscription.receive_batch_size = Some(BATCH);
            subscription.long_polling_timeout = Some(Duration::of_ms(POLL_MS));
            settings.backoff_policy = Some(backoff(messages, &config));
        }
        None => {}
    }
    settings
}
