//! `--status`: the messages that the old brokers have yet to deliver.
//!
//! Sources:
//! apache/rocketmq:broker/src/main/java/org/apache/rocketmq/broker/schedule/ScheduleMessageService.java,
//! apache/rocketmq:store/src/main/java/org/apache/rocketmq/store/timer/TimerMessageStore.java,
//! apache/rocketmq:broker/src/main/java/org/apache/rocketmq/broker/transaction/queue/TransactionalMessageServiceImpl.java

use std::collections::BTreeMap;
use std::time::Duration;

use diwan_core_terminal::{format_table, print_text, replace_control_chars};
use diwan_wire_rocketmq::Route;
use diwan_wire_rocketmq::codes::request;
use futures_util::future::try_join_all;
use serde::Serialize;

use super::broker::{Broker, Offsets, Topics};
use super::metadata::{AbandonedSubscriptions, is_user_group, is_user_topic};
use super::settings::DELAY_LEVELS;
use crate::Error;

const WRITABLE: u32 = 2;
const SCHEDULE_TOPIC: &str = "SCHEDULE_TOPIC_XXXX";
const HALF_TOPIC: &str = "RMQ_SYS_TRANS_HALF_TOPIC";
const HALF_GROUP: &str = "CID_RMQ_SYS_TRANS";
const UNDECIDED_TOPIC: &str = "TRANS_CHECK_MAX_TIME_TOPIC";
/// Prefix of the topic in which RocketMQ tracks popped messages until they are acknowledged.
const REVIVE_PREFIX: &str = "rmq_sys_REVIVE_LOG_";
const REVIVE_GROUP: &str = "CID_RMQ_SYS_REVIVE_GROUP";
/// Suffix of the group name under which RocketMQ 5 tracks broadcasting consumers.
const BROADCAST_SUFFIX: &str = "@broadcast";
/// Time for which a broker must store nothing to count as idle. A message that moves from a timer
/// or a transaction into a queue is in none of the figures for a moment.
const IDLE_CHECK_DURATION: Duration = Duration::from_secs(1);
/// Settings with which RocketMQ keeps pending messages where no admin request counts them.
const UNCOUNTED: [&str; 3] = [
    "timerRocksDBEnable",
    "transRocksDBEnable",
    "popConsumerKVServiceEnable",
];

#[derive(Default, Serialize)]
struct DrainStatus {
    broker: String,
    /// Messages that a group has not consumed, summed over the groups.
    backlog: u64,
    /// Delayed messages, including retries that are not due yet.
    timers: u64,
    /// Retries that are due and have not been consumed.
    retries: u64,
    half_messages: u64,
    /// Whether routes still send producers to this broker.
    writable: bool,
    /// Whether the broker stored a message during the check.
    active: bool,
    /// Enabled settings of [`UNCOUNTED`].
    uncounted: Vec<&'static str>,
    drained: bool,
    unconsumed: Vec<UnconsumedBacklog>,
}

#[derive(Serialize)]
struct UnconsumedBacklog {
    topic: String,
    /// `None` if no group has an offset in the topic.
    group: Option<String>,
    messages: u64,
    /// Whether the group is abandoned or deleted, so that the figures omit these messages.
    ignored: bool,
}

/// Prints the status of each broker. Returns whether all of them can be stopped.
pub(super) async fn print_drain_status(
    brokers: &[Broker],
    abandoned: AbandonedSubscriptions<'_>,
    json: bool,
) -> Result<bool, Error> {
    let statuses = try_join_all(
        brokers
            .iter()
            .map(|broker| read_broker_status(broker, abandoned)),
    )
    .await?;
    let is_drained = statuses.iter().all(|status| status.drained);

    if json {
        for status in &statuses {
            print_text(&format!("{}\n", serde_json::json!(status)));
        }
        return Ok(is_drained);
    }

    let heading = ["BROKER", "BACKLOG", "TIMERS", "RETRIES", "HALF", "STATE"];
    print_text(&format_table(
        &heading,
        &Vec::from_iter(statuses.iter().map(DrainStatus::row)),
    ));

    for status in &statuses {
        for line in status.details() {
            print_text(&(replace_control_chars(&format!("{}: {line}", status.broker)) + "\n"));
        }
    }
    Ok(is_drained)
}

impl DrainStatus {
    fn figures(&self) -> [u64; 4] {
        [self.backlog, self.timers, self.retries, self.half_messages]
    }

    fn row(&self) -> Vec<String> {
        let state = match self {
            Self { drained: true, .. } => "drained",
            Self { writable: true, .. } => "writable",
            _ => "draining",
        };
        let mut row = vec![replace_control_chars(&self.broker)];
        row.extend(self.figures().map(|figure| figure.to_string()));
        row.push(state.to_owned());
        row
    }

