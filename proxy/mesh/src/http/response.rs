//! Answers that the proxy gives itself.

use hyper::header::{CONTENT_TYPE, HeaderValue, LOCATION};
use hyper::http::request::Parts;
use hyper::{Response, StatusCode};
use percent_encoding::{AsciiSet, CONTROLS, utf8_percent_encode};

use super::body::ProxyBody;
use super::request::HttpRequest;
use crate::failure::{Cause, Failure};
use crate::request::Request as _;
use crate::route::Redirect;

pub(super) type ProxyResponse = Response<ProxyBody>;

pub(super) fn direct(code: u16, body: String) -> ProxyResponse {
    let mut answer = Response::new(ProxyBody::full(body));
    *answer.status_mut() = StatusCode::from_u16(code).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
    answer.headers_mut().insert(
        CONTENT_TYPE,
        HeaderValue::from_static("text/plain; charset=utf-8"),
    );
    answer
}

/// An error as HTTP says it, or as gRPC does for its callers.
pub(super) fn failure(failure: &Failure, request: &Parts) -> ProxyResponse {
    let content = request.headers.get(CONTENT_TYPE);
    if !content.is_some_and(|kind| kind.as_bytes().starts_with(b"application/grpc")) {
        return direct(failure.cause.code(), format!("{}\n", failure.text));
    }
    // https://github.com/grpc/grpc/blob/master/doc/statuscodes.md
    let status = match failure.cause {
        Cause::NoRoute => "12",
        Cause::NoHost | Cause::Lost | Cause::Overflow => "14",
        Cause::Timeout => "4",
        Cause::Denied => "7",
        Cause::Codec => "3",
        Cause::Internal => "13",
        Cause::Status(429) => "8",
        Cause::Status(_) => "2",
    };
    let mut answer = Response::new(ProxyBody::default());
    let headers = answer.headers_mut();
    headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/grpc"));
    headers.insert("grpc-status", HeaderValue::from_static(status));
    if let Ok(text) = HeaderValue::from_str(&percent_encoded(&failure.text)) {
        headers.insert("grpc-message", text);
    }
    answer
}

/// Encodes the value of `grpc-message`.
fn percent_encoded(text: &str) -> String {
    const ESCAPED: &AsciiSet = &CONTROLS.add(b'%');
    utf8_percent_encode(text, ESCAPED).to_string()
}

/// Sends the caller to another address, which keeps the query unless the rule has one.
pub(super) fn redirect(rule: &Redirect, request: &HttpRequest<'_>) -> ProxyResponse {
    let uri = &request.parts.uri;
    let path = match &rule.path {
        Some(path) if path.contains('?') => path.clone(),
        path => {
            let path = path.as_deref().unwrap_or(uri.path());
            let query = uri.query().map(|query| format!("?{query}"));
            format!("{path}{}", query.unwrap_or_default())
        }
    };
    let host = rule.host.as_deref().or(request.authority());
    let location = match host {
        Some(host) => format!(
            "{}://{host}{path}",
            rule.scheme.as_deref().unwrap_or("http")
        ),
        None => path,
    };
    let mut answer = direct(rule.code, String::new());
    if let Ok(location) = HeaderValue::try_from(location) {
        answer.headers_mut().insert(LOCATION, location);
    }
    answer
}
