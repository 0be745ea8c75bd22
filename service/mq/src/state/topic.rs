//! Topics and their configuration.

use serde::{Deserialize, Serialize};

use super::command::Attributes;
use super::position::Name;
use super::queue::Queue;

/// Maximum number of queues per topic.
pub const QUEUES_MAX: u32 = 16_384;
/// Permission bit that allows consumers to read a topic.
pub const READABLE: u32 = 4;
/// Permission bit that allows producers to write to a topic. See also [`READABLE`].
pub const WRITABLE: u32 = 2;
/// The attribute that holds a topic's retention time in hours.
///
/// Source: apache/rocketmq:common/src/main/java/org/apache/rocketmq/common/TopicAttributes.java
pub const RETENTION_ATTRIBUTE: &str = "reserve.time";
/// The message type of a topic whose queue numbers are priorities.
pub const PRIORITY: &str = "PRIORITY";

/// Configuration of a topic.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TopicConfig {
    pub name: Name,
    /// Number of queues that consumers read from.
    pub read_queues: u32,
    /// Number of queues that producers write to.
    pub write_queues: u32,
    /// Permission bits, such as [`READABLE`].
    pub perm: u32,
    /// RocketMQ's `order` flag, as set by the topic's creator.
    #[serde(default)]
    pub is_ordered: bool,
    /// Topic attributes. `message.type` is one of NORMAL, FIFO, DELAY, TRANSACTION, PRIORITY and
    /// MIXED. `durability` is `quorum` or `async`. See also [`RETENTION_ATTRIBUTE`].
    #[serde(default)]
    pub attributes: Attributes,
}

impl TopicConfig {
    /// Returns the configuration of a readable and writable topic with `queues` queues.
    pub fn new(name: &str, queues: u32) -> Self {
        Self {
            name: name.into(),
            read_queues: queues,
            write_queues: queues,
            perm: READABLE | WRITABLE,
            is_ordered: false,
            attributes: Attributes::new(),
        }
    }

    /// Returns the number of queues that are read or written.
    pub fn queue_count(&self) -> u32 {
        self.read_queues.max(self.write_queues)
    }

    /// Returns the `message.type` attribute, or an empty string if it is not set.
    pub fn message_type(&self) -> &str {
        let kind = self.attributes.get("message.type");
        kind.map_or("", |kind| &**kind)
    }

    /// Returns the topic's own retention time in milliseconds, or `None` if the default applies.
    pub fn keep_ms(&self) -> Option<u64> {
        let hours: u64 = self.attributes.get(RETENTION_ATTRIBUTE)?.parse().ok()?;
        (hours > 0).then(|| hours.saturating_mul(3_600_000))
    }

    /// Returns whether a send may be acknowledged when only the leader has the message.
    pub fn is_async(&self) -> bool {
        let durability = self.attributes.get("durability");
        durability.is_some_and(|durability| durability == "async")
    }
}

/// A topic with its queues.
#[derive(Clone, Debug)]
pub struct Topic {
    pub config: TopicConfig,
    pub(super) queues: Vec<Queue>,
}

impl Topic {
    pub(super) fn new(config: TopicConfig) -> Self {
        let mut topic = Self {
            config,
            queues: Vec::new(),
        };
        topic.add_missing_queues();
        topic
    }

    /// Adds queues until their number matches the configuration. Queues are never removed, because
    /// they may hold unconsumed messages.
    pub(super) fn add_missing_queues(&mut self) {
        let count = self.config.queue_count();
        if self.queues.len() < count as usize {
            self.queues.resize_with(count as usize, Queue::default);
        }
    }

    /// Returns the queue to which a message for `queue` is appended at `now_ms`, and its number. It
    /// is queue 0 if the topic has no such queue.
    pub(super) fn queue_for_append(&mut self, queue: u32, now_ms: u64) -> (u32, &mut Queue) {
        let exists = (queue as usize) < self.queues.len();
        let number = if exists { queue } else { 0 };

        let queue = &mut self.queues[number as usize];
        if queue.next_offset() == 0 {
            queue.since_ms = now_ms;
        }
        (number, queue)
    }

    /// Returns the queue with this number.
    pub fn queue(&self, queue: u32) -> Option<&Queue> {
        self.queues.get(queue as usize)
    }

    /// Returns all queues with their numbers.
    pub fn queues(&self) -> impl Iterator<Item = (u32, &Queue)> {
        (0..).zip(&self.queues)
    }
}
