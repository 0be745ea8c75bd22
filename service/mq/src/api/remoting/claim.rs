//! Groups whose members are of both kinds: some read whole queues by offsets, some are given messages one by one. A queue that somebody reads
//! is its alone, so that no message goes to both.

use std::time::Duration;

use tokio::time::{Instant, sleep};

use super::session::Peer;
use crate::api::{ChangeError, Messages};
use crate::state::{Command, CommandResult, Name, Progress, Rejection};

/// How long a queue is a member's own after it has asked for its messages. It asks again within half a minute.
const CLAIM_MS: u64 = 60_000;
/// It is not said again before so much of that is over.
const RENEW_MS: u64 = 20_000;
/// So long after one was given messages one by one, others may want some.
const LATELY_MS: u64 = 600_000;
/// Between two looks whether a queue whose order counts is free.
const PAUSE: Duration = Duration::from_millis(50);

/// Makes a queue the member's own, if others of its group are given messages one by one. From where it goes on at least; None if somebody
/// still has messages whose order counts.
pub(super) async fn claim(
    peer: &Peer,
    group: &Name,
    topic: &Name,
    queue: u32,
    until: Instant,
) -> Option<u64> {
    let messages = &peer.messages;
    if !is_wanted(messages, group, topic, queue)
        || messages.clients().is_broadcasting(group, peer.link.id)
    {
        return Some(0);
    }
    let claim = Command::Claim {
        group: group.clone(),
        topic: topic.clone(),
        queue,
        ms: CLAIM_MS,
    };
    loop {
        match messages.change(claim.clone()).await {
            Ok(CommandResult::Claimed(from)) => return Some(from),
            Err(ChangeError::Refused(Rejection::InUse)) if Instant::now() < until => {
                sleep(PAUSE).await;
            }
            Err(ChangeError::Refused(Rejection::InUse)) => return None,
            // Who cannot say so may get messages that another one has, too.
            _ => return Some(0),
        }
    }
}

fn is_wanted(messages: &Messages, group: &Name, topic: &Name, queue: u32) -> bool {
    let is_given_lately = {
        let state = messages.state().lock();
        let now_ms = state.timeout_ms(messages.now_ms());
        let Some(known) = state.group(group) else {
            return false;
        };
        let progress = known.progress(topic, queue);
        let claimed_until_ms = progress.map_or(0, |progress| progress.claimed_until_ms);
        if claimed_until_ms + RENEW_MS > now_ms + CLAIM_MS {
            return false;
        }
        progress.is_some_and(Progress::is_handed) || known.popped_ms + LATELY_MS > now_ms
    };
    is_given_lately || messages.grpc_clients().has_group(group)
}

/// A member has left a group. If nobody here reads its queues any more, others may be given their messages at once.
pub(super) fn left(messages: &Messages, group: &Name) {
    let is_claimed = {
        let state = messages.state().lock();
        let known = state.group(group);
        known.is_some_and(|known| known.is_claimed(state.timeout_ms(messages.now_ms())))
    };
    if is_claimed && messages.clients().consumers(group).is_empty() {
        let (messages, unclaim) = (messages.clone(), Command::Unclaim(group.clone()));
        tokio::task::spawn_local(async move { drop(messages.change(unclaim).await) });
    }
}
