//! Topics.

use serde::{Deserialize, Serialize};

use super::command::Attributes;
use super::position::Name;
use super::queue::Queue;

/// More queues of a topic are refused.
pub const QUEUES_MAX: u32 = 16_384;
/// Whether consumers may read a topic, and producers may write to it.
pub const READABLE: u32 = 4;
/// See [`READABLE`].
pub const WRITABLE: u32 = 2;

/// What a topic is.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TopicConfig {
    /// Its name.
    pub name: Name,
    /// Queues that consumers read.
    pub read_queues: u32,
    /// Queues that producers write to.
    pub write_queues: u32,
    /// See [`READABLE`].
    pub perm: u32,
    /// Said by whoever made it.
    #[serde(default)]
    pub is_ordered: bool,
    /// By name: `message.type` is one of NORMAL, FIFO, DELAY, TRANSACTION, MIXED; `durability` is `quorum` or `async`.
    #[serde(default)]
    pub attributes: Attributes,
}

impl TopicConfig {
    /// A usual topic.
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

    /// What kind of messages it takes.
    pub fn message_type(&self) -> &str {
        let kind = self.attributes.get("message.type");
        kind.map_or("", |kind| &**kind)
    }

    /// Whether a message may be answered when only the leader has it.
    pub fn is_async(&self) -> bool {
        let durability = self.attributes.get("durability");
        durability.is_some_and(|durability| durability == "async")
    }
}

/// A topic with its queues.
#[derive(Clone, Debug)]
pub struct Topic {
    /// What it is.
    pub config: TopicConfig,
    pub(super) queues: Vec<Queue>,
}

impl Topic {
    pub(super) fn new(config: TopicConfig) -> Self {
        let mut topic = Self {
            config,
            queues: Vec::new(),
        };
        topic.grow();
        topic
    }

    /// There is a queue for each that its configuration names. None goes, for what is in it is not consumed.
    pub(super) fn grow(&mut self) {
        let count = self.config.read_queues.max(self.config.write_queues);
        if self.queues.len() < count as usize {
            self.queues.resize_with(count as usize, Queue::default);
        }
    }

    /// A queue.
    pub fn queue(&self, queue: u32) -> Option<&Queue> {
        self.queues.get(queue as usize)
    }

    /// All of them.
    pub fn queues(&self) -> impl Iterator<Item = (u32, &Queue)> {
        (0..).zip(&self.queues)
    }
}
