//! Parses and writes the heads of messages.

use std::io::Write as _;
use std::mem::MaybeUninit;

use bytes::{Buf as _, BytesMut};
use httparse::{Header, ParserConfig, Status};
use hyper::{Method, StatusCode};

use super::ParseError;
use super::framing::Framing;
use crate::config::HttpVersion;
use crate::headers::{Headers, parse_decimal};
use crate::http::message::{has_body, is_hop_by_hop};
use crate::http::{HEAD_BYTES_MAX, RequestHead, Response};

/// Maximum number of fields in a head. Envoy allows 100.
const FIELDS_MAX: usize = 1000;
const TOO_LARGE: ParseError = ParseError(431, "the headers are too large");

pub(super) struct ParsedRequest {
    pub(super) head: RequestHead,
    pub(super) framing: Framing,
    pub(super) is_http_1_0: bool,
    pub(super) keep_alive: bool,
}

pub(super) struct ParsedResponse {
    /// The response, without its body.
    pub(super) response: Response,
    pub(super) framing: Framing,
    pub(super) keep_alive: bool,
}

/// The progress of the search for the end of a head. It keeps a head that arrives byte by byte from
/// being parsed each time.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct HeadSearch {
    scanned: usize,
}

impl HeadSearch {
    pub(super) fn try_parse<T>(
        &mut self,
        input: &mut BytesMut,
        parse: impl FnOnce(&mut BytesMut) -> Result<Option<T>, ParseError>,
    ) -> Result<Option<T>, ParseError> {
        const ALWAYS_PARSED_BYTES: usize = 1024;
        let unscanned = &input[self.scanned.saturating_sub(2)..];
        let may_have_ended = || {
            unscanned.windows(2).any(|end| end == b"\n\n")
                || unscanned.windows(3).any(|end| end == b"\n\r\n")
        };
        let should_parse =
            self.scanned < ALWAYS_PARSED_BYTES || input.len() > HEAD_BYTES_MAX || may_have_ended();

        let parsed = if should_parse && !input.is_empty() {
            parse(input)?
        } else {
            None
        };
        self.scanned = if parsed.is_some() { 0 } else { input.len() };
        Ok(parsed)
    }
}

/// Returns the length of a complete head.
fn check_parse_status<T>(
    status: httparse::Result<T>,
    input: &[u8],
) -> Result<Option<T>, ParseError> {
    match status {
        Ok(Status::Complete(parsed)) => Ok(Some(parsed)),
        Ok(Status::Partial) if input.len() <= HEAD_BYTES_MAX => Ok(None),
        Ok(Status::Partial) | Err(httparse::Error::TooManyHeaders) => Err(TOO_LARGE),
        Err(httparse::Error::Version) => Err(ParseError(400, "invalid HTTP version")),
        Err(httparse::Error::HeaderName | httparse::Error::HeaderValue) => {
            Err(ParseError(400, "invalid header"))
        }
        Err(_) => Err(ParseError(400, "invalid start line")),
    }
}

fn truncate_to_head_limit(input: &[u8]) -> &[u8] {
    &input[..input.len().min(HEAD_BYTES_MAX)]
}

