//! Pull consumption: a remoting consumer reads a queue from an offset.

use std::time::Duration;

use diwan_rocketmq::codes::response;
use tokio::time::{Instant, timeout_at};

use super::request::{Outcome, Reply, Request};
use super::session::Peer;
use super::{claim, subscription};
use crate::api::filter::Filter;
use crate::api::{ChangeError, Messages};
use crate::state::{Command, Name, Position, READABLE, Record};

/// Bits of the field `sysFlag`.
/// Source: apache/rocketmq:common/src/main/java/org/apache/rocketmq/common/sysflag/PullSysFlag.java
const COMMITS: i32 = 1;
const MAY_WAIT: i32 = 2;

/// Maximum number of messages per pull. RocketMQ has the same limit.
const COUNT_MAX: u32 = 32;
const BYTES_MAX: usize = 256 << 10;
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

struct Pull {
    group: Name,
    topic: Name,
    queue: u32,
    count: usize,
    filter: Filter,
}

/// Result of scanning a queue for a pull.
enum Look {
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

pub(super) async fn pull(peer: &Peer, request: &Request) -> Outcome {
    let messages = &peer.messages;
    let group = request.group("consumerGroup")?;
    if let Some(known) = messages.state().lock().group(&group) {
        known.may_consume().map_err(ChangeError::from)?;
    }
    let topic = request.name("topic")?;
    let queue: i64 = request.number("queueId")?;
    let sys_flag: i32 = request.number_or("sysFlag", 0)?;
    let count: u32 = request.number_or("maxMsgNums", COUNT_MAX)?;
    let filter = subscription::filter(peer, request, &group, &topic).await?;
    let pull = Pull {
        queue: check(messages, &topic, queue).await?,
        count: count.clamp(1, COUNT_MAX) as usize,
        filter,
        group,
        topic,
    };
    // A client sends a negative offset to start at the beginning of the queue.
    let offset: i64 = request.number("queueOffset")?;
    let mut offset = u64::try_from(offset).unwrap_or(0);
    let wait: u64 = request.number_or("suspendTimeoutMillis", 15_000)?;
    let wait = match sys_flag & MAY_WAIT {
        0 => Duration::ZERO,
        _ => Duration::from_millis(wait).min(WAIT_MAX),
    };
    let started = Instant::now();
    let until = started + wait;
    match claim::claim(peer, &pull.group, &pull.topic, pull.queue, until).await {
        Some(from) => offset = offset.max(from),
        None => {
            let reply = Reply::new(
                response::PULL_NOT_FOUND,
                "another consumer in the group has ordered messages of this queue in flight",
            );
            return Err(bounds(messages, &pull, offset, reply));
        }
    }
    if sys_flag & COMMITS != 0 {
        let offset: i64 = request.number_or("commitOffset", -1)?;
        commit(messages, &pull, offset);
    }
    let (mut is_current, mut sql_time_left) = (false, SQL_TIME_MAX);
    loop {
        let arrivals = messages.waiters().of(&pull.topic, Some(pull.queue));
        let arrived = arrivals.notified();
        let mut found = look(messages, &pull, offset);
        if matches!(found, Look::Sealed) {
            found = look_sealed(messages, &pull, offset).await?;
        }
        match found {
            // The messages expired during the lookup, so check the offset again.
            Look::Sealed => tokio::task::yield_now().await,
            Look::Found(found, next) => {
                let deadline = Instant::now() + sql_time_left;
                let (body, next) = read(messages, &pull, found, next, deadline).await?;
                if !body.is_empty() || !pull.filter.is_sql() {
                    let reply = Reply::new(response::SUCCESS, "FOUND").body(body);
                    return Ok(bounds(messages, &pull, next, reply));
                }
                sql_time_left = deadline.saturating_duration_since(Instant::now());
                if sql_time_left.is_zero() {
                    let why = "no message has matched the filter yet";
                    let reply = Reply::new(response::PULL_RETRY_IMMEDIATELY, why);
                    return Ok(bounds(messages, &pull, next, reply));
                }
                offset = next;
            }
            Look::Skipped(next) => {
                offset = next;
                if started.elapsed() >= SKIP_TIME_MAX {
                    let why = "no message has matched the filter yet";
                    let reply = Reply::new(response::PULL_RETRY_IMMEDIATELY, why);
                    return Ok(bounds(messages, &pull, next, reply));
                }
                // Yield, so that a long scan does not block other requests on this thread.
                tokio::task::yield_now().await;
            }
            Look::Reset(next) => {
                let known = Command::ResetKnown {
                    group: pull.group.clone(),
                    topic: pull.topic.clone(),
                    queue: pull.queue,
                };
                messages.change(known).await?;
                return Err(moved(messages, &pull, next, "the offset was reset"));
            }
            Look::Outside(_) if !is_current => {
                // The client may have read further on another node, so catch up with the leader
                // before rejecting the offset.
                messages.read().await;
                is_current = true;
            }
            Look::Outside(next) => {
                return Err(moved(
                    messages,
                    &pull,
                    next,
                    "the offset is outside the queue's range",
                ));
            }
            Look::Nothing(next) => {
                offset = next;
                if timeout_at(until, arrived).await.is_err() {
                    messages.count_empty_read();
                    let reply = Reply::new(response::PULL_NOT_FOUND, "no new messages");
                    return Err(bounds(messages, &pull, next, reply));
                }
            }
        }
    }
}

/// Checks that the topic exists, is readable and has the queue. Returns the queue number.
async fn check(messages: &Messages, topic: &Name, queue: i64) -> Result<u32, Reply> {
    let look = || {
        let state = messages.state().lock();
        state
            .topic(topic)
            .map(|topic| (topic.config.perm, topic.queues().count()))
    };
    let mut found = look();
    if found.is_none() {
        messages.read().await;
        found = look();
    }
    let Some((perm, queues)) = found else {
        let why = format!("topic[{topic}] not exist, apply first please!");
        return Err(Reply::new(response::TOPIC_NOT_EXIST, why));
    };
    if perm & READABLE == 0 {
        let why = format!("topic {topic} is not readable");
        return Err(Reply::new(response::NO_PERMISSION, why));
    }
    let number = u32::try_from(queue)
        .ok()
        .filter(|queue| (*queue as usize) < queues);
    number.ok_or_else(|| {
        let why = format!("queue {queue} does not exist: topic {topic} has {queues} queues");
        Reply::new(response::SYSTEM_ERROR, why)
    })
}

/// Commits a consumer's offset in the background. A failure is harmless, because the consumer sends
/// its offset again.
fn commit(messages: &Messages, pull: &Pull, offset: i64) {
    let Ok(offset) = u64::try_from(offset) else {
        return;
    };
    let is_redundant = {
        let state = messages.state().lock();
        let group = state.group(&pull.group);
        let progress = group.and_then(|group| group.progress(&pull.topic, pull.queue));
        // This pull is about to acknowledge the reset, and the commit could be applied after that.
        progress.is_some_and(|it| it.offset == Some(offset) || it.reset.is_some())
    };
    if !is_redundant {
        let command = Command::Consumed {
            group: pull.group.clone(),
            offsets: vec![(pull.topic.clone(), pull.queue, offset)],
        };
        let messages = messages.clone();
        tokio::task::spawn_local(async move { drop(messages.change(command).await) });
    }
}

fn look(messages: &Messages, pull: &Pull, offset: u64) -> Look {
    let state = messages.state().lock();
    let group = state.group(&pull.group);
    let progress = group.and_then(|group| group.progress(&pull.topic, pull.queue));
    if let Some(reset) = progress.and_then(|progress| progress.reset) {
        return Look::Reset(reset);
    }
    let Some(queue) = state
        .topic(&pull.topic)
        .and_then(|topic| topic.queue(pull.queue))
    else {
        return Look::Outside(0);
    };
    if offset < queue.first() {
        return Look::Outside(queue.first());
    }
    if offset > queue.next() {
        return Look::Outside(state.resume_offset(&pull.group, &pull.topic, pull.queue));
    }
    if offset < queue.first_unsealed() {
        return Look::Sealed;
    }
    match candidates(pull, offset, queue.unsealed_from(offset).take(SCAN_MAX)) {
        Look::Skipped(next) if next == queue.next() => Look::Nothing(next),
        found => found,
    }
}

async fn look_sealed(messages: &Messages, pull: &Pull, offset: u64) -> std::io::Result<Look> {
    let records = messages
        .records(&pull.topic, pull.queue, offset, SEALED_SCAN_MAX)
        .await?;
    if records.first().is_none_or(|(first, _)| *first != offset) {
        return Ok(Look::Sealed);
    }
    Ok(candidates(pull, offset, records.into_iter()))
}

/// Selects the first records from `offset` on that may match the pull's filter.
fn candidates(pull: &Pull, offset: u64, records: impl Iterator<Item = (u64, Record)>) -> Look {
    let count = if pull.filter.is_sql() {
        SQL_CANDIDATES_MAX
    } else {
        pull.count
    };
    let (mut found, mut next) = (Vec::new(), offset);
    for (offset, record) in records {
        if found.len() == count {
            break;
        }
        if pull.filter.may_match(record.tag) {
            found.push((offset, record.place));
        }
        next = offset + 1;
    }
    if found.is_empty() {
        Look::Skipped(next)
    } else {
        Look::Found(found, next)
    }
}

/// Reads and encodes the candidates that match. Returns them with the next offset to pull. An SQL92
/// filter is evaluated for at least one message, and for no further one after `sql_deadline`.
async fn read(
    messages: &Messages,
    pull: &Pull,
    candidates: Vec<(u64, Position)>,
    mut next: u64,
    sql_deadline: Instant,
) -> Result<(Vec<u8>, u64), Reply> {
    let (host, started) = (messages.store_host(), Instant::now());
    let (mut body, mut count, mut body_bytes) = (Vec::new(), 0, 0);
    for (nth, (offset, place)) in candidates.into_iter().enumerate() {
        let is_late = pull.filter.is_sql() && nth > 0 && Instant::now() >= sql_deadline;
        if body.len() >= BYTES_MAX || count == pull.count || is_late {
            next = offset;
            break;
        }
        let message = messages.message(&pull.topic, pull.queue, offset, place);
        let message = message.await;
        if message.is_err() && count > 0 {
            // The consumer receives the readable messages now, and the error with its next pull.
            next = offset;
            break;
        }

        match message? {
            Some(message) if messages.matches_sql(&pull.filter, &pull.group, &message) => {
                count += 1;
                body_bytes += message.message.body.len();
                message.write(host, &mut body);
            }
            // Cached messages are read without waiting, so let other requests run.
            Some(_) => tokio::task::coop::consume_budget().await,
            None if messages.is_gone(&pull.topic, pull.queue, offset) => {}
            // This node has the index but not yet the log entry, as a new member may. Fail the
            // pull, because skipping the message would lose it for this consumer.
            None => {
                let why = "this node has not replicated all messages yet; retry later";
                return Err(Reply::new(response::SERVICE_NOT_AVAILABLE, why));
            }
        }
    }
    messages.count_out(&pull.group, &pull.topic, count, body_bytes, started);
    Ok((body, next))
}

fn moved(messages: &Messages, pull: &Pull, next: u64, why: &str) -> Reply {
    bounds(
        messages,
        pull,
        next,
        Reply::new(response::PULL_OFFSET_MOVED, why),
    )
}

/// Adds the queue's bounds and the next offset, which every pull response must carry.
fn bounds(messages: &Messages, pull: &Pull, next: u64, reply: Reply) -> Reply {
    let (first, last) = {
        let state = messages.state().lock();
        let queue = state
            .topic(&pull.topic)
            .and_then(|topic| topic.queue(pull.queue));
        queue.map_or((0, 0), |queue| (queue.first(), queue.next()))
    };
    reply
        .field("suggestWhichBrokerId", 0)
        .field("nextBeginOffset", next)
        .field("minOffset", first)
        .field("maxOffset", last)
        .field("topicSysFlag", 0)
        .field("groupSysFlag", 0)
}
