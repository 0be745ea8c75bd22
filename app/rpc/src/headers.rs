//! HTTP headers that Triple and REST share.

use std::sync::Arc;
use std::time::Duration;

use diwan_wire_bolt::write_entry;
use diwan_wire_sofarpc::names::APP;
use http::{HeaderMap, HeaderName, HeaderValue};
use tokio::time::Instant;

use crate::attachments::plain_response_key;
use crate::server::Rejection;
use crate::{Context, ErrorKind};

/// Response header that names the kind of a Diwan server's error. A status code alone does not
/// prove that the method was not executed, because a method or a proxy can return any code.
const ERROR_KIND: &str = "diwan-error";
const EXCEPTION: &str = "exception";
/// Request header with the name of the calling application.
pub(crate) const APPLICATION: &str = "tri-consumer-appname";

const KINDS: [(ErrorKind, &str); 5] = [
    (ErrorKind::NotFound, "not-found"),
    (ErrorKind::BadRequest, "bad-request"),
    (ErrorKind::Rejected, "rejected"),
    (ErrorKind::Busy, "busy"),
    (ErrorKind::Server, "server"),
];

/// Headers that describe the message or the connection, and that an entry must not set.
const RESERVED: [&str; 8] = [
    "connection",
    "content-length",
    "content-type",
    "host",
    "keep-alive",
    "te",
    "transfer-encoding",
    "upgrade",
];

pub(crate) fn is_reserved(name: &HeaderName) -> bool {
    RESERVED.contains(&name.as_str())
}

pub(crate) fn mark_rejection(headers: &mut HeaderMap, rejection: Rejection) {
    let kind = KINDS.iter().find(|(kind, _)| *kind == rejection.kind());
    if let Some((_, name)) = kind {
        headers.insert(ERROR_KIND, HeaderValue::from_static(name));
    }
}

/// Marks an error status as the method's own, whatever its code usually means.
pub(crate) fn mark_exception(headers: &mut HeaderMap) {
    headers.insert(ERROR_KIND, HeaderValue::from_static(EXCEPTION));
}

pub(crate) fn is_marked_exception(headers: &HeaderMap) -> bool {
    header_text(headers, ERROR_KIND) == Some(EXCEPTION)
}

/// Returns the kind of error that a Diwan server reported.
pub(crate) fn marked_kind(headers: &HeaderMap) -> Option<ErrorKind> {
    let marked = header_text(headers, ERROR_KIND)?;
    KINDS
        .iter()
        .find(|(_, name)| *name == marked)
        .map(|(kind, _)| *kind)
}

pub(crate) fn header_text<'h>(headers: &'h HeaderMap, name: &str) -> Option<&'h str> {
    str::from_utf8(headers.get(name)?.as_bytes()).ok()
}

/// Sets headers. An entry that HTTP cannot represent is left out.
pub(crate) fn insert_headers<'t>(
    headers: &mut HeaderMap,
    entries: impl IntoIterator<Item = (&'t str, impl AsRef<str>)>,
) {
    for (key, value) in entries {
        let name = HeaderName::from_bytes(key.as_bytes())
            .ok()
            .filter(|name| !is_reserved(name));
        let value = HeaderValue::from_bytes(value.as_ref().as_bytes()).ok();

        let set = name
            .zip(value)
            .map(|(name, value)| headers.try_insert(name, value));
        if !matches!(set, Some(Ok(_))) {
            tracing::debug!(key, "left out an entry that is not a valid HTTP header");
        }
    }
}

/// Sets the headers for a response's baggage.
pub(crate) fn extend_with_baggage(headers: &mut HeaderMap, entries: &[(String, String)]) {
    let baggage = entries
        .iter()
        .map(|(key, value)| (plain_response_key(key), value));
    insert_headers(headers, baggage);
}

fn text_headers(headers: &HeaderMap) -> impl Iterator<Item = (&str, &str)> {
    headers
        .iter()
        .filter_map(|(name, value)| Some((name.as_str(), str::from_utf8(value.as_bytes()).ok()?)))
}

/// Returns the headers of a response as entries.
pub(crate) fn header_entries(headers: &HeaderMap) -> impl Iterator<Item = (String, String)> {
    text_headers(headers).map(|(name, value)| (name.to_owned(), value.to_owned()))
}

/// Creates the context of a request from its headers.
pub(crate) fn context_from_headers(
    headers: &HeaderMap,
    now: Instant,
    timeout: Option<Duration>,
) -> Arc<Context> {
    context_from_entries(text_headers(headers), now, timeout)
}

/// Creates the context of a request from the names and values of its headers.
pub(crate) fn context_from_entries(
    entries: impl Iterator<Item = (impl AsRef<str>, impl AsRef<str>)>,
    now: Instant,
    timeout: Option<Duration>,
) -> Arc<Context> {
    let mut block = Vec::with_capacity(512);
    for (name, value) in entries {
        let name = name.as_ref();
        let value = value.as_ref();
        write_entry(&mut block, name, value);
        if name == APPLICATION {
            write_entry(&mut block, APP, value);
        }
    }

    Context::from_attachments(&block, now, timeout)
}
