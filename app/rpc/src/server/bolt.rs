//! The server side of the Bolt binding.

use std::borrow::Cow;
use std::fmt::Display;
use std::rc::Rc;
use std::time::Duration;

use diwan_core_net::Connection;
use diwan_core_net::bolt::{Handler, Incoming, Responder};
use diwan_wire_bolt::{FrameTooLarge, FrameWriter, Kind, Status, write_entry};
use diwan_wire_hessian::{Decoder, Encode};
use diwan_wire_sofarpc::names::{RESPONSE_CLASS, SERVER_EXCEPTION_CLASS, codec as code};
use diwan_wire_sofarpc::{
    Error, Request, write_entries, write_error, write_exception, write_failure, write_message,
    write_value,
};

use super::{
    Arguments, Dispatcher, Finish, Payload, Rejection, RequestTarget, Respond, SendResult,
};
use crate::Context;
use crate::guard::read_arguments;
use crate::phase_timings::PhaseTimings;

/// Size of the fixed header of a Bolt request frame.
const REQUEST_HEAD_BYTES: usize = 22;
/// Size of the fixed header of a Bolt response frame.
const RESPONSE_HEAD_BYTES: usize = 20;

/// Returns the shorter of the frame's timeout and the time until the caller's deadline.
fn time_limit(kind: Kind, deadline_remain_ms: Option<i64>) -> Option<Duration> {
    let timeout_ms = match kind {
        Kind::Request { timeout_ms } if timeout_ms > 0 => Some(timeout_ms as u64),
        _ => None,
    };
    let remain_ms = deadline_remain_ms.map(|remain| remain.max(0) as u64);
    let limit_ms = [timeout_ms, remain_ms].into_iter().flatten().min();
    limit_ms.map(Duration::from_millis)
}

impl Handler for Dispatcher {
    /// Decodes a SOFARPC request, finds its method and dispatches it.
    fn request(&self, incoming: Incoming<'_>) {
        let Incoming {
            frame,
            mut responder,
            ..
        } = incoming;

        let now = responder.connection().now();
        let mut timings = PhaseTimings::begin(|| "".into());
        let mut decoder = Decoder::with(frame.content, None, self.limits);
        let request = match Request::read(&frame, &mut decoder) {
            Ok(request) => request,
            // No handler exists for requests of this class.
            Err(Error::Class { found: class, .. }) => {
                let message = format!("No user processor found for request: {class}");
                return send_failure(&mut responder, Status::ServerException, &message);
            }
            Err(error) => {
                responder.reject(Rejection::BadRequest, &error.to_string());
                return;
            }
        };

        let deadline =
            time_limit(frame.head.kind, request.deadline_remain_ms).map(|limit| now + limit);

        // The context reads its entries from the header, so add the trace entries from the body.
        let mut header = Cow::Borrowed(frame.header);
        for (key, value) in &request.trace {
            write_entry(header.to_mut(), key, value);
        }
        let context = Context::new(&header, now, deadline);

        timings.end_phase(|details| &mut details.deserialization);
        timings.update_details(|details| {
            details.queue = Some(now.elapsed());
            details.invoke_type = context.entry("type").unwrap_or("sync").to_owned().into();
            let parts = [frame.class, frame.header, frame.content].map(<[u8]>::len);
            details.request_bytes = Some(REQUEST_HEAD_BYTES + parts.iter().sum::<usize>());
        });

        let entry = self.find_service(&request.service);
        let matched_method = entry.and_then(|entry| match &request.signatures {
            Some(types) => entry.find_method(&request.method, types.len(), |method| {
                method.descriptor.signatures[..] == types[..]
            }),
            // Other codecs carry no signatures, so method names must be unique.
            None => Some((entry.find_by_name(&request.method)?, true)),
        });

        let target = RequestTarget {
            service: Cow::Borrowed(&request.service),
            method: &request.method,
            has_service: entry.is_some(),
            found: matched_method,
        };

        let arguments = match request.signatures {
            Some(_) => Arguments::Hessian(&mut decoder),
            None => Arguments::Other {
                codec: frame.head.codec,
                content: frame.content,
            },
        };

        // Decodes the arguments a second time, in case a rule needs to inspect them.
        let arguments_for_rules = || {
            let count = request.signatures.as_ref().map_or(0, |types| types.len());
            let mut reader = Decoder::with(frame.content, None, self.limits);
            // Skip to the arguments. This cannot fail, because the same bytes were parsed above.
            let _ = Request::read(&frame, &mut reader);
            read_arguments(count, &mut reader)
        };

        self.dispatch(
            &target,
            arguments,
            arguments_for_rules,
            Finish::for_bolt(responder, context, timings),
        );
    }
}

