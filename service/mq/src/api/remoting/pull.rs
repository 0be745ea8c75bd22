//! Pull consumption: a remoting consumer reads a queue from an offset.

use std::time::Duration;

use diwan_wire_rocketmq::codes::response;
use tokio::time::{Instant, timeout_at};

use super::request::{HandlerResult, Reply, Request};
use super::session::ClientConnection;
use super::{claim, resets, subscription};
use crate::api::debug_log::log_delivery;
use crate::api::filter::MessageFilter;
use crate::api::pulls::{PullKey, ResetNotice};
use crate::api::routing::UNSELECTED_PULL_WAIT;
use crate::api::{ChangeError, MessageLog};
use crate::state::{IndexRecord, Name, Position, READABLE};

/// Bits of the field `sysFlag`.
/// Source: apache/rocketmq:common/src/main/java/org/apache/rocketmq/common/sysflag/PullSysFlag.java
const FLAG_COMMIT_OFFSET: i32 = 1;
const FLAG_SUSPEND: i32 = 2;

/// Maximum number of messages per pull. RocketMQ has the same limit.
const COUNT_MAX: u32 = 32;
const RESPONSE_BYTES_MAX: usize = 256 << 10;
/// Maximum time for which a pull is held while waiting for messages.
const WAIT_MAX: Duration = Duration::from_secs(30);
/// Maximum number of index records examined in one scan of a queue.
const SCAN_MAX: usize = 100_000;
/// Maximum number of index records read from a segment in one scan.
const SEALED_SCAN_MAX: usize = 256;
/// Maximum number of messages for which one scan of a queue evaluates an SQL92 filter.
const SQL_CANDIDATES_MAX: usize = 1_024;
/// Time that one pull may spend on messages that its SQL92 filter rejects. The consumer then gets
/// the offset at which to continue.
const SQL_TIME_MAX: Duration = Duration::from_millis(200);
/// Time after which a pull stops skipping messages with other tags, because its client would time
/// out during a scan of many segments.
const SKIP_TIME_MAX: Duration = Duration::from_secs(2);

struct PullRequest {
    group: Name,
    topic: Name,
    queue: u32,
    count: usize,
    filter: MessageFilter,
}

impl PullRequest {
    fn key(&self, peer: &ClientConnection) -> PullKey {
        PullKey {
            group: self.group.clone(),
            topic: self.topic.clone(),
            queue: self.queue,
            link: peer.link.id,
        }
    }
}

/// The encoded messages of a response.
struct PulledMessages {
    body: Vec<u8>,
    /// The offset after the last of these messages.
    end: u64,
    /// The next offset to pull.
    next: u64,
}

/// Result of scanning a queue for a pull.
enum ScanResult {
    /// The records at the requested offset are in a sealed segment.
    Sealed,
    /// Messages that may match, and the next offset to pull.
    Found(Vec<(u64, Position)>, u64),
    /// No message matches up to the end of the queue. Holds the end offset.
    Nothing(u64),
    /// The scan limit was reached without a match. Holds the offset at which to continue.
    Skipped(u64),
    /// The requested offset is outside the queue. Holds the corrected offset.
    Outside(u64),
    /// The group's offset was reset. Holds the new offset.
    Reset(u64),
}

