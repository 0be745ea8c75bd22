//! The admin API for topics and consumer groups.

mod dead_letters;
mod groups;
mod messages;
mod offsets;
mod permissions;
mod search;
mod tier;
mod update;

use axum::{Json, Router};
use diwan_core_auth::{Principal, Scope};
use diwan_core_cold::ColdSort as _;
use diwan_wire_admin::mq::{
    DURABILITIES, PutTopic, TOPIC_TYPES, Topic, TopicDetails, TopicList, TopicQuery, TopicQueue,
    TopicSettings,
};
use diwan_wire_admin::routes::mq as routes;
use diwan_wire_admin::server::{ApiRequest, ApiRouter, Reply};
use diwan_wire_admin::{ApiError, Empty, ErrorCode, SortOrder, content_version};
use diwan_wire_rocketmq::check_topic;

use super::{ChangeError, MessageLog, system_topics};
use crate::state::{Broker, Command, PRIORITY, RETENTION_ATTRIBUTE, Rejection, TopicConfig};
pub(super) use messages::format_offset_id;
use permissions::{readable_topic, writable_topic};

const HOUR_MS: u64 = 3_600_000;
const SORT_FIELDS: [&str; 4] = ["name", "queues", "messages", "type"];
/// The body limit of the admin routes. JSON needs up to six bytes for each byte of a message.
pub const ADMIN_BODY_BYTES_MAX: usize = 7 * super::message::BODY_BYTES_MAX;

impl MessageLog {
    /// Returns the routes below `/mq/v1/`.
    pub fn admin_routes(self) -> Router {
        ApiRouter::new(self)
            .bind(routes::LIST_TOPICS, list_topics)
            .bind(routes::GET_TOPIC, get_topic)
            .bind(routes::PUT_TOPIC, put_topic)
            .bind(routes::DELETE_TOPIC, delete_topic)
            .bind(routes::TAIL_TOPIC, messages::tail_topic)
            .bind(routes::SEND_MESSAGE, messages::send_message)
            .bind(routes::LIST_GROUPS, groups::list_groups)
            .bind(routes::GET_GROUP, groups::get_group)
            .bind(routes::PUT_GROUP, groups::put_group)
            .bind(routes::DELETE_GROUP, groups::delete_group)
            .bind(routes::DELETE_SUBSCRIPTION, offsets::delete_subscription)
            .bind(routes::PREVIEW_RESET, offsets::preview_reset)
            .bind(routes::RESET_OFFSETS, offsets::reset_offsets)
            .bind(routes::LIST_DEAD_LETTERS, dead_letters::list_dead_letters)
            .bind(
                routes::REMOVE_DEAD_LETTERS,
                dead_letters::remove_dead_letters,
            )
            .bind(
                routes::LIST_DELAYED_MESSAGES,
                messages::list_delayed_messages,
            )
            .bind(routes::SEARCH_MESSAGES, search::search_messages)
            .bind(routes::GET_MESSAGE, messages::get_message)
            .bind(routes::ADOPT_OBJECTS, tier::adopt_objects)
            .bind(routes::LIST_HALF_MESSAGES, messages::list_half_messages)
            .into_router()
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
        let response = Self::new(code, &error);

        match error {
            ChangeError::Refused(Rejection::NoTopic(name)) => {
                response.with_missing_object("topic", name)
            }
            ChangeError::Refused(Rejection::NoGroup(name)) => {
                response.with_missing_object("group", name)
            }
            _ => response,
        }
    }
}

/// Runs a listing over the frozen states of all logs, on a thread that may block.
async fn list_from_all_logs<T: Send + 'static>(
    messages: &MessageLog,
    list: impl FnOnce(&[Broker]) -> T + Send + 'static,
) -> Result<T, ApiError> {
    let states: Vec<Broker> = messages
        .all_logs()
        .iter()
        .map(MessageLog::frozen_state)
        .collect();
    tokio::task::spawn_blocking(move || list(&states))
        .await
        .map_err(ApiError::internal)
}

