//! The admin API for topics and consumer groups.

mod messages;

use std::collections::{BTreeMap, BTreeSet};

use axum::{Json, Router};
use diwan_admin::mq::{
    ConsumerGroup, ConsumerGroupDetails, ConsumerGroupList, ConsumerGroupSettings, NewOffsets,
    PutTopic, QueueOffset, QueueProgress, ResetOffsets, Topic, TopicDetails, TopicList, TopicQueue,
    TopicSettings,
};
use diwan_admin::server::{Call, Handlers, Reply};
use diwan_admin::{ApiError, Empty, ErrorCode};
use diwan_rocketmq::check_topic;

use self::messages::count_letters;
use super::{ChangeError, Messages, offsets};
use crate::state::{Command, Name, Rejection, TopicConfig};

/// The body limit of the admin routes. JSON needs up to six bytes for each byte of a message.
pub const ADMIN_BODY_BYTES_MAX: usize = 7 * super::message::BODY_BYTES_MAX;

impl Messages {
    /// Returns the routes below `/mq/v1/`.
    pub fn operator(self) -> Router {
        let api = Handlers(self);
        let topic = api
            .get(topic)
            .merge(api.put(put_topic))
            .merge(api.delete(delete_topic));
        let topic_messages = api.get(messages::tail).merge(api.post(messages::send));
        Router::new()
            .route("/mq/v1/topics", api.get(topics))
            .route("/mq/v1/topics/{topic}", topic)
            .route("/mq/v1/topics/{topic}/messages", topic_messages)
            .route("/mq/v1/groups", api.get(groups))
            .route("/mq/v1/groups/{group}", api.get(group))
            .route(
                "/mq/v1/groups/{group}/reset",
                api.get(preview_reset).merge(api.post(reset)),
            )
            .route("/mq/v1/groups/{group}/dead", api.get(messages::dead))
            .route(
                "/mq/v1/groups/{group}/dead/{action}",
                api.post(messages::remove_dead),
            )
            .route("/mq/v1/messages/{id}", api.get(messages::show))
            .route("/mq/v1/transactions", api.get(messages::transactions))
    }
}

impl From<ChangeError> for ApiError {
    fn from(error: ChangeError) -> Self {
        let code = match &error {
            ChangeError::Refused(Rejection::DiskFull) => ErrorCode::DiskFull,
            ChangeError::Refused(_) => ErrorCode::Conflict,
            ChangeError::Log(_) => ErrorCode::Unavailable,
            ChangeError::Read(_) => ErrorCode::Internal,
        };
        Self::new(code, error)
    }
}

fn missing(kind: &str, name: &str) -> ApiError {
    ApiError::not_found(format!("{kind} {name} does not exist"))
}

async fn topics(messages: Messages, call: Call) -> Reply<TopicList> {
    let query = call.list()?;
    let mut all = BTreeMap::<Name, Topic>::new();
    for log in messages.all() {
        let state = log.frozen();
        for (name, topic) in state.topics().filter(|(name, _)| query.matches(name)) {
            let sum = all.entry(name.clone()).or_insert_with(|| Topic {
                name: name.to_string(),
                kind: topic.config.message_type().to_owned(),
                perm: topic.config.perm,
                ..Topic::default()
            });
            let stored = topic
                .queues()
                .map(|(_, queue)| queue.next() - queue.first());
            sum.queues += topic.config.write_queues;
            sum.messages += stored.sum::<u64>();
        }
    }
    let page = query.page(all.into_values().collect());
    Ok(Json(TopicList {
        topics: page.items,
        more: page.more,
        total: page.total,
    }))
}

async fn topic(messages: Messages, call: Call) -> Reply<TopicDetails> {
    let name = call.path("topic");
    let (mut config, mut queues) = (None, Vec::new());
    for log in messages.all() {
        let state = log.frozen();
        let Some(topic) = state.topic(name) else {
            continue;
        };
        queues.extend(topic.queues().map(|(number, queue)| TopicQueue {
            broker: log.settings().broker_name.to_string(),
            queue: number,
            first: queue.first(),
            next: queue.next(),
        }));
        config.get_or_insert_with(|| topic.config.clone());
    }
    let config = config.ok_or_else(|| missing("topic", name))?;
    Ok(Json(TopicDetails {
        name: name.to_owned(),
        config: TopicSettings {
            name: config.name.to_string(),
            read_queues: config.read_queues,
            write_queues: config.write_queues,
            perm: config.perm,
            is_ordered: config.is_ordered,
            attributes: config.attributes,
        },
        queues,
    }))
}

