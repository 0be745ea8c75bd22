//! Debug log lines that follow a message from its producer to its consumers.
//!
//! Only the lines for storing and delivering a message have its ID, because the other commands do
//! not contain it. They have the position, or the queue and the offset, of a delivery.

use diwan_wire_rocketmq::Properties;
use tracing::Level;

use super::ChangeError;
use super::deliver::DeliveredMessage;
use super::produce::SendResult;
use crate::state::{Command, Name, Receipt};

/// Returns a message's ID for [`log_stored`], or `None` unless debug logging is on.
pub(super) fn logged_id(properties: &Properties) -> Option<String> {
    tracing::enabled!(Level::DEBUG).then(|| properties.unique_id().to_owned())
}

pub(super) fn log_stored(
    topic: &Name,
    ids: &[String],
    result: &Result<Vec<SendResult>, ChangeError>,
) {
    match result {
        Ok(results) => {
            for (message_id, sent) in ids.iter().zip(results) {
                tracing::debug!(
                    message_id,
                    %topic,
                    queue = sent.queue,
                    offset = sent.offset(),
                    position = sent.stored.map(|stored| stored.place.0),
                    "stored a message"
                );
            }
        }
        Err(error) => {
            for message_id in ids {
                tracing::debug!(message_id, %topic, %error, "cannot store a message");
            }
        }
    }
}

pub(super) fn log_delivery(group: &str, message: &DeliveredMessage) {
    tracing::debug!(
        message_id = message.properties.unique_id(),
        group,
        topic = %message.topic,
        queue = message.queue,
        offset = message.offset,
        position = message.position.0,
        reconsume_times = message.reconsume_times,
        "delivering a message"
    );
}

/// Logs a command that acknowledges, returns or decides messages.
pub(super) fn log_command(command: &Command) {
    if !tracing::enabled!(Level::DEBUG) {
        return;
    }

    match command {
        Command::Ack(receipts) => {
            for Receipt {
                group,
                topic,
                queue,
                offset,
                ..
            } in receipts
            {
                tracing::debug!(%group, %topic, queue, offset, "acknowledging a message");
            }
        }
        Command::Back(back) => {
            tracing::debug!(group = %back.group, position = back.place.0, "a consumer sent a message back");
        }
        Command::End { place, commit } => {
            tracing::debug!(
                position = place.0,
                commit,
                "deciding a transactional message"
            );
        }
        _ => {}
    }
}
