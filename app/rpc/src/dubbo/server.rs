//! The provider side of Dubbo2.

use std::borrow::Cow;
use std::fmt::Display;
use std::rc::Rc;
use std::task::Context as TaskContext;
use std::time::Duration;

use diwan_core_net::{
    CloseReason, Connection, Protocol, ProtocolWorker, Received, Recognition, Session, Stats,
};
use diwan_wire_bolt::write_entry;
use diwan_wire_dubbo::{
    FASTJSON2, Frame, Head, Kind, MAGIC, ResultKind, Status, write_error, write_readonly,
    write_result,
};
use diwan_wire_hessian::{Encode, Encoder};
use diwan_wire_sofarpc::names::{APP, codec};
use tokio::time::Instant;

use super::fastjson2::{convert_frame, hessian_body};
use super::{APPLICATION, receive_frames};
use crate::Context;
use crate::attachments::plain_response_key;
use crate::binding::ServiceKey;
use crate::server::{
    Dispatcher, Dispatchers, InFlight, Invocation, MethodEntry, Payload, Rejection, Respond,
    SendResult,
};

/// Time for which a stopping server accepts the requests that were sent before its read-only event
/// arrived.
const READONLY_GRACE: Duration = Duration::from_secs(1);

/// The Dubbo2 protocol of a server's port.
pub(crate) struct Dubbo(pub(crate) Dispatchers);

impl Protocol for Dubbo {
    fn recognize(&self, first: &[u8]) -> Recognition {
        if first.starts_with(&MAGIC) {
            Recognition::Yes
        } else if MAGIC.starts_with(first) {
            Recognition::More
        } else {
            Recognition::No
        }
    }

    fn worker(&self) -> Box<dyn ProtocolWorker> {
        Box::new(DubboWorker((self.0)()))
    }
}

struct DubboWorker(Rc<Dispatcher>);

impl ProtocolWorker for DubboWorker {
    fn open(&self, connection: Rc<Connection>) -> Box<dyn Session> {
        Box::new(ServerSession {
            connection,
            dispatcher: self.0.clone(),
            header: Vec::new(),
            accepts_until: None,
        })
    }
}

struct ServerSession {
    connection: Rc<Connection>,
    dispatcher: Rc<Dispatcher>,
    /// Buffer for the attachments of the current request.
    header: Vec<u8>,
    /// The end of the grace period. It is set when the read-only event is sent.
    accepts_until: Option<Instant>,
}

impl ServerSession {
    /// Decodes a request and passes it to the dispatcher, or responds with an error.
    fn handle_request(&mut self, frame: Frame<'_>, mut reply: DubboReply) {
        let now = self.connection.now();
        if self.accepts_until.is_some_and(|until| now >= until) {
            Stats::add(&self.connection.stats().requests_draining, 1);
            return reply.send_error(Status::ThreadPoolExhausted, "the server is stopping");
        }
        if !self.connection.has_capacity() {
            reply.reject(Rejection::Busy, "too many requests are in flight");
            return;
        }

        let (form, body) = match hessian_body(&frame, self.dispatcher.limits) {
            Ok(converted) => converted,
            Err(reason) => {
                reply.reject(Rejection::BadRequest, &reason.to_string());
                return;
            }
        };

        // Copy the attachments into a reused buffer, in the format of a Bolt header, from which the
        // context is built.
        let header = &mut self.header;
        let mut group = Cow::Borrowed("");
        let mut timeout_ms = None::<u64>;
        header.clear();
        let parsed =
            diwan_wire_dubbo::Invocation::read(&body, self.dispatcher.limits, |key, value| {
                write_entry(header, &key, &value);
                match &*key {
                    "group" => group = value,
                    APPLICATION => write_entry(header, APP, &value),
                    // `_TO` is the remaining time if the caller propagates its deadline.
                    "timeout" | "_TO" => {
                        let parsed_ms = value.parse().ok().filter(|ms| *ms > 0);
                        timeout_ms = timeout_ms.into_iter().chain(parsed_ms).min();
                    }
                    _ => {}
                }
            });

        let request = match parsed {
            Ok(request) => request,
            Err(error) => {
                reply.reject(Rejection::BadRequest, &error.to_string());
                return;
            }
        };

        reply.accepts_attachments = request.accepts_attachments();
        // Nothing waits for a oneway request, so it has no deadline.
        let timeout = timeout_ms
            .filter(|_| reply.is_open)
            .map(Duration::from_millis);
        let context = Context::from_attachments(header, now, timeout);
        // Do not keep the memory of one unusually large request.
        header.shrink_to(4096);

        let call = Invocation {
            service: ServiceKey::new(&request.head.path, &request.head.version, &group),
            method: &request.head.method,
            count: request.count,
            arguments: request.arguments,
            form,
        };
        let is_exact = |method: &MethodEntry| method.jvm_descriptor == request.descriptor;
        self.dispatcher.invoke(&call, is_exact, reply, context);
    }
}

