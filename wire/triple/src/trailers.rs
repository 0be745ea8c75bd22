//! The status of a call in trailers, or in the headers of a response without messages.
//!
//! Sources: `grpc/grpc:doc/statuscodes.md` and `googleapis/googleapis:google/rpc/code.proto`.

use http::{HeaderMap, HeaderName, HeaderValue};

use crate::{Code, Status, names};

/// Returns the trailers of a successful call.
pub fn success_trailers() -> HeaderMap {
    let mut trailers = HeaderMap::new();
    insert_encoded_status(&mut trailers, Code::OK, "");
    trailers
}

/// Adds a status, whose message is percent-encoded.
pub fn insert_status(headers: &mut HeaderMap, status: &Status) {
    insert_encoded_status(headers, status.code, &status.encoded_message());
}

/// Adds a status whose message the caller has encoded. The message is left out if it is empty or
/// not a valid header value.
pub fn insert_encoded_status(headers: &mut HeaderMap, code: Code, message: &str) {
    let code = match code {
        Code::OK => HeaderValue::from_static("0"),
        Code(code) => u16::from(code).into(),
    };
    headers.insert(const { HeaderName::from_static(names::STATUS) }, code);

    if !message.is_empty()
        && let Ok(message) = HeaderValue::from_str(message)
    {
        headers.insert(names::MESSAGE, message);
    }
}

/// Returns the status, or `None` if `grpc-status` is missing.
pub fn read_status(headers: &HeaderMap) -> Option<Status> {
    let code = headers.get(names::STATUS)?.as_bytes();
    let message = headers.get(names::MESSAGE).map(HeaderValue::as_bytes);
    Some(Status::read(code, message.unwrap_or_default()))
}

/// Returns the HTTP status that corresponds to a gRPC status code.
pub fn http_status_for_code(code: Code) -> u16 {
    match code {
        Code::OK => 200,
        Code::CANCELLED => 499,
        Code::INVALID_ARGUMENT | Code::FAILED_PRECONDITION | Code::OUT_OF_RANGE => 400,
        Code::DEADLINE_EXCEEDED => 504,
        Code::NOT_FOUND => 404,
        Code::ALREADY_EXISTS | Code::ABORTED => 409,
        Code::PERMISSION_DENIED => 403,
        Code::RESOURCE_EXHAUSTED => 429,
        Code::UNIMPLEMENTED => 501,
        Code::UNAVAILABLE => 503,
        Code::UNAUTHENTICATED => 401,
        _ => 500,
    }
}

/// Returns the gRPC status code with which a proxy reports an HTTP error status.
pub fn code_for_http_error(status: u16) -> Code {
    match status {
        400 => Code::INVALID_ARGUMENT,
        401 => Code::UNAUTHENTICATED,
        403 => Code::PERMISSION_DENIED,
        404 => Code::UNIMPLEMENTED,
        413 | 429 | 509 => Code::RESOURCE_EXHAUSTED,
        499 => Code::CANCELLED,
        500 => Code::INTERNAL,
        502 | 503 => Code::UNAVAILABLE,
        504 => Code::DEADLINE_EXCEEDED,
        _ => Code::UNKNOWN,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn status_round_trips_through_headers() {
        let status = Status::new(Code::NOT_FOUND, "no user");
        let mut headers = HeaderMap::new();
        assert_eq!(read_status(&headers), None);

        insert_status(&mut headers, &status);
        assert_eq!(headers[names::MESSAGE], "no%20user");
        assert_eq!(read_status(&headers), Some(status));
    }

    #[test]
    fn success_has_no_message() {
        let trailers = success_trailers();
        assert_eq!(trailers[names::STATUS], "0");
        assert_eq!(trailers.len(), 1);
    }
}