/// Lists one page of the topics of all logs, with their numbers of queues and stored messages.
async fn list_topics(messages: MessageLog, call: ApiRequest) -> Reply<TopicList> {
    /// A topic's configuration in its first log, and its queues and messages in all logs.
    struct Row<'a> {
        config: &'a TopicConfig,
        queues: u32,
        messages: u64,
    }

    let query = call.list_query()?;
    let caller = call.extension::<Principal>()?.clone();
    let topic_query = call.query::<TopicQuery>()?;
    let order = SortOrder::parse(&topic_query.sort, &SORT_FIELDS)?;

    list_from_all_logs(&messages, move |states| {
        let matching_topics = states
            .iter()
            .flat_map(Broker::topics)
            .filter(|(name, topic)| {
                let is_system = name.starts_with('%') || system_topics::is_system(topic);
                topic_query.system.is_none_or(|system| system == is_system)
                    && !system_topics::is_unused(topic)
                    && query.matches(name)
                    && caller.may_read(&Scope::Topic(name))
            });

        let mut rows: Vec<Row<'_>> = matching_topics
            .map(|(_, topic)| {
                let stored = topic
                    .queues()
                    .map(|(_, queue)| queue.next_offset() - queue.first_offset());
                Row {
                    config: &topic.config,
                    queues: topic.config.write_queues,
                    messages: stored.sum(),
                }
            })
            .collect();

        // A topic appears once in each log, so its rows are merged.
        if states.len() > 1 {
            rows.cold_sort_by_key(|row| &row.config.name);
            rows.dedup_by(|row, merged| {
                let is_same_topic = row.config.name == merged.config.name;
                if is_same_topic {
                    merged.queues += row.queues;
                    merged.messages += row.messages;
                }
                is_same_topic
            });
        }

        let page = order.page(&query, rows, |left, right| {
            let by_field = match order.field {
                "queues" => left.queues.cmp(&right.queues),
                "messages" => left.messages.cmp(&right.messages),
                "type" => left.config.message_type().cmp(right.config.message_type()),
                _ => std::cmp::Ordering::Equal,
            };
            by_field.then_with(|| left.config.name.cmp(&right.config.name))
        });

        let topics = page.items.into_iter().map(
            |Row {
                 config,
                 queues,
                 messages,
             }| Topic {
                name: config.name.to_string(),
                queues,
                kind: config.message_type().to_owned(),
                perm: config.perm,
                messages,
            },
        );
        Json(TopicList {
            topics: topics.collect(),
            more: page.more,
            total: page.total,
        })
    })
    .await
}

/// Returns a topic's configuration in the first log that has it, and its queues in all logs.
async fn get_topic(messages: MessageLog, call: ApiRequest) -> Reply<TopicDetails> {
    let name = readable_topic(&call)?;
    let mut config = None;
    let mut queues = Vec::new();
    let mut missing_brokers = Vec::new();

    for log in messages.all_logs() {
        let state = log.frozen_state();
        let Some(topic) = state.topic(name) else {
            missing_brokers.push(log.settings().broker_name.clone());
            continue;
        };
        queues.extend(topic.queues().map(|(number, queue)| TopicQueue {
            broker: log.settings().broker_name.to_string(),
            queue: number,
            first: queue.first_offset(),
            next: queue.next_offset(),
        }));
        config.get_or_insert_with(|| topic.config.clone());
    }

    let config = config.ok_or_else(|| ApiError::missing("topic", name))?;
    let policy = messages.retention_policy();
    let default_keep_ms = policy.map_or(messages.settings().keep.as_millis() as u64, |policy| {
        policy.rule.keep_ms
    });

    Ok(Json(TopicDetails {
        name: name.to_owned(),
        version: content_version(&config),
        default_keep_hours: default_keep_ms / HOUR_MS,
        config: TopicSettings {
            name: config.name.to_string(),
            read_queues: config.read_queues,
            write_queues: config.write_queues,
            perm: config.perm,
            is_ordered: config.is_ordered,
            keep_hours: config.keep_ms().map(|ms| ms / HOUR_MS),
            attributes: config.attributes,
        },
        queues,
        missing_brokers,
    }))
}

