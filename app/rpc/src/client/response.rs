//! Decodes responses into a method's result or a call failure.

use std::fmt::Display;
use std::net::SocketAddr;

use diwan_core_net::bolt::{CallError, OwnedFrame};
use diwan_wire_bolt::Status;
use diwan_wire_hessian::{Decode, Decoder, Limits, Throwable, Value};
use diwan_wire_sofarpc::names::codec as code;
use diwan_wire_sofarpc::{CallResult, read_response};

use super::ResponseBody;
use crate::codec::Codecs;
use crate::guard::retry_after;
use crate::{ErrorKind, NoException, RpcError};

/// A call failure, with the provider's address if one was selected.
pub(crate) struct Failure {
    pub(crate) kind: ErrorKind,
    pub(crate) message: String,
    pub(super) addr: Option<SocketAddr>,
}

impl Failure {
    pub(crate) fn new(kind: ErrorKind, message: impl Into<String>) -> Self {
        Self {
            kind,
            message: message.into(),
            addr: None,
        }
    }

    pub(super) fn with_addr(mut self, addr: SocketAddr) -> Self {
        self.addr = Some(addr);
        self
    }

    pub(crate) fn into_error<E>(self, service: &str, method: &str) -> RpcError<E> {
        RpcError::Failed {
            kind: self.kind,
            service: service.to_owned(),
            method: method.to_owned(),
            addr: self.addr,
            message: self.message,
        }
    }

    pub(crate) fn connection_closed(addr: SocketAddr, reason: &dyn Display) -> Self {
        let reason = reason.to_string();
        CallError::ConnectionClosed { addr, reason }.into()
    }

    pub(crate) fn unsendable(problem: &dyn Display) -> Self {
        CallError::Unsendable(problem.to_string()).into()
    }

    /// Classifies the error message of a server's framework.
    pub(crate) fn from_server_message(message: String) -> Self {
        // SOFARPC's error codes for an unknown service and an unknown method.
        let is_missing = ["RPC-020100010", "RPC-020100011"]
            .iter()
            .any(|code| message.starts_with(code));

        let kind = if retry_after(&message).is_some() {
            ErrorKind::Rejected
        } else if is_missing {
            ErrorKind::NotFound
        } else {
            ErrorKind::Server
        };
        Self::new(kind, message)
    }

    pub(crate) fn unreadable(error: &dyn Display) -> Self {
        Self::new(
            ErrorKind::Codec,
            format!("failed to decode the response: {error}"),
        )
    }
}

impl From<CallError> for Failure {
    fn from(error: CallError) -> Self {
        let kind = match error {
            CallError::NotConnected { .. } => ErrorKind::NoProvider,
            CallError::ConnectionClosed { .. } => ErrorKind::ConnectionClosed,
            CallError::Timeout { .. } => ErrorKind::Timeout,
            CallError::TooManyCalls { .. } | CallError::SendBufferFull { .. } => {
                ErrorKind::TooManyCalls
            }
            CallError::ResponseTooLarge { .. } | CallError::Unsendable(_) => ErrorKind::Codec,
        };
        Self::new(kind, error.to_string())
    }
}

/// The value or exception that a method produced.
pub(super) enum MethodReply<T, E> {
    Value(T),
    Exception(E),
    /// An exception that the method does not declare.
    Thrown(Box<Throwable>),
}

impl<T, E> MethodReply<T, E> {
    pub(super) fn into_result(self) -> Result<T, RpcError<E>> {
        match self {
            Self::Value(value) => Ok(value),
            Self::Exception(exception) => Err(RpcError::Exception(exception)),
            Self::Thrown(thrown) => Err(RpcError::Thrown(thrown)),
        }
    }
}

type DecodeHessian<T> = for<'de> fn(&mut Decoder<'de>) -> diwan_wire_hessian::Result<T>;
type DecodeContent<T> = fn(&[u8]) -> Result<T, String>;

/// The functions that decode a method's result.
pub(crate) struct Decoders<T, E> {
    value: DecodeHessian<T>,
    exception: DecodeHessian<E>,
    json: Option<DecodeContent<T>>,
    protobuf: Option<DecodeContent<T>>,
    limits: Limits,
}

impl Decoders<Value<'static>, Throwable> {
    pub(super) fn generic(limits: Limits) -> Self {
        Self {
            value: |decoder| decoder.value().map(Value::into_owned),
            exception: |decoder| Throwable::decode(decoder),
            json: None,
            protobuf: None,
            limits,
        }
    }
}

#[cfg(feature = "rest")]
impl Decoders<serde_json::Value, NoException> {
    pub(super) fn plain_json() -> Self {
        Self {
            value: no_hessian,
            exception: no_hessian,
            json: Some(|body| {
                diwan_wire_java::parse_plain_json(body).map_err(|error| error.to_string())
            }),
            protobuf: None,
            limits: Limits::default(),
        }
    }
}

