//! A long poll that reports whether a group has a message to pop, without delivering it.
//!
//! Source:
//! apache/rocketmq:broker/src/main/java/org/apache/rocketmq/broker/processor/NotificationProcessor.java

use std::time::Duration;

use tokio::time::{Instant, sleep};

use super::peek::QueueSelector;
use super::request::{HandlerResult, Reply, Request};
use crate::api::{ChangeError, MessageLog, long_poll};
use crate::state::retry_topic;

pub(super) async fn poll_for_message(messages: &MessageLog, request: &Request) -> HandlerResult {
    let selector = QueueSelector::from_request(request)?;
    let poll_ms: u64 = request.parse_field_or("pollTime", 0)?;
    let deadline = Instant::now() + Duration::from_millis(poll_ms.min(long_poll::WAIT_MS_MAX));

    // The group may have just consumed through another node.
    messages.catch_up().await;
    let arrivals = messages
        .waiters()
        .notifier_for(&selector.topic, selector.queue);
    let retries = messages
        .waiters()
        .notifier_for(&retry_topic(&selector.group), Some(0));
    loop {
        let arrived = arrivals.notified();
        let retried = retries.notified();

        let delay = time_until_message(messages, &selector)?;
        let remaining = deadline.saturating_duration_since(Instant::now());
        if delay.is_zero() || remaining.is_zero() {
            return Ok(Reply::ok().with_field("hasMsg", delay.is_zero()));
        }

        tokio::select! {
            () = arrived => {}
            () = retried => {}
            () = sleep(delay.min(remaining)) => {}
        }
    }
}

/// Returns the time until the group can pop a message, unless a new one arrives first.
fn time_until_message(
    messages: &MessageLog,
    selector: &QueueSelector,
) -> Result<Duration, ChangeError> {
    let wall_ms = messages.now_ms();
    let state = messages.state().lock();
    let now_ms = state.timeout_ms(wall_ms);
    let group = state.group(&selector.group);

    let sources = selector.source_queues(&state)?.into_iter();
    let non_empty =
        sources.filter(|source| source.queue.first_offset() < source.queue.next_offset());
    let due_times = non_empty.map(|source| {
        let readiness = group.map(|group| {
            group.check_deliverable(source.topic, source.number, source.queue, now_ms)
        });
        readiness.and_then(Result::err).unwrap_or(now_ms)
    });
    let due_ms = due_times.min().unwrap_or(u64::MAX);
    Ok(Duration::from_millis(due_ms.saturating_sub(now_ms)))
}
