//! Consumer groups and their progress in each queue.
//!
//! All deadlines are on the timeout clock. See [`super::Broker::timeout_ms`].

use std::collections::BTreeMap;
use std::ops::Range;

use serde::{Deserialize, Serialize};

use super::command::{Attributes, Rejection, is_default};
use super::in_flight::PopState;
use super::position::Name;
use super::queue::Queue;

/// The attribute with the percentage of a group's pops that follow the priorities.
///
/// Source:
/// apache/rocketmq:common/src/main/java/org/apache/rocketmq/common/SubscriptionGroupAttributes.java
pub const PRIORITY_FACTOR_ATTRIBUTE: &str = "priority.factor";

/// Configuration of a consumer group.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct GroupConfig {
    pub name: Name,
    /// Whether the group may consume messages.
    pub is_enabled: bool,
    /// Whether a queue's next messages are delivered only after the previous ones are acknowledged.
    pub is_ordered: bool,
    /// Maximum number of retries before a message becomes a dead letter.
    pub retries_max: u32,
    /// Backoff before each retry, in milliseconds. The last value applies to all further retries.
    /// An empty list selects the default backoffs.
    #[serde(default)]
    pub retry_ms: Vec<u64>,
    #[serde(default)]
    pub attributes: Attributes,
}

impl GroupConfig {
    /// Returns the default configuration for a group.
    pub fn new(name: &str) -> Self {
        Self {
            name: name.into(),
            is_enabled: true,
            is_ordered: false,
            retries_max: 16,
            retry_ms: Vec::new(),
            attributes: Attributes::new(),
        }
    }

    /// Returns the value of [`PRIORITY_FACTOR_ATTRIBUTE`].
    pub(super) fn priority_percent(&self) -> u64 {
        let factor = self.attributes.get(PRIORITY_FACTOR_ATTRIBUTE);
        factor.and_then(|text| text.parse().ok()).unwrap_or(100)
    }
}

/// A consumer group: its configuration and its progress in each queue.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Group {
    pub config: GroupConfig,
    /// Progress by topic and queue.
    #[serde(with = "entries")]
    pub(super) progress: BTreeMap<(Name, u32), ConsumerProgress>,
    /// Time of the group's last pop, in milliseconds on the timeout clock.
    #[serde(default)]
    pub popped_ms: u64,
    /// Time at which a consumer has last named each topic.
    #[serde(default, skip_serializing_if = "is_default")]
    pub(super) named_ms: BTreeMap<Name, u64>,
    /// Time at which a node has last reported a consumer of the group.
    #[serde(default, skip_serializing_if = "is_default")]
    pub active_ms: u64,
}

/// A consumer group's progress in one queue.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct ConsumerProgress {
    /// Committed offset: the next message to consume. `None` if the group has no offset yet.
    pub offset: Option<u64>,
    /// Offset of a reset that no consumer has acknowledged yet.
    pub reset: Option<u64>,
    /// Offset at which a pull consumer took over the queue, or continued after a reset. Commits of
    /// lower offsets are stale and are ignored.
    #[serde(default)]
    pub(super) claimed_from: u64,
    /// Client ID of the consumer that has locked the queue, and the lock's deadline.
    pub(super) lock: Option<(String, u64)>,
    /// State of pop consumption, if the queue is consumed that way.
    #[serde(default)]
    pub(super) handed: Option<PopState>,
    /// Deadline of a pull consumer's claim. Until then, pop consumers receive nothing from this
    /// queue.
    #[serde(default)]
    pub claimed_until_ms: u64,
    /// Time at which a commit or a reset has last changed the offset. In an ordered queue, the first
    /// delivery of a popped message and its acknowledgement also count.
    #[serde(default, skip_serializing_if = "is_default")]
    pub advanced_ms: u64,
    /// Messages that the consumer's filter has passed over. Lite pull consumers do not commit them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) skipped: Option<Range<u64>>,
    /// Whether the offset is from a reset, and no consumer has ever committed one.
    #[serde(default, skip_serializing_if = "is_default")]
    pub(super) is_uncommitted: bool,
}

impl Group {
    pub(super) fn new(config: GroupConfig) -> Self {
        Self {
            config,
            progress: BTreeMap::new(),
            popped_ms: 0,
            named_ms: BTreeMap::new(),
            active_ms: 0,
        }
    }

    /// Checks that the group may consume messages.
    ///
    /// # Errors
    ///
    /// The group is disabled.
    pub fn check_enabled(&self) -> Result<(), Rejection> {
        if self.config.is_enabled {
            Ok(())
        } else {
            Err(Rejection::NotReadable(self.config.name.clone()))
        }
    }