    fn details(&self) -> Vec<String> {
        let unconsumed = self.unconsumed.iter().map(|entry| {
            let messages = diwan_core_terminal::format_count(entry.messages, "message");
            match &entry.group {
                Some(group) if entry.ignored => format!(
                    "ignored {messages} in {} of the abandoned or deleted group {group}",
                    entry.topic
                ),
                Some(group) => format!("group {group} has {messages} left in {}", entry.topic),
                None => format!("{} has {messages} and no group with an offset", entry.topic),
            }
        });

        let uncounted = self.uncounted.iter();
        let uncounted =
            uncounted.map(|entry| format!("the figures are incomplete with {entry}=true"));
        let active = self
            .active
            .then(|| "stored messages during the check".to_owned());
        unconsumed.chain(uncounted).chain(active).collect()
    }
}

/// Counts what remains on a broker. It is drained if nothing remains, it is read-only, and nothing
/// was written during the check.
async fn read_broker_status(
    broker: &Broker,
    abandoned: AbandonedSubscriptions<'_>,
) -> Result<DrainStatus, Error> {
    let mut status = DrainStatus {
        broker: broker.name.clone(),
        ..DrainStatus::default()
    };

    // The figures come from many requests. They are consistent if nothing is stored meanwhile.
    let position_before = write_position(broker).await?;
    let topics = broker.topics().await?;
    let offsets = broker.offsets().await?;

    // Diwan reports these figures directly. For RocketMQ, they come from its internal topics and
    // its settings.
    if let Some(summary) = diwan_summary(broker).await? {
        (status.timers, status.half_messages) = (summary.timers, summary.half_messages);
        status.writable = has_writable_route(broker, &topics).await?;
    } else {
        let settings = broker.settings().await?;
        status.timers = count_timers(broker, &settings).await?;
        let checked_offsets = offsets.get(&(HALF_GROUP.to_owned(), HALF_TOPIC.to_owned()));
        status.half_messages = messages_remaining(
            broker.queue_bounds(HALF_TOPIC, 0).await?,
            checked_offsets,
            0,
        );

        let permission = settings
            .get("brokerPermission")
            .and_then(|candidate| candidate.parse().ok());
        let mut topics = topics.configs.iter();
        status.writable = permission.is_none_or(|permission: u32| permission & WRITABLE != 0)
            && topics.any(|(name, candidate)| {
                is_user_topic(name, broker) && candidate.perm & WRITABLE != 0
            });
        let is_on = |key: &&str| settings.get(*key).is_some_and(|value| value == "true");
        status.uncounted = UNCOUNTED.into_iter().filter(is_on).collect();
    }

    count_unconsumed(broker, &topics, &offsets, abandoned, &mut status).await?;

    tokio::time::sleep(IDLE_CHECK_DURATION).await;
    status.active = write_position(broker).await? != position_before;

    let is_empty = status.figures() == [0; 4] && status.uncounted.is_empty();
    status.drained = is_empty && !status.writable && !status.active;
    Ok(status)
}

async fn diwan_summary(
    broker: &Broker,
) -> Result<Option<diwan_wire_rocketmq::name_server::NodeSummary>, Error> {
    if broker.is_diwan() {
        broker.summary().await
    } else {
        Ok(None)
    }
}

/// Returns a figure that changes whenever the broker stores a message, or moves one.
async fn write_position(broker: &Broker) -> Result<String, Error> {
    if let Some(summary) = diwan_summary(broker).await? {
        return Ok(format!("{summary:?}"));
    }
    let offset = broker.statistics().await?.remove("commitLogMaxOffset");
    offset.ok_or_else(|| broker.invalid_response_error("the statistics have no commitLogMaxOffset"))
}

