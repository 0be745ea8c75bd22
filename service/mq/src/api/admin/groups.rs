//! The admin API for consumer groups.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use axum::Json;
use diwan_core_auth::{Principal, Scope};
use diwan_core_cold::ColdCollect as _;
use diwan_wire_admin::mq::{
    ConsumerClient, ConsumerGroup, ConsumerGroupDetails, ConsumerGroupList, ConsumerGroupSettings,
    GroupQuery, NewOffsets, PutGroup, QueueOffset, QueueProgress, ResetOffsets,
};
use diwan_wire_admin::server::{ApiRequest, Reply};
use diwan_wire_admin::{ApiError, Empty, ListQuery, SortOrder, content_version};
use diwan_wire_rocketmq::check_group;

use super::dead_letters::count_dead_letters;
use super::list_from_all_logs;
use super::permissions::{readable_group, writable_group};
use super::update::update_in_all_logs;
use crate::api::{ChangeError, MessageLog, offsets};
use crate::state::{Broker, Command, GroupConfig, Name, Rejection, Topic, retry_topic};

const SORT_FIELDS: [&str; 3] = ["name", "lag", "dead"];

/// Returns the consumers of a group that are connected to this node, by client ID.
fn connected_consumers(messages: &MessageLog, group: &str) -> BTreeMap<String, ConsumerClient> {
    let mut consumers = BTreeMap::new();
    for log in messages.all_logs() {
        let remoting = log.clients().consumers(group).into_iter();
        let remoting = remoting.map(|(id, member)| {
            let subscriptions = member.consumer.unwrap_or_default().subscriptions;
            (id, member.link.peer, member.language, subscriptions)
        });

        let grpc = log.grpc_clients().consumers(group).into_iter();
        let grpc = grpc.map(|it| (it.id, it.peer, "gRPC", it.subscriptions));

        let clients = remoting.chain(grpc);
        let clients = clients.map(|(id, peer, language, subscriptions)| ConsumerClient {
            id,
            address: peer.to_string(),
            language: language.to_owned(),
            subscriptions: subscriptions
                .into_iter()
                .map(|(topic, it)| (topic, it.expression.clone()))
                .cold_collect(),
        });

        consumers.extend(clients.map(|client| (client.id.clone(), client)));
    }
    consumers
}

/// Returns the age of the oldest unconsumed message of each of `groups`, in milliseconds.
async fn lag_ages(
    messages: &MessageLog,
    groups: BTreeSet<&str>,
    topic: Option<&str>,
) -> BTreeMap<Name, u64> {
    let mut ages = BTreeMap::<Name, u64>::new();

    for log in messages.all_logs() {
        for ((group, name), lag) in log.lags_of_groups(|name| groups.contains(&**name)).await {
            if topic.is_none_or(|topic| *topic == *name) {
                let age = ages.entry(group).or_default();
                *age = lag.latency_ms.max(*age);
            }
        }
    }
    ages
}

/// Lists one page of the consumer groups, with their lag and dead letters summed over all logs.
pub(super) async fn list_groups(
    messages: MessageLog,
    call: ApiRequest,
) -> Reply<ConsumerGroupList> {
    let caller = call.extension::<Principal>()?.clone();
    let query = call.list_query()?;
    let GroupQuery {
        topic,
        behind,
        sort,
    } = call.query()?;
    let order = SortOrder::parse(&sort, &SORT_FIELDS)?;
    let topic_filter = topic.as_deref().map(Name::from);

    let page = list_from_all_logs(&messages, move |states| {
        let totals = sum_group_totals(states, &query, topic_filter.as_ref());
        let matching_groups = totals
            .into_iter()
            .filter(|(name, _)| caller.may_read(&Scope::ConsumerGroup(name)))
            .filter(|(_, group)| !behind || group.lag > 0 || group.dead > 0);

        let sort_key = |group: &ConsumerGroup| match order.field {
            "lag" => group.lag,
            "dead" => group.dead as u64,
            _ => 0,
        };
        let page = order.page(&query, matching_groups.collect(), |left, right| {
            (sort_key(&left.1), left.0).cmp(&(sort_key(&right.1), right.0))
        });

        let groups = page.items.into_iter().map(|(name, group)| ConsumerGroup {
            name: name.to_string(),
            ..group
        });
        ConsumerGroupList {
            groups: groups.collect(),
            more: page.more,
            total: page.total,
        }
    });

    // The age of a lag needs message reads, so it is computed only for the groups of the page.
    let mut list = page.await?;
    let lagging = list.groups.iter().filter(|group| group.lag > 0);
    let ages = lag_ages(
        &messages,
        lagging.map(|group| &*group.name).collect(),
        topic.as_deref(),
    )
    .await;

    for group in &mut list.groups {
        group.members = connected_consumers(&messages, &group.name).len();
        group.lag_ms = ages.get(&*group.name).copied().unwrap_or(0);
    }
    Ok(Json(list))
}