    /// Returns the group's progress in a queue.
    pub fn progress(&self, topic: &str, queue: u32) -> Option<&ConsumerProgress> {
        self.progress.get(&(topic.into(), queue))
    }

    /// Returns true if the group has an offset in any queue of a topic.
    pub fn has_offset_in(&self, topic: &Name) -> bool {
        let mut queues = self
            .progress
            .range((topic.clone(), 0)..=(topic.clone(), u32::MAX));
        queues.any(|(_, progress)| progress.offset.is_some())
    }

    /// Returns the group's progress in every queue, with the topic and queue number.
    pub fn all_progress(&self) -> impl Iterator<Item = (&Name, u32, &ConsumerProgress)> {
        let entries = self.progress.iter();
        entries.map(|((topic, queue), progress)| (topic, *queue, progress))
    }

    pub(super) fn progress_mut(&mut self, topic: &Name, queue: u32) -> &mut ConsumerProgress {
        self.progress.entry((topic.clone(), queue)).or_default()
    }
}

/// Returns the start offset for a new consumer group, as RocketMQ does: the first message of a
/// recently created queue, and otherwise the end of the queue.
pub fn start_offset_for_new_group(queue: &Queue, now_ms: u64) -> u64 {
    const RECENT_QUEUE_MS: u64 = 3_600_000;
    if queue.first_offset() == 0 && now_ms < queue.since_ms + RECENT_QUEUE_MS {
        0
    } else {
        queue.next_offset()
    }
}

impl ConsumerProgress {
    /// Returns the offset of the first message that the group still needs.
    pub fn first_needed(&self) -> Option<u64> {
        let offset = self.offset?;
        let skipped = self.skipped.as_ref().filter(|it| it.contains(&offset));
        Some(skipped.map_or(offset, |skipped| skipped.end))
    }

    /// Returns the client ID of the consumer that currently holds the queue's lock.
    pub fn lock_owner(&self, now_ms: u64) -> Option<&str> {
        let lock = self.lock.as_ref().filter(|(_, until)| *until > now_ms);
        lock.map(|(client, _)| &**client)
    }

    /// Returns for each invisible message that one of `clients` has popped whether the client's
    /// heartbeats renew it.
    pub fn held_messages(&self, clients: &[u64], now_ms: u64) -> impl Iterator<Item = bool> {
        let in_flight = self.handed.iter().flat_map(|state| state.flying.values());
        in_flight
            .filter(move |it| clients.contains(&it.client) && it.hidden_until_ms > now_ms)
            .map(move |it| it.renewed_until_ms > now_ms)
    }

    /// Locks the queue for `client`, or unlocks it if `ms` is 0. Returns false if another consumer
    /// holds the lock.
    pub(super) fn lock(&mut self, client: &str, now_ms: u64, ms: u64) -> bool {
        let is_free = self.lock_owner(now_ms).is_none_or(|owner| owner == client);
        if is_free {
            self.lock = (ms > 0).then(|| (client.to_owned(), now_ms + ms));
        }
        is_free
    }

    /// Commits a pull consumer's offset, unless it is stale or a reset is pending.
    pub(super) fn commit_offset(&mut self, offset: u64) {
        self.is_uncommitted = false;
        if self.offset != Some(offset) {
            // The consumer may have received these messages with another filter.
            self.skipped = None;
        }
        if offset < self.claimed_from {
            return;
        }

        self.claimed_from = 0;
        if self.reset.is_none() {
            self.offset = Some(offset);
            // Discard the idle pop state, so that pop consumers resume from the committed offset.
            if let Some(pop_state) = &self.handed
                && pop_state.first_unacknowledged() == pop_state.next
            {
                self.handed = None;
            }
        }
    }

    pub(super) fn reset(&mut self, offset: u64) {
        self.offset = Some(offset);
        self.reset = Some(offset);
        self.claimed_from = 0;
        self.handed = None;
        self.skipped = None;
    }
}

/// Serde adapter that encodes a map as a list of pairs, because JSON allows only string keys.
pub(super) mod entries {
    use std::collections::BTreeMap;

    use serde::{Deserialize, Deserializer, Serialize, Serializer};

    pub(in crate::state) fn serialize<K: Serialize, V: Serialize, S: Serializer>(
        map: &BTreeMap<K, V>,
        serializer: S,
    ) -> Result<S::Ok, S::Error> {
        serializer.collect_seq(map)
    }

    pub(in crate::state) fn deserialize<
        'de,
        K: Deserialize<'de> + Ord,
        V: Deserialize<'de>,
        D: Deserializer<'de>,
    >(
        deserializer: D,
    ) -> Result<BTreeMap<K, V>, D::Error> {
        let entries = Vec::<(K, V)>::deserialize(deserializer)?;
        Ok(entries.into_iter().collect())
    }
}
