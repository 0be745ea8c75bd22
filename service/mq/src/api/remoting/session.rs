//! The session of one remoting connection: decoding requests, dispatching them and sending server
//! requests.

use std::cell::{Cell, RefCell};
use std::collections::HashMap;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::task::Context;

use bytes::Bytes;
use diwan_core_net::{CloseReason, Connection, Received, Session, Stats};
use diwan_wire_rocketmq::codes::response;
use diwan_wire_rocketmq::{Command, Decoded, decode};
use tokio::sync::{mpsc, oneshot};
use tokio::task::JoinHandle;
use tokio::time::Instant;

use super::request::{Reply, Request};
use super::{handle_request, members};
use crate::api::MessageLog;
use crate::api::clients::{ClientLink, ServerRequest};
use crate::api::command_batcher::CommandBatcher;

/// Maximum number of server requests queued for a client.
const QUEUED_REQUESTS_MAX: usize = 1_024;
/// RocketMQ broker version reported to clients. Clients use it to detect supported features.
pub(super) const VERSION: i32 = 513;

static NEXT_LINK: AtomicU64 = AtomicU64::new(1);

/// Per-connection state that the request handlers share.
pub(super) struct ClientConnection {
    pub(super) messages: MessageLog,
    pub(super) batcher: Rc<CommandBatcher>,
    pub(super) connection: Rc<Connection>,
    pub(super) link: Arc<ClientLink>,
    /// Server requests that await the client's response, by request ID (`opaque`).
    pending: RefCell<HashMap<i32, oneshot::Sender<(Command, Bytes)>>>,
    next_opaque: Cell<i32>,
}

pub(super) struct RemotingSession {
    peer: Rc<ClientConnection>,
    pushes: JoinHandle<()>,
}

impl RemotingSession {
    pub(super) fn new(
        messages: MessageLog,
        batcher: Rc<CommandBatcher>,
        connection: Rc<Connection>,
    ) -> Self {
        // Clients retry requests that got no response, so the connection may be closed at any time.
        connection.set_may_end_any_time();

        // RocketMQ 4 clients retry a pending send immediately after a reset. After an orderly
        // close, they wait until it times out.
        connection.set_reset_on_crash();

        let (pushes, queued_requests) = mpsc::channel(QUEUED_REQUESTS_MAX);
        let link = ClientLink {
            id: NEXT_LINK.fetch_add(1, Relaxed),
            peer: connection.remote(),
            pushes,
        };
        let peer = Rc::new(ClientConnection {
            messages,
            batcher,
            connection,
            link: Arc::new(link),
            pending: RefCell::default(),
            next_opaque: Cell::new(1),
        });

        let pushes = tokio::task::spawn_local(write_server_requests(peer.clone(), queued_requests));
        Self { peer, pushes }
    }

    /// Handles one frame: passes a response to the task that awaits it, or runs a request in a new
    /// task. A request is rejected as busy if the connection's concurrency or memory limit is
    /// reached.
    fn handle_frame(&self, command: Command, body: &[u8], frame_bytes: usize) {
        let peer = self.peer.clone();
        let body = Bytes::copy_from_slice(body);

        if command.is_response() {
            let waiter = peer.pending.borrow_mut().remove(&command.opaque);
            // Most responses belong to server requests that no task is waiting for.
            if let Some(waiter) = waiter {
                // The waiting task may have timed out.
                let _ = waiter.send((command, body));
            }
            return;
        }

        if !peer.connection.has_capacity() {
            Stats::add(&peer.connection.stats().requests_busy, 1);
            return peer.send_reply(
                &command,
                Reply::new(
                    response::SYSTEM_BUSY,
                    "too many concurrent requests on this connection",
                ),
            );
        }

        let reservation = match peer.connection.reserve(frame_bytes, frame_bytes) {
            Ok(reservation) => reservation,
            Err(error) => {
                Stats::add(&peer.connection.stats().requests_busy, 1);
                let busy = Reply::new(response::SYSTEM_BUSY, error.to_string());
                return peer.send_reply(&command, busy);
            }
        };

        peer.connection.request_begins();
        tokio::task::spawn_local(async move {
            let request = Request { command, body };
            let outcome = handle_request(&peer, &request).await;

            let reply = outcome.unwrap_or_else(|rejection| {
                let code = request.command.code;
                tracing::trace!(peer = %peer.link.peer, request = code, answer = rejection.code, why = &rejection.remark, "refused");

// An empty result has an error code, but is not counted as an error.
                let empty_result_codes = [
                    response::PULL_NOT_FOUND,
                    response::QUERY_NOT_FOUND,
                    response::POLLING_TIMEOUT,
                ];
                if !empty_result_codes.contains(&rejection.code) {
                    Stats::add(&peer.messages.0.error_responses, 1);
                }
                rejection
            });

            peer.send_reply(&request.command, reply);
            drop(reservation);
            peer.connection.request_ends();
        });
    }
}

impl ClientConnection {
    fn send_reply(&self, request: &Command, reply: Reply) {
        if request.is_oneway() {
            return;
        }
        let mut frame = request.answer(reply.code, reply.remark);
        frame.version = VERSION;
        frame.fields = reply.fields;
        self.connection
            .write(|outbox| frame.write(&reply.body, outbox.buffer()));
    }
}

/// Writes queued server requests to the client's connection.
async fn write_server_requests(
    peer: Rc<ClientConnection>,
    mut pushes: mpsc::Receiver<ServerRequest>,
) {
    while let Some(ServerRequest {
        mut command,
        body,
        reply,
    }) = pushes.recv().await
    {
        command.opaque = peer.next_opaque.get();
        command.version = VERSION;
        peer.next_opaque.set(command.opaque.wrapping_add(1));

        if let Some(reply) = reply {
            let mut pending = peer.pending.borrow_mut();
            pending.retain(|_, waiter| !waiter.is_closed());
            pending.insert(command.opaque, reply);
        }

        peer.connection
            .write(|outbox| command.write(&body, outbox.buffer()));
    }
}

impl Session for RemotingSession {
    fn receive(&mut self, input: &[u8]) -> Result<Received, CloseReason> {
        let mut consumed = 0;
        let mut frames = 0;
        let outcome = loop {
            match decode(&input[consumed..]) {
                Ok(Decoded::Whole {
                    command,
                    body,
                    bytes,
                }) => {
                    self.handle_frame(command, body, bytes);
                    consumed += bytes;
                    frames += 1;
                }
                Ok(Decoded::Incomplete { bytes }) => {
                    break Ok(Received {
                        consumed,
                        wanted: bytes,
                        skip: 0,
                    });
                }
                Err(error) => {
                    Stats::add(&self.peer.messages.0.error_responses, 1);
                    break Err(CloseReason::Framing(error.to_string()));
                }
            }
        };

        Stats::add(&self.peer.connection.stats().frames_in, frames);
        outcome
    }

    fn poll(&mut self, _: &mut Context<'_>, _: Instant) -> Result<Option<Instant>, CloseReason> {
        Ok(None)
    }

    fn closed(&mut self, reason: &CloseReason) {
        tracing::debug!(peer = %self.peer.link.peer, %reason, "remoting client disconnected");
        self.pushes.abort();
        members::on_connection_closed(&self.peer);
    }
}
