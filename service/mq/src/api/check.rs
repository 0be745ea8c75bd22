//! Transaction checks: the broker asks producers for the outcome of undecided transactions.

use diwan_rocketmq::codes::request as code;
use diwan_rocketmq::{Command, OffsetId, key};
use tokio::sync::mpsc;

use super::{Messages, grpc};
use crate::state::Position;

/// Sends a transaction check for each half message that the state machine reports as due.
pub(super) async fn run(messages: Messages, mut checks: mpsc::UnboundedReceiver<Position>) {
    while let Some(place) = checks.recv().await {
        if let Err(error) = ask(&messages, place).await {
            tracing::error!(%error, "cannot read a half message for its transaction check");
        }
    }
}

async fn ask(messages: &Messages, place: Position) -> std::io::Result<()> {
    let half = messages.state().lock().half(place).cloned();
    let Some(half) = half else {
        return Ok(());
    };
    let Some(message) = messages.at(place, true).await? else {
        return Ok(());
    };
    let group = message
        .properties
        .get(key::PRODUCER_GROUP)
        .unwrap_or_default();
    let producers = messages.clients().producers(group);
    // Rotate through the producers, because one of them may no longer know the transaction.
    let nth = half.checks as usize % producers.len().max(1);
    // Remoting producers connect to every node, so only one node sends the check.
    let producer = producers.values().nth(nth);
    if producer.is_some() && !messages.is_asked_first() {
        return Ok(());
    }
    let Some(producer) = producer else {
        if !grpc::recover(messages, &message, half.checks) {
            tracing::debug!(group, topic = %message.topic, "no producer is connected to this node to answer a transaction check");
        }
        return Ok(());
    };
    let id = message.properties.get(key::UNIQUE_ID).unwrap_or_default();
    let offset_id = OffsetId {
        host: messages.store_host(),
        offset: place.offset(),
    };
    let mut command = Command::request(code::CHECK_TRANSACTION_STATE, 0).oneway();
    command.fields.add("topic", &message.topic);
    command.fields.add("tranStateTableOffset", place.offset());
    command.fields.add("commitLogOffset", place.offset());
    command.fields.add("msgId", id);
    command.fields.add("transactionId", id);
    command.fields.add("offsetMsgId", offset_id);
    let mut body = Vec::new();
    message.write(messages.store_host(), &mut body);
    producer.link.push(command, body.into());
    Ok(())
}