/// Handles `PULL_MESSAGE`: commits the consumer's offset if the request carries one, and returns
/// the next matching messages of a queue. The request may ask to wait for new ones.
pub(super) async fn pull_messages(peer: &ClientConnection, request: &Request) -> HandlerResult {
    let messages = &peer.messages;
    let group = request.group_field("consumerGroup")?;
    messages.align_group(&group).await?;
    if let Some(stored_group) = messages.state().lock().group(&group) {
        stored_group.check_enabled().map_err(ChangeError::from)?;
    }

    let topic = request.name_field("topic")?;
    let queue: i64 = request.parse_field("queueId")?;
    let sys_flag: i32 = request.parse_field_or("sysFlag", 0)?;
    let count: u32 = request.parse_field_or("maxMsgNums", COUNT_MAX)?;
    let filter = subscription::resolve_pull_filter(peer, request, &group, &topic).await?;
    let pull = PullRequest {
        queue: check_readable_queue(messages, &topic, queue).await?,
        count: count.clamp(1, COUNT_MAX) as usize,
        filter,
        group,
        topic,
    };

    // A client sends a negative offset to start at the beginning of the queue.
    let offset: i64 = request.parse_field("queueOffset")?;
    let mut offset = u64::try_from(offset).unwrap_or(0);
    // The request's timeout applies only if its suspend flag is set.
    let wait: u64 = request.parse_field_or("suspendTimeoutMillis", 15_000)?;
    let wait = match sys_flag & FLAG_SUSPEND {
        0 => Duration::ZERO,
        _ => Duration::from_millis(wait).min(WAIT_MAX),
    };

    if sys_flag & FLAG_COMMIT_OFFSET != 0 {
        let commit_offset: i64 = request.parse_field_or("commitOffset", -1)?;
        commit_in_background(messages, &pull, commit_offset);
    }
    resets::record_pull(peer, &pull.key(peer), offset).await?;

    let started = Instant::now();
    let wait_deadline = started + wait;
    match claim::claim_queue(peer, &pull.group, &pull.topic, pull.queue, wait_deadline).await {
        Some(from) => offset = offset.max(from),
        None => {
            let reply = Reply::new(
                response::PULL_NOT_FOUND,
                "another consumer in the group has ordered messages of this queue in flight",
            );
            return Err(add_offset_fields(messages, &pull, offset, reply));
        }
    }

    poll_queue(peer, &pull, offset, started, wait_deadline).await
}

/// Scans a queue from `offset` until it has a response for a pull that began at `started`. At the
/// end of the queue, it waits for new messages until `wait_deadline`.
async fn poll_queue(
    peer: &ClientConnection,
    pull: &PullRequest,
    mut offset: u64,
    started: Instant,
    mut wait_deadline: Instant,
) -> HandlerResult {
    let messages = &peer.messages;
    let key = pull.key(peer);
    let first_offset = offset;
    let record_skipped = |offsets| messages.pulls().record_skipped(&key, offsets);

    // A filter that has matched nothing for too long returns its progress to the client.
    let retry_at = |next| {
        record_skipped(first_offset..next);
        let reason = "no message has matched the filter yet";
        add_offset_fields(
            messages,
            pull,
            next,
            Reply::new(response::PULL_RETRY_IMMEDIATELY, reason),
        )
    };

    let mut has_caught_up = false;
    let mut sql_time_left = SQL_TIME_MAX;
    loop {
        // Subscribe before the scan, so that a message that arrives in between is not missed.
        let arrivals = messages
            .waiters()
            .notifier_for(&pull.topic, Some(pull.queue));
        let arrived = arrivals.notified();

        // The pull is served regardless, because a client that assigns its own queues would stall.
        if !messages.is_link_selected(&pull.group, &peer.link) {
            let key = (
                peer.link.id,
                pull.group.clone(),
                pull.topic.clone(),
                pull.queue,
            );
            messages.record_unselected_pull(key);
            wait_deadline = wait_deadline.min(started + UNSELECTED_PULL_WAIT);
        }

        let mut scan = scan_queue(messages, pull, offset);
        if matches!(scan, ScanResult::Sealed) {
            scan = scan_sealed_records(messages, pull, offset).await?;
        }

        match scan {
            // The messages expired during the lookup, so check the offset again.
            ScanResult::Sealed => tokio::task::yield_now().await,
            ScanResult::Found(candidates, next) => {
                messages.wait_for_replay_budget(&pull.group).await;
                let deadline = Instant::now() + sql_time_left;
                let PulledMessages { body, end, next } =
                    read_matching_messages(messages, pull, candidates, next, deadline).await?;
                if !body.is_empty() || !pull.filter.is_sql() {
                    record_skipped(end..next);
                    let reply = Reply::new(response::SUCCESS, "FOUND").with_body(body);
                    return Ok(add_offset_fields(messages, pull, next, reply));
                }

                // The SQL92 filter has rejected all candidates, so continue after them.
                sql_time_left = deadline.saturating_duration_since(Instant::now());
                if sql_time_left.is_zero() {
                    return Ok(retry_at(next));
                }
                offset = next;
            }
            ScanResult::Skipped(next) => {
                offset = next;
                if started.elapsed() >= SKIP_TIME_MAX {
                    return Ok(retry_at(next));
                }
                // Yield, so that a long scan does not block other requests on this thread.
                tokio::task::yield_now().await;
            }
            ScanResult::Reset(next) => {
                messages
                    .pulls()
                    .record_notice(&key, ResetNotice::Moved(next));
                return Err(offset_moved_reply(
                    messages,
                    pull,
                    next,
                    "the offset was reset",
                ));
            }
            ScanResult::Outside(_) if !has_caught_up => {
                // The client may have read further on another node, so catch up with the leader
                // before rejecting the offset.
                messages.catch_up().await;
                has_caught_up = true;
            }
            ScanResult::Outside(next) => {
                let reason = "the offset is outside the queue's range";
                return Err(offset_moved_reply(messages, pull, next, reason));
            }
            ScanResult::Nothing(next) => {
                offset = next;
                if timeout_at(wait_deadline, arrived).await.is_err() {
                    messages.count_empty_read();
                    record_skipped(first_offset..next);
                    let reply = Reply::new(response::PULL_NOT_FOUND, "no new messages");
                    return Err(add_offset_fields(messages, pull, next, reply));
                }
            }
        }
    }
}

