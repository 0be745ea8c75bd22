//! The topics, groups and subscriptions of the old brokers, merged into one description.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};

use diwan_wire_rocketmq::codes::response;
use diwan_wire_rocketmq::name_server::is_system_topic;
use serde::Deserialize;

use super::broker::{Broker, Group, Product, Topic, none_if_rejected_with};
use super::settings::{Settings, retention_hours};
use crate::Error;
use crate::report::{Finding, State};

pub(super) const MESSAGE_TYPE: &str = "message.type";
/// The topic attribute with the retention time in hours.
pub(super) const RESERVE_TIME: &str = "reserve.time";
pub(super) const READ_WRITE: u32 = 6;
const GET_ALL_MESSAGE_REQUEST_MODE: i32 = 402;
const MESSAGE_TYPES: [&str; 5] = ["NORMAL", "FIFO", "DELAY", "TRANSACTION", "MIXED"];

/// Returns whether an application has created a topic, and not the broker.
pub(super) fn is_user_topic(name: &str, broker: &Broker) -> bool {
    let is_reply = name.strip_suffix("_REPLY_TOPIC") == Some(&broker.cluster);
    let is_of_group = name.starts_with("%RETRY%") || name.starts_with("%DLQ%");
    let is_named_after_broker = name == broker.name || name == broker.cluster;
    !(is_system_topic(name) || is_reply || is_of_group || is_named_after_broker)
}

/// Returns whether a group belongs to an application, and not to the broker or its tools.
///
/// Source: apache/rocketmq:common/src/main/java/org/apache/rocketmq/common/MixAll.java
pub(super) fn is_user_group(name: &str) -> bool {
    const NAMES: [&str; 5] = [
        "TOOLS_CONSUMER",
        "FILTERSRV_CONSUMER",
        "SELF_TEST_C_GROUP",
        "SCHEDULE_CONSUMER",
        "CID_ONS-HTTP-PROXY",
    ];
    const PREFIXES: [&str; 3] = [
        "CID_RMQ_SYS_",
        "CID_ONSAPI_",
        "CID_DefaultHeartBeatSyncerTopic",
    ];
    !NAMES.contains(&name) && !PREFIXES.iter().any(|prefix| name.starts_with(prefix))
}

/// The values of `--abandoned`, each of which is `GROUP` or `GROUP/TOPIC`.
#[derive(Clone, Copy)]
pub(super) struct AbandonedSubscriptions<'a>(pub(super) &'a [String]);

impl AbandonedSubscriptions<'_> {
    pub(super) fn contains(self, group: &str, topic: &str) -> bool {
        let mut entries = self.0.iter();
        entries.any(|entry| entry == group || entry.split_once('/') == Some((group, topic)))
    }
}

#[derive(Default)]
pub(super) struct Metadata {
    pub(super) topics: BTreeMap<String, Topic>,
    /// The longest time for which a broker keeps the messages of each topic.
    pub(super) retention_hours: BTreeMap<String, u64>,
    pub(super) groups: BTreeMap<String, Group>,
    /// Each group with a topic in which it has an offset.
    pub(super) subscriptions: BTreeSet<(String, String)>,
    /// The settings of each broker, by broker name.
    pub(super) settings: BTreeMap<String, Settings>,
    /// Everything that the target will not have.
    pub(super) omissions: BTreeSet<Finding>,
    pub(super) warnings: Vec<Finding>,
}

impl Metadata {
    /// Reads and merges the topics, groups, subscriptions and settings of `brokers`, and notes what
    /// cannot be copied.
    pub(super) async fn read(
        brokers: &[Broker],
        abandoned: AbandonedSubscriptions<'_>,
    ) -> Result<Self, Error> {
        let mut metadata = Self::default();
        for broker in brokers {
            let settings = broker.settings().await?;
            let topics = broker.topics().await?;
            for (name, topic) in topics.configs {
                if is_user_topic(&name, broker) {
                    metadata.add_retention(&name, &topic, retention_hours(&settings));
                    metadata.add_topic(name, topic);
                }
            }

            for name in topics.static_topics.keys() {
                metadata.add_omission("topic", name, "the queue mapping of a static topic");
            }
            for name in &broker.order_layouts {
                metadata.add_omission("topic", name, "the name server's ORDER_TOPIC_CONFIG entry");
            }

            let groups = broker.groups().await?;
            for (name, group) in groups.configs {
                if is_user_group(&name) {
                    metadata.add_group(name, group);
                }
            }
            for (name, topics) in groups.forbidden {
                for (topic, _) in topics.iter().filter(|(_, bits)| **bits != 0) {
                    metadata.add_omission("group", &name, &format!("the ban on reading {topic}"));
                }
            }

            metadata
                .subscriptions
                .extend(broker.offsets().await?.into_keys());
            if broker.product != Product::RocketMq4 {
                metadata.read_request_modes(broker).await?;
            }
            metadata.settings.insert(broker.name.clone(), settings);
        }

        // Offsets can outlive their group or topic, and those of system groups are not copied.
        metadata.subscriptions.retain(|(group, topic)| {
            metadata.groups.contains_key(group)
                && metadata.topics.contains_key(topic)
                && !abandoned.contains(group, topic)
        });

        metadata.warn_about_idle_subscriptions(brokers).await?;
        Ok(metadata)
    }

