//! The admin API for consumer groups.

use std::collections::{BTreeMap, BTreeSet};

use axum::Json;
use diwan_admin::mq::{
    ConsumerClient, ConsumerGroup, ConsumerGroupDetails, ConsumerGroupList, ConsumerGroupSettings,
    GroupQuery, NewOffsets, PutGroup, QueueOffset, QueueProgress, ResetOffsets,
};
use diwan_admin::server::{Call, Reply};
use diwan_admin::{ApiError, Empty, Order};
use diwan_rocketmq::check_group;

use super::dead_letters::count_letters;
use super::in_all_logs;
use crate::api::{ChangeError, Messages, offsets};
use crate::state::{Command, GroupConfig, Name, Rejection};

const SORT_FIELDS: [&str; 3] = ["name", "lag", "dead"];

/// Returns the consumers of a group that are connected to this node, by client ID.
fn clients(messages: &Messages, group: &str) -> BTreeMap<String, ConsumerClient> {
    let mut all = BTreeMap::new();
    for log in messages.all() {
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
                .collect(),
        });
        all.extend(clients.map(|client| (client.id.clone(), client)));
    }
    all
}

/// Returns the age of the oldest unconsumed message of each of `groups`, in milliseconds.
async fn lag_ages(
    messages: &Messages,
    groups: BTreeSet<&str>,
    topic: Option<&str>,
) -> BTreeMap<Name, u64> {
    let mut ages = BTreeMap::<Name, u64>::new();
    for log in messages.all() {
        for ((group, name), lag) in log.lags_of(|name| groups.contains(&**name)).await {
            if topic.is_none_or(|topic| *topic == *name) {
                let age = ages.entry(group).or_default();
                *age = lag.latency_ms.max(*age);
            }
        }
    }
    ages
}