/// Checks that the topic exists, is readable and has the queue. Returns the queue number.
async fn check_readable_queue(
    messages: &MessageLog,
    topic: &Name,
    queue: i64,
) -> Result<u32, Reply> {
    let read_topic = || {
        let state = messages.state().lock();
        state
            .topic(topic)
            .map(|topic| (topic.config.perm, topic.queues().count()))
    };

    let mut topic_info = read_topic();
    if topic_info.is_none() {
        messages.catch_up().await;
        topic_info = read_topic();
    }

    let Some((perm, queues)) = topic_info else {
        let reason = format!("topic[{topic}] not exist, apply first please!");
        return Err(Reply::new(response::TOPIC_NOT_EXIST, reason));
    };

    if perm & READABLE == 0 {
        let reason = format!("topic {topic} is not readable");
        return Err(Reply::new(response::NO_PERMISSION, reason));
    }

    let number = u32::try_from(queue)
        .ok()
        .filter(|queue| (*queue as usize) < queues);
    number.ok_or_else(|| {
        let reason = format!("queue {queue} does not exist: topic {topic} has {queues} queues");
        Reply::new(response::SYSTEM_ERROR, reason)
    })
}

/// Commits a consumer's offset in the background. A failure is harmless, because the consumer sends
/// its offset again.
fn commit_in_background(messages: &MessageLog, pull: &PullRequest, offset: i64) {
    let Ok(offset) = u64::try_from(offset) else {
        return;
    };

    let is_redundant = {
        let state = messages.state().lock();
        let group = state.group(&pull.group);
        let progress = group.and_then(|group| group.progress(&pull.topic, pull.queue));
        // This pull is about to acknowledge the reset, and the commit could be applied after that.
        progress.is_some_and(|progress| progress.offset == Some(offset) || progress.reset.is_some())
    };

    if !is_redundant {
        let offset = (pull.topic.clone(), pull.queue, offset);
        tokio::task::spawn_local(messages.commit_offset(pull.group.clone(), offset));
    }
}

fn scan_queue(messages: &MessageLog, pull: &PullRequest, offset: u64) -> ScanResult {
    let state = messages.state().lock();
    let group = state.group(&pull.group);
    let progress = group.and_then(|group| group.progress(&pull.topic, pull.queue));
    if let Some(reset) = progress.and_then(|progress| progress.reset) {
        return ScanResult::Reset(reset);
    }

    let Some(queue) = state
        .topic(&pull.topic)
        .and_then(|topic| topic.queue(pull.queue))
    else {
        return ScanResult::Outside(0);
    };

    if offset < queue.first_offset() {
        return ScanResult::Outside(queue.first_offset());
    }
    if offset > queue.next_offset() {
        return ScanResult::Outside(state.resume_offset(&pull.group, &pull.topic, pull.queue));
    }
    if offset < queue.first_unsealed() {
        return ScanResult::Sealed;
    }

    match select_candidates(pull, offset, queue.unsealed_from(offset).take(SCAN_MAX)) {
        ScanResult::Skipped(next) if next == queue.next_offset() => ScanResult::Nothing(next),
        result => result,
    }
}

