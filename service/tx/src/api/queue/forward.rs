//! Forwards requests to the leader, and retries them while there is none.

use std::rc::Rc;
use std::time::Duration;

use diwan_storage_service_host::CallError;
use prost::Message as _;
use tokio::time::Instant;

use super::{PendingRequest, ReplyTo, RequestQueue};
use crate::api::peers::{PeerOperation, PeerRequest, PeerResponse};
use crate::state::Kind;

/// Delay between retries.
const RETRY_DELAY: Duration = Duration::from_millis(50);

impl RequestQueue {
    /// Forwards a request to the leader. Requests that were already forwarded once, and the
    /// coordinator's own operations, are rejected instead. Only a branch's confirmation is kept,
    /// because the next leader may not get it again.
    pub(super) fn forward(self: &Rc<Self>, peer_operation: PeerOperation, request: PendingRequest) {
        match request.reply_to {
            ReplyTo::Own if peer_operation.is_confirmation() => {}
            ReplyTo::Own | ReplyTo::Peer(_) => {
                return self.reject(
                    request.reply_to,
                    "this node is not the leader of the coordinator",
                    false,
                );
            }
            ReplyTo::Client(..) | ReplyTo::Here(_) => {}
        }

        let leader = self.leadership.borrow().leader.clone();
        let (Some(nodes), Some(leader)) = (&self.nodes, leader) else {
            return self.retry_later(peer_operation, request, "the coordinator has no leader");
        };

        let message = PeerRequest {
            may_wait: request.may_wait,
            ..peer_operation.clone().into()
        };
        let response_future = nodes
            .caller
            .request(&leader, message.encode_to_vec().into());

        let queue = self.clone();
        tokio::task::spawn_local(async move {
            let response = match response_future.await {
                Ok(content) => {
                    PeerResponse::decode(&content[..]).map_err(|error| error.to_string())
                }
                // The leader has not received the request, so even a begin can be retried.
                Err(CallError::NotSent(reason)) => {
                    return queue.retry_later(peer_operation, request, &reason);
                }
                Err(error) => Err(error.to_string()),
            };

            match response {
                Ok(PeerResponse {
                    answer: Some(result),
                    ..
                }) => queue.respond(request.reply_to, result),
                Ok(PeerResponse {
                    why: reason,
                    unknown: may_be_applied,
                    ..
                }) => {
                    let reason = reason.unwrap_or_default();
                    queue.retry_or_reject(peer_operation, request, &reason, may_be_applied);
                }
                // Without a valid response, the leader may have applied the request.
                Err(reason) => queue.retry_or_reject(peer_operation, request, &reason, true),
            }
        });
    }

    /// Handles a request that failed or has an unknown outcome. It is retried unless that could
    /// apply a begin or a branch registration twice.
    pub(super) fn retry_or_reject(
        self: &Rc<Self>,
        peer_operation: PeerOperation,
        request: PendingRequest,
        reason: &str,
        may_be_applied: bool,
    ) {
        let is_idempotent = match &peer_operation {
            PeerOperation::Operation(operation) => !matches!(
                operation.kind,
                Some(Kind::Begin(_) | Kind::Register(_)) | None
            ),
            _ => true,
        };

        if may_be_applied && !is_idempotent {
            self.reject(request.reply_to, reason, true)
        } else {
            self.retry_later(peer_operation, request, reason)
        }
    }

    pub(super) fn retry_later(
        self: &Rc<Self>,
        peer_operation: PeerOperation,
        request: PendingRequest,
        reason: &str,
    ) {
        if Instant::now() > request.deadline {
            return self.reject(request.reply_to, reason, false);
        }

        let queue = self.clone();
        tokio::task::spawn_local(async move {
            tokio::time::sleep(RETRY_DELAY).await;
            match peer_operation {
                PeerOperation::Operation(operation) => queue.dispatch(operation, request),
                PeerOperation::Read(read) => queue.dispatch_read(read, request),
                PeerOperation::Call(_) | PeerOperation::Ports(_) | PeerOperation::Contention(_) => {
                }
            }
        });
    }
}