pub(super) async fn list(messages: Messages, call: Call) -> Reply<ConsumerGroupList> {
    let (
        query,
        GroupQuery {
            topic,
            behind,
            sort,
        },
    ) = (call.list()?, call.query()?);
    let (order, only) = (
        Order::parse(&sort, &SORT_FIELDS)?,
        topic.as_deref().map(Name::from),
    );
    let page = in_all_logs(&messages, move |states| {
        let mut all = BTreeMap::<&Name, ConsumerGroup>::new();
        for state in states {
            for (name, group) in state.groups().filter(|(name, _)| query.matches(name)) {
                if only
                    .as_ref()
                    .is_some_and(|topic| !group.has_offset_in(topic))
                {
                    continue;
                }
                let sum = all.entry(name).or_default();
                for backlog in state
                    .backlogs(group)
                    .filter(|it| only.as_ref().is_none_or(|topic| topic == it.topic))
                {
                    sum.lag += backlog.lag();
                    sum.unacknowledged += backlog.in_flight();
                }
                sum.ordered |= group.config.is_ordered;
                sum.dead += count_letters(state, name);
            }
        }
        let matches = all
            .into_iter()
            .filter(|(_, it)| !behind || it.lag > 0 || it.dead > 0);
        let key = |group: &ConsumerGroup| match order.field {
            "lag" => group.lag,
            "dead" => group.dead as u64,
            _ => 0,
        };
        let page = order.page(&query, matches.collect(), |one, other| {
            (key(&one.1), one.0).cmp(&(key(&other.1), other.0))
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
    let mut list = page.await?;
    let lagging = list.groups.iter().filter(|group| group.lag > 0);
    let ages = lag_ages(
        &messages,
        lagging.map(|group| &*group.name).collect(),
        topic.as_deref(),
    )
    .await;
    for group in &mut list.groups {
        group.members = clients(&messages, &group.name).len();
        group.lag_ms = ages.get(&*group.name).copied().unwrap_or(0);
    }
    Ok(Json(list))
}

pub(super) async fn put(messages: Messages, call: Call) -> Reply<Empty> {
    let name = call.path("group");
    check_group(name).map_err(|error| ApiError::invalid_name("group", error))?;
    let new: PutGroup = call.json_or_default()?;
    for log in messages.all() {
        log.read().await;
        let known = log.frozen().group(name).map(|group| group.config.clone());
        let mut config = known.unwrap_or_else(|| GroupConfig::new(name));
        config.is_enabled = new.enabled.unwrap_or(config.is_enabled);
        config.is_ordered = new.ordered.unwrap_or(config.is_ordered);
        config.retries_max = new.retries_max.unwrap_or(config.retries_max);
        log.change(Command::Group(config)).await?;
    }
    Ok(Json(Empty {}))
}

pub(super) async fn remove(messages: Messages, call: Call) -> Reply<Empty> {
    let name = call.path("group");
    let mut result = Err(ApiError::missing("group", name));
    for log in messages.all() {
        match log.change(Command::DeleteGroup(name.into())).await {
            Ok(_) => result = Ok(Json(Empty {})),
            // Another log may have the group.
            Err(ChangeError::Refused(Rejection::NoGroup(_))) => {}
            Err(error) => return Err(error.into()),
        }
    }
    result
}

pub(super) async fn read(messages: Messages, call: Call) -> Reply<ConsumerGroupDetails> {
    let name = call.path("group");
    let (mut config, mut queues, mut lag, mut dead) = (None, Vec::new(), 0, 0);
    for log in messages.all() {
        let state = log.frozen();
        let now_ms = state.timeout_ms(log.now_ms());
        let Some(group) = state.group(name) else {
            continue;
        };
        config.get_or_insert_with(|| group.config.clone());
        dead += count_letters(&state, name);
        for backlog in state.backlogs(group) {
            let (offset, next) = (backlog.offset.unwrap_or(0), backlog.queue.next());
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
                    .and_then(|it| it.owner(now_ms))
                    .map(str::to_owned),
            });
        }
    }
    let config = config.ok_or_else(|| ApiError::missing("group", name))?;
    let ages = lag_ages(&messages, [name].into(), None).await;
    let (members, clients) = clients(&messages, name).into_iter().unzip();
    Ok(Json(ConsumerGroupDetails {
        name: name.to_owned(),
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

pub(super) async fn reset(messages: Messages, call: Call) -> Reply<NewOffsets> {
    new_offsets(&messages, call.path("group"), call.json()?, true).await
}

/// Returns the result of a reset without changing any offset.
pub(super) async fn preview_reset(messages: Messages, call: Call) -> Reply<NewOffsets> {
    new_offsets(&messages, call.path("group"), call.query()?, false).await
}

async fn new_offsets(
    messages: &Messages,
    group: &str,
    ResetOffsets { topic, from_ms }: ResetOffsets,
    applies: bool,
) -> Reply<NewOffsets> {
    let from_ms = from_ms.map_or(-1, |ms| ms as i64);
    let (group, topic) = (Name::from(group), Name::from(&*topic));
    let (mut all, mut rejection) = (Vec::new(), None);
    for log in messages.all() {
        let result = async {
            let offsets = offsets::plan_reset(&log, &group, &topic, from_ms, None, None).await?;
            let previous = committed_offsets(&log, &group, &topic);
            let rows = offsets.iter().map(|(_, queue, offset)| QueueOffset {
                broker: log.settings().broker_name.to_string(),
                queue: *queue,
                offset: *offset,
                previous: previous.get(queue).copied(),
            });
            let (rows, group) = (Vec::from_iter(rows), group.clone());
            if applies {
                log.change(Command::Reset { group, offsets }).await?;
            }
            Ok(rows)
        };
        match result.await {
            Ok(rows) => all.extend(rows),
            // The group may have consumed from other logs only.
            Err(error @ ChangeError::Refused(_)) => rejection = Some(error),
            Err(error) => return Err(error.into()),
        }
    }
    match rejection.filter(|_| all.is_empty()) {
        Some(error) => Err(error.into()),
        None => Ok(Json(NewOffsets { offsets: all })),
    }
}

/// Returns a group's offset in each queue of a topic in which it has one.
fn committed_offsets(log: &Messages, group: &str, topic: &Name) -> BTreeMap<u32, u64> {
    let state = log.frozen();
    let all = state.group(group).into_iter().flat_map(|group| group.all());
    let own = all.filter(|(name, ..)| *name == topic);
    own.filter_map(|(_, queue, progress)| Some((queue, progress.offset?)))
        .collect()
}
