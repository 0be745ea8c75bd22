//! Transaction checks: the broker asks producers for the outcome of undecided transactions.

use std::io;

use diwan_wire_rocketmq::codes::request as code;
use diwan_wire_rocketmq::{Command, OffsetId, key, sys_flag};
use tokio::sync::mpsc;

use super::clients::ClientLink;
use super::{DeliveredMessage, MessageLog, grpc};
use crate::state::{self, HalfMessageState, Position};

/// Maximum number of checks that one log entry records.
const CHECKS_PER_ENTRY_MAX: usize = 256;

/// Sends a transaction check for each half message that the state machine reports as due, and
/// records those that were sent.
pub(super) async fn run_transaction_checks(
    messages: MessageLog,
    mut due: mpsc::UnboundedReceiver<Position>,
) {
    let mut batch = Vec::new();
    while due.recv_many(&mut batch, CHECKS_PER_ENTRY_MAX).await > 0 {
        let mut check_commands = Vec::new();
        for position in batch.drain(..) {
            match check_half_message(&messages, position).await {
                Ok(true) => check_commands.push(state::Command::Checked(position)),
                Ok(false) => messages.finish_check(position),
                Err(error) => {
                    tracing::error!(%error, "cannot read a half message; its transaction check is postponed");
                }
            }
        }

        // A check that is not recorded only lets the producer be asked once more.
        if !check_commands.is_empty()
            && messages.state().lock().counts_only_sent_attempts()
            && let Err(error) = messages.submit_all(check_commands).await
        {
            tracing::debug!(%error, "cannot record transaction checks");
        }
    }
}

/// Sends the check of one half message. Returns whether it counts towards the message's limit.
async fn check_half_message(messages: &MessageLog, position: Position) -> io::Result<bool> {
    let Some(half) = messages.state().lock().half_message(position).cloned() else {
        return Ok(false);
    };
    let Some(mut message) = messages.read_at_position(position, true).await? else {
        return Ok(false);
    };
    let check_number = half.checks + 1;
    message
        .properties
        .set(key::CHECK_TIMES, check_number.to_string());
    message.sys_flag &= !sys_flag::TRANSACTION;

    // Any client can join a producer group, but a check reveals the message.
    let group = message
        .properties
        .get(key::PRODUCER_GROUP)
        .unwrap_or_default();
    let users = &messages.settings().users;
    let mut producers = messages.clients().producers(group);
    producers.retain(|_, producer| users.may_send(producer.access_key.as_deref(), &message.topic));

    // Rotate through the producers, because one of them may no longer know the transaction.
    let producer_index = half.checks as usize % producers.len().max(1);
    if let Some(producer) = producers.values().nth(producer_index) {
        // A remoting producer may be connected to every node. The other nodes therefore send a
        // check only if the previous one was not sent.
        let is_responsible = messages.is_primary_responder() || half.unsent_checks > 1;
        return Ok(is_responsible && send_check(messages, &producer.link, &message));
    }
    if grpc::send_transaction_check(messages, &message, half.checks) {
        return Ok(true);
    }

    tracing::debug!(group, topic = %message.topic, "no producer is connected to this node to answer a transaction check");
    Ok(is_abandoned(messages, &half))
}

/// Returns whether a transaction has been undecided for the whole retention time. Its checks then
/// count even without a producer, so that it does not stay in memory forever.
fn is_abandoned(messages: &MessageLog, half: &HalfMessageState) -> bool {
    let age_ms = messages.now_ms().saturating_sub(half.since_ms);
    let policy = messages.retention_policy();

    messages.is_primary_responder() && policy.is_some_and(|policy| age_ms > policy.rule.keep_ms)
}

/// Queues a check for a remoting producer. Returns false if its connection cannot accept it.
fn send_check(messages: &MessageLog, producer: &ClientLink, message: &DeliveredMessage) -> bool {
    let offset = message.position.offset();
    let id = message.properties.unique_id();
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
    messages.write_remoting(message, &mut body);
    producer.push(command, body.into())
}
