//! The comparison of the old brokers' metadata with each target broker, and the resulting writes.

use std::collections::BTreeSet;

use diwan_wire_rocketmq::codes::request;

use super::broker::{Broker, Group, Product, Topic};
use super::metadata::{
    AbandonedSubscriptions, MESSAGE_TYPE, Metadata, READ_WRITE, RESERVE_TIME, is_same_group,
    reserve_hours,
};
use super::settings::{self, retention_hours};
use crate::Error;
use crate::report::{Finding, Report, State, Step};

pub(super) struct BrokerWrite<'a> {
    target: &'a Broker,
    change: Change<'a>,
}

enum Change<'a> {
    Topic(&'a str, Topic),
    Group(&'a Group),
    /// Gives a group the first offset of these queues.
    ///
    /// Without an offset, a consumer that is offline during the cutover could start at the end of
    /// the new queues, and retention would not wait for it.
    Subscribe {
        group: &'a str,
        topic: &'a str,
        queues: Vec<u32>,
    },
}

/// Returns the differences between the source and the targets, in the order of their writes.
pub(super) async fn compare_with_targets<'a>(
    source: &'a Metadata,
    targets: &'a [Broker],
    abandoned: AbandonedSubscriptions<'_>,
    overwrite: bool,
) -> Result<Vec<Step<BrokerWrite<'a>>>, Error> {
    let mut steps = Vec::new();
    for target in targets {
        let mut add = |kind, name: &str, state: State, change: Option<Change<'a>>| {
            let change = change.filter(|_| state.needs_copy(overwrite));
            let write = change.map(|change| BrokerWrite { target, change });
            let name = match targets.len() {
                1 => name.to_owned(),
                _ => format!("{name} on {}", target.name),
            };
            let finding = Finding::new(kind, &name, state);
            steps.push(Step { finding, write });
        };

        let target_settings = target.settings().await?;
        let default_hours = retention_hours(&target_settings);
        let topics = target.topics().await?.configs;
        for name in source.topics.keys() {
            let existing = topics.get(name);
            let mut desired = topic_with_retention(source, name, existing, default_hours);

            // Report and drop the attributes that the target does not support.
            for (key, value) in &desired.attributes {
                if !supports_attribute(target, key) {
                    let state = State::Omitted(format!("the attribute {key}={value}"));
                    add("topic", name, state, None);
                }
            }
            desired
                .attributes
                .retain(|key, _| supports_attribute(target, key));

            if let Some(state) = compare_topic(existing, &desired) {
                // Fewer read queues would hide the messages of the others.
                let read_queues = existing.map_or(0, |existing| existing.read_queue_nums);
                desired.read_queue_nums = desired.read_queue_nums.max(read_queues);
                add("topic", name, state, Some(Change::Topic(name, desired)));
            }
        }

        let groups = target.groups().await?.configs;
        for (name, desired) in &source.groups {
            let state = match groups.get(name) {
                None => State::Missing,
                Some(existing) if is_same_group(existing, desired) => continue,
                Some(_) => State::ChangedOnTarget,
            };
            add("group", name, state, Some(Change::Group(desired)));
        }

        // A subscription is missing if the group has no offset in some queue of the topic.
        let offsets = target.offsets().await?;
        for subscription @ (group, topic) in &source.subscriptions {
            let config = topics.get(topic).or(source.topics.get(topic));
            let committed = offsets.get(subscription);
            let queues = 0..config.map_or(0, |config| config.read_queue_nums);
            let queues = queues.filter(|queue| {
                committed.is_none_or(|committed_queues| !committed_queues.contains_key(queue))
            });
            let queues: Vec<u32> = queues.collect();
            if !queues.is_empty() {
                let change = Change::Subscribe {
                    group,
                    topic,
                    queues,
                };
                let name = format!("{group}/{topic}");
                add("subscription", &name, State::Missing, Some(change));
            }
        }

        for (group, topic) in offsets.keys() {
            if target.is_diwan() && abandoned.contains(group, topic) {
                let state = State::Failed(format!(
                    "it is abandoned, but already has offsets on the target, which block \
                     retention; `diwan mq group delete {group}` removes all offsets of the group"
                ));
                add("subscription", &format!("{group}/{topic}"), state, None);
            }
        }

        let comparison = settings::TargetSettings {
            settings: &target_settings,
            is_diwan: target.is_diwan(),
        };
        let findings = source
            .settings
            .values()
            .flat_map(|settings| comparison.compare(settings));
        for finding in findings.collect::<BTreeSet<_>>() {
            add(finding.kind, &finding.name, finding.state, None);
        }
    }
    Ok(steps)
}