impl Session for ServerSession {
    fn receive(&mut self, input: &[u8]) -> Result<Received, CloseReason> {
        let connection = self.connection.clone();
        let limit = self.dispatcher.request_bytes_max;
        receive_frames(&connection, input, limit, |frame| match frame {
            Ok(frame) => {
                if let Some(reply) = DubboReply::for_request(frame.head, &connection) {
                    self.handle_request(frame, reply);
                }
            }
            Err(oversized) => {
                if let Some(mut reply) = DubboReply::for_request(oversized.head, &connection) {
                    let bytes = oversized.bytes;
                    let message =
                        format!("the request of {bytes} bytes exceeds the limit of {limit}");
                    reply.send_error(Status::BadRequest, &message);
                }
            }
        })
    }

    fn poll(
        &mut self,
        _: &mut TaskContext<'_>,
        now: Instant,
    ) -> Result<Option<Instant>, CloseReason> {
        if self.accepts_until.is_none() && self.connection.is_draining() {
            self.connection
                .write(|outbox| write_readonly(outbox.buffer(), 0));
            self.accepts_until = Some(now + READONLY_GRACE);
        }

        if self.accepts_until.is_some_and(|until| now >= until) {
            // A consumer that ignores the event must not keep the server running.
            self.connection.set_may_end_any_time();
        }
        Ok(self.accepts_until.filter(|until| now < *until))
    }

    fn closed(&mut self, _: &CloseReason) {}
}

/// Sends the response to one request.
struct DubboReply {
    connection: Rc<Connection>,
    head: Head,
    /// Whether the caller still waits for a response.
    is_open: bool,
    accepts_attachments: bool,
    in_flight: Option<InFlight>,
}

impl DubboReply {
    /// Returns `None` if the frame is not a request.
    fn for_request(head: Head, connection: &Rc<Connection>) -> Option<Self> {
        let Kind::Request { two_way } = head.kind else {
            return None;
        };
        Some(Self {
            connection: connection.clone(),
            head,
            is_open: two_way,
            accepts_attachments: false,
            in_flight: None,
        })
    }

    fn send(&mut self, write: impl FnOnce(&mut Vec<u8>)) -> usize {
        if !std::mem::take(&mut self.is_open) {
            return 0;
        }
        self.connection.write(|outbox| {
            let out = outbox.buffer();
            let start_len = out.len();
            write(out);
            out.len() - start_len
        })
    }

    fn send_error(&mut self, status: Status, message: &str) {
        let Head {
            serialization, id, ..
        } = self.head;
        self.send(|out| write_error(out, serialization, id, status, message));
    }

    fn send_result(
        &mut self,
        kind: ResultKind,
        value: Option<&dyn Encode>,
        entries: &[(String, String)],
    ) -> SendResult {
        let value = value.ok_or("Dubbo2 needs the codec `hessian`")?;
        let entries = if self.accepts_attachments {
            entries
        } else {
            &[]
        };

        let attachments = entries
            .iter()
            .map(|(key, value)| (plain_response_key(key), value.as_str()));
        let id = self.head.id;
        let attachments: Vec<_> = attachments.collect();

        if self.head.serialization != FASTJSON2 {
            let encode = |encoder: &mut Encoder<'_>| value.encode(encoder);
            return Ok(self.send(|out| write_result(out, id, kind, encode, &attachments)));
        }

        let mut hessian = Vec::new();
        let encode = |encoder: &mut Encoder<'_>| {
            encoder.mark_exact_types();
            value.encode(encoder);
        };
        write_result(&mut hessian, id, kind, encode, &attachments);
        let frame = convert_frame(&hessian).map_err(|error| error.to_string())?;
        Ok(self.send(|out| out.extend_from_slice(&frame)))
    }
}

impl Respond for DubboReply {
    fn connection(&self) -> &Rc<Connection> {
        &self.connection
    }

    fn defer(&mut self) {
        self.in_flight = Some(InFlight::begin(&self.connection));
    }

    fn codec(&self) -> u8 {
        codec::HESSIAN2
    }

    fn send_value(&mut self, value: Payload<'_>, entries: &[(String, String)]) -> SendResult {
        let hessian = match value {
            Payload::Hessian(value) => Some(value),
            Payload::Content(_) => None,
        };
        self.send_result(ResultKind::Value, hessian, entries)
    }

    fn send_exception(
        &mut self,
        hessian: Option<&dyn Encode>,
        _: &dyn Display,
        entries: &[(String, String)],
    ) -> SendResult {
        self.send_result(ResultKind::Exception, hessian, entries)
    }

    fn reject(&mut self, rejection: Rejection, message: &str) -> Option<usize> {
        rejection.record_in_stats(&self.connection, message);
        // These are the statuses of a Java provider, which never sends `SERVICE_NOT_FOUND`.
        let status = match rejection {
            Rejection::NotFound | Rejection::BadRequest => Status::BadRequest,
            Rejection::Filter | Rejection::Limit => Status::ServiceError,
            Rejection::Busy => Status::ThreadPoolExhausted,
            Rejection::Unencodable => Status::BadResponse,
            Rejection::Panic => Status::ServerError,
        };
        self.send_error(status, message);
        None
    }
}

impl Drop for DubboReply {
    fn drop(&mut self) {
        self.send_error(Status::ServerError, "the server dropped the request");
    }
}
