//! The gRPC producer methods: sending messages, ending transactions and recalling delayed messages.

use diwan_core_auth::Right;
use diwan_wire_rocketmq::proto::{
    Code, EndTransactionRequest, Message, RecallMessageRequest, RecallMessageResponse,
    SendMessageRequest, SendMessageResponse, SendResultEntry, Status, StatusResponse,
    TransactionResolution,
};

use super::clients::GrpcCaller;
use super::{build_status, convert, namespace, ok_status};
use crate::api::batch::{BatchError, MessageBatch};
use crate::api::message::ProducedMessage;
use crate::api::priority::priority_of;
use crate::api::{ChangeError, MessageLog, delay, route};
use crate::state::{DeliveryTime, Name, PRIORITY, Position, Rejection};

/// Stores all messages of a request, or none.
///
/// Source:
/// apache/rocketmq:proxy/src/main/java/org/apache/rocketmq/proxy/grpc/v2/producer/SendMessageActivity.java
pub(super) async fn send_messages(
    messages: &MessageLog,
    client: &GrpcCaller,
    request: SendMessageRequest,
) -> SendMessageResponse {
    let count = request.messages.len();
    match store_messages(messages, client, request).await {
        Ok(entries) => SendMessageResponse {
            status: Some(ok_status()),
            entries,
        },
        Err(rejection) => {
            // Only the response has the explanation, so that it is not repeated for each message.
            let entry = SendResultEntry {
                status: Some(build_status(rejection.code(), "")),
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
        build_status(code, error)
    }
}

/// Validates and authorises a message, creates its topic if allowed, and selects its queue.
async fn prepare_message(
    messages: &MessageLog,
    client: &GrpcCaller,
    message: Message,
) -> Result<ProducedMessage, Status> {
    let topic = namespace::resolve_topic(messages, message.topic.as_ref()).await;
    let mut message = convert::from_proto(message, topic, client, messages.now_ms())?;
    client.check_permission(Right::Send, &message.topic)?;

    let creation = messages.ensure_topic(&message.topic, route::AUTO_QUEUES);
    creation.await?;

    let config = {
        let state = messages.state().lock();
        let topic = state.topic(&message.topic);
        topic.map(|topic| topic.config.clone())
    };
    let no_topic = || ChangeError::from(Rejection::NoTopic(message.topic.clone()));
    let config = config.ok_or_else(no_topic)?;

    let queues = config.write_queues.max(1);
    let group_checksum = convert::message_group_checksum(&message.properties);
    // All messages of a message group go to the same queue, which preserves their order.
    message.queue = group_checksum.map(|number| number % queues);
    let priority = priority_of(&message.properties);
    if let Some(priority) = priority {
        messages
            .apply_priority(&mut message, priority, queues)
            .await?;
    }

    // A topic that declares a message type accepts only messages of that type.
    let kind = if message.is_half {
        "TRANSACTION"
    } else if group_checksum.is_some() {
        "FIFO"
    } else if message.due != DeliveryTime::Now {
        "DELAY"
    } else if priority.is_some() {
        PRIORITY
    } else {
        "NORMAL"
    };
    let accepted_type = config.message_type();
    if matches!(accepted_type, "" | "MIXED" | "UNSPECIFIED") || accepted_type == kind {
        return Ok(message);
    }

    let reason = format!(
        "message type {kind} does not match topic {}, which accepts {accepted_type} messages",
        message.topic
    );
    Err(build_status(Code::MessagePropertyConflictWithType, reason))
}

/// Stores the messages of a request as one batch, and returns a result for each.
async fn store_messages(
    messages: &MessageLog,
    client: &GrpcCaller,
    request: SendMessageRequest,
) -> Result<Vec<SendResultEntry>, Status> {
    let mut accepted = Vec::new();
    for message in request.messages {
        accepted.push(prepare_message(messages, client, message).await?);
    }
    let batch = MessageBatch::new(&accepted)?;

    let describe = |message: &ProducedMessage| (result_entry(messages, message), message.is_half);
    let entries: Vec<_> = accepted.iter().map(describe).collect();
    drop(accepted);
    let results = messages.send_batch(batch).await?;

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
fn result_entry(messages: &MessageLog, message: &ProducedMessage) -> SendResultEntry {
    let id = message.properties.unique_id();
    let broker = &messages.settings().broker_name;
    let recall_handle = match message.due {
        DeliveryTime::At(due_ms) => delay::recall_handle(&message.topic, broker, due_ms, id),
        _ => String::new(),
    };

    SendResultEntry {
        status: Some(ok_status()),
        message_id: id.to_owned(),
        recall_handle,
        ..SendResultEntry::default()
    }
}

pub(super) async fn end_transaction(
    messages: &MessageLog,
    client: &GrpcCaller,
    request: EndTransactionRequest,
) -> StatusResponse {
    let topic = namespace::resolve_topic(messages, request.topic.as_ref()).await;
    if let Err(rejection) = client.check_permission(Right::Send, &topic) {
        return StatusResponse {
            status: Some(rejection),
        };
    }

    let commit = match request.resolution() {
        TransactionResolution::Commit => true,
        TransactionResolution::Rollback => false,
        // The producer does not know the outcome yet. A later transaction check asks again.
        TransactionResolution::Unspecified => {
            if let Ok(position) = request.transaction_id.parse() {
                messages.finish_check(Position(position));
            }
            return StatusResponse {
                status: Some(ok_status()),
            };
        }
    };

    let result = async {
        let position = request
            .transaction_id
            .parse()
            .map(Position)
            .map_err(|_| Rejection::NoHalf)?;
        if messages.find_transaction(position).await?.topic != topic {
            return Err(Rejection::NoHalf.into());
        }
        messages.decide_transaction(position, commit).await
    };

    StatusResponse {
        status: Some(result.await.map_or_else(Status::from, |()| ok_status())),
    }
}

pub(super) async fn recall_message(
    messages: &MessageLog,
    client: &GrpcCaller,
    request: RecallMessageRequest,
) -> RecallMessageResponse {
    let topic = namespace::resolve_topic(messages, request.topic.as_ref()).await;
    if let Err(rejection) = client.check_permission(Right::Send, &topic) {
        return RecallMessageResponse {
            status: Some(rejection),
            message_id: String::new(),
        };
    }

    match recall_from_any_log(messages, &topic, &request.recall_handle).await {
        Ok(message_id) => RecallMessageResponse {
            status: Some(ok_status()),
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
    messages: &MessageLog,
    topic: &Name,
    handle: &str,
) -> Result<String, ChangeError> {
    for log in messages.all_logs() {
        match log.recall_delayed(topic, handle).await {
            Err(ChangeError::Refused(Rejection::NotWaiting)) => {}
            result => return result,
        }
    }
    Err(Rejection::NotWaiting.into())
}