fn collect_headers(fields: &[Header<'_>], bytes: usize) -> Headers {
    let mut headers = Headers::with_capacity(fields.len() + 2, bytes);
    fields
        .iter()
        .for_each(|field| headers.push(field.name, field.value));
    headers
}

/// Takes a request head from `input`, or returns `None` if it is incomplete.
pub(super) fn parse_request(input: &mut BytesMut) -> Result<Option<ParsedRequest>, ParseError> {
    // Empty lines before a request are allowed (RFC 9112, 2.2).
    input.advance(
        input
            .iter()
            .take_while(|byte| matches!(byte, b'\r' | b'\n'))
            .count(),
    );

    let mut fields = [const { MaybeUninit::uninit() }; FIELDS_MAX];
    let mut request = httparse::Request::new(&mut []);
    let Some(head_bytes) = check_parse_status(
        request.parse_with_uninit_headers(truncate_to_head_limit(input), &mut fields),
        input,
    )?
    else {
        return Ok(None);
    };

    let method = request
        .method
        .and_then(|method| method.parse::<Method>().ok())
        .ok_or(ParseError(400, "invalid method"))?;
    if method == Method::CONNECT {
        return Err(ParseError(501, "CONNECT is not supported"));
    }

    // `version` is the minor version.
    let is_http_1_0 = request.version == Some(0);
    let mut headers = collect_headers(request.headers, head_bytes);
    if headers.get_all("host").count() > 1 {
        return Err(ParseError(400, "there is more than one Host header"));
    }
    let target = to_origin_form(request.path.unwrap_or_default(), &mut headers)
        .ok_or(ParseError(400, "invalid request target"))?;

    // A request that declares neither a length nor chunks has no body.
    let framing = declared_framing(&headers, is_http_1_0)?.unwrap_or(Framing::Done);
    let is_websocket = method == Method::GET
        && !is_http_1_0
        && framing == Framing::Done
        && upgrades_to_websocket(&headers);
    let keep_alive = remove_hop_by_hop(&mut headers, is_http_1_0, is_websocket);

    input.advance(head_bytes);
    let head = RequestHead {
        method,
        target,
        version: HttpVersion::One,
        headers,
        is_websocket,
    };
    Ok(Some(ParsedRequest {
        head,
        framing,
        is_http_1_0,
        keep_alive,
    }))
}

/// Returns the path and query of a target. The authority of an absolute target replaces the `Host`
/// header (RFC 9112, 3.2.2).
fn to_origin_form(target: &str, headers: &mut Headers) -> Option<String> {
    // Servers disagree on whether `#` ends the path, so no route could be matched safely.
    if target.contains('#') {
        return None;
    }
    if target.starts_with('/') || target == "*" {
        return Some(target.to_owned());
    }

    let (scheme, rest) = target.split_once("://")?;
    let (authority, rest) = rest.split_at(rest.find(['/', '?']).unwrap_or(rest.len()));
    let is_http = scheme.eq_ignore_ascii_case("http") || scheme.eq_ignore_ascii_case("https");
    if !is_http || authority.is_empty() || authority.contains('@') {
        return None;
    }

    headers.set("Host", authority);
    Some(if rest.starts_with('/') {
        rest.to_owned()
    } else {
        format!("/{rest}")
    })
}

/// Takes the head of the response to `method` from `input`, or returns `None` if it is incomplete.
pub(super) fn parse_response(
    input: &mut BytesMut,
    method: &Method,
) -> Result<Option<ParsedResponse>, ParseError> {
    let mut fields = [const { MaybeUninit::uninit() }; FIELDS_MAX];
    let mut parsed = httparse::Response::new(&mut []);
    let mut config = ParserConfig::default();
    // A proxy has to remove such spaces from a response (RFC 9112, 5.1).
    config.allow_spaces_after_header_name_in_responses(true);

    let Some(head_bytes) = check_parse_status(
        config.parse_response_with_uninit_headers(
            &mut parsed,
            truncate_to_head_limit(input),
            &mut fields,
        ),
        input,
    )?
    else {
        return Ok(None);
    };

    let status = parsed
        .code
        .filter(|code| *code >= 100)
        .ok_or(ParseError(400, "invalid status"))?;
    // `version` is the minor version.
    let is_http_1_0 = parsed.version == Some(0);
    let mut headers = collect_headers(parsed.headers, head_bytes);
    let is_websocket = status == 101 && upgrades_to_websocket(&headers);
    // Status 101 is Switching Protocols. A body without declared framing ends with the connection.
    let framing = match status {
        101 if is_websocket => Framing::UntilClose,
        101 => {
            return Err(ParseError(
                400,
                "an upgrade to another protocol than WebSocket",
            ));
        }
        _ if has_body(method, status) => {
            declared_framing(&headers, is_http_1_0)?.unwrap_or(Framing::UntilClose)
        }
        _ => Framing::Done,
    };

    let keep_alive = remove_hop_by_hop(&mut headers, is_http_1_0, is_websocket)
        && framing != Framing::UntilClose;
    // The reason phrase is stored only if it differs from the standard one.
    let reason = parsed
        .reason
        .filter(|reason| *reason != default_reason_phrase(status))
        .map(Box::from);

    input.advance(head_bytes);
    Ok(Some(ParsedResponse {
        response: Response {
            status,
            reason,
            headers,
            ..Response::default()
        },
        framing,
        keep_alive,
    }))
}

pub(super) fn parse_trailers(input: &mut BytesMut) -> Result<Option<Headers>, ParseError> {
    if input.starts_with(b"\r\n") {
        input.advance(2);
        return Ok(Some(Headers::default()));
    }

    let mut fields = vec![httparse::EMPTY_HEADER; FIELDS_MAX];
    let Some((bytes, fields)) = check_parse_status(
        httparse::parse_headers(truncate_to_head_limit(input), &mut fields),
        input,
    )?
    else {
        return Ok(None);
    };

    let trailers = collect_headers(fields, bytes);
    input.advance(bytes);
    Ok(Some(trailers))
}

fn upgrades_to_websocket(headers: &Headers) -> bool {
    headers
        .get("upgrade")
        .is_some_and(|protocol| protocol.eq_ignore_ascii_case(b"websocket"))
        && headers.list_contains("connection", "upgrade")
}

fn declared_framing(headers: &Headers, is_http_1_0: bool) -> Result<Option<Framing>, ParseError> {
    let mut lengths = headers.get_all("content-length").map(parse_decimal);
    let mut codings = headers.get_all("transfer-encoding");

    match (lengths.next(), codings.next()) {
        (None, None) => Ok(None),
        (Some(Some(length)), None) if lengths.all(|other| other == Some(length)) => {
            Ok(Some(Framing::from_length(length)))
        }
        (Some(_), None) => Err(ParseError(400, "invalid Content-Length")),
        (Some(_), Some(_)) => Err(ParseError(
            400,
            "there are both Content-Length and Transfer-Encoding",
        )),
        (None, Some(_)) if is_http_1_0 => Err(ParseError(400, "HTTP/1.0 has no Transfer-Encoding")),
        (None, Some(coding))
            if coding.eq_ignore_ascii_case(b"chunked") && codings.next().is_none() =>
        {
            Ok(Some(Framing::ChunkSize))
        }
        (None, Some(_)) => Err(ParseError(
            501,
            "the only supported Transfer-Encoding is chunked",
        )),
    }
}

/// Removes the headers that concern only this connection, and returns whether it stays open.
fn remove_hop_by_hop(headers: &mut Headers, is_http_1_0: bool, is_websocket: bool) -> bool {
    let mut wants_keep_alive = !is_http_1_0;
    let mut wants_close = false;
    let mut connection_headers = std::collections::BTreeSet::new();

    for option in headers.list_elements("connection") {
        if option.eq_ignore_ascii_case(b"close") {
            wants_close = true;
        } else if option.eq_ignore_ascii_case(b"keep-alive") {
            wants_keep_alive = true;
        } else {
            connection_headers.insert(option.to_ascii_lowercase());
        }
    }

    let wants_trailers = headers.list_contains("te", "trailers");
    headers.retain(|name, value| {
        let is_needed = name.eq_ignore_ascii_case(b"host")
            || is_websocket && name.eq_ignore_ascii_case(b"upgrade");
        is_needed
            || !is_hop_by_hop(name, value)
                && (connection_headers.is_empty()
                    || !connection_headers.contains(&name.to_ascii_lowercase()))
    });

    if wants_trailers && headers.get("te").is_none() {
        headers.push("te", "trailers");
    }
    wants_keep_alive && !wants_close
}

fn default_reason_phrase(status: u16) -> &'static str {
    StatusCode::from_u16(status)
        .ok()
        .and_then(|status| status.canonical_reason())
        .unwrap_or_default()
}

