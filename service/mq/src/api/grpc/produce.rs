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
use crate::api::message::Outgoing;
use crate::api::{ChangeError, Messages, delay, route};
use crate::state::{Command, DeliveryTime, Position, Rejection};

pub(super) async fn send(
    messages: &Messages,
    client: &Client,
    request: SendMessageRequest,
) -> SendMessageResponse {
    let mut outcome = if request.messages.is_empty() {
        status(Code::BadRequest, "the send request contains no messages")
    } else {
        ok()
    };
    let (mut entries, mut accepted) = (Vec::new(), Vec::<Outgoing>::new());
    for message in request.messages {
        let checked = check(messages, client, message).await;
        let goes_on = |message: &Outgoing| {
            let last = accepted.last();
            last.is_none_or(|last| last.topic == message.topic)
        };
        if !checked.as_ref().is_ok_and(goes_on) {
            entries.extend(store(messages, std::mem::take(&mut accepted)).await);
        }
        match checked {
            Ok(message) => accepted.push(message),
            Err(refused) => entries.push(Err(refused)),
        }
    }
    entries.extend(store(messages, accepted).await);
    let entries = entries.into_iter().map(|entry| {
        entry.unwrap_or_else(|refused| {
            outcome = refused.clone();
            SendResultEntry {
                status: Some(refused),
                ..SendResultEntry::default()
            }
        })
    });
    SendMessageResponse {
        entries: entries.collect(),
        status: Some(outcome),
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

/// Stores messages for one topic as a batch, and returns a result for each.
async fn store(
    messages: &Messages,
    accepted: Vec<Outgoing>,
) -> Vec<Result<SendResultEntry, Status>> {
    let told = |message: &Outgoing| {
        let id = message.properties.get(key::UNIQUE_ID).unwrap_or_default();
        let handle = match message.due {
            DeliveryTime::At(ms) => {
                let broker = &messages.settings().broker_name;
                delay::recall_handle(&message.topic, broker, ms, id)
            }
            _ => String::new(),
        };
        (id.to_owned(), handle, message.is_half)
    };
    let told: Vec<_> = accepted.iter().map(told).collect();
    let sent = match messages.send_all(accepted).await {
        Ok(sent) => sent,
        Err(error) => {
            let refused = Status::from(error);
            return told.iter().map(|_| Err(refused.clone())).collect();
        }
    };
    let entries = sent.into_iter().zip(told);
    let entries = entries.map(|(sent, (message_id, recall_handle, is_half))| {
        let stored = sent.stored.filter(|_| is_half);
        Ok(SendResultEntry {
            status: Some(ok()),
            transaction_id: stored.map_or_else(String::new, |stored| stored.place.0.to_string()),
            message_id,
            offset: sent.offset(),
            recall_handle,
        })
    });
    entries.collect()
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
    let ended = match request.transaction_id.parse().map(Position) {
        Ok(place)
            if messages
                .half(place)
                .await
                .is_some_and(|half| half.waiter.topic == topic) =>
        {
            messages.change(Command::End { place, commit }).await
        }
        _ => Err(Rejection::NoHalf.into()),
    };
    StatusResponse {
        status: Some(ended.map_or_else(Status::from, |_| ok())),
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
    match messages.recall(&topic, &request.recall_handle).await {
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
