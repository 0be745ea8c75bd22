//! Pop consumption for remoting clients. A client identifies a popped message by its queue offset
//! and the end of its invisible time.
//!
//! Sources:
//! apache/rocketmq:remoting/src/main/java/org/apache/rocketmq/remoting/protocol/header/{PopMessageRequestHeader,PopMessageResponseHeader,
//! AckMessageRequestHeader,ChangeInvisibleTimeRequestHeader,ExtraInfoUtil}.java

use std::time::Duration;

use diwan_rocketmq::codes::response;
use tokio::time::Instant;

use super::request::{Outcome, Reply, Request, invalid};
use super::session::Peer;
use crate::api::{Messages, take};
use crate::state::{Command, CommandResult, Pop, Receipt, checksum, retry_topic};

/// Maximum number of messages per pop. RocketMQ has the same limit.
const COUNT_MAX: u32 = 32;
/// Maximum invisible time, in milliseconds.
const HIDDEN_MS_MAX: u64 = 43_200_000;
/// Revive queue ID reported to clients. It is constant, because Diwan has no revive queues.
const REVIVE_QUEUE: u32 = 0;

pub(super) async fn pop(peer: &Peer, request: &Request) -> Outcome {
    let messages = &peer.messages;
    let expression = request.command.fields.get("exp").unwrap_or_default();
    let kind = request.command.fields.get("expType").unwrap_or_default();
    let filter = messages.parse_filter(kind, expression)?;
    let hide_ms: u64 = request.number("invisibleTime")?;
    if hide_ms == 0 || hide_ms > HIDDEN_MS_MAX {
        let why =
            format!("invalid invisibleTime {hide_ms}: it must be between 1 and {HIDDEN_MS_MAX} ms");
        return Err(invalid(why));
    }
    let queue: i64 = request.number("queueId")?;
    let count: u32 = request.number("maxMsgNums")?;
    let attempt = request.command.fields.get("attemptId").unwrap_or_default();
    let pop = Pop {
        group: request.group("consumerGroup")?,
        topic: request.name("topic")?,
        queue: u32::try_from(queue).ok(),
        client: peer.link.id,
        count: count.clamp(1, COUNT_MAX),
        tags: filter.sums().to_vec(),
        hide_ms,
        // Source: apache/rocketmq:common/src/main/java/org/apache/rocketmq/common/constant/ConsumeInitMode.java
        from_first: request.command.fields.get("initMode") == Some("0"),
        renews: false,
        attempt: u64::from(checksum(attempt)),
    };
    let wait_ms: u64 = request.number_or("pollTime", 0)?;
    let until = Instant::now() + Duration::from_millis(wait_ms.min(take::WAIT_MS_MAX));
    let found = messages.take(&pop, &filter, until, || ()).await?;
    let Some((first, _)) = found.first() else {
        return Err(header(
            Reply::new(response::POLLING_TIMEOUT, "no new messages"),
            messages.now_ms(),
            hide_ms,
        ));
    };
    let popped_ms = first.until_ms.saturating_sub(hide_ms);
    let mut body = Vec::new();
    for (one, mut message) in found {
        // Each earlier delivery that was not acknowledged counts as one reconsumption.
        message.reconsume_times += one.attempt.saturating_sub(1);
        message.write(messages.store_host(), &mut body);
    }
    let reply = Reply::new(response::SUCCESS, "FOUND").body(body);
    Ok(header(reply, popped_ms, hide_ms))
}

fn header(reply: Reply, popped_ms: u64, hide_ms: u64) -> Reply {
    reply
        .field("popTime", popped_ms)
        .field("invisibleTime", hide_ms)
        .field("reviveQid", REVIVE_QUEUE)
        .field("restNum", 0)
}

/// Builds a receipt from a request. Its `extraInfo` field holds, separated by spaces: first offset,
/// pop time, invisible time, revive queue, topic kind, broker, queue and offset.
fn receipt(request: &Request) -> Result<Receipt, Reply> {
    let group = request.group("consumerGroup")?;
    let said = request.text("extraInfo")?;
    let wrong = || invalid(format!("invalid extraInfo field {said:?}"));
    let parts: Vec<&str> = said.split(' ').collect();
    let number = |place: usize| -> Result<u64, Reply> {
        let part = parts.get(place).ok_or_else(wrong)?;
        part.parse().map_err(|_| wrong())
    };
    let is_retry = *parts.get(4).ok_or_else(wrong)? != "0";
    Ok(Receipt {
        topic: if is_retry {
            retry_topic(&group)
        } else {
            request.name("topic")?
        },
        group,
        queue: request.number("queueId")?,
        offset: request.number("offset")?,
        number: 0,
        until_ms: Some(number(1)?.saturating_add(number(2)?)),
    })
}

pub(super) async fn ack(messages: &Messages, request: &Request) -> Outcome {
    let acked = messages.change(Command::Ack(vec![receipt(request)?]));
    match acked.await? {
        CommandResult::Each(outcomes) if outcomes.iter().all(Result::is_ok) => Ok(Reply::ok()),
        _ => Err(Reply::new(
            response::NO_MESSAGE,
            "the message was already acknowledged or has been redelivered",
        )),
    }
}

pub(super) async fn hide(messages: &Messages, request: &Request) -> Outcome {
    let ms: u64 = request.number("invisibleTime")?;
    if ms > HIDDEN_MS_MAX {
        let why = format!("invalid invisibleTime {ms}: it must be at most {HIDDEN_MS_MAX} ms");
        return Err(invalid(why));
    }
    let receipt = receipt(request)?;
    let CommandResult::Receipt(until_ms) = messages.change(Command::Hide { receipt, ms }).await?
    else {
        return Err(Reply::new(
            response::SYSTEM_ERROR,
            "the broker returned no receipt for the new invisible time",
        ));
    };
    let popped_ms = until_ms.saturating_sub(ms);
    Ok(header(Reply::ok(), popped_ms, ms))
}