async fn scan_sealed_records(
    messages: &MessageLog,
    pull: &PullRequest,
    offset: u64,
) -> std::io::Result<ScanResult> {
    let records = messages
        .read_records(&pull.topic, pull.queue, offset, SEALED_SCAN_MAX)
        .await?;
    if records.first().is_none_or(|(first, _)| *first != offset) {
        return Ok(ScanResult::Sealed);
    }
    Ok(select_candidates(pull, offset, records.into_iter()))
}

/// Selects the first records from `offset` on that may match the pull's filter.
fn select_candidates(
    pull: &PullRequest,
    offset: u64,
    records: impl Iterator<Item = (u64, IndexRecord)>,
) -> ScanResult {
    let count = if pull.filter.is_sql() {
        SQL_CANDIDATES_MAX
    } else {
        pull.count
    };

    let mut selected = Vec::new();
    let mut next = offset;
    for (offset, record) in records {
        if selected.len() == count {
            break;
        }
        if pull.filter.may_match(record.tag) {
            selected.push((offset, record.place));
        }
        next = offset + 1;
    }

    if selected.is_empty() {
        ScanResult::Skipped(next)
    } else {
        ScanResult::Found(selected, next)
    }
}

/// Reads and encodes the candidates that match. An SQL92 filter is evaluated for at least one
/// message, and for no further one after `sql_deadline`.
async fn read_matching_messages(
    messages: &MessageLog,
    pull: &PullRequest,
    candidates: Vec<(u64, Position)>,
    mut next: u64,
    sql_deadline: Instant,
) -> Result<PulledMessages, Reply> {
    let started = Instant::now();
    let mut body = Vec::new();
    let mut count = 0;
    let mut body_bytes = 0;
    let mut end = next;

    for (index, (offset, position)) in candidates.into_iter().enumerate() {
        let is_late = pull.filter.is_sql() && index > 0 && Instant::now() >= sql_deadline;
        if body.len() >= RESPONSE_BYTES_MAX || count == pull.count || is_late {
            next = offset;
            break;
        }

        let message = messages
            .read_for_delivery(&pull.topic, pull.queue, offset, position)
            .await;
        if message.is_err() && count > 0 {
            // The consumer receives the readable messages now, and the error with its next pull.
            next = offset;
            break;
        }

        let message = message?;
        if let Some(message) = &message {
            messages.charge_replay_budget(&pull.group, message);
        }

        match message {
            Some(message) if messages.matches_sql(&pull.filter, &pull.group, &message) => {
                log_delivery(&pull.group, &message);
                count += 1;
                end = offset + 1;
                body_bytes += message.message.body.len();
                messages.write_remoting(&message, &mut body);
            }
            // Cached messages are read without waiting, so let other requests run.
            Some(_) => tokio::task::coop::consume_budget().await,
            // The message has expired since the scan, and is skipped.
            None if messages.is_deleted(&pull.topic, pull.queue, offset) => {}
            // This node has the index but not yet the log entry, as a new member may. Fail the
            // pull, because skipping the message would lose it for this consumer.
            None => {
                let reason = "this node has not replicated all messages yet; retry later";
                return Err(Reply::new(response::SERVICE_NOT_AVAILABLE, reason));
            }
        }
    }

    messages.count_delivered(&pull.group, &pull.topic, count, body_bytes, started);
    Ok(PulledMessages { body, end, next })
}

fn offset_moved_reply(messages: &MessageLog, pull: &PullRequest, next: u64, reason: &str) -> Reply {
    add_offset_fields(
        messages,
        pull,
        next,
        Reply::new(response::PULL_OFFSET_MOVED, reason),
    )
}

/// Adds the queue's bounds and the next offset, which every pull response must carry.
fn add_offset_fields(messages: &MessageLog, pull: &PullRequest, next: u64, reply: Reply) -> Reply {
    let (first, end) = {
        let state = messages.state().lock();
        let queue = state
            .topic(&pull.topic)
            .and_then(|topic| topic.queue(pull.queue));
        queue.map_or((0, 0), |queue| (queue.first_offset(), queue.next_offset()))
    };

    reply
        .with_field("suggestWhichBrokerId", 0)
        .with_field("nextBeginOffset", next)
        .with_field("minOffset", first)
        .with_field("maxOffset", end)
        .with_field("topicSysFlag", 0)
        .with_field("groupSysFlag", 0)
}