    /// Reports the subscriptions without a connected consumer. They are still copied, because a
    /// group that runs once a night looks the same as an abandoned one.
    async fn warn_about_idle_subscriptions(&mut self, brokers: &[Broker]) -> Result<(), Error> {
        let mut idle = self.subscriptions.clone();
        for broker in brokers {
            let groups: BTreeSet<String> = idle.iter().map(|(group, _)| group.clone()).collect();
            for group in groups {
                for topic in broker.consumed_topics(&group).await? {
                    idle.remove(&(group.clone(), topic));
                }
            }
        }

        for (group, topic) in idle {
            let name = format!("{group}/{topic}");
            let state = State::Warning(format!(
                "no consumer is connected, and Diwan keeps messages until they are consumed; \
                 if none will return, pass --abandoned {name}"
            ));
            self.warnings
                .push(Finding::new("subscription", &name, state));
        }
        Ok(())
    }

    /// Records a topic's retention time on one broker. RocketMQ applies `reserve.time` only to its
    /// tiered store, so a value below the broker's own time does not shorten the retention.
    fn add_retention(&mut self, name: &str, topic: &Topic, broker_hours: u64) {
        let topic_hours = reserve_hours(topic).unwrap_or(broker_hours);
        if topic_hours < broker_hours {
            let attribute = format!("the attribute {RESERVE_TIME}={topic_hours}");
            self.add_omission("topic", name, &attribute);
        }

        let longest = self.retention_hours.entry(name.to_owned()).or_default();
        *longest = topic_hours.max(broker_hours).max(*longest);
    }

    fn add_omission(&mut self, kind: &'static str, name: &str, description: &str) {
        let state = State::Omitted(description.to_owned());
        self.omissions.insert(Finding::new(kind, &name, state));
    }

    /// Adds a topic. If several brokers have it, it gets their largest number of queues and every
    /// permission that one of them grants.
    fn add_topic(&mut self, name: String, mut topic: Topic) {
        topic.perm &= READ_WRITE;
        for (key, value) in std::mem::take(&mut topic.attributes) {
            match (&*key, &*value) {
                (MESSAGE_TYPE, kind) if MESSAGE_TYPES.contains(&kind) => {
                    topic.attributes.insert(key, value);
                }
                // These are defaults, or are reported elsewhere.
                (MESSAGE_TYPE, "UNSPECIFIED")
                | ("cleanup.policy", "DELETE")
                | ("queue.type", "SimpleCQ")
                | ("order.brokers" | RESERVE_TIME, _) => {}
                _ => self.add_omission("topic", &name, &format!("the attribute {key}={value}")),
            }
        }

        let merged = self
            .topics
            .entry(name.clone())
            .or_insert_with(|| topic.clone());
        merged.read_queue_nums = merged.read_queue_nums.max(topic.read_queue_nums);
        merged.write_queue_nums = merged.write_queue_nums.max(topic.write_queue_nums);
        merged.perm |= topic.perm;
        merged.order |= topic.order;

        if merged.attributes != topic.attributes {
            merged.attributes.clear();
            self.add_omission(
                "topic",
                &name,
                "the message type, which differs between brokers",
            );
        }
    }

    fn add_group(&mut self, name: String, mut group: Group) {
        group.group_name.clone_from(&name);
        for (key, value) in &group.attributes {
            self.add_omission("group", &name, &format!("the attribute {key}={value}"));
        }
        if !group.consume_broadcast_enable {
            self.add_omission("group", &name, "consumeBroadcastEnable=false");
        }
        if group.retry_queue_nums != 1 {
            let setting = format!("retryQueueNums={}", group.retry_queue_nums);
            self.add_omission("group", &name, &setting);
        }

        match self.groups.entry(name.clone()) {
            Entry::Vacant(entry) => drop(entry.insert(group)),
            Entry::Occupied(entry) if is_same_group(entry.get(), &group) => {}
            Entry::Occupied(_) => {
                self.add_omission(
                    "group",
                    &name,
                    "settings that differ from the first broker's",
                );
            }
        }
    }

    async fn read_request_modes(&mut self, broker: &Broker) -> Result<(), Error> {
        #[derive(Default, Deserialize)]
        #[serde(default, rename_all = "camelCase")]
        struct Body {
            message_request_mode_map: BTreeMap<String, BTreeMap<String, Mode>>,
        }
        #[derive(Deserialize)]
        struct Mode {
            mode: String,
        }

        let body = broker.get::<Body>(GET_ALL_MESSAGE_REQUEST_MODE, &[]).await;
        let body = none_if_rejected_with(&[response::REQUEST_CODE_NOT_SUPPORTED], body)?;
        for (topic, groups) in body.unwrap_or_default().message_request_mode_map {
            for (group, _) in groups.iter().filter(|(_, entry)| entry.mode == "POP") {
                self.add_omission("group", group, &format!("the POP mode for {topic}"));
            }
        }
        Ok(())
    }

    /// Returns whether a boolean setting is on for a broker.
    pub(super) fn is_enabled(&self, broker: &Broker, setting: &str) -> bool {
        let value = self
            .settings
            .get(&broker.name)
            .and_then(|settings| settings.get(setting));
        value.is_some_and(|value| value == "true")
    }
}

/// Returns a topic's own retention time. The default of -1 stands for the broker's.
pub(super) fn reserve_hours(topic: &Topic) -> Option<u64> {
    topic.attributes.get(RESERVE_TIME)?.parse().ok()
}

/// Compares the settings that both RocketMQ and Diwan report.
pub(super) fn is_same_group(first: &Group, second: &Group) -> bool {
    let settings = |group: &Group| {
        (
            group.consume_enable,
            group.consume_message_orderly,
            group.retry_max_times,
        )
    };
    settings(first) == settings(second)
}
