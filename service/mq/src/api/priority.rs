//! Priority messages. A message's priority selects its queue, and pops start at the highest queue.
//!
//! Source:
//! apache/rocketmq:broker/src/main/java/org/apache/rocketmq/broker/processor/SendMessageProcessor.java

use diwan_wire_rocketmq::{Properties, key};

use super::message::ProducedMessage;
use super::{ChangeError, MessageLog};
use crate::state::DeliveryTime;

/// The reason for rejecting a message or a topic of RocketMQ's type `LITE`.
pub(super) const LITE_REJECTION: &str =
    "lite topics are not supported: use a normal topic, and filter by tag or property";

pub(super) fn priority_of(properties: &Properties) -> Option<u32> {
    let priority: i32 = properties.get(key::PRIORITY)?.parse().ok()?;
    priority.try_into().ok()
}

impl MessageLog {
    /// Selects the queue of a message that has a priority. A transactional, delayed or FIFO message
    /// loses its priority instead.
    pub(super) async fn apply_priority<Body>(
        &self,
        message: &mut ProducedMessage<Body>,
        priority: u32,
        queues_if_created: u32,
    ) -> Result<(), ChangeError> {
        let is_fifo = message.properties.get(key::SHARDING_KEY).is_some();
        if message.is_half || message.due != DeliveryTime::Now || is_fifo {
            message.properties.remove(key::PRIORITY);
            return Ok(());
        }

        self.ensure_topic(&message.topic, queues_if_created).await?;
        let state = self.state().lock();
        if let Some(topic) = state.topic(&message.topic) {
            message.queue = Some(priority.min(topic.config.write_queues.saturating_sub(1)));
        }
        Ok(())
    }
}
