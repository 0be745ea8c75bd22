//! Session on one connection from a transaction manager (TM), a resource manager (RM) or both.

use std::rc::Rc;
use std::task::Context;

use diwan_core_net::{CloseReason, Connection, Received, Session, Stats};
use diwan_wire_seata::body::{self, BodyEncoding};
use diwan_wire_seata::frame::{self, Decoded, FRAME_BYTES_MAX, Frame, Kind};
use diwan_wire_seata::{IdentifyRequest, IdentifyResponse, Message};
use tokio::time::Instant;

use super::call::{Channel, PendingRequestGuard};
use super::queue::RequestQueue;
use super::request::Responder;

/// Server version reported to clients, which use it to detect features. Below 1.5 they do not
/// batch, and from 2.0 responses have the standard format.
const VERSION: &str = "2.0.0";
/// The application ID and the group are copied into every transaction that a client begins.
const NAME_BYTES_MAX: usize = 256;
/// Maximum number of resources in one registration.
const RESOURCES_MAX: usize = 100_000;

pub(super) struct SeataSession {
    queue: Rc<RequestQueue>,
    channel: Rc<Channel>,
}

impl SeataSession {
    pub(super) fn new(queue: Rc<RequestQueue>, connection: Rc<Connection>) -> Self {
        // Closing is always safe, because clients retry requests that got no response.
        connection.set_may_end_any_time();

        let channel = queue.channels.open(connection, queue.shared.wall_ms());
        Self { queue, channel }
    }

    fn respond(&self, id: i32, encoding: BodyEncoding, message: &Message) {
        self.channel.write(Kind::Response, encoding, id, message);
    }

    /// Handles one frame: a heartbeat, a client's registration, the result of a phase-two call, or
    /// a request to the coordinator.
    fn handle_frame(&self, frame: &Frame<'_>) {
        let decoded = match frame.kind {
            Kind::Ping => {
                return self.channel.connection.write(|outbox| {
                    frame::write(
                        outbox.buffer(),
                        Kind::Pong,
                        frame.encoding,
                        frame.id,
                        |_| {},
                    );
                });
            }
            Kind::Pong => return,
            Kind::Request | Kind::Oneway | Kind::Response => {
                body::decode_with_size(frame.encoding, frame.body)
            }
        };

        let (message, encoding, decoded_bytes) = match decoded {
            Ok(decoded) => decoded,
            Err(error) => {
                self.queue.count_malformed();
                tracing::warn!(peer = %self.channel.connection.remote(), %error, "rejected a malformed Seata message");
                return;
            }
        };

        // Calls to this client use the encoding of its latest message.
        self.channel.encoding.set(encoding);
        match message {
            Message::RegisterTm(identify) if !is_within_limits(&identify, "") => {
                self.respond(
                    frame.id,
                    encoding,
                    &Message::RegisterTmResult(self.reject_registration()),
                );
            }
            Message::RegisterRm {
                identify,
                resource_ids,
            } if !is_within_limits(&identify, &resource_ids) => {
                self.respond(
                    frame.id,
                    encoding,
                    &Message::RegisterRmResult(self.reject_registration()),
                );
            }
            Message::RegisterTm(identify) => {
                tracing::info!(peer = %self.channel.connection.remote(), application = identify.application_id, "a transaction manager registered");
                self.channel.identify(identify);
                self.respond(
                    frame.id,
                    encoding,
                    &Message::RegisterTmResult(accepted_registration()),
                );
            }
            Message::RegisterRm {
                identify,
                resource_ids,
            } => {
                self.register_resource_manager(identify, &resource_ids);
                self.respond(
                    frame.id,
                    encoding,
                    &Message::RegisterRmResult(accepted_registration()),
                );
            }
            Message::BranchCommitResult(ended) | Message::BranchRollbackResult(ended) => {
                self.channel.on_call_response(frame.id, &ended, &self.queue);
            }
            message => {
                let connection = &self.channel.connection;
                let Ok(reservation) = connection.reserve(frame.body.len(), decoded_bytes) else {
                    // Clients treat a failed commit as a success, so there is no safe error
                    // response. They reconnect and send the request again.
                    Stats::add(&connection.stats().requests_busy, 1);
                    return self.channel.close_after_delay();
                };

                let responder = Responder::Here {
                    channel: PendingRequestGuard::new(&self.channel, reservation),
                    encoding,
                    id: frame.id,
                };
                self.queue
                    .handle_client_request(&self.channel.client(), message, responder);
            }
        }
    }

    fn reject_registration(&self) -> IdentifyResponse {
        self.queue.count_malformed();
        tracing::warn!(
            peer = %self.channel.connection.remote(),
            "registration rejected: the limits are {NAME_BYTES_MAX} bytes for the application ID \
             and the group, and {RESOURCES_MAX} resources"
        );
        IdentifyResponse {
            accepted: false,
            ..accepted_registration()
        }
    }

    fn register_resource_manager(&self, identify: IdentifyRequest, resource_ids: &str) {
        self.channel.identify(identify);
        let resources: Vec<Rc<str>> = resource_ids
            .split(',')
            .filter(|resource| !resource.is_empty())
            .map(Rc::from)
            .collect();
        tracing::info!(peer = %self.channel.connection.remote(), resources = resource_ids, "a resource manager registered");
        self.queue.add_resources(&self.channel, resources);
    }
}

fn accepted_registration() -> IdentifyResponse {
    IdentifyResponse {
        accepted: true,
        version: VERSION.to_owned(),
    }
}

fn is_within_limits(identify: &IdentifyRequest, resource_ids: &str) -> bool {
    identify.application_id.len() <= NAME_BYTES_MAX
        && identify.transaction_group.len() <= NAME_BYTES_MAX
        && resource_ids.split(',').nth(RESOURCES_MAX).is_none()
}

impl Session for SeataSession {
    fn receive(&mut self, input: &[u8]) -> Result<Received, CloseReason> {
        let mut consumed = 0;
        let mut frames = 0;
        let outcome = loop {
            match frame::decode(&input[consumed..], FRAME_BYTES_MAX) {
                Ok(Decoded::Frame { frame, bytes }) => {
                    self.handle_frame(&frame);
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
                    self.queue.count_malformed();
                    break Err(CloseReason::Framing(error.to_string()));
                }
            }
        };

        Stats::add(&self.channel.connection.stats().frames_in, frames);
        outcome
    }

    fn poll(&mut self, _: &mut Context<'_>, now: Instant) -> Result<Option<Instant>, CloseReason> {
        Ok(self.channel.expire_calls(now))
    }

    fn is_at_work(&self) -> bool {
        self.channel.has_pending_requests()
    }

    fn closed(&mut self, reason: &CloseReason) {
        tracing::debug!(peer = %self.channel.connection.remote(), %reason, "a Seata client disconnected");
        self.queue.channels.remove(&self.channel, reason);
        self.channel.on_closed(&self.queue);
    }
}