/// How the end of a written body is marked.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum BodyEncoding {
    /// There is no body, and `Content-Length` describes the resource.
    Absent,
    Length(u64),
    Chunked,
    UntilClose,
}

/// Appends a request head, and returns the encoding for a body of this `length`. `address` is the
/// authority of a request that has none.
pub(super) fn write_request(
    out: &mut Vec<u8>,
    head: &RequestHead,
    address: &str,
    length: Option<u64>,
) -> BodyEncoding {
    for part in [head.method.as_str(), " ", &head.target, " HTTP/1.1\r\n"] {
        out.extend_from_slice(part.as_bytes());
    }
    if head.headers.get("host").is_none() {
        write_field(out, b"Host", address.as_bytes());
    }

    let needs_length = || {
        head.headers.get("content-length").is_some()
            || head.version == HttpVersion::Two
                && matches!(head.method, Method::POST | Method::PUT | Method::PATCH)
    };
    let encoding = match length {
        _ if head.is_websocket => BodyEncoding::UntilClose,
        Some(0) if !needs_length() => BodyEncoding::Absent,
        Some(length) => BodyEncoding::Length(length),
        None => BodyEncoding::Chunked,
    };

    write_fields(out, &head.headers, encoding);
    out.extend_from_slice(if head.is_websocket { UPGRADE } else { b"\r\n" });
    encoding
}

