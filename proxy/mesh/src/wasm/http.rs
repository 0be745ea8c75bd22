//! Presents HTTP messages to a module in the form of HTTP/2, with pseudo-headers and lower-case names.

use std::rc::Rc;

use hyper::Method;

use super::{Side, Stream};
use crate::failure::Failure;
use crate::headers::{Headers, is_valid_field, parse_decimal};
use crate::http::{Body, BodySource as _, RequestHead, Response};

pub(crate) async fn filter_request(
    stream: &Rc<Stream>,
    scheme: &str,
    head: &mut RequestHead,
    body: &mut Body,
) -> Result<(), Failure> {
    let authority = head.headers.get("host").unwrap_or_default();
    let pseudo_headers = [
        (":authority", authority),
        (":path", head.target.as_bytes()),
        (":method", head.method.as_str().as_bytes()),
        (":scheme", scheme.as_bytes()),
    ];

    if let Some(changed_headers) = filter_message(
        stream,
        Side::Request,
        build_header_map(&pseudo_headers, &head.headers),
        body,
        head.is_websocket,
    )
    .await?
    {
        apply_to_request(&changed_headers, head);
    }
    Ok(())
}

pub(crate) async fn filter_response(
    stream: &Rc<Stream>,
    response: &mut Response,
) -> Result<(), Failure> {
    let headers = response_map(response.status, &response.headers);
    let is_websocket = response.status == 101;

    if let Some(changed_headers) = filter_message(
        stream,
        Side::Response,
        headers,
        &mut response.body,
        is_websocket,
    )
    .await?
    {
        if let Some(status) = changed_headers
            .number(":status")
            .filter(|status| *status != u64::from(response.status) && *status >= 200)
        {
            (response.status, response.reason) = (status as u16, None);
        }

        response.headers = changed_headers
            .iter()
            .filter(|(name, _)| !name.starts_with(b":"))
            .collect();
    }
    Ok(())
}

/// Passes a message to the module, and returns its headers if they have changed. The frames of a
/// WebSocket are not passed.
async fn filter_message(
    stream: &Rc<Stream>,
    side: Side,
    headers: Headers,
    body: &mut Body,
    is_websocket: bool,
) -> Result<Option<Headers>, Failure> {
    let is_last = body.is_finished() || is_websocket;
    stream.on_headers(side, headers, is_last).await?;
    if !is_last {
        stream.filter_body(side, body).await?;
    }
    Ok(stream.changed_headers(side))
}

fn build_header_map(pseudo_headers: &[(&str, &[u8])], headers: &Headers) -> Headers {
    const SPARE_FIELDS: usize = 8;
    let mut map = Headers::with_capacity(
        headers.len() + SPARE_FIELDS,
        headers.buffer_bytes() + 32 * SPARE_FIELDS,
    );

    pseudo_headers
        .iter()
        .for_each(|(name, value)| map.push(name, value));
    let other_headers = headers
        .iter()
        .filter(|(name, _)| !name.eq_ignore_ascii_case(b"host"));
    other_headers.for_each(|(name, value)| map.push_lowercase(name, value));

    map
}

pub(super) fn response_map(status: u16, headers: &Headers) -> Headers {
    build_header_map(&[(":status", status.to_string().as_bytes())], headers)
}

/// Replaces the headers of a request, and those parts of its request line that `map` has.
pub(super) fn apply_to_request(map: &Headers, head: &mut RequestHead) {
    if let Some(method) = map
        .get(":method")
        .and_then(|method| Method::from_bytes(method).ok())
    {
        head.method = method;
    }
    if let Some(target) = map.text(":path") {
        head.target = target.into_owned();
    }

    let host = map
        .get("host")
        .or(map.get(":authority"))
        .or(head.headers.get("host"))
        .filter(|host| !host.is_empty());
    let other_headers = map
        .iter()
        .filter(|(name, _)| !name.starts_with(b":") && !name.eq_ignore_ascii_case(b"host"));

    let mut headers = Headers::with_capacity(map.len(), map.buffer_bytes());
    host.map(|host| (&b"host"[..], host))
        .into_iter()
        .chain(other_headers)
        .for_each(|(name, value)| headers.push(name, value));
    head.headers = headers;
}

/// Returns whether a module may set this header or pseudo-header.
pub(super) fn is_settable_header(name: &[u8], value: &[u8]) -> bool {
    let Some(pseudo) = name.strip_prefix(b":") else {
        return is_valid_field(name, value);
    };
    is_valid_field(pseudo, value)
        && match &pseudo.to_ascii_lowercase()[..] {
            b"path" => {
                (value.starts_with(b"/") || value == b"*")
                    && !value.iter().any(|byte| b" \t#".contains(byte))
            }
            b"method" => Method::from_bytes(value).is_ok_and(|method| method != Method::CONNECT),
            b"status" => parse_decimal(value).is_some_and(|status| (100..1000).contains(&status)),
            _ => true,
        }
}