/// Returns the source's topic `name`. It gets its own retention time if the source keeps messages
/// longer than the target would, by its `existing` topic or else by `default_hours`.
fn topic_with_retention(
    source: &Metadata,
    name: &str,
    existing: Option<&Topic>,
    default_hours: u64,
) -> Topic {
    let mut desired = source.topics[name].clone();
    let hours = source.retention_hours.get(name).copied().unwrap_or(0);
    if hours > existing.and_then(reserve_hours).unwrap_or(default_hours) {
        desired
            .attributes
            .insert(RESERVE_TIME.to_owned(), hours.to_string());
    }
    desired
}

fn supports_attribute(target: &Broker, key: &str) -> bool {
    match target.product {
        Product::RocketMq4 => false,
        // A broker without a tiered store rejects a topic with this attribute.
        Product::RocketMq5 => key != RESERVE_TIME,
        Product::Diwan => true,
    }
}

/// Returns `None` if the target's topic needs no change. `wanted` has a retention time only if the
/// target's is too short.
fn compare_topic(existing: Option<&Topic>, wanted: &Topic) -> Option<State> {
    let Some(existing) = existing else {
        return Some(State::Missing);
    };
    if !topic_satisfies(existing, wanted) {
        return Some(State::ChangedOnTarget);
    }

    match (reserve_hours(wanted), reserve_hours(existing)) {
        (None, _) => None,
        (Some(_), None) => Some(State::Outdated),
        (Some(_), Some(_)) => Some(State::ChangedOnTarget),
    }
}

fn topic_satisfies(existing: &Topic, wanted: &Topic) -> bool {
    let kind = wanted.attributes.get(MESSAGE_TYPE);
    existing.read_queue_nums >= wanted.read_queue_nums
        && existing.write_queue_nums == wanted.write_queue_nums
        && (existing.perm & READ_WRITE, existing.order) == (wanted.perm, wanted.order)
        && (kind.is_none() || kind == existing.attributes.get(MESSAGE_TYPE))
}

pub(super) async fn apply_steps(
    steps: Vec<Step<BrokerWrite<'_>>>,
    report: &mut Report,
) -> Result<(), Error> {
    for Step { finding, write } in steps {
        if let Some(BrokerWrite { target, change }) = write {
            report.print(finding.with_write_result(change.apply(target).await)?);
        }
    }
    Ok(())
}

impl Change<'_> {
    /// Sends the change to `target`, with the requests of RocketMQ's admin tools.
    async fn apply(self, target: &Broker) -> Result<(), Error> {
        match self {
            Self::Topic(name, topic) => {
                let changes = topic
                    .attributes
                    .iter()
                    .map(|(key, value)| format!("+{key}={value}"));
                let attributes = changes.collect::<Vec<_>>().join(",");

                let fields = [
                    ("topic", &name as _),
                    ("defaultTopic", &"TBW102" as _),
                    ("readQueueNums", &topic.read_queue_nums as _),
                    ("writeQueueNums", &topic.write_queue_nums as _),
                    ("perm", &topic.perm as _),
                    ("topicFilterType", &"SINGLE_TAG" as _),
                    ("topicSysFlag", &0 as _),
                    ("order", &topic.order as _),
                    ("attributes", &attributes as _),
                ];
                target
                    .request_body(request::UPDATE_AND_CREATE_TOPIC, &fields)
                    .await?;
            }
            Self::Group(group) => {
                let body = serde_json::json!(group).to_string();
                let code = request::UPDATE_AND_CREATE_SUBSCRIPTIONGROUP;
                target.request(code, &[], body.as_bytes()).await?;
            }
            Self::Subscribe {
                group,
                topic,
                queues,
            } => {
                // The group starts at the first message of each queue, so that it misses none.
                for queue in queues {
                    let (first, _) = target.queue_bounds(topic, queue).await?;
                    let fields = [
                        ("consumerGroup", &group as _),
                        ("topic", &topic as _),
                        ("queueId", &queue as _),
                        ("commitOffset", &first as _),
                    ];
                    target
                        .request_body(request::UPDATE_CONSUMER_OFFSET, &fields)
                        .await?;
                }
            }
        }

        Ok(())
    }
}