/// Returns whether a Diwan broker offers its queues to producers, which `mq.drain` stops.
async fn has_writable_route(broker: &Broker, topics: &Topics) -> Result<bool, Error> {
    for name in topics
        .configs
        .keys()
        .filter(|name| is_user_topic(name, broker))
    {
        let fields = [("topic", name as _)];
        let body = broker
            .request_body(request::GET_ROUTEINFO_BY_TOPIC, &fields)
            .await?;
        let route =
            Route::read(&body).ok_or_else(|| broker.invalid_response_error("malformed route"))?;
        let mut queues = route.queues.iter();
        if queues.any(|(name, _, _, perm)| *name == broker.name && perm & WRITABLE != 0) {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Counts the messages of the timer wheel and of the delay levels.
async fn count_timers(broker: &Broker, settings: &BTreeMap<String, String>) -> Result<u64, Error> {
    let statistics = broker.statistics().await?;
    let number = |key: &str| {
        // RocketMQ 4 has no timer wheel, and a level has no entry before its first delivery.
        let text = statistics
            .get(key)
            .and_then(|value| value.split(',').next());
        let number = text.unwrap_or("0").parse::<i64>();
        let number =
            number.map_err(|_| broker.invalid_response_error(format!("{key} is not a number")))?;
        Ok::<_, Error>(u64::try_from(number).unwrap_or(0))
    };

    let mut count = number("timerCongestNum")?.saturating_add(number("timerOffsetBehind")?);
    let levels = settings.get(DELAY_LEVELS);
    let levels =
        levels.ok_or_else(|| broker.invalid_response_error("the settings have no delay levels"))?;
    for (queue, _) in (0..).zip(levels.split_whitespace()) {
        let delivered = number(&format!("scheduleMessageOffset_{}", queue + 1))?;
        let (first, next) = broker.queue_bounds(SCHEDULE_TOPIC, queue).await?;
        count = count.saturating_add(next.saturating_sub(first.max(delivered)));
    }
    Ok(count)
}

/// Returns the number of messages after a group's offset. Without one, all messages remain.
fn messages_remaining(
    (first, next): (u64, u64),
    offsets: Option<&BTreeMap<u32, u64>>,
    queue: u32,
) -> u64 {
    let offset = offsets.and_then(|offsets| offsets.get(&queue));
    next.saturating_sub(first.max(offset.copied().unwrap_or(0)))
}

/// Adds the unconsumed messages of each topic and group to `status`. Dead letters without a
/// consumer, and the messages of abandoned or deleted groups, are listed but not counted.
async fn count_unconsumed(
    broker: &Broker,
    topics: &Topics,
    offsets: &Offsets,
    abandoned: AbandonedSubscriptions<'_>,
    status: &mut DrainStatus,
) -> Result<(), Error> {
    // RocketMQ keeps the offsets of a deleted group by default, and release 4.4 always does.
    let groups = broker.groups().await?.configs;
    let is_ignored = |group: &str, topic: &str| {
        let group = group.strip_suffix(BROADCAST_SUFFIX).unwrap_or(group);
        is_user_group(group) && (abandoned.contains(group, topic) || !groups.contains_key(group))
    };

    let mut readers = BTreeMap::<&str, Vec<_>>::new();
    for ((group, topic), queues) in offsets {
        if is_user_group(group) || group == REVIVE_GROUP {
            let reader = (Some(group), Some(queues));
            readers.entry(topic).or_default().push(reader);
        }
    }

    for (topic, config) in &topics.configs {
        let is_retry = topic.starts_with("%RETRY%") || topic.starts_with(REVIVE_PREFIX);
        let is_dead = topic.starts_with("%DLQ%") || topic == UNDECIDED_TOPIC;
        if !is_retry && !is_dead && !is_user_topic(topic, broker) {
            continue;
        }
        // A topic without offsets gets one anonymous reader, so that its messages are listed.
        let readers = readers.remove(&**topic).unwrap_or(vec![(None, None)]);

        // A queue beyond the configured number may remain from an earlier configuration.
        let last_queues = readers
            .iter()
            .filter_map(|(_, queues)| queues.as_ref()?.keys().last());
        let queue_count = last_queues.fold(config.queue_count(), |queue_count, last| {
            queue_count.max(last.saturating_add(1))
        });
        let mut bounds = Vec::new();
        for queue in 0..queue_count {
            bounds.push(broker.queue_bounds(topic, queue).await?);
        }

        for (group, offsets) in readers {
            let queues = (0..)
                .zip(&bounds)
                .map(|(queue, bounds)| messages_remaining(*bounds, offsets, queue));
            let messages = queues.fold(0, u64::saturating_add);
            let ignored = match (group, topic.strip_prefix("%RETRY%")) {
                (Some(group), _) => is_ignored(group, topic),
                (None, owner) => owner.is_some_and(|owner| abandoned.contains(owner, topic)),
            };

            if is_retry && !ignored {
                status.retries = status.retries.saturating_add(messages);
            } else if group.is_some() && !ignored {
                status.backlog = status.backlog.saturating_add(messages);
            }
            if messages > 0 {
                status.unconsumed.push(UnconsumedBacklog {
                    topic: topic.clone(),
                    group: group.cloned(),
                    messages,
                    ignored,
                });
            }
        }
    }
    Ok(())
}
