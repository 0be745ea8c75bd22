//! The response to a Triple request.

use std::fmt::Display;
use std::rc::Rc;

use bytes::Bytes;
use diwan_core_net::{Connection, Stats};
use diwan_wire_hessian::Encode;
use diwan_wire_sofarpc::names::codec;
use diwan_wire_triple::{Code, Status, compress_message, insert_status, names};
use h2::SendStream;
use h2::server::SendResponse;
use http::header::CONTENT_TYPE;
use http::{HeaderMap, HeaderValue, Response};

use super::encoding::{TripleVariant, frame_protobuf};
use super::transport::{IncomingMessages, WriteError, write_with_flow_control};
use super::{ServerStreams, key_case};
use crate::attachments::plain_response_key;
use crate::headers;
use crate::server::{InFlight, Payload, Rejection, Respond, SendResult};

/// A message up to this size is handed to the connection without waiting for flow control.
const UNCONTROLLED_BYTES_MAX: usize = 16 << 10;
/// The declared type of a unary result. Java clients use the return type of their own method.
const ANY_TYPE: &str = "java.lang.Object";

/// The sending half of a call. Dropping it before the status has been sent resets the stream.
pub(super) struct ResponseWriter {
    respond: SendResponse<Bytes>,
    /// Set once the response headers have been sent.
    stream: Option<SendStream<Bytes>>,
    in_flight: InFlight,
    /// Whether messages are compressed, which they are if the request's were.
    is_gzip: bool,
}

fn response_head() -> Response<()> {
    let mut head = Response::new(());
    head.headers_mut()
        .insert(CONTENT_TYPE, HeaderValue::from_static(names::GRPC));
    head
}

impl ResponseWriter {
    pub(super) fn new(
        respond: SendResponse<Bytes>,
        connection: &Rc<Connection>,
        is_gzip: bool,
    ) -> Self {
        Self {
            respond,
            stream: None,
            in_flight: InFlight::begin(connection),
            is_gzip,
        }
    }

    pub(super) fn connection(&self) -> &Rc<Connection> {
        self.in_flight.connection()
    }

    /// Sends the response headers unless they have been sent.
    pub(super) fn send_head_once(
        &mut self,
        head: impl FnOnce() -> Response<()>,
    ) -> Option<&mut SendStream<Bytes>> {
        if self.stream.is_none() {
            let mut head = head();
            if self.is_gzip {
                head.headers_mut()
                    .insert(names::ENCODING, HeaderValue::from_static(names::GZIP));
            }
            self.stream = self.respond.send_response(head, false).ok();
        }
        self.stream.as_mut()
    }

    /// Sends a framed message. The error is the status with which the call must end.
    pub(super) async fn write(&mut self, message: Bytes) -> Result<(), Status> {
        let message = if self.is_gzip {
            compress_message(&message)
        } else {
            message
        };

        let timeout = self.connection().limits().write_timeout;
        let written = match self.send_head_once(response_head) {
            Some(stream) => write_with_flow_control(stream, message, timeout).await,
            None => Err(WriteError::Closed),
        };

        written.map_err(|error| match error {
            WriteError::Closed => cancelled_status(),
            WriteError::Stalled => {
                Stats::add(&self.connection().stats().reader_slow, 1);
                Status::new(
                    Code::RESOURCE_EXHAUSTED,
                    format!("the client has not read for {timeout:?}"),
                )
            }
        })
    }

    /// Waits until the client has cancelled the call or the connection has closed.
    pub(super) async fn wait_for_cancellation(&mut self) -> Status {
        let reset = std::future::poll_fn(|cx| match &mut self.stream {
            Some(stream) => stream.poll_reset(cx),
            None => self.respond.poll_reset(cx),
        });
        let _ = reset.await;
        cancelled_status()
    }

    /// Ends the call. Errors are ignored, because they mean that the client is gone.
    pub(super) fn finish(mut self, status: &Status, mut trailers: HeaderMap) {
        insert_status(&mut trailers, status);
        match &mut self.stream {
            Some(stream) => drop(stream.send_trailers(trailers)),
            None => {
                let mut head = response_head();
                head.headers_mut().extend(trailers);
                let _ = self.respond.send_response(head, true);
            }
        }
    }

    /// Sends the headers that precede the messages of a successful call.
    pub(super) fn begin_stream(&mut self) {
        self.send_head_once(response_head);
    }

    /// Sends the only message of a call, and ends it.
    fn finish_with_message(mut self, head: Response<()>, message: Bytes, trailers: HeaderMap) {
        let ok = Status::new(Code::OK, "");
        let is_gzip = self.is_gzip;
        let Some(stream) = self.send_head_once(|| head) else {
            return;
        };

        if message.len() <= UNCONTROLLED_BYTES_MAX && !is_gzip {
            let _ = stream.send_data(message, false);
            return self.finish(&ok, trailers);
        }

        tokio::task::spawn_local(async move {
            let status = self.write(message).await.err().unwrap_or(ok);
            self.finish(&status, trailers);
        });
    }

