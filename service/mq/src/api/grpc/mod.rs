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

use diwan_core_auth::Right;
use diwan_wire_rocketmq::proto::{
    Code, HeartbeatRequest, NotifyClientTerminationRequest, Resource, Status, StatusResponse,
};
use diwan_wire_triple::Code as GrpcCode;
use prost::Message;

use super::{ChangeError, MessageLog};
use crate::state::{Command, Rejection};
use body::Responder;
use clients::GrpcCaller;
pub(super) use clients::{GrpcSessions, Subscriptions};
use namespace::CandidateNames;
pub(super) use receipt::{encode_handle as write_receipt, parse_handle as read_receipt};
pub(super) use telemetry::{request_reconnection, send_transaction_check};

/// Time for which a push consumer's messages stay invisible after each heartbeat, in milliseconds.
const RENEWED_INVISIBLE_MS: u64 = 60_000;

/// Returns the gRPC protocol handler for a listener.
pub(super) fn grpc_protocol(messages: MessageLog) -> Arc<dyn diwan_core_net::Protocol> {
    Arc::new(serve::GrpcProtocol(messages))
}

fn build_status(code: Code, message: impl ToString) -> Status {
    Status {
        code: code.into(),
        message: message.to_string(),
    }
}

fn ok_status() -> Status {
    build_status(Code::Ok, "OK")
}

impl From<ChangeError> for Status {
    fn from(error: ChangeError) -> Self {
        let code = match &error {
            ChangeError::Refused(rejection) => match rejection {
                Rejection::NoTopic(_) => Code::TopicNotFound,
                Rejection::NoGroup(_) => Code::ConsumerGroupNotFound,
                Rejection::NotWritable(_) | Rejection::NotReadable(_) => Code::Forbidden,
                Rejection::NoQueue { .. } => Code::BadRequest,
                Rejection::NoHalf => Code::InvalidTransactionId,
                Rejection::OldReceipt => Code::InvalidReceiptHandle,
                Rejection::NotWaiting => Code::NotFound,
                Rejection::TooMany(_) => Code::TooManyRequests,
                // The RocketMQ proxy uses this code when its broker reports such an error.
                Rejection::DiskFull | Rejection::InUse | Rejection::Changed => {
                    Code::InternalServerError
                }
            },
            // Clients retry on this code.
            ChangeError::Log(_) => Code::MasterPersistenceTimeout,
            ChangeError::Read(_) => Code::InternalServerError,
        };
        build_status(code, error)
    }
}

/// Dispatches a gRPC call whose single request message has been received.
async fn dispatch_call(
    messages: &MessageLog,
    client: &GrpcCaller,
    method: &str,
    request: &[u8],
    responder: &Responder,
) {
    match method {
        "QueryRoute" => {
            handle_unary(request, responder, |decoded| {
                routes::query_route(messages, client, decoded)
            })
            .await
        }
        "QueryAssignment" => {
            handle_unary(request, responder, |decoded| {
                routes::query_assignment(messages, client, decoded)
            })
            .await
        }
        "Heartbeat" => {
            handle_unary(request, responder, |decoded| {
                handle_heartbeat(messages, client, decoded)
            })
            .await
        }
        "SendMessage" => {
            handle_unary(request, responder, |decoded| {
                produce::send_messages(messages, client, decoded)
            })
            .await
        }
        "EndTransaction" => {
            handle_unary(request, responder, |decoded| {
                produce::end_transaction(messages, client, decoded)
            })
            .await
        }
        "RecallMessage" => {
            handle_unary(request, responder, |decoded| {
                produce::recall_message(messages, client, decoded)
            })
            .await
        }
        "ReceiveMessage" => consume::receive_messages(messages, client, request, responder).await,
        "AckMessage" => {
            handle_unary(request, responder, |decoded| {
                consume::acknowledge_messages(messages, client, decoded)
            })
            .await
        }
        "ChangeInvisibleDuration" => {
            handle_unary(request, responder, |decoded| {
                consume::change_invisible_duration(messages, client, decoded)
            })
            .await
        }
        "ForwardMessageToDeadLetterQueue" => {
            handle_unary(request, responder, |decoded| {
                consume::forward_to_dead_letters(messages, client, decoded)
            })
            .await;
        }
        "NotifyClientTermination" => {
            handle_unary(request, responder, |decoded| {
                handle_termination(messages, client, decoded)
            })
            .await;
        }
        "SyncLiteSubscription" => {
            let reason = "lite topics are not supported";
            responder.send(&StatusResponse {
                status: Some(build_status(Code::Unsupported, reason)),
            });
        }
        _ => responder.fail(GrpcCode::UNIMPLEMENTED, "unknown gRPC method"),
    }
}

/// Decodes a unary request, passes it to `handle` and sends the response.
async fn handle_unary<Q: Message + Default, A: Message, F: Future<Output = A>>(
    request: &[u8],
    responder: &Responder,
    handle: impl FnOnce(Q) -> F,
) {
    match Q::decode(request) {
        Ok(request) => drop(responder.send(&handle(request).await)),
        Err(error) => responder.fail(GrpcCode::INVALID_ARGUMENT, &error.to_string()),
    }
}

/// Handles a heartbeat by extending the invisibility of the client's unacknowledged messages.
async fn handle_heartbeat(
    messages: &MessageLog,
    client: &GrpcCaller,
    request: HeartbeatRequest,
) -> StatusResponse {
    let result = renew_invisibility(
        messages,
        client,
        request.group.as_ref(),
        RENEWED_INVISIBLE_MS,
    )
    .await;
    status_response(result)
}

/// Ends a client's session, and makes its unacknowledged messages available to other consumers.
async fn handle_termination(
    messages: &MessageLog,
    client: &GrpcCaller,
    request: NotifyClientTerminationRequest,
) -> StatusResponse {
    let removal = messages.grpc_clients().remove_terminated(client);
    let release = renew_invisibility(messages, client, request.group.as_ref(), 0).await;
    status_response(removal.and(release))
}

fn status_response(result: Result<(), Status>) -> StatusResponse {
    StatusResponse {
        status: Some(result.err().unwrap_or_else(ok_status)),
    }
}

/// Keeps the client's auto-renewed messages invisible for `ms` milliseconds from now.
async fn renew_invisibility(
    messages: &MessageLog,
    client: &GrpcCaller,
    group: Option<&Resource>,
    ms: u64,
) -> Result<(), Status> {
    let names = CandidateNames::from_resource(group);
    // A producer names no group.
    if names.plain.is_empty() {
        return Ok(());
    }

    client.check_permission_for_any(Right::Group, &names)?;

    // A client with a namespace may consume both prefixed and plain topics.
    let mut result = Ok(());
    for group in names.iter() {
        let has_renewed_messages = {
            let state = messages.state().lock();
            let stored_group = state.group(group);
            let now_ms = state.timeout_ms(messages.now_ms());
            stored_group.is_some_and(|stored_group| {
                stored_group.has_renewable_messages(client.lease_id(), now_ms)
            })
        };

        let renew = Command::Renew {
            group: group.clone(),
            client: client.lease_id(),
            ms,
        };

        if has_renewed_messages && let Err(error) = messages.submit(renew).await {
            result = Err(error.into());
        }
    }

    result
}
