//! The admin API for consumer groups.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use axum::Json;
use diwan_core_auth::{Principal, Scope};
use diwan_core_cold::ColdCollect as _;
use diwan_wire_admin::mq::{
    ConsumerClient, ConsumerGroup, ConsumerGroupDetails, ConsumerGroupList, ConsumerGroupSettings,
    GroupQuery, PutGroup, QueueProgress,
};
use diwan_wire_admin::server::{ApiRequest, Reply};
use diwan_wire_admin::{ApiError, Empty, ListQuery, SortOrder, content_version};
use diwan_wire_rocketmq::check_group;

use super::dead_letters::count_dead_letters;
use super::list_from_all_logs;
use super::permissions::{readable_group, writable_group};
use super::update::update_in_logs;
use crate::api::diagnosis::{Consumer, GroupActivity, live};
use crate::api::{ChangeError, MessageLog};
use crate::state::{Broker, Command, GroupConfig, Name, Rejection, Topic, retry_topic};

const SORT_FIELDS: [&str; 3] = ["name", "lag", "dead"];

/// Returns each consumer once, although it is connected to several nodes and logs. Two connections to
/// one of those belong to different processes.
fn distinct_clients(consumers: &[Consumer]) -> Vec<ConsumerClient> {
    let mut by_server = BTreeMap::<(&str, &str), Vec<&Consumer>>::new();
    for consumer in live(consumers) {
        by_server
            .entry((&consumer.id, &consumer.server))
            .or_default()
            .push(consumer);
    }

    let mut by_id: BTreeMap<&str, Vec<&Consumer>> = consumers
        .iter()
        .map(|it| (&*it.id, vec![it]))
        .cold_collect();
    for ((id, _), connections) in by_server {
        let known = by_id.entry(id).or_default();
        if connections.len() >= known.len() {
            *known = connections;
        }
    }

    let clients = by_id
        .into_values()
        .flatten()
        .map(|consumer| ConsumerClient {
            id: consumer.id.clone(),
            address: consumer.address.clone(),
            language: consumer.language.clone(),
            subscriptions: consumer.subscriptions.clone(),
        });
    clients.collect()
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
        group.members = distinct_clients(&messages.local_consumers(&group.name)).len();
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
    update_in_logs(messages.all_logs(), name, call.query()?, &change).await?;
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

/// Returns a consumer group's settings, its connected members, its progress in each queue of all
/// logs, and its diagnosis.
pub(super) async fn get_group(
    messages: MessageLog,
    call: ApiRequest,
) -> Reply<ConsumerGroupDetails> {
    let name = readable_group(&call)?;
    let report = messages.collect_consumers(Some(name.into())).await;
    let no_activity = GroupActivity::default();
    let activity = report.groups.get(name).unwrap_or(&no_activity);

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

        let broker = &log.settings().broker_name;
        for backlog in state.backlogs(group) {
            let offset = backlog.offset.unwrap_or(0);
            let next = backlog.queue.next_offset();
            lag += backlog.lag();
            queues.push(QueueProgress {
                topic: backlog.topic.to_string(),
                broker: broker.clone(),
                queue: backlog.number,
                offset,
                next,
                lag: backlog.lag(),
                unacknowledged: backlog.in_flight(),
                owner: backlog
                    .progress
                    .and_then(|progress| progress.lock_owner(now_ms))
                    .map(str::to_owned)
                    .or_else(|| activity.owner(broker, backlog.topic, backlog.number)),
            });
        }
    }

    let config = config.ok_or_else(|| ApiError::missing("group", name))?;
    let ages = lag_ages(&messages, [name].into(), None).await;
    let clients = distinct_clients(&activity.consumers);
    let mut members = Vec::from_iter(clients.iter().map(|client| client.id.clone()));
    members.dedup();

    let sizes = lag_sizes(&messages, name.into()).await?;
    let bytes_of = |topic: &str| sizes.get(topic).copied().unwrap_or(0);
    let findings = messages
        .diagnose(Some(name), &report)
        .await
        .into_values()
        .flatten();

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
        lag_bytes: sizes.values().sum(),
        findings: findings
            .map(|finding| finding.describe(&bytes_of))
            .collect(),
    }))
}

/// Returns the size of a group's unconsumed messages in each topic.
async fn lag_sizes(messages: &MessageLog, name: Name) -> Result<BTreeMap<Name, u64>, ApiError> {
    list_from_all_logs(messages, move |states| {
        let mut sizes = BTreeMap::new();
        for state in states {
            for backlog in state
                .group(&name)
                .iter()
                .flat_map(|group| state.backlogs(group))
            {
                *sizes.entry(backlog.topic.clone()).or_default() += backlog.bytes();
            }
        }
        sizes
    })
    .await
}
