//! gRPC statuses in the proxy's own header type.

use diwan_wire_triple::{Code, code_for_http_error, http_status_for_code, names};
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
    headers.number(names::STATUS)
}

/// Returns the HTTP status that corresponds to a gRPC status.
pub(crate) fn http_status(status: u64) -> u16 {
    http_status_for_code(u8::try_from(status).map_or(Code::UNKNOWN, Code))
}

/// Adds the gRPC status and message of a failure to headers or trailers.
pub(super) fn write_status(headers: &mut Headers, failure: &Failure) {
    const ESCAPED: &AsciiSet = &CONTROLS.add(b'%');
    const MESSAGE_BYTES_MAX: usize = 1024;

    let local_response = failure.response.as_deref();
    let status = local_response
        .and_then(|local_response| local_response.grpc_status)
        .unwrap_or_else(|| code_for_http_error(failure.cause.code()).0);

    let message = local_response.map_or(failure.text.as_ref().into(), |local_response| {
        String::from_utf8_lossy(&local_response.body)
    });
    let message = message[..message.floor_char_boundary(MESSAGE_BYTES_MAX)].trim();

    headers.set(names::STATUS, status.to_string());
    headers.set(
        names::MESSAGE,
        utf8_percent_encode(message, ESCAPED).to_string(),
    );
}