/// Returns a topic's configuration with the settings that `request` names.
fn changed_topic(name: &str, existing: Option<TopicConfig>, request: &PutTopic) -> TopicConfig {
    let queues = request.queues.unwrap_or(super::route::AUTO_QUEUES);
    let mut config = existing.unwrap_or_else(|| TopicConfig::new(name, queues));
    if let Some(queues) = request.queues {
        // Queues that are no longer written stay readable, because they may have messages.
        (config.read_queues, config.write_queues) = (queues.max(config.read_queues), queues);
    }
    config.perm = request.perm.unwrap_or(config.perm);

    // A system topic that an operator configures becomes an ordinary one.
    let attributes = &mut config.attributes;
    attributes.remove(system_topics::SYSTEM_ATTRIBUTE);
    if let Some(kind) = &request.kind {
        attributes.insert("message.type".to_owned(), kind.clone());
    }
    if let Some(durability) = &request.durability {
        attributes.insert("durability".to_owned(), durability.clone());
    }

    match request.keep_hours {
        // Zero returns the topic to the default retention time.
        Some(0) => drop(attributes.remove(RETENTION_ATTRIBUTE)),
        Some(hours) => drop(attributes.insert(RETENTION_ATTRIBUTE.to_owned(), hours.to_string())),
        None => {}
    }
    config
}

/// Creates a topic in every log, or updates it. Settings that the request omits keep their values.
async fn put_topic(messages: MessageLog, call: ApiRequest) -> Reply<Empty> {
    let name = writable_topic(&call)?;
    check_topic(name).map_err(|error| ApiError::invalid_name("topic", error))?;
    let request: PutTopic = call.json_or_default()?;

    if let Some(kind) = request.kind.as_deref()
        && !TOPIC_TYPES.contains(&kind)
    {
        return Err(ApiError::invalid(format!(
            "invalid topic type {kind}: use NORMAL, FIFO, DELAY, TRANSACTION, PRIORITY or MIXED"
        )));
    }
    if let Some(durability) = request.durability.as_deref()
        && !DURABILITIES.contains(&durability)
    {
        return Err(ApiError::invalid(format!(
            "invalid durability {durability}: use quorum or async"
        )));
    }

    // An upgrade in progress would still delete the messages after `mq.keep_hours`.
    if request.keep_hours.is_some_and(|hours| hours > 0) {
        for log in messages.all_logs() {
            if !log.wait_for_version(Broker::has_topic_retention).await {
                let reason =
                    "a topic's own retention time is available after all members are upgraded";
                return Err(ApiError::new(ErrorCode::Unavailable, reason));
            }
        }
    }

    let mut logs = messages.all_logs();
    for log in &logs {
        let is_priority_topic = request.kind.as_deref() == Some(PRIORITY);
        if is_priority_topic && !log.wait_for_version(Broker::has_priority_topics).await {
            return Err(ApiError::not_upgraded());
        }
        log.catch_up().await;
    }

    // Queues in a further log would move the topic's keys, so they need an explicit request.
    if !request.all_brokers && messages.topic_definition(name).is_some() {
        logs.retain(|log| log.state().lock().topic(name).is_some());
    }

    let change = |existing| changed_topic(name, existing, &request);
    update::update_in_logs(logs, name, call.query()?, &change).await?;
    Ok(Json(Empty {}))
}

async fn delete_topic(messages: MessageLog, call: ApiRequest) -> Reply<Empty> {
    let topic = writable_topic(&call)?;
    let mut result = Err(ApiError::missing("topic", topic));
    for log in messages.all_logs() {
        match log.submit(Command::DeleteTopic(topic.into())).await {
            Ok(_) => result = Ok(Json(Empty {})),
            // Another log may have the topic.
            Err(ChangeError::Refused(Rejection::NoTopic(_))) => {}
            Err(error) => return Err(error.into()),
        }
    }
    result
}