/// Sums the backlogs and dead letters of the groups that match `query` over all logs. With
/// `topic_filter`, only the groups and backlogs of that topic count.
fn sum_group_totals<'a>(
    states: &'a [Broker],
    query: &ListQuery,
    topic_filter: Option<&Name>,
) -> BTreeMap<&'a Name, ConsumerGroup> {
    let mut totals = BTreeMap::<&Name, ConsumerGroup>::new();
    for state in states {
        for (name, group) in state.groups().filter(|(name, _)| query.matches(name)) {
            if topic_filter.is_some_and(|topic| !group.has_offset_in(topic)) {
                continue;
            }

            let total = totals.entry(name).or_default();
            for backlog in state
                .backlogs(group)
                .filter(|backlog| topic_filter.is_none_or(|topic| topic == backlog.topic))
            {
                total.lag += backlog.lag();
                total.unacknowledged += backlog.in_flight();
            }
            total.ordered |= group.config.is_ordered;
            total.dead += count_dead_letters(state, name);
        }
    }
    totals
}

pub(super) async fn put_group(messages: MessageLog, call: ApiRequest) -> Reply<Empty> {
    let name = writable_group(&call)?;
    check_group(name).map_err(|error| ApiError::invalid_name("group", error))?;
    let request: PutGroup = call.json_or_default()?;

    let change = |existing: Option<GroupConfig>| {
        let mut config = existing.unwrap_or_else(|| GroupConfig::new(name));
        config.is_enabled = request.enabled.unwrap_or(config.is_enabled);
        config.is_ordered = request.ordered.unwrap_or(config.is_ordered);
        config.retries_max = request.retries_max.unwrap_or(config.retries_max);
        config
    };
    update_in_all_logs(&messages, name, call.query()?, &change).await?;
    Ok(Json(Empty {}))
}

pub(super) async fn delete_group(messages: MessageLog, call: ApiRequest) -> Reply<Empty> {
    let name = writable_group(&call)?;
    let mut result = Err(ApiError::missing("group", name));
    for log in messages.all_logs() {
        match log.submit(Command::DeleteGroup(name.into())).await {
            Ok(_) => {
                delete_retry_topic_if_empty(&log, name).await?;
                result = Ok(Json(Empty {}));
            }
            // Another log may have the group.
            Err(ChangeError::Refused(Rejection::NoGroup(_))) => {}
            Err(error) => return Err(error.into()),
        }
    }
    result
}

/// A consumer's heartbeat creates the retry topic, so each deleted group would leave one behind.
async fn delete_retry_topic_if_empty(log: &MessageLog, group: &str) -> Result<(), ChangeError> {
    let name = retry_topic(group);
    let has_no_messages = |topic: &Arc<Topic>| {
        let mut queues = topic.queues();
        queues.all(|(_, queue)| queue.first_offset() == queue.next_offset())
    };
    if !log.catch_up().await || !log.state().lock().topic(&name).is_some_and(has_no_messages) {
        return Ok(());
    }

    match log.submit(Command::DeleteTopic(name)).await {
        Ok(_) | Err(ChangeError::Refused(Rejection::NoTopic(_))) => Ok(()),
        Err(error) => Err(error),
    }
}

