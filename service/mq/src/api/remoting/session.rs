//! The session of one remoting connection: decoding requests, dispatching them and sending server
//! requests.

use std::cell::{Cell, RefCell};
use std::collections::HashMap;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::task::Context;

use bytes::Bytes;
use diwan_net::{CloseReason, Connection, Received, Session, Stats};
use diwan_rocketmq::codes::response;
use diwan_rocketmq::{Command, Decoded, decode};
use tokio::sync::{mpsc, oneshot};
use tokio::task::JoinHandle;
use tokio::time::Instant;

use super::request::{Reply, Request};
use super::{answer, members};
use crate::api::Messages;
use crate::api::clients::{Link, Push};
use crate::api::gather::Gatherer;

/// Maximum number of server requests queued for a client.
const PUSHES_MAX: usize = 1_024;
/// RocketMQ broker version reported to clients. Clients use it to detect supported features.
pub(super) const VERSION: i32 = 513;

static NEXT_LINK: AtomicU64 = AtomicU64::new(1);

/// Per-connection state that the request handlers share.
pub(super) struct Peer {
    pub(super) messages: Messages,
    pub(super) gatherer: Rc<Gatherer>,
    pub(super) connection: Rc<Connection>,
    pub(super) link: Arc<Link>,
    /// Server requests that await the client's response, by request ID (`opaque`).
    pending: RefCell<HashMap<i32, oneshot::Sender<(Command, Bytes)>>>,
    next_opaque: Cell<i32>,
}

pub(super) struct RemotingSession {
    peer: Rc<Peer>,
    pushes: JoinHandle<()>,
}

impl RemotingSession {
    pub(super) fn new(
        messages: Messages,
        gatherer: Rc<Gatherer>,
        connection: Rc<Connection>,
    ) -> Self {
        // Clients retry requests that got no response, so the connection may be closed at any time.
        connection.set_may_end_any_time();
        // RocketMQ 4 clients retry a pending send immediately after a reset. After an orderly
        // close, they wait until it times out.
        connection.set_reset_on_crash();
        let (pushes, to_push) = mpsc::channel(PUSHES_MAX);
        let link = Link {
            id: NEXT_LINK.fetch_add(1, Relaxed),
            peer: connection.remote(),
            pushes,
        };
        let peer = Rc::new(Peer {
            messages,
            gatherer,
            connection,
            link: Arc::new(link),
            pending: RefCell::default(),
            next_opaque: Cell::new(1),
        });
        let pushes = tokio::task::spawn_local(push(peer.clone(), to_push));
        Self { peer, pushes }
    }

    fn take(&self, command: Command, body: &[u8], frame_bytes: usize) {
        let peer = self.peer.clone();
        let body = Bytes::copy_from_slice(body);
        if command.is_response() {
            let waits = peer.pending.borrow_mut().remove(&command.opaque);
            // Most responses belong to server requests that no task is waiting for.
            if let Some(waits) = waits {
                // The waiting task may have timed out.
                let _ = waits.send((command, body));
            }
            return;
        }
        if !peer.connection.has_room() {
            Stats::add(&peer.connection.stats().requests_busy, 1);
            return peer.reply(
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
                return peer.reply(&command, busy);
            }
        };
        peer.connection.request_begins();
        tokio::task::spawn_local(async move {
            let request = Request { command, body };
            let outcome = answer(&peer, &request).await;
            let reply = outcome.unwrap_or_else(|refused| {
                let (code, why) = (request.command.code, &refused.remark);
                tracing::trace!(peer = %peer.link.peer, request = code, answer = refused.code, why, "refused");
                let usual = [
                    response::PULL_NOT_FOUND,
                    response::QUERY_NOT_FOUND,
                    response::POLLING_TIMEOUT,
                ];
                if !usual.contains(&refused.code) {
                    Stats::add(&peer.messages.0.refused, 1);
                }
                refused
            });
            peer.reply(&request.command, reply);
            drop(reservation);
            peer.connection.request_ends();
        });
    }
}

impl Peer {
    fn reply(&self, request: &Command, reply: Reply) {
        if request.is_oneway() {
            return;
        }
        let mut answer = request.answer(reply.code, reply.remark);
        answer.version = VERSION;
        answer.fields = reply.fields;
        self.connection
            .write(|outbox| answer.write(&reply.body, outbox.buffer()));
    }
}

/// Writes queued server requests to the client's connection.
async fn push(peer: Rc<Peer>, mut pushes: mpsc::Receiver<Push>) {
    while let Some(Push {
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
            pending.retain(|_, waits| !waits.is_closed());
            pending.insert(command.opaque, reply);
        }
        peer.connection
            .write(|outbox| command.write(&body, outbox.buffer()));
    }
}

impl Session for RemotingSession {
    fn receive(&mut self, input: &[u8]) -> Result<Received, CloseReason> {
        let (mut consumed, mut frames) = (0, 0);
        let outcome = loop {
            match decode(&input[consumed..]) {
                Ok(Decoded::Whole {
                    command,
                    body,
                    bytes,
                }) => {
                    self.take(command, body, bytes);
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
                    Stats::add(&self.peer.messages.0.refused, 1);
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
        members::closed(&self.peer);
    }
}