impl Respond for Responder {
    fn connection(&self) -> &Rc<Connection> {
        self.connection()
    }

    fn defer(&mut self) {
        self.defer();
    }

    fn codec(&self) -> u8 {
        self.head().codec
    }

    #[inline]
    fn send_value(&mut self, value: Payload<'_>, entries: &[(String, String)]) -> SendResult {
        send_success_frame(self, |writer| match value {
            Payload::Hessian(value) => write_value(writer, value, entries),
            Payload::Content(bytes) => {
                write_entries(writer, entries);
                writer.content().extend_from_slice(bytes);
            }
        })
    }

    fn send_exception(
        &mut self,
        hessian: Option<&dyn Encode>,
        message: &dyn Display,
        entries: &[(String, String)],
    ) -> SendResult {
        match hessian {
            Some(exception) => {
                send_success_frame(self, |writer| write_exception(writer, exception, entries))
            }
            None => send_error(self, &message.to_string()),
        }
    }

    fn reject(&mut self, rejection: Rejection, message: &str) -> Option<usize> {
        match rejection {
            Rejection::Busy => self.send_busy(),
            Rejection::BadRequest => {
                // The wording is SOFABolt's
                // (`sofastack/sofa-bolt:com/alipay/remoting/rpc/RpcCommandFactory.java`).
                let message = format!(
                    "[Server]OriginErrorMsg: com.alipay.remoting.exception.DeserializationException: \
                     {message}. AdditionalErrorMsg: null"
                );
                send_failure(self, Status::ServerDeserialException, &message);
            }
            Rejection::Unencodable => send_failure(self, Status::ServerSerialException, message),
            _ => match send_error(self, message) {
                Ok(bytes) => return Some(bytes),
                Err(reason) => send_failure(self, Status::ServerSerialException, &reason),
            },
        }
        None
    }
}

#[inline]
fn send_success_frame(
    responder: &mut Responder,
    write: impl FnOnce(&mut FrameWriter<'_>),
) -> SendResult {
    let class = RESPONSE_CLASS.as_bytes();
    let mut bytes = 0;
    let sent = responder.send(Status::Success, class, |writer| {
        let start_len = writer.content().len();
        write(writer);
        bytes = writer.content().len() - start_len + class.len() + RESPONSE_HEAD_BYTES;
    });

    match sent {
        Ok(()) => Ok(bytes),
        Err(FrameTooLarge { part, bytes, .. }) => Err(format!(
            "the response's {part} of {bytes} bytes is too large"
        )),
    }
}

/// Responds with a framework error, which sets `isError` instead of carrying an exception.
fn send_error(responder: &mut Responder, message: &str) -> SendResult {
    log_rejection(responder, message);
    let codec = responder.head().codec;
    send_success_frame(responder, |writer| match codec {
        code::HESSIAN2 => write_error(writer, message),
        code::JSON => write_message(writer, &serde_json::Value::from(message).to_string()),
        _ => write_message(writer, message),
    })
}

/// Responds with a Bolt error status and an `RpcServerException`, which is always Hessian,
/// regardless of the request's codec.
fn send_failure(responder: &mut Responder, status: Status, message: &str) {
    log_rejection(responder, message);
    responder.use_codec(code::HESSIAN2);
    let sent = responder.send(status, SERVER_EXCEPTION_CLASS.as_bytes(), |writer| {
        write_failure(writer, message)
    });
    if sent.is_err() {
        responder.send_status(status);
    }
}

fn log_rejection(responder: &Responder, message: &str) {
    let remote = responder.connection().remote();
    let id = responder.head().id;
    tracing::debug!(%remote, id, message, "rejected a request");
}