    /// Ends a call that has no result.
    pub(super) fn reject(self, rejection: Rejection, code: Code, message: &str) {
        rejection.record_in_stats(self.connection(), message);
        let mut trailers = HeaderMap::new();
        headers::mark_rejection(&mut trailers, rejection);
        trailers.insert(
            names::ACCEPT_ENCODING,
            HeaderValue::from_static(names::GZIP),
        );
        self.finish(&Status::new(code, message), trailers);
    }
}

pub(super) fn cancelled_status() -> Status {
    Status::new(Code::CANCELLED, "the client has cancelled the call")
}

/// Returns the trailers that carry a response's baggage.
pub(super) fn baggage_trailers(variant: TripleVariant, entries: &[(String, String)]) -> HeaderMap {
    let mut trailers = HeaderMap::new();
    match variant {
        TripleVariant::Dubbo | TripleVariant::Fastjson2 => {
            headers::extend_with_baggage(&mut trailers, entries);
            key_case::record_key_case(
                &mut trailers,
                entries.iter().map(|(key, _)| plain_response_key(key)),
            );
        }
        TripleVariant::Sofa => headers::insert_headers(
            &mut trailers,
            entries.iter().map(|(key, value)| (key.as_str(), value)),
        ),
    }
    trailers
}

/// The response to a request that has been passed to the dispatcher.
pub(super) struct TripleReply {
    pub(super) connection: Rc<Connection>,
    pub(super) writer: Option<ResponseWriter>,
    /// The request messages of a streaming call.
    pub(super) messages: Option<(IncomingMessages, diwan_wire_hessian::Limits)>,
    pub(super) variant: TripleVariant,
    /// The status that the method has returned as its error.
    pub(super) status: Option<Status>,
    /// Whether the service accepts fastjson2.
    pub(super) has_fastjson2: bool,
    pub(super) is_protobuf: bool,
    /// Whether the client accepts an exception object in place of the result.
    pub(super) reads_exceptions: bool,
}

impl TripleReply {
    fn send(
        &mut self,
        head: Response<()>,
        message: Bytes,
        entries: &[(String, String)],
    ) -> SendResult {
        let bytes = message.len();
        if let Some(writer) = self.writer.take() {
            writer.finish_with_message(head, message, baggage_trailers(self.variant, entries));
        }
        Ok(bytes)
    }
}

impl Respond for TripleReply {
    fn connection(&self) -> &Rc<Connection> {
        &self.connection
    }

    fn codec(&self) -> u8 {
        if self.is_protobuf {
            codec::PROTOBUF
        } else {
            codec::HESSIAN2
        }
    }

    fn send_value(&mut self, value: Payload<'_>, entries: &[(String, String)]) -> SendResult {
        let message = match value {
            Payload::Hessian(value) => self
                .variant
                .wrap_result(value, ANY_TYPE)
                .map_err(|error| error.to_string())?,
            Payload::Content(message) => frame_protobuf(message),
        };
        self.send(response_head(), message, entries)
    }

    fn send_exception(
        &mut self,
        hessian: Option<&dyn Encode>,
        message: &dyn Display,
        entries: &[(String, String)],
    ) -> SendResult {
        if let Some(exception) = hessian.filter(|_| self.reads_exceptions) {
            let mut head = response_head();
            let code = HeaderValue::from_static(names::BUSINESS_EXCEPTION);
            head.headers_mut().insert(names::EXCEPTION_CODE, code);
            return self.send(
                head,
                self.variant
                    .wrap_result(exception, ANY_TYPE)
                    .map_err(|error| error.to_string())?,
                entries,
            );
        }

        if let Some(writer) = self.writer.take() {
            let unknown = || Status::new(Code::UNKNOWN, message.to_string());
            let mut trailers = baggage_trailers(self.variant, entries);
            headers::mark_exception(&mut trailers);
            writer.finish(&self.status.take().unwrap_or_else(unknown), trailers);
        }
        Ok(0)
    }

    fn reject(&mut self, rejection: Rejection, message: &str) -> Option<usize> {
        let code = match rejection {
            Rejection::NotFound => Code::UNIMPLEMENTED,
            Rejection::BadRequest => Code::INVALID_ARGUMENT,
            Rejection::Filter => Code::PERMISSION_DENIED,
            Rejection::Limit => Code::RESOURCE_EXHAUSTED,
            Rejection::Busy => Code::UNAVAILABLE,
            Rejection::Unencodable | Rejection::Panic => Code::INTERNAL,
        };
        self.writer.take()?.reject(rejection, code, message);
        None
    }

    fn set_status(&mut self, status: Status) {
        self.status = Some(status);
    }

    fn take_streams(&mut self) -> Option<ServerStreams> {
        let (messages, limits) = self.messages.take()?;
        Some(ServerStreams {
            messages,
            writer: self.writer.take()?,
            variant: self.variant,
            has_fastjson2: self.has_fastjson2,
            is_protobuf: self.is_protobuf,
            limits,
        })
    }
}
