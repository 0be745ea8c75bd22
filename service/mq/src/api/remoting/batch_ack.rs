//! Acknowledgement of several popped messages in one request.
//!
//! Source:
//! apache/rocketmq:broker/src/main/java/org/apache/rocketmq/broker/processor/AckMessageProcessor.java

use diwan_wire_rocketmq::batch_ack::{self, Ack};
use diwan_wire_rocketmq::codes::response;

use super::request::{HandlerResult, Reply, Request, invalid_parameter};
use crate::api::MessageLog;
use crate::state::{Command, Name, Receipt, retry_topic};

pub(super) async fn acknowledge_batch(messages: &MessageLog, request: &Request) -> HandlerResult {
    let acks = batch_ack::parse_acks(&request.body).map_err(invalid_parameter)?;
    let receipts: Vec<Receipt> = acks.into_iter().flat_map(receipts_of).collect();
    if receipts.is_empty() {
        let reason = "the request acknowledges no messages";
        return Err(Reply::new(response::NO_MESSAGE, reason));
    }

    // The response has no result for each message, so outdated receipts are ignored.
    messages.submit(Command::Ack(receipts)).await?;
    Ok(Reply::ok())
}

fn receipts_of(ack: Ack) -> impl Iterator<Item = Receipt> {
    let group = Name::from(&*ack.group);
    let topic = if ack.is_retry {
        retry_topic(&group)
    } else {
        Name::from(&*ack.topic)
    };

    ack.offsets.into_iter().map(move |offset| Receipt {
        group: group.clone(),
        topic: topic.clone(),
        queue: ack.queue,
        offset,
        number: 0,
        until_ms: Some(ack.invisible_until_ms),
    })
}
