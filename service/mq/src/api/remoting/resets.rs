//! Delivers offset resets to pull consumers.
//!
//! A consumer normally learns of a reset from its next pull. The reset stays pending, and commits
//! are ignored, until the consumer pulls again. One that stops earlier therefore cannot undo it.
//!
//! Source:
//! apache/rocketmq:broker/src/main/java/org/apache/rocketmq/broker/client/net/Broker2Client.java

use std::collections::BTreeMap;
use std::time::Duration;

use diwan_wire_rocketmq::codes::request as code;
use diwan_wire_rocketmq::{Command as Frame, queue_key};
use serde_json::json;
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep};

use super::session::ClientConnection;
use crate::api::clients::GroupMember;
use crate::api::pulls::{PullKey, ResetNotice};
use crate::api::{ChangeError, MessageLog};
use crate::state::{Command, Name, ResetReached};

/// Time in which a working consumer pulls. A notification would pause a Java consumer for 10 s.
const NOTIFICATION_DELAY: Duration = Duration::from_secs(2);

/// The offsets of pending resets, by topic and queue.
type Resets = BTreeMap<Name, BTreeMap<u32, u64>>;

/// Records a pull, and finishes the reset that it confirms.
pub(super) async fn record_pull(
    peer: &ClientConnection,
    key: &PullKey,
    offset: u64,
) -> Result<(), ChangeError> {
    let messages = &peer.messages;
    let confirmed = messages.pulls().record_pull(key, offset);
    let is_confirmed = |reset: &u64| {
        // The consumer may have reconnected since it has received the reset.
        confirmed == Some(*reset) || offset == *reset && messages.pulls().has_moved(key, offset)
    };
    let reached = pending_reset(messages, key).filter(is_confirmed);
    let Some(reset) = reached.filter(|_| !messages.may_be_outdated()) else {
        return Ok(());
    };

    let PullKey {
        group,
        topic,
        queue,
        link,
    } = key.clone();
    let tracks_reached_resets = messages.state().lock().tracks_reached_resets();
    let command = if tracks_reached_resets {
        Command::ResetReached(ResetReached {
            is_broadcasting: messages.clients().is_broadcasting(&group, link),
            group,
            topic,
            queue,
            offset: reset,
        })
    } else {
        Command::ResetKnown {
            group,
            topic,
            queue,
        }
    };

    messages.submit(command).await?;
    messages.catch_up().await;
    Ok(())
}

pub(super) fn pending_reset(messages: &MessageLog, key: &PullKey) -> Option<u64> {
    let state = messages.state().lock();
    let progress = state.group(&key.group)?.progress(&key.topic, key.queue);
    progress?.reset
}

/// Notifies the consumers that do not pull after a reset, such as one whose buffer is full.
pub(in crate::api) async fn run_reset_notifications(
    messages: MessageLog,
    mut reset_groups: mpsc::UnboundedReceiver<Name>,
) {
    while let Some(group) = reset_groups.recv().await {
        messages.pulls().forget_notices(&group);
        let resets = pending_resets(&messages, &group);
        let reset_at = Instant::now();
        messages.waiters().notify_all();

        if !messages.clients().consumers(&group).is_empty() {
            let messages = messages.clone();
            diwan_core_cold::spawn(async move {
                sleep(NOTIFICATION_DELAY).await;
                // A consumer is connected to every node, and executes each notification.
                if messages.is_primary_responder() {
                    notify_members(&messages, &group, &resets, reset_at);
                }
            });
        }
    }
}

fn pending_resets(messages: &MessageLog, group: &str) -> Resets {
    let state = messages.state().lock();
    let mut resets = Resets::new();

    for (topic, queue, progress) in state.group(group).iter().flat_map(|it| it.all_progress()) {
        if let Some(offset) = progress.reset {
            resets
                .entry(topic.clone())
                .or_default()
                .insert(queue, offset);
        }
    }
    resets
}

fn notify_members(messages: &MessageLog, group: &Name, resets: &Resets, reset_at: Instant) {
    let mut notified = messages.pulls().select(&|key| key.group == *group);
    notified.retain(|(_, state)| state.notified_at >= Some(reset_at));

    for (_, member) in messages.clients().consumer_connections(group) {
        let is_unaware = |key: &PullKey, offset: u64| {
            let mut notified = notified.iter().map(|(other, _)| other);
            if member.language == "CPP" {
                // This client does not act on the response to its pull.
                true
            } else if member.is_broadcasting() {
                !notified.any(|other| other == key)
            } else {
                pending_reset(messages, key) == Some(offset)
                    && !notified.any(|other| other.topic == key.topic && other.queue == key.queue)
            }
        };

        let subscriptions = member
            .consumer
            .iter()
            .flat_map(|it| it.subscriptions.keys());
        for (topic, queues) in subscriptions.filter_map(|topic| resets.get_key_value(&**topic)) {
            let mut offsets = Vec::new();
            for (&queue, &offset) in queues {
                let key = PullKey {
                    group: group.clone(),
                    topic: topic.clone(),
                    queue,
                    link: member.link.id,
                };
                if is_unaware(&key, offset) {
                    offsets.push((queue, offset));
                    messages
                        .pulls()
                        .record_notice(&key, ResetNotice::Offered(offset));
                }
            }

            if !offsets.is_empty() {
                send_notification(messages, &member, (group, topic), &offsets);
            }
        }
    }
}

fn send_notification(
    messages: &MessageLog,
    member: &GroupMember,
    (group, topic): (&Name, &Name),
    offsets: &[(u32, u64)],
) {
    let mut command = Frame::request(code::RESET_CONSUMER_CLIENT_OFFSET, 0).oneway();
    command.fields.add("group", group);
    command.fields.add("topic", topic);
    // The clients require these fields, but use only the offsets.
    command.fields.add("timestamp", messages.now_ms());
    command.fields.add("isForce", true);

    let broker = &messages.settings().broker_name;
    let offsets = offsets.iter();
    let body = if member.language == "CPP" {
        let rows = offsets.map(|(queue, offset)| {
            json!({"topic": topic, "brokerName": broker, "queueId": queue, "offset": offset})
        });
        json!({"offsetTable": Vec::from_iter(rows)}).to_string()
    } else {
        let rows =
            offsets.map(|(queue, offset)| format!("{}:{offset}", queue_key(broker, topic, *queue)));
        format!("{{\"offsetTable\":{{{}}}}}", Vec::from_iter(rows).join(","))
    };
    member.link.push(command, body.into());
}
