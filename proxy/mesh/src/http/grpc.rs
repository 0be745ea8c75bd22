//! gRPC statuses and their HTTP equivalents (`grpc/grpc:doc/statuscodes.md`).

use percent_encoding::{AsciiSet, CONTROLS, utf8_percent_encode};

use crate::failure::Failure;
use crate::headers::Headers;

pub(crate) fn is_grpc(headers: &Headers) -> bool {
    headers
        .get("content-type")
        .is_some_and(|kind| kind.starts_with(b"application/grpc"))
}

/// Returns the status in trailers, or in the headers of a response without messages.
pub(crate) fn parse_status(headers: &Headers) -> Option<u64> {
    headers.number("grpc-status")
}

/// Returns the HTTP status that corresponds to a gRPC status
/// (`googleapis/googleapis:google/rpc/code.proto`).
pub(crate) fn http_status(status: u64) -> u16 {
    match status {
        0 => 200,
        1 => 499,
        3 | 9 | 11 => 400,
        4 => 504,
        5 => 404,
        6 | 10 => 409,
        7 => 403,
        8 => 429,
        12 => 501,
        14 => 503,
        16 => 401,
        _ => 500,
    }
}

/// Adds the gRPC status and message of a failure to headers or trailers.
pub(super) fn write_status(headers: &mut Headers, failure: &Failure) {
    const ESCAPED: &AsciiSet = &CONTROLS.add(b'%');
    const MESSAGE_BYTES_MAX: usize = 1024;

    let local_response = failure.response.as_deref();
    let status = local_response
        .and_then(|local_response| local_response.grpc_status)
        .unwrap_or(match failure.cause.code() {
            400 => 3,
            401 => 16,
            403 => 7,
            404 => 12,
            413 | 429 | 509 => 8,
            499 => 1,
            500 => 13,
            502 | 503 => 14,
            504 => 4,
            _ => 2,
        });

    let message = local_response.map_or(failure.text.as_ref().into(), |local_response| {
        String::from_utf8_lossy(&local_response.body)
    });
    let message = message[..message.floor_char_boundary(MESSAGE_BYTES_MAX)].trim();

    headers.set("grpc-status", status.to_string());
    headers.set(
        "grpc-message",
        utf8_percent_encode(message, ESCAPED).to_string(),
    );
}
