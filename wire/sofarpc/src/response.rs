use diwan_wire_bolt::{Frame, HeaderMap, Kind, Status};
use diwan_wire_hessian::{Decode, Decoder, Limits, Throwable};

use crate::classes::response_class;
use crate::names::{self, codec};
use crate::{Error, Result};

/// The result of a call, as decoded from a response frame.
#[derive(Debug, PartialEq)]
pub enum CallResult<T, X> {
    /// The method's return value.
    Value(T),
    /// An exception thrown by the service's method.
    Exception(X),
    /// The server's framework could not call the method, for example because the service or method
    /// does not exist or the server is stopping.
    Error(String),
    /// The server's transport layer failed the request.
    Failure {
        /// Status code, usually one of [`Status`].
        status: u16,
        /// The server's error message, if any.
        message: Option<String>,
    },
}

/// Decodes a response.
///
/// With Hessian, `value` decodes the return value and `exception` a thrown exception. With other
/// codecs, `decode_content` receives the frame's content.
///
/// # Errors
///
/// Returns an error if the content is malformed or a closure fails.
pub fn read_response<'a, T, X>(
    frame: &Frame<'a>,
    limits: Limits,
    value: impl FnOnce(&mut Decoder<'a>) -> diwan_wire_hessian::Result<T>,
    exception: impl FnOnce(&mut Decoder<'a>) -> diwan_wire_hessian::Result<X>,
    decode_content: impl FnOnce(&'a [u8]) -> Result<T>,
) -> Result<CallResult<T, X>> {
    let status = match frame.head.kind {
        Kind::Response { status } => status,
        _ => return Err(Error::Missing("response status")),
    };

    let is_failure =
        status != Status::Success.code() || frame.class == names::SERVER_EXCEPTION_CLASS.as_bytes();
    if is_failure {
        return Ok(CallResult::Failure {
            status,
            message: failure_message(frame, limits),
        });
    }

    let header = HeaderMap::new(frame.header);
    let is_exception = header.get(names::RESPONSE_ERROR) == Some("true");
    if frame.head.codec != codec::HESSIAN2 {
        // These codecs report both exceptions and framework errors as a plain string.
        return if is_exception {
            Ok(CallResult::Error(
                String::from_utf8_lossy(frame.content).into_owned(),
            ))
        } else {
            decode_content(frame.content).map(CallResult::Value)
        };
    }

    read_hessian_response(frame.content, limits, is_exception, value, exception)
}

/// Decodes a `SofaResponse` object. `is_exception` shows whether its result is a thrown exception.
fn read_hessian_response<'a, T, X>(
    content: &'a [u8],
    limits: Limits,
    is_exception: bool,
    value: impl FnOnce(&mut Decoder<'a>) -> diwan_wire_hessian::Result<T>,
    exception: impl FnOnce(&mut Decoder<'a>) -> diwan_wire_hessian::Result<X>,
) -> Result<CallResult<T, X>> {
    let mut decoder = Decoder::with(content, None, limits);
    let (object, _) = decoder
        .object_of(response_class())?
        .ok_or(Error::Missing("SofaResponse"))?;
    let mut is_error = false;
    let mut error_message = None;
    let mut result = None;
    // Each closure can be called only once.
    let mut value = Some(value);
    let mut exception = Some(exception);

    for index in 0..decoder.field_count(object) {
        match decoder.field_bytes(object, index) {
            b"isError" => is_error = decoder.bool()?,
            b"errorMsg" => error_message = decoder.str()?,
            b"appResponse" if decoder.take_null()? => {}
            b"appResponse" if is_exception => {
                if let Some(exception) = exception.take() {
                    result = Some(CallResult::Exception(exception(&mut decoder)?));
                }
            }
            b"appResponse" => {
                if let Some(value) = value.take() {
                    result = Some(CallResult::Value(value(&mut decoder)?));
                }
            }
            _ => decoder.skip()?,
        }
    }

    if is_error {
        return Ok(CallResult::Error(
            error_message.unwrap_or_default().into_owned(),
        ));
    }

    // A null result was consumed above, so the caller's decoder is given a null of its own.
    match (result, value) {
        (Some(result), _) => Ok(result),
        (None, Some(value)) => Ok(CallResult::Value(value(&mut Decoder::new(b"N"))?)),
        (None, None) => Err(Error::Missing("appResponse")),
    }
}

/// Returns the message of a failure's `RpcServerException`, or `None` if the content cannot be
/// decoded.
fn failure_message(frame: &Frame<'_>, limits: Limits) -> Option<String> {
    if frame.content.is_empty() {
        return None;
    }
    let mut decoder = Decoder::with(frame.content, None, limits);
    Throwable::decode(&mut decoder)
        .ok()
        .and_then(|throwable| throwable.message)
}