/// Returns a consumer group's settings, its connected members, and its progress in each queue of
/// all logs.
pub(super) async fn get_group(
    messages: MessageLog,
    call: ApiRequest,
) -> Reply<ConsumerGroupDetails> {
    let name = readable_group(&call)?;
    let mut config = None;
    let mut queues = Vec::new();
    let mut lag = 0;
    let mut dead = 0;

    for log in messages.all_logs() {
        let state = log.frozen_state();
        let now_ms = state.timeout_ms(log.now_ms());
        let Some(group) = state.group(name) else {
            continue;
        };
        config.get_or_insert_with(|| group.config.clone());
        dead += count_dead_letters(&state, name);

        for backlog in state.backlogs(group) {
            let offset = backlog.offset.unwrap_or(0);
            let next = backlog.queue.next_offset();
            lag += backlog.lag();
            queues.push(QueueProgress {
                topic: backlog.topic.to_string(),
                broker: log.settings().broker_name.to_string(),
                queue: backlog.number,
                offset,
                next,
                lag: next.saturating_sub(offset),
                unacknowledged: backlog.in_flight(),
                owner: backlog
                    .progress
                    .and_then(|progress| progress.lock_owner(now_ms))
                    .map(str::to_owned),
            });
        }
    }

    let config = config.ok_or_else(|| ApiError::missing("group", name))?;
    let ages = lag_ages(&messages, [name].into(), None).await;
    let (members, clients) = connected_consumers(&messages, name).into_iter().unzip();

    Ok(Json(ConsumerGroupDetails {
        name: name.to_owned(),
        version: content_version(&config),
        config: ConsumerGroupSettings {
            name: config.name.to_string(),
            is_enabled: config.is_enabled,
            is_ordered: config.is_ordered,
            retries_max: config.retries_max,
            retry_ms: config.retry_ms,
            attributes: config.attributes,
        },
        members,
        queues,
        lag,
        lag_ms: ages.into_values().max().unwrap_or(0),
        dead,
        clients,
    }))
}

pub(super) async fn reset_offsets(messages: MessageLog, call: ApiRequest) -> Reply<NewOffsets> {
    let group = writable_group(&call)?;
    let request: ResetOffsets = call.json()?;
    let caller = call.extension::<Principal>()?;
    caller.read(Scope::Topic(&request.topic))?;
    plan_or_apply_reset(&messages, group, request, true).await
}

/// Returns the result of a reset without changing any offset.
pub(super) async fn preview_reset(messages: MessageLog, call: ApiRequest) -> Reply<NewOffsets> {
    let group = readable_group(&call)?;
    let request: ResetOffsets = call.query()?;
    let caller = call.extension::<Principal>()?;
    caller.read(Scope::Topic(&request.topic))?;
    plan_or_apply_reset(&messages, group, request, false).await
}

/// Computes a group's offsets at the time `from_ms` in all logs, and commits them if `applies` is
/// set. Without a time, the offsets are the ends of the queues.
async fn plan_or_apply_reset(
    messages: &MessageLog,
    group: &str,
    ResetOffsets { topic, from_ms }: ResetOffsets,
    applies: bool,
) -> Reply<NewOffsets> {
    let from_ms = from_ms.map_or(-1, |ms| ms as i64);
    let group = Name::from(group);
    let topic = Name::from(&*topic);
    let mut all_rows = Vec::new();
    let mut rejection = None;

    for log in messages.all_logs() {
        let result = async {
            let offsets = offsets::plan_reset(&log, &group, &topic, from_ms, None, None).await?;
            let previous = committed_offsets(&log, &group, &topic);

            let rows = offsets.iter().map(|(_, queue, offset)| QueueOffset {
                broker: log.settings().broker_name.to_string(),
                queue: *queue,
                offset: *offset,
                previous: previous.get(queue).copied(),
            });
            let rows = Vec::from_iter(rows);
            let group = group.clone();
            if applies {
                log.submit(Command::Reset { group, offsets }).await?;
            }
            Ok(rows)
        };

        match result.await {
            Ok(rows) => all_rows.extend(rows),
            // The group may have consumed from other logs only.
            Err(error @ ChangeError::Refused(_)) => rejection = Some(error),
            Err(error) => return Err(error.into()),
        }
    }

    match rejection.filter(|_| all_rows.is_empty()) {
        Some(error) => Err(error.into()),
        None => Ok(Json(NewOffsets { offsets: all_rows })),
    }
}

/// Returns a group's offset in each queue of a topic in which it has one.
fn committed_offsets(log: &MessageLog, group: &str, topic: &Name) -> BTreeMap<u32, u64> {
    let state = log.frozen_state();
    let queues = state
        .group(group)
        .into_iter()
        .flat_map(|group| group.all_progress());
    let topic_queues = queues.filter(|(name, ..)| *name == topic);
    topic_queues
        .filter_map(|(_, queue, progress)| Some((queue, progress.offset?)))
        .collect()
}
