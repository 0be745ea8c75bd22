//! Reading the messages that a group would pop next, without changing its progress.
//!
//! Source:
//! apache/rocketmq:broker/src/main/java/org/apache/rocketmq/broker/processor/PeekMessageProcessor.java

use std::ops::Range;

use diwan_wire_rocketmq::codes::response;

use super::request::{HandlerResult, Reply, Request};
use crate::api::{ChangeError, MessageLog};
use crate::state::{Broker, Name, Queue, READABLE, Rejection, retry_topic};

/// Maximum number of messages in a response. A pop has the same limit.
const COUNT_MAX: usize = 32;
/// Size from which no further message is added to a response, so that it fits into a frame.
const RESPONSE_BYTES: usize = 8 << 20;

/// The group and the queues that a peek or a notification refers to.
pub(super) struct QueueSelector {
    pub(super) group: Name,
    pub(super) topic: Name,
    /// Number of the only queue, or `None` for all queues of the topic.
    pub(super) queue: Option<u32>,
}

/// A queue from which a pop takes messages.
pub(super) struct SourceQueue<'a> {
    pub(super) topic: &'a Name,
    pub(super) number: u32,
    pub(super) queue: &'a Queue,
}

impl QueueSelector {
    pub(super) fn from_request(request: &Request) -> Result<Self, Reply> {
        let queue: i32 = request.parse_field("queueId")?;
        Ok(Self {
            group: request.group_field("consumerGroup")?,
            topic: request.name_field("topic")?,
            queue: u32::try_from(queue).ok(),
        })
    }

    /// Returns the group's retry queue and the selected queues, in the order of a pop.
    pub(super) fn source_queues<'a>(
        &self,
        state: &'a Broker,
    ) -> Result<Vec<SourceQueue<'a>>, ChangeError> {
        let topic = state
            .topic(&self.topic)
            .ok_or_else(|| Rejection::NoTopic(self.topic.clone()))?;
        if topic.config.perm & READABLE == 0 {
            return Err(Rejection::NotReadable(self.topic.clone()).into());
        }
        if let Some(group) = state.group(&self.group) {
            group.check_enabled()?;
        }

        let queues = topic.config.read_queues;
        let numbers = match self.queue {
            None => 0..queues,
            Some(queue) if queue < queues => queue..queue + 1,
            Some(queue) => {
                let topic = self.topic.clone();
                return Err(Rejection::NoQueue {
                    topic,
                    queue,
                    queues,
                }
                .into());
            }
        };

        let retries = state.topic(&retry_topic(&self.group));
        // A group that reads its own retry topic must not get that queue twice.
        let retries = retries.filter(|retry| retry.config.name != self.topic);
        let selected = numbers.map(|number| (topic, number));
        let candidates = retries.map(|retry| (retry, 0)).into_iter().chain(selected);
        let sources = candidates.filter_map(|(topic, number)| {
            Some(SourceQueue {
                topic: &topic.config.name,
                number,
                queue: topic.queue(number)?,
            })
        });
        Ok(sources.collect())
    }
}

/// The messages of one queue that a group has not received yet.
struct UndeliveredRange {
    topic: Name,
    queue: u32,
    offsets: Range<u64>,
}

fn undelivered_messages(
    state: &Broker,
    selector: &QueueSelector,
) -> Result<Vec<UndeliveredRange>, ChangeError> {
    let group = state.group(&selector.group);
    let sources = selector.source_queues(state)?.into_iter().map(|source| {
        let progress = group.and_then(|group| group.progress(source.topic, source.number));
        let start = progress.and_then(|progress| {
            progress
                .reset
                .or(progress.first_undelivered())
                .or(progress.offset)
        });
        let end = source.queue.next_offset();

        UndeliveredRange {
            topic: source.topic.clone(),
            queue: source.number,
            offsets: start.unwrap_or(0).clamp(source.queue.first_offset(), end)..end,
        }
    });
    Ok(sources.collect())
}

pub(super) async fn peek_messages(messages: &MessageLog, request: &Request) -> HandlerResult {
    let selector = QueueSelector::from_request(request)?;
    let count: usize = request.parse_field("maxMsgNums")?;

    // The group may have just consumed through another node.
    messages.catch_up().await;
    let queues = undelivered_messages(&messages.frozen_state(), &selector)?;
    let body = read_messages(messages, &queues, count.clamp(1, COUNT_MAX)).await?;

    let reply = if body.is_empty() {
        Reply::new(response::PULL_NOT_FOUND, "NO_MESSAGE_IN_QUEUE")
    } else {
        Reply::new(response::SUCCESS, "FOUND").with_body(body)
    };
    let remaining: u64 = queues
        .iter()
        .map(|range| range.offsets.end - range.offsets.start)
        .sum();
    // The response has the header of a pop, whose other fields are required.
    Ok(reply
        .with_field("restNum", remaining)
        .with_field("popTime", 0)
        .with_field("invisibleTime", 0)
        .with_field("reviveQid", 0))
}

/// Encodes the first `count` messages of the queues.
async fn read_messages(
    messages: &MessageLog,
    queues: &[UndeliveredRange],
    count: usize,
) -> std::io::Result<Vec<u8>> {
    let mut locations = Vec::new();
    for queue in queues {
        let offsets = queue.offsets.clone().take(count - locations.len());
        locations.extend(offsets.map(|offset| (&queue.topic, queue.queue, offset)));
    }

    let mut body = Vec::new();
    for (topic, queue, offset) in locations {
        if let Some(position) = messages.position_at(topic, queue, offset).await?
            && let Some(message) = messages
                .read_for_delivery(topic, queue, offset, position)
                .await?
        {
            messages.write_remoting(&message, &mut body);
        }
        if body.len() >= RESPONSE_BYTES {
            break;
        }
    }
    Ok(body)
}
