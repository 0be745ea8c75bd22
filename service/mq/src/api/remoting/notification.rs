//! A long poll that reports whether a group has a message to pop, without delivering it.
//!
//! Source:
//! apache/rocketmq:broker/src/main/java/org/apache/rocketmq/broker/processor/NotificationProcessor.java

use std::time::Duration;

use tokio::time::{Instant, sleep};

use super::peek::Selector;
use super::request::{Outcome, Reply, Request};
use crate::api::{ChangeError, Messages, take};
use crate::state::retry_topic;

pub(super) async fn wait(messages: &Messages, request: &Request) -> Outcome {
    let selector = Selector::read(request)?;
    let poll_ms: u64 = request.number_or("pollTime", 0)?;
    let deadline = Instant::now() + Duration::from_millis(poll_ms.min(take::WAIT_MS_MAX));

    // The group may have just consumed through another node.
    messages.read().await;
    let arrivals = messages.waiters().of(&selector.topic, selector.queue);
    let retries = messages
        .waiters()
        .of(&retry_topic(&selector.group), Some(0));
    loop {
        let arrived = arrivals.notified();
        let retried = retries.notified();

        let delay = time_until_message(messages, &selector)?;
        let remaining = deadline.saturating_duration_since(Instant::now());
        if delay.is_zero() || remaining.is_zero() {
            return Ok(Reply::ok().field("hasMsg", delay.is_zero()));
        }

        tokio::select! {
            () = arrived => {}
            () = retried => {}
            () = sleep(delay.min(remaining)) => {}
        }
    }
}

/// Returns the time until the group can pop a message, unless a new one arrives first.
fn time_until_message(messages: &Messages, selector: &Selector) -> Result<Duration, ChangeError> {
    let wall_ms = messages.now_ms();
    let state = messages.state().lock();
    let now_ms = state.timeout_ms(wall_ms);
    let group = state.group(&selector.group);

    let sources = selector.sources(&state)?.into_iter();
    let filled = sources.filter(|source| source.queue.first() < source.queue.next());
    let due_times = filled.map(|source| {
        let readiness =
            group.map(|it| it.is_ready(source.topic, source.number, source.queue, now_ms));
        readiness.and_then(Result::err).unwrap_or(now_ms)
    });
    let due_ms = due_times.min().unwrap_or(u64::MAX);
    Ok(Duration::from_millis(due_ms.saturating_sub(now_ms)))
}
