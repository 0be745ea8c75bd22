//! Searching offsets by time, and resetting a consumer group's offsets.

use super::{ChangeError, MessageLog};
use crate::state::{Command, Name, Rejection};

/// Returns the first offset whose message entered the queue at or after `from_ms`, or the end of
/// the queue if there is none.
pub(super) async fn offset_at_time(
    messages: &MessageLog,
    topic: &str,
    queue_id: u32,
    from_ms: i64,
) -> std::io::Result<u64> {
    let bounds = || {
        let state = messages.state().lock();
        let queue = state.topic(topic).and_then(|topic| topic.queue(queue_id));
        queue.map_or((0, 0), |queue| (queue.first_offset(), queue.next_offset()))
    };

    let (mut low, mut high) = bounds();
    let Ok(from_ms) = u64::try_from(from_ms) else {
        return Ok(high);
    };

    // Delayed and transactional messages enter the queue later than they were stored. Limit the
    // search to the first one that entered at or after `from_ms`. Earlier ones were stored before
    // `from_ms`, so they do not mislead the binary search.
    let first_late = messages
        .state()
        .lock()
        .first_late_since(&topic.into(), queue_id, from_ms);
    high = first_late.map_or(high, |first_late| first_late.clamp(low, high));

    while low < high {
        let middle = low + (high - low) / 2;
        match messages.stored_ms_at(topic, queue_id, middle).await? {
            Some(ms) if ms >= from_ms => high = middle,
            _ => low = (middle + 1).max(bounds().0.min(high)),
        }
    }

    Ok(low)
}

/// Resets a group's offsets to a time, in all queues or only in the queue `only_queue`. For a
/// single queue, `explicit_offset` sets the offset directly. Returns the new offsets.
pub(super) async fn reset_offsets(
    messages: &MessageLog,
    group: &Name,
    topic: &Name,
    from_ms: i64,
    only_queue: Option<u32>,
    explicit_offset: Option<u64>,
) -> Result<Vec<(Name, u32, u64)>, ChangeError> {
    let offsets = plan_reset(messages, group, topic, from_ms, only_queue, explicit_offset).await?;
    let command = Command::Reset {
        group: group.clone(),
        offsets: offsets.clone(),
    };
    messages.submit(command).await?;
    Ok(offsets)
}

/// Returns the offsets that [`reset_offsets`] sets for the same arguments.
pub(super) async fn plan_reset(
    messages: &MessageLog,
    group: &Name,
    topic: &Name,
    from_ms: i64,
    only_queue: Option<u32>,
    explicit_offset: Option<u64>,
) -> Result<Vec<(Name, u32, u64)>, ChangeError> {
    messages.catch_up().await;
    let queues = {
        let state = messages.state().lock();
        if state.group(group).is_none() {
            return Err(Rejection::NoGroup(group.clone()).into());
        }
        state
            .topic(topic)
            .map(|topic| topic.queues().count() as u32)
    };
    let queues = queues.ok_or_else(|| Rejection::NoTopic(topic.clone()))?;

    let mut offsets = Vec::new();
    for queue in
        (0..queues).filter(|queue| only_queue.is_none_or(|only_queue| only_queue == *queue))
    {
        let offset = match explicit_offset.filter(|_| only_queue.is_some()) {
            Some(offset) => offset.min(messages.state().lock().queue_end(topic, queue)),
            None => offset_at_time(messages, topic, queue, from_ms).await?,
        };
        offsets.push((topic.clone(), queue, offset));
    }
    Ok(offsets)
}