async fn put_topic(messages: Messages, call: Call) -> Reply<Empty> {
    let name = call.path("topic");
    check_topic(name).map_err(ApiError::invalid)?;
    let new: PutTopic = call.json_or_default()?;
    let known = {
        let state = messages.state().lock();
        state.topic(name).map(|topic| topic.config.clone())
    };
    let queues = new.queues.unwrap_or(super::route::AUTO_QUEUES);
    let mut config = known.unwrap_or_else(|| TopicConfig::new(name, queues));
    if let Some(queues) = new.queues {
        // Queues that are no longer written stay readable, because they may have messages.
        (config.read_queues, config.write_queues) = (queues.max(config.read_queues), queues);
    }
    config.perm = new.perm.unwrap_or(config.perm);
    if let Some(kind) = new.kind {
        if !["NORMAL", "FIFO", "DELAY", "TRANSACTION", "MIXED"].contains(&&*kind) {
            return Err(ApiError::invalid(format!(
                "invalid topic type {kind}: use NORMAL, FIFO, DELAY, TRANSACTION or MIXED"
            )));
        }
        config.attributes.insert("message.type".to_owned(), kind);
    }
    if let Some(durability) = new.durability {
        if !["quorum", "async"].contains(&&*durability) {
            return Err(ApiError::invalid(format!(
                "invalid durability {durability}: use quorum or async"
            )));
        }
        config
            .attributes
            .insert("durability".to_owned(), durability);
    }
    for log in messages.all() {
        log.change(Command::Topic(config.clone())).await?;
    }
    Ok(Json(Empty {}))
}

async fn delete_topic(messages: Messages, call: Call) -> Reply<Empty> {
    let topic = call.path("topic");
    let mut result = Err(missing("topic", topic));
    for log in messages.all() {
        match log.change(Command::DeleteTopic(topic.into())).await {
            Ok(_) => result = Ok(Json(Empty {})),
            // Another log may have the topic.
            Err(ChangeError::Refused(Rejection::NoTopic(_))) => {}
            Err(error) => return Err(error.into()),
        }
    }
    result
}

fn members(messages: &Messages, group: &str) -> BTreeSet<String> {
    let mut members = BTreeSet::new();
    for log in messages.all() {
        members.extend(log.clients().consumers(group).into_keys());
    }
    members
}

async fn groups(messages: Messages, call: Call) -> Reply<ConsumerGroupList> {
    let query = call.list()?;
    let mut all = BTreeMap::<Name, ConsumerGroup>::new();
    for log in messages.all() {
        let state = log.frozen();
        for (name, group) in state.groups().filter(|(name, _)| query.matches(name)) {
            let lag = group.all().filter_map(|(topic, number, progress)| {
                let next = state.topic(topic)?.queue(number)?.next();
                Some(next.saturating_sub(progress.offset?))
            });
            let in_flight = group.all().map(|(.., progress)| progress.flying());
            let sum = all.entry(name.clone()).or_default();
            sum.name = name.to_string();
            sum.lag += lag.sum::<u64>();
            sum.unacknowledged += in_flight.sum::<usize>();
            sum.ordered |= group.config.is_ordered;
        }
    }
    let mut page = query.page(all.into_values().collect());
    for group in &mut page.items {
        group.members = members(&messages, &group.name).len();
        for log in messages.all() {
            group.dead += count_letters(&log, &group.name);
        }
    }
    Ok(Json(ConsumerGroupList {
        groups: page.items,
        more: page.more,
        total: page.total,
    }))
}

async fn group(messages: Messages, call: Call) -> Reply<ConsumerGroupDetails> {
    let name = call.path("group");
    let (mut config, mut queues) = (None, Vec::new());
    for log in messages.all() {
        let state = log.frozen();
        let now_ms = state.timeout_ms(log.now_ms());
        let Some(group) = state.group(name) else {
            continue;
        };
        config.get_or_insert_with(|| group.config.clone());
        queues.extend(group.all().map(|(topic, number, progress)| {
            let queue = state.topic(topic).and_then(|topic| topic.queue(number));
            let next = queue.map_or(0, |queue| queue.next());
            let offset = progress.offset.unwrap_or(0);
            QueueProgress {
                topic: topic.to_string(),
                broker: log.settings().broker_name.to_string(),
                queue: number,
                offset,
                next,
                lag: next.saturating_sub(offset),
                unacknowledged: progress.flying(),
                owner: progress.owner(now_ms).map(str::to_owned),
            }
        }));
    }
    let config = config.ok_or_else(|| missing("group", name))?;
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
        members: members(&messages, name).into_iter().collect(),
        queues,
    }))
}

async fn reset(messages: Messages, call: Call) -> Reply<NewOffsets> {
    new_offsets(&messages, call.path("group"), call.json()?, true).await
}

/// Returns the result of a reset without changing any offset.
async fn preview_reset(messages: Messages, call: Call) -> Reply<NewOffsets> {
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