const UPGRADE: &[u8] = b"Upgrade: websocket\r\nConnection: Upgrade\r\n\r\n";

/// Appends a response head. `connection` is the value of the header with that name.
pub(super) fn write_response(
    out: &mut Vec<u8>,
    response: &Response,
    encoding: BodyEncoding,
    connection: Option<&str>,
) {
    let digits = [100, 10, 1].map(|unit| b'0' + (response.status / unit % 10) as u8);
    let reason = response
        .reason
        .as_deref()
        .unwrap_or_else(|| default_reason_phrase(response.status));
    for part in [b"HTTP/1.1 ", &digits[..], b" ", reason.as_bytes(), b"\r\n"] {
        out.extend_from_slice(part);
    }

    write_fields(out, &response.headers, encoding);
    if response.status == 101 {
        return out.extend_from_slice(UPGRADE);
    }
    if let Some(connection) = connection {
        write_field(out, b"Connection", connection.as_bytes());
    }
    out.extend_from_slice(b"\r\n");
}

/// Appends the fields. Only `encoding` determines the framing, whatever headers a filter has set.
pub(super) fn write_fields(out: &mut Vec<u8>, headers: &Headers, encoding: BodyEncoding) {
    let mut length = if let BodyEncoding::Length(length) = encoding {
        Some(length)
    } else {
        None
    };
    let mut write_length = |out: &mut Vec<u8>, name: &[u8]| {
        if let Some(length) = length.take() {
            out.extend_from_slice(name);
            let _ = write!(out, ": {length}\r\n");
        }
    };

    for (name, value) in headers.iter() {
        if name.eq_ignore_ascii_case(b"content-length") && encoding != BodyEncoding::Absent {
            write_length(out, name);
        } else if !is_hop_by_hop(name, value) {
            write_field(out, name, value);
        }
    }

    write_length(out, b"Content-Length");
    if encoding == BodyEncoding::Chunked {
        write_field(out, b"Transfer-Encoding", b"chunked");
    }
}

fn write_field(out: &mut Vec<u8>, name: &[u8], value: &[u8]) {
    for part in [name, b": ", value, b"\r\n"] {
        out.extend_from_slice(part);
    }
}