impl<T, E> Decoders<T, E> {
    pub(super) fn from_codecs<A>(codecs: &Codecs<A, T, E>, limits: Limits) -> Self {
        let hessian = codecs.hessian.as_ref();
        Self {
            value: hessian.map_or(no_hessian, |hessian| hessian.decode_value),
            exception: hessian.map_or(no_hessian, |hessian| hessian.decode_exception),
            json: codecs.json.as_ref().map(|json| json.decode_value),
            protobuf: codecs
                .protobuf
                .as_ref()
                .map(|protobuf| protobuf.decode_value),
            limits,
        }
    }

    fn decode_content(&self, codec: u8, content: &[u8]) -> Result<T, String> {
        match (codec, self.json, self.protobuf) {
            (code::JSON, Some(decode), _) | (code::PROTOBUF, _, Some(decode)) => decode(content),
            _ => Err(format!("unsupported response codec {codec}")),
        }
    }

    /// Decodes the response of a binding other than Bolt.
    pub(super) fn decode_body(&self, body: ResponseBody) -> Result<MethodReply<T, E>, Failure> {
        let unreadable = |error: diwan_wire_hessian::Error| Failure::unreadable(&error);

        match body {
            ResponseBody::Value(form, bytes) => {
                let value = (self.value)(&mut form.decoder(&bytes, self.limits));
                value.map(MethodReply::Value).map_err(unreadable)
            }
            ResponseBody::Exception(form, bytes) => {
                let open = || form.decoder(&bytes, self.limits);
                let declared = (self.exception)(&mut open()).map(MethodReply::Exception);
                declared
                    .or_else(|_| decode_undeclared_exception(&mut open()))
                    .map_err(unreadable)
            }
            ResponseBody::Content(codec, bytes) => {
                let value = match codec {
                    #[cfg(feature = "rest")]
                    code::JSON if self.json.is_none() => {
                        crate::rest::decode_plain(&bytes, self.limits, self.value)
                            .map_err(|error| error.to_string())
                    }
                    _ => self.decode_content(codec, &bytes),
                };
                value
                    .map(MethodReply::Value)
                    .map_err(|problem| Failure::unreadable(&problem))
            }
            ResponseBody::Thrown(thrown) => Ok(MethodReply::Thrown(thrown)),
        }
    }
}

fn decode_undeclared_exception<T, E>(
    decoder: &mut Decoder<'_>,
) -> diwan_wire_hessian::Result<MethodReply<T, E>> {
    Throwable::decode(decoder).map(|throwable| MethodReply::Thrown(Box::new(throwable)))
}

/// Decodes a Bolt response.
pub(super) fn decode_bolt_response<T, E>(
    frame: &OwnedFrame,
    decoders: &Decoders<T, E>,
) -> Result<MethodReply<T, E>, Failure> {
    let limits = decoders.limits;
    let frame = frame.frame();
    let is_json = frame.head.codec == code::JSON;

    let mut is_exception = false;
    let declared = read_response(
        &frame,
        limits,
        decoders.value,
        |decoder| {
            is_exception = true;
            (decoders.exception)(decoder).map(MethodReply::Exception)
        },
        |content| {
            decoders
                .decode_content(frame.head.codec, content)
                .map_err(diwan_wire_sofarpc::Error::Content)
        },
    );

    let call_result = match declared {
        // If the exception is not of the declared type, decode it again as a generic `Throwable`.
        Err(_) if is_exception => {
            let no_content = |_: &[u8]| Err(diwan_wire_sofarpc::Error::Missing("exception"));
            read_response(
                &frame,
                limits,
                no_hessian,
                decode_undeclared_exception,
                no_content,
            )
        }
        outcome => outcome,
    };

    match call_result.map_err(|error| Failure::unreadable(&error))? {
        CallResult::Value(value) => Ok(MethodReply::Value(value)),
        CallResult::Exception(reply) => Ok(reply),
        CallResult::Error(message) => {
            // With the JSON codec, the message is normally a quoted JSON string.
            let message = if is_json {
                serde_json::from_str(&message).unwrap_or(message)
            } else {
                message
            };
            Err(Failure::from_server_message(message))
        }
        CallResult::Failure { status, message } => Err(status_failure(status, message)),
    }
}

fn status_failure(code: u16, message: Option<String>) -> Failure {
    let status = Status::from_code(code);
    let kind = match status {
        Some(Status::ServerThreadPoolBusy) => ErrorKind::Busy,
        Some(Status::NoProcessor) => ErrorKind::NotFound,
        Some(Status::ServerDeserialException) => ErrorKind::BadRequest,
        Some(Status::Timeout) => ErrorKind::Timeout,
        Some(Status::ConnectionClosed) => ErrorKind::ConnectionClosed,
        _ => ErrorKind::Server,
    };

    let name = status.map_or_else(|| format!("{code:#x}"), |status| format!("{status:?}"));
    Failure::new(
        kind,
        message.map_or_else(
            || format!("status {name}"),
            |text| format!("status {name}: {text}"),
        ),
    )
}

/// A Hessian decoder that always fails, for cases in which no Hessian value is expected.
fn no_hessian<T>(decoder: &mut Decoder<'_>) -> diwan_wire_hessian::Result<T> {
    NoException::decode(decoder).map(|never| match never {})
}
