//! Reading the messages that a group would pop next, without changing its progress.
//!
//! Source:
//! apache/rocketmq:broker/src/main/java/org/apache/rocketmq/broker/processor/PeekMessageProcessor.java

use std::ops::Range;

use diwan_rocketmq::codes::response;

use super::request::{Outcome, Reply, Request};
use crate::api::{ChangeError, Messages};
use crate::state::{Broker, Name, Queue, READABLE, Rejection, retry_topic};

/// Maximum number of messages in a response. A pop has the same limit.
const COUNT_MAX: usize = 32;
/// Size from which no further message is added to a response, so that it fits into a frame.
const RESPONSE_BYTES: usize = 8 << 20;

/// The group and the queues that a peek or a notification refers to.
pub(super) struct Selector {
    pub(super) group: Name,
    pub(super) topic: Name,
    /// Number of the only queue, or `None` for all queues of the topic.
    pub(super) queue: Option<u32>,
}

/// A queue from which a pop takes messages.
pub(super) struct Source<'a> {
    pub(super) topic: &'a Name,
    pub(super) number: u32,
    pub(super) queue: &'a Queue,
}

impl Selector {
    pub(super) fn read(request: &Request) -> Result<Self, Reply> {
        let queue: i32 = request.number("queueId")?;
        Ok(Self {
            group: request.group("consumerGroup")?,
            topic: request.name("topic")?,
            queue: u32::try_from(queue).ok(),
        })
    }

    /// Returns the group's retry queue and the selected queues, in the order of a pop.
    pub(super) fn sources<'a>(&self, state: &'a Broker) -> Result<Vec<Source<'a>>, ChangeError> {
        let topic = state.topic(&self.topic);
        let topic = topic.ok_or_else(|| Rejection::NoTopic(self.topic.clone()))?;
        if topic.config.perm & READABLE == 0 {
            return Err(Rejection::NotReadable(self.topic.clone()).into());
        }
        if let Some(group) = state.group(&self.group) {
            group.may_consume()?;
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
        let retries = retries.filter(|it| it.config.name != self.topic);
        let selected = numbers.map(|number| (topic, number));
        let all = retries.map(|it| (it, 0)).into_iter().chain(selected);
        let sources = all.filter_map(|(topic, number)| {
            Some(Source {
                topic: &topic.config.name,
                number,
                queue: topic.queue(number)?,
            })
        });
        Ok(sources.collect())
    }
}

/// The messages of one queue that a group has not received yet.
struct Undelivered {
    topic: Name,
    queue: u32,
    offsets: Range<u64>,
}

fn undelivered_messages(
    state: &Broker,
    selector: &Selector,
) -> Result<Vec<Undelivered>, ChangeError> {
    let group = state.group(&selector.group);
    let sources = selector.sources(state)?.into_iter().map(|source| {
        let progress = group.and_then(|group| group.progress(source.topic, source.number));
        let start = progress.and_then(|it| it.reset.or(it.untouched()).or(it.offset));
        let end = source.queue.next();

        Undelivered {
            topic: source.topic.clone(),
            queue: source.number,
            offsets: start.unwrap_or(0).clamp(source.queue.first(), end)..end,
        }
    });
    Ok(sources.collect())
}

pub(super) async fn peek(messages: &Messages, request: &Request) -> Outcome {
    let selector = Selector::read(request)?;
    let count: usize = request.number("maxMsgNums")?;

    // The group may have just consumed through another node.
    messages.read().await;
    let queues = undelivered_messages(&messages.frozen(), &selector)?;
    let body = read_messages(messages, &queues, count.clamp(1, COUNT_MAX)).await?;

    let reply = if body.is_empty() {
        Reply::new(response::PULL_NOT_FOUND, "NO_MESSAGE_IN_QUEUE")
    } else {
        Reply::new(response::SUCCESS, "FOUND").body(body)
    };
    let remaining: u64 = queues
        .iter()
        .map(|it| it.offsets.end - it.offsets.start)
        .sum();
    // The response has the header of a pop, whose other fields are required.
    Ok(reply
        .field("restNum", remaining)
        .field("popTime", 0)
        .field("invisibleTime", 0)
        .field("reviveQid", 0))
}

/// Encodes the first `count` messages of the queues.
async fn read_messages(
    messages: &Messages,
    queues: &[Undelivered],
    count: usize,
) -> std::io::Result<Vec<u8>> {
    let mut wanted = Vec::new();
    for queue in queues {
        let offsets = queue.offsets.clone().take(count - wanted.len());
        wanted.extend(offsets.map(|offset| (&queue.topic, queue.queue, offset)));
    }

    let mut body = Vec::new();
    for (topic, queue, offset) in wanted {
        if let Some(place) = messages.position_at(topic, queue, offset).await?
            && let Some(message) = messages.message(topic, queue, offset, place).await?
        {
            message.write(messages.store_host(), &mut body);
        }
        if body.len() >= RESPONSE_BYTES {
            break;
        }
    }
    Ok(body)
}
