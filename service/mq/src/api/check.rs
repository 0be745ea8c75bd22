//! Transaction checks: the broker asks producers for the outcome of undecided transactions.

use std::io;

use diwan_rocketmq::codes::request as code;
use diwan_rocketmq::{Command, OffsetId, key};
use tokio::sync::mpsc;

use super::clients::Link;
use super::{Delivered, Messages, grpc};
use crate::state::{self, Half, Position};

/// Maximum number of checks that one log entry records.
const BATCH_MAX: usize = 256;

/// Sends a transaction check for each half message that the state machine reports as due, and
/// records those that were sent.
pub(super) async fn run(messages: Messages, mut due: mpsc::UnboundedReceiver<Position>) {
    let mut batch = Vec::new();
    while due.recv_many(&mut batch, BATCH_MAX).await > 0 {
        let mut counted = Vec::new();
        for place in batch.drain(..) {
            match check_half_message(&messages, place).await {
                Ok(true) => counted.push(state::Command::Checked(place)),
                Ok(false) => {}
                Err(error) => {
                    tracing::error!(%error, "cannot read a half message; its transaction check is postponed");
                }
            }
        }

        // A check that is not recorded only lets the producer be asked once more.
        if !counted.is_empty()
            && messages.state().lock().has_version_5()
            && let Err(error) = messages.change_all(counted).await
        {
            tracing::debug!(%error, "cannot record transaction checks");
        }
    }
}

/// Sends the check of one half message. Returns whether it counts towards the message's limit.
async fn check_half_message(messages: &Messages, place: Position) -> io::Result<bool> {
    let Some(half) = messages.state().lock().half(place).cloned() else {
        return Ok(false);
    };
    let Some(message) = messages.at(place, true).await? else {
        return Ok(false);
    };

    // Any client can join a producer group, but a check reveals the message.
    let group = message
        .properties
        .get(key::PRODUCER_GROUP)
        .unwrap_or_default();
    let users = &messages.settings().users;
    let mut producers = messages.clients().producers(group);
    producers.retain(|_, producer| users.may_send(producer.access_key.as_deref(), &message.topic));

    // Rotate through the producers, because one of them may no longer know the transaction.
    let turn = half.checks as usize % producers.len().max(1);
    if let Some(producer) = producers.values().nth(turn) {
        // A remoting producer may be connected to every node. The other nodes therefore send a
        // check only if the previous one was not sent.
        let is_responsible = messages.is_asked_first() || half.unsent_checks > 1;
        return Ok(is_responsible && send_check(messages, &producer.link, &message));
    }
    if grpc::recover(messages, &message, half.checks) {
        return Ok(true);
    }

    tracing::debug!(group, topic = %message.topic, "no producer is connected to this node to answer a transaction check");
    Ok(is_abandoned(messages, &half))
}

/// Returns whether a transaction has been undecided for the whole retention time. Its checks then
/// count even without a producer, so that it does not stay in memory forever.
fn is_abandoned(messages: &Messages, half: &Half) -> bool {
    let age_ms = messages.now_ms().saturating_sub(half.since_ms);
    let policy = messages.retention_policy();

    messages.is_asked_first() && policy.is_some_and(|policy| age_ms > policy.rule.keep_ms)
}

/// Queues a check for a remoting producer. Returns false if its connection cannot accept it.
fn send_check(messages: &Messages, producer: &Link, message: &Delivered) -> bool {
    let offset = message.place.offset();
    let id = message.properties.get(key::UNIQUE_ID).unwrap_or_default();
    let offset_id = OffsetId {
        host: messages.store_host(),
        offset,
    };

    let mut command = Command::request(code::CHECK_TRANSACTION_STATE, 0).oneway();
    command.fields.add("topic", &message.topic);
    command.fields.add("tranStateTableOffset", offset);
    command.fields.add("commitLogOffset", offset);
    command.fields.add("msgId", id);
    command.fields.add("transactionId", id);
    command.fields.add("offsetMsgId", offset_id);

    let mut body = Vec::new();
    message.write(messages.store_host(), &mut body);
    producer.push(command, body.into())
}
