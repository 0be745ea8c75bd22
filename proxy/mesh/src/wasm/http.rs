//! Presents HTTP messages to a module in the form of HTTP/2, with pseudo-headers and lower-case names.

use std::rc::Rc;

use hyper::Method;

use super::{Side, Stream};
use crate::failure::Failure;
use crate::headers::{Headers, decimal, is_valid_field};
use crate::http::{Body, RequestHead, Response, Source as _};

pub(crate) async fn filter_request(
    stream: &Rc<Stream>,
    scheme: &str,
    head: &mut RequestHead,
    body: &mut Body,
) -> Result<(), Failure> {
    let authority = head.headers.get("host").unwrap_or_default();
    let pseudo = [
        (":authority", authority),
        (":path", head.target.as_bytes()),
        (":method", head.method.as_str().as_bytes()),
        (":scheme", scheme.as_bytes()),
    ];
    if let Some(changed) = filter(
        stream,
        Side::Request,
        map(&pseudo, &head.headers),
        body,
        head.is_websocket,
    )
    .await?
    {
        apply_to_request(&changed, head);
    }
    Ok(())
}

pub(crate) async fn filter_response(
    stream: &Rc<Stream>,
    response: &mut Response,
) -> Result<(), Failure> {
    let (headers, is_websocket) = (
        response_map(response.status, &response.headers),
        response.status == 101,
    );
    if let Some(changed) = filter(
        stream,
        Side::Response,
        headers,
        &mut response.body,
        is_websocket,
    )
    .await?
    {
        if let Some(status) = changed
            .number(":status")
            .filter(|status| *status != u64::from(response.status) && *status >= 200)
        {
            (response.status, response.reason) = (status as u16, None);
        }
        response.headers = changed
            .iter()
            .filter(|(name, _)| !name.starts_with(b":"))
            .collect();
    }
    Ok(())
}

/// Passes a message to the module, and returns its headers if they have changed. The frames of a
/// WebSocket are not passed.
async fn filter(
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

fn map(pseudo: &[(&str, &[u8])], headers: &Headers) -> Headers {
    const SPARE_FIELDS: usize = 8;
    let mut map = Headers::with_capacity(
        headers.len() + SPARE_FIELDS,
        headers.buffer_bytes() + 32 * SPARE_FIELDS,
    );
    pseudo
        .iter()
        .for_each(|(name, value)| map.push(name, value));
    let others = headers
        .iter()
        .filter(|(name, _)| !name.eq_ignore_ascii_case(b"host"));
    others.for_each(|(name, value)| map.push_lowercase(name, value));
    map
}

pub(super) fn response_map(status: u16, headers: &Headers) -> Headers {
    map(&[(":status", status.to_string().as_bytes())], headers)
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
    let others = map
        .iter()
        .filter(|(name, _)| !name.starts_with(b":") && !name.eq_ignore_ascii_case(b"host"));
    let mut headers = Headers::with_capacity(map.len(), map.buffer_bytes());
    host.map(|host| (&b"host"[..], host))
        .into_iter()
        .chain(others)
        .for_each(|(name, value)| headers.push(name, value));
    head.headers = headers;
}

/// Returns whether a module may set this header or pseudo-header.
pub(super) fn is_valid(name: &[u8], value: &[u8]) -> bool {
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
            b"status" => decimal(value).is_some_and(|status| (100..1000).contains(&status)),
            _ => true,
        }
}
