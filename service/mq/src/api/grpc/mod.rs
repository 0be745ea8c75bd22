//! The gRPC protocol of RocketMQ 5 clients.
//!
//! Source: apache/rocketmq-apis:apache/rocketmq/v2/service.proto

mod body;
mod clients;
mod consume;
mod convert;
mod namespace;
mod produce;
mod receipt;
mod routes;
mod serve;
mod settings;
mod telemetry;

use std::sync::Arc;

use diwan_auth::Right;
use diwan_rocketmq::proto::{
    Code, HeartbeatRequest, NotifyClientTerminationRequest, Resource, Status, StatusResponse,
};
use prost::Message;

use super::{ChangeError, Messages};
use crate::state::{Command, Rejection};
use body::Responder;
use clients::Client;
pub(super) use clients::Clients;
use namespace::Names;
pub(super) use receipt::{read as read_receipt, write as write_receipt};
pub(super) use telemetry::{recover, send_elsewhere};

/// Time for which a push consumer's messages stay invisible after each heartbeat, in milliseconds.
const RENEWED_MS: u64 = 60_000;

/// Returns the gRPC protocol handler for a listener.
pub(super) fn protocol(messages: Messages) -> Arc<dyn diwan_net::Protocol> {
    Arc::new(serve::Grpc(messages))
}

fn status(code: Code, message: impl ToString) -> Status {
    Status {
        code: code.into(),
        message: message.to_string(),
    }
}

fn ok() -> Status {
    status(Code::Ok, "OK")
}

impl From<ChangeError> for Status {
    fn from(error: ChangeError) -> Self {
        let code = match &error {
            ChangeError::Refused(refusal) => match refusal {
                Rejection::NoTopic(_) => Code::TopicNotFound,
                Rejection::NoGroup(_) => Code::ConsumerGroupNotFound,
                Rejection::NotWritable(_) | Rejection::NotReadable(_) => Code::Forbidden,
                Rejection::NoQueue { .. } => Code::BadRequest,
                Rejection::NoHalf => Code::InvalidTransactionId,
                Rejection::OldReceipt => Code::InvalidReceiptHandle,
                Rejection::NotWaiting => Code::NotFound,
                Rejection::TooMany(_) => Code::TooManyRequests,
                // The RocketMQ proxy uses this code when its broker reports such an error.
                Rejection::DiskFull | Rejection::InUse => Code::InternalServerError,
            },
            // Clients retry on this code.
            ChangeError::Log(_) => Code::MasterPersistenceTimeout,
            ChangeError::Read(_) => Code::InternalServerError,
        };
        status(code, error)
    }
}

/// Dispatches a gRPC call whose single request message has been received.
async fn call(
    messages: &Messages,
    client: &Client,
    method: &str,
    request: &[u8],
    answer: &Responder,
) {
    match method {
        "QueryRoute" => unary(request, answer, |it| routes::route(messages, client, it)).await,
        "QueryAssignment" => {
            unary(request, answer, |it| {
                routes::assignment(messages, client, it)
            })
            .await
        }
        "Heartbeat" => unary(request, answer, |it| heartbeat(messages, client, it)).await,
        "SendMessage" => unary(request, answer, |it| produce::send(messages, client, it)).await,
        "EndTransaction" => unary(request, answer, |it| produce::end(messages, client, it)).await,
        "RecallMessage" => unary(request, answer, |it| produce::recall(messages, client, it)).await,
        "ReceiveMessage" => consume::receive(messages, client, request, answer).await,
        "AckMessage" => unary(request, answer, |it| consume::ack(messages, client, it)).await,
        "ChangeInvisibleDuration" => {
            unary(request, answer, |it| consume::hide(messages, client, it)).await
        }
        "ForwardMessageToDeadLetterQueue" => {
            unary(request, answer, |it| consume::bury(messages, client, it)).await;
        }
        "NotifyClientTermination" => {
            unary(request, answer, |it| terminate(messages, client, it)).await;
        }
        "SyncLiteSubscription" => {
            let why = "lite topics are not supported";
            answer.send(&StatusResponse {
                status: Some(status(Code::Unsupported, why)),
            });
        }
        _ => answer.fail(body::UNIMPLEMENTED, "unknown gRPC method"),
    }
}

/// Decodes a unary request, passes it to `handle` and sends the response.
async fn unary<Q: Message + Default, A: Message, F: Future<Output = A>>(
    request: &[u8],
    answer: &Responder,
    handle: impl FnOnce(Q) -> F,
) {
    match Q::decode(request) {
        Ok(request) => drop(answer.send(&handle(request).await)),
        Err(error) => answer.fail(body::INVALID_ARGUMENT, &error.to_string()),
    }
}

/// Handles a heartbeat by extending the invisibility of the client's unacknowledged messages.
async fn heartbeat(
    messages: &Messages,
    client: &Client,
    request: HeartbeatRequest,
) -> StatusResponse {
    let renewed = renew(messages, client, request.group.as_ref(), RENEWED_MS).await;
    status_response(renewed)
}

/// Ends a client's session, and makes its unacknowledged messages available to other consumers.
async fn terminate(
    messages: &Messages,
    client: &Client,
    request: NotifyClientTerminationRequest,
) -> StatusResponse {
    let forgotten = messages.grpc_clients().forget(client);
    let released = renew(messages, client, request.group.as_ref(), 0).await;
    status_response(forgotten.and(released))
}

fn status_response(result: Result<(), Status>) -> StatusResponse {
    StatusResponse {
        status: Some(result.err().unwrap_or_else(ok)),
    }
}

/// Keeps the client's auto-renewed messages invisible for `ms` milliseconds from now.
async fn renew(
    messages: &Messages,
    client: &Client,
    group: Option<&Resource>,
    ms: u64,
) -> Result<(), Status> {
    let names = Names::of(group);
    // A producer names no group.
    if names.plain.is_empty() {
        return Ok(());
    }
    client.may_any(Right::Group, &names)?;

    // A client with a namespace may consume both prefixed and plain topics.
    let mut result = Ok(());
    for group in names.iter() {
        let has_some = {
            let state = messages.state().lock();
            let known = state.group(group);
            let now_ms = state.timeout_ms(messages.now_ms());
            known.is_some_and(|known| known.is_renewed(client.number(), now_ms))
        };
        let renew = Command::Renew {
            group: group.clone(),
            client: client.number(),
            ms,
        };
        if has_some && let Err(error) = messages.change(renew).await {
            result = Err(error.into());
        }
    }
    result
}
