//! Producers are asked what became of a transaction.

use diwan_rocketmq::codes::request as code;
use diwan_rocketmq::{Command, OffsetId, key};
use tokio::sync::mpsc;

use super::{Messages, grpc};
use crate::state::Position;

/// Asks whoever can know, for as long as the state wants it.
pub(super) async fn run(messages: Messages, mut checks: mpsc::UnboundedReceiver<Position>) {
    while let Some(place) = checks.recv().await {
        if let Err(error) = ask(&messages, place).await {
            tracing::error!(%error, "a half message cannot be read");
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
    // Another one each time: the first one may have forgotten.
    let nth = half.checks as usize % producers.len().max(1);
    // Those who are connected to all nodes are asked by one.
    let producer = producers.values().nth(nth);
    if producer.is_some() && !messages.is_asked_first() {
        return Ok(());
    }
    let Some(producer) = producer else {
        if !grpc::recover(messages, &message, half.checks) {
            tracing::debug!(group, topic = %message.topic, "nobody can be asked about a transaction here");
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
