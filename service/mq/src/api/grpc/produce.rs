//! The gRPC producer methods: sending messages, ending transactions and recalling delayed messages.

use diwan_auth::Right;
use diwan_rocketmq::key;
use diwan_rocketmq::proto::{
    Code, EndTransactionRequest, Message, RecallMessageRequest, RecallMessageResponse,
    SendMessageRequest, SendMessageResponse, SendResultEntry, Status, StatusResponse,
    TransactionResolution,
};

use super::clients::Client;
use super::{convert, namespace, ok, status};
use crate::api::batch::{Batch, BatchError};
use crate::api::message::Outgoing;
use crate::api::{ChangeError, Messages, delay, route};
use crate::state::{DeliveryTime, Name, Position, Rejection};

/// Stores all messages of a request, or none.
///
/// Source:
/// apache/rocketmq:proxy/src/main/java/org/apache/rocketmq/proxy/grpc/v2/producer/SendMessageActivity.java
pub(super) async fn send(
    messages: &Messages,
    client: &Client,
    request: SendMessageRequest,
) -> SendMessageResponse {
    let count = request.messages.len();
    match store(messages, client, request).await {
        Ok(entries) => SendMessageResponse {
            status: Some(ok()),
            entries,
        },
        Err(rejection) => {
            // Only the response has the explanation, so that it is not repeated for each message.
            let entry = SendResultEntry {
                status: Some(status(rejection.code(), "")),
                ..SendResultEntry::default()
            };
            SendMessageResponse {
                status: Some(rejection),
                entries: vec![entry; count],
            }
        }
    }
}

impl From<BatchError> for Status {
    fn from(error: BatchError) -> Self {
        let code = match error {
            BatchError::Empty => Code::BadRequest,
            BatchError::MixedTopics => Code::MessageCorrupted,
            BatchError::TooLarge { .. } => Code::MessageBodyTooLarge,
        };
        status(code, error)
    }
}

/// Validates and authorises a message, creates its topic if allowed, and selects its queue.
async fn check(messages: &Messages, client: &Client, message: Message) -> Result<Outgoing, Status> {
    let topic = namespace::topic(messages, message.topic.as_ref()).await;
    let mut message = convert::from_proto(message, topic, client, messages.now_ms())?;
    client.may(Right::Send, &message.topic)?;
    let made = messages.topic_to_write(&message.topic, route::AUTO_QUEUES);
    made.await?;
    let config = {
        let state = messages.state().lock();
        let topic = state.topic(&message.topic);
        topic.map(|topic| topic.config.clone())
    };
    let missing = || ChangeError::from(Rejection::NoTopic(message.topic.clone()));
    let config = config.ok_or_else(missing)?;
    let queues = config.write_queues.max(1);
    let group = convert::group_sum(&message.properties);
    // All messages of a message group go to the same queue, which preserves their order.
    message.queue = group.map(|number| number % queues);
    let kind = match () {
        () if message.is_half => "TRANSACTION",
        () if group.is_some() => "FIFO",
        () if message.due != DeliveryTime::Now => "DELAY",
        () => "NORMAL",
    };
    let takes = config.message_type();
    if matches!(takes, "" | "MIXED" | "UNSPECIFIED") || takes == kind {
        return Ok(message);
    }
    let why = format!(
        "message type {kind} does not match topic {}, which accepts {takes} messages",
        message.topic
    );
    Err(status(Code::MessagePropertyConflictWithType, why))
}

/// Stores the messages of a request as one batch, and returns a result for each.
async fn store(
    messages: &Messages,
    client: &Client,
    request: SendMessageRequest,
) -> Result<Vec<SendResultEntry>, Status> {
    let mut accepted = Vec::new();
    for message in request.messages {
        accepted.push(check(messages, client, message).await?);
    }
    let batch = Batch::new(accepted)?;

    let describe = |message: &Outgoing| (result_entry(messages, message), message.is_half);
    let entries: Vec<_> = batch.messages().iter().map(describe).collect();
    let results = messages.send_all(batch).await?;

    let entries = entries
        .into_iter()
        .zip(results)
        .map(|((mut entry, is_half), result)| {
            entry.offset = result.offset();
            if is_half && let Some(stored) = result.stored {
                entry.transaction_id = stored.place.0.to_string();
            }
            entry
        });
    Ok(entries.collect())
}

/// Returns the parts of a message's result that do not depend on where it is stored.
fn result_entry(messages: &Messages, message: &Outgoing) -> SendResultEntry {
    let id = message.properties.get(key::UNIQUE_ID).unwrap_or_default();
    let broker = &messages.settings().broker_name;
    let recall_handle = match message.due {
        DeliveryTime::At(due_ms) => delay::recall_handle(&message.topic, broker, due_ms, id),
        _ => String::new(),
    };

    SendResultEntry {
        status: Some(ok()),
        message_id: id.to_owned(),
        recall_handle,
        ..SendResultEntry::default()
    }
}

pub(super) async fn end(
    messages: &Messages,
    client: &Client,
    request: EndTransactionRequest,
) -> StatusResponse {
    let topic = namespace::topic(messages, request.topic.as_ref()).await;
    if let Err(refused) = client.may(Right::Send, &topic) {
        return StatusResponse {
            status: Some(refused),
        };
    }
    let commit = match request.resolution() {
        TransactionResolution::Commit => true,
        TransactionResolution::Rollback => false,
        // The producer does not know the outcome yet. A later transaction check asks again.
        TransactionResolution::Unspecified => return StatusResponse { status: Some(ok()) },
    };
    let ended = async {
        let place = request.transaction_id.parse().map(Position);
        let place = place.map_err(|_| Rejection::NoHalf)?;
        if messages.half(place).await?.waiter.topic != topic {
            return Err(Rejection::NoHalf.into());
        }
        messages.decide(place, commit).await
    };
    StatusResponse {
        status: Some(ended.await.map_or_else(Status::from, |()| ok())),
    }
}

pub(super) async fn recall(
    messages: &Messages,
    client: &Client,
    request: RecallMessageRequest,
) -> RecallMessageResponse {
    let topic = namespace::topic(messages, request.topic.as_ref()).await;
    if let Err(refused) = client.may(Right::Send, &topic) {
        return RecallMessageResponse {
            status: Some(refused),
            message_id: String::new(),
        };
    }
    match recall_from_any_log(messages, &topic, &request.recall_handle).await {
        Ok(message_id) => RecallMessageResponse {
            status: Some(ok()),
            message_id,
        },
        Err(error) => RecallMessageResponse {
            status: Some(error.into()),
            message_id: String::new(),
        },
    }
}

/// A client sends a recall to its access point, whichever log has the message.
async fn recall_from_any_log(
    messages: &Messages,
    topic: &Name,
    handle: &str,
) -> Result<String, ChangeError> {
    for log in messages.all() {
        match log.recall(topic, handle).await {
            Err(ChangeError::Refused(Rejection::NotWaiting)) => {}
            result => return result,
        }
    }
    Err(Rejection::NotWaiting.into())
}
