//! A client for the admin API of a Diwan node.
//!
//! Build a [`Request`] from the types of `diwan_admin`, and send it to an [`Address`].

mod address;
pub mod config;
mod login;

use std::fmt::Write as _;
use std::time::Duration;

use bytes::Bytes;
use diwan_core_http::client::{Client, Limits, Origin};
use diwan_core_http::{Method, Response};
use diwan_wire_admin::{ApiError, STALE_HEADER};
use http::request::Builder;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde::Serialize;
use serde_json::Value;

pub use self::address::{Address, AddressError};

/// All characters except the unreserved ones of RFC 3986.
const RESERVED: &AsciiSet = &NON_ALPHANUMERIC
    .remove(b'-')
    .remove(b'.')
    .remove(b'_')
    .remove(b'~');

/// The reason why a request has failed.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error(
        "no response from the admin API at {0}: {1}; check that the node is running and that \
         --admin has its address"
    )]
    Unreachable(Address, String),
    #[error("{0}: {1}")]
    Rejected(Address, ApiError),
    #[error("invalid response from the admin API at {0}: {1}")]
    InvalidResponse(Address, String),
    #[error(
        "{0}: cannot log in as {1}: the password is wrong, or the user has no role and no grant"
    )]
    Login(Address, String),
    #[error("cannot write the response: {0}")]
    Output(std::io::Error),
}

/// A successful response.
#[derive(Debug)]
pub struct Reply {
    pub body: Value,
    /// The reason why the data may be out of date or incomplete.
    pub stale: Option<String>,
}

/// A request to the admin API.
#[must_use]
#[derive(Debug)]
pub struct Request {
    method: Method,
    path: String,
    body: Bytes,
}

impl Request {
    /// Starts a request for a path below `prefix`. Each segment is percent-encoded.
    pub fn new(method: Method, prefix: &str, segments: &[&str]) -> Self {
        let mut path = prefix.to_owned();
        for segment in segments {
            let _ = write!(path, "/{}", utf8_percent_encode(segment, RESERVED));
        }
        let body = Bytes::new();
        Self { method, path, body }
    }

    /// Adds the fields of a struct or map as query parameters.
    pub fn query(mut self, parameters: &impl Serialize) -> Self {
        // The types of the API always serialise.
        if let Ok(Value::Object(parameters)) = serde_json::to_value(parameters) {
            for (name, value) in &parameters {
                self.append_parameter(name, value);
            }
        }
        self
    }

    /// Appends a query parameter. Null is left out, and an array repeats the parameter.
    fn append_parameter(&mut self, name: &str, value: &Value) {
        let text = match value {
            Value::Null => return,
            Value::Array(values) => {
                return values
                    .iter()
                    .for_each(|element| self.append_parameter(name, element));
            }
            Value::String(text) => text.clone(),
            other => other.to_string(),
        };

        let separator = if self.path.contains('?') { '&' } else { '?' };
        let text = utf8_percent_encode(&text, RESERVED);
        let _ = write!(self.path, "{separator}{name}={text}");
    }

    pub fn body(self, body: String) -> Self {
        let body = body.into();
        Self { body, ..self }
    }

    /// Returns the client, the server and the head of the request, with a token if `to` has a login.
    async fn prepare(&self, to: &Address) -> Result<(Client, Origin, Builder), Error> {
        let head = Builder::new().method(&self.method).uri(&self.path);
        let Some(login) = &to.login else {
            return Ok((Client::default(), to.resolve().await?, head));
        };

        let authorization = format!("Bearer {}", login.token(to).await?);
        let head = head.header("authorization", authorization);
        Ok((login.client.clone(), login.origin.clone(), head))
    }

    /// Sends the request and returns the response, whatever its status is.
    pub async fn send(self, to: &Address, timeout: Duration) -> Result<Response<Bytes>, Error> {
        let (client, origin, head) = self.prepare(to).await?;
        // An operator may list everything that a node stores, so the size is not limited.
        let limits = Limits::new(timeout, usize::MAX);

        let response = client.send(&origin, head, self.body, limits);
        response.await.map_err(|error| to.unreachable_error(error))
    }

    /// Sends the request and returns the JSON body of a successful response.
    pub async fn fetch(self, to: &Address, timeout: Duration) -> Result<Reply, Error> {
        let response = self.send(to, timeout).await?;
        let status = response.status();
        let body = response.body();
        if !status.is_success() {
            return Err(rejection_error(to, status, body));
        }
        let stale = response.headers().get(STALE_HEADER);
        Ok(Reply {
            body: serde_json::from_slice(body)
                .map_err(|_| invalid_response_error(to, status, body))?,
            stale: stale.map(|reason| String::from_utf8_lossy(reason.as_bytes()).into_owned()),
        })
    }

    /// Sends the request and passes each chunk of a successful response to `write`.
    pub async fn stream(
        self,
        to: &Address,
        mut write: impl FnMut(Bytes) -> std::io::Result<()>,
    ) -> Result<(), Error> {
        let (client, origin, head) = self.prepare(to).await?;

        let response = client
            .stream(&origin, head, self.body)
            .await
            .map_err(|error| to.unreachable_error(error))?;

        let status = response.status();
        let mut body = response.into_body();
        let mut error = Vec::new();
        while let Some(chunk) = body
            .chunk()
            .await
            .map_err(|error| to.unreachable_error(error))?
        {
            if status.is_success() {
                write(chunk).map_err(Error::Output)?;
            } else {
                error.extend_from_slice(&chunk);
            }
        }

        if status.is_success() {
            Ok(())
        } else {
            Err(rejection_error(to, status, &error))
        }
    }
}

fn rejection_error(from: &Address, status: impl std::fmt::Display, body: &[u8]) -> Error {
    match serde_json::from_slice(body) {
        Ok(error) => Error::Rejected(from.clone(), error),
        Err(_) => invalid_response_error(from, status, body),
    }
}

fn invalid_response_error(from: &Address, status: impl std::fmt::Display, body: &[u8]) -> Error {
    let start = String::from_utf8_lossy(&body[..body.len().min(200)]);
    Error::InvalidResponse(from.clone(), format!("HTTP {status} {start:?}"))
}

#[cfg(test)]
mod tests {
    use diwan_wire_admin::observe::TraceQuery;

    use super::*;

    #[test]
    fn segments_and_parameters_are_encoded() {
        let query = TraceQuery {
            service: Some("S:1.0#@#T".into()),
            conditions: vec!["a>1".into(), "b&c".into()],
            ..TraceQuery::default()
        };
        assert_eq!(
            Request::new(Method::GET, "/x/v1", &["a/b?", "c"])
                .query(&query)
                .path,
            "/x/v1/a%2Fb%3F/c?service=S%3A1.0%23%40%23T&where=a%3E1&where=b%26c"
        );
    }
}
