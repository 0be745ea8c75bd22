//! Typed requests to the admin API.

use std::error::Error;
use std::fmt::Write as _;
use std::time::Duration;

use diwan_http::Method;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;

use super::{Node, encoded, fetch, print_text};

/// One area of a node's admin API, such as `/job/v1`.
#[derive(Clone, Copy)]
pub(crate) struct Api<'a> {
    pub(crate) node: &'a Node,
    prefix: &'static str,
    timeout: Duration,
}

impl Node {
    pub(crate) fn api(&self, prefix: &'static str, timeout_ms: u64) -> Api<'_> {
        Api {
            node: self,
            prefix,
            timeout: Duration::from_millis(timeout_ms),
        }
    }
}

impl<'a> Api<'a> {
    /// Starts a request. Each segment of the path is percent-encoded.
    fn request(self, method: Method, segments: &[&str]) -> Request<'a> {
        let mut path = self.prefix.to_owned();
        for segment in segments {
            let _ = write!(path, "/{}", encoded(segment));
        }
        Request {
            api: self,
            method,
            path,
            body: String::new(),
        }
    }

    pub(crate) fn get(self, segments: &[&str]) -> Request<'a> {
        self.request(Method::GET, segments)
    }

    pub(crate) fn put(self, segments: &[&str]) -> Request<'a> {
        self.request(Method::PUT, segments)
    }

    pub(crate) fn post(self, segments: &[&str]) -> Request<'a> {
        self.request(Method::POST, segments)
    }

    pub(crate) fn delete(self, segments: &[&str]) -> Request<'a> {
        self.request(Method::DELETE, segments)
    }
}

#[must_use]
pub(crate) struct Request<'a> {
    api: Api<'a>,
    method: Method,
    path: String,
    body: String,
}

impl Request<'_> {
    /// Adds the fields of a struct as query parameters.
    pub(crate) fn query(mut self, parameters: &impl Serialize) -> Self {
        // The API's types always serialise.
        if let Ok(Value::Object(parameters)) = serde_json::to_value(parameters) {
            for (name, value) in &parameters {
                append_parameter(&mut self.path, name, value);
            }
        }
        self
    }

    pub(crate) fn json(self, body: &impl Serialize) -> Self {
        self.body(serde_json::to_value(body).unwrap_or_default().to_string())
    }

    pub(crate) fn body(self, body: String) -> Self {
        Self { body, ..self }
    }

    fn send(self) -> Result<Value, Box<dyn Error>> {
        fetch(
            self.api.node,
            self.api.timeout,
            self.method,
            &self.path,
            self.body,
        )
    }

    /// Sends the request, and prints the unchanged response if `--json` is set.
    fn send_and_echo(self) -> Result<Value, Box<dyn Error>> {
        let is_json = self.api.node.json;
        let response = self.send()?;
        if is_json {
            println!("{response:#}");
        }
        Ok(response)
    }

    /// Returns the response without printing it.
    pub(crate) fn fetch<T: DeserializeOwned>(self) -> Result<T, Box<dyn Error>> {
        decode(self.send()?)
    }

    /// Prints the response, as `text` formats it or as JSON, and returns it.
    pub(crate) fn print_and_return<T: DeserializeOwned>(
        self,
        text: impl FnOnce(&T) -> String,
    ) -> Result<T, Box<dyn Error>> {
        let is_json = self.api.node.json;
        let response = decode(self.send_and_echo()?)?;
        if !is_json {
            print_text(&text(&response));
        }
        Ok(response)
    }

    /// Prints the response, as `text` formats it or as JSON.
    pub(crate) fn print<T: DeserializeOwned>(
        self,
        text: impl FnOnce(T) -> String,
    ) -> Result<(), Box<dyn Error>> {
        let is_json = self.api.node.json;
        let response = self.send_and_echo()?;
        if !is_json {
            print_text(&text(decode(response)?));
        }
        Ok(())
    }

    /// Prints a fixed line on success, or the response as JSON.
    pub(crate) fn confirm(self, line: &str) -> Result<(), Box<dyn Error>> {
        self.print(|_: Value| format!("{line}\n"))
    }
}

fn decode<T: DeserializeOwned>(response: Value) -> Result<T, Box<dyn Error>> {
    serde_json::from_value(response).map_err(|error| format!("invalid response: {error}").into())
}

/// Appends a query parameter. Null is left out, and an array repeats the parameter.
fn append_parameter(path: &mut String, name: &str, value: &Value) {
    let text = match value {
        Value::Null => return,
        Value::Array(values) => {
            return values
                .iter()
                .for_each(|value| append_parameter(path, name, value));
        }
        Value::String(text) => text.clone(),
        other => other.to_string(),
    };
    let separator = if path.contains('?') { '&' } else { '?' };
    let _ = write!(path, "{separator}{name}={}", encoded(&text));
}

#[cfg(test)]
mod tests {
    use diwan_admin::observe::TraceQuery;

    use super::*;

    #[test]
    fn segments_and_parameters_are_encoded() {
        let node = Node {
            admin: ([127, 0, 0, 1], 1).into(),
            json: false,
        };
        let query = TraceQuery {
            service: Some("S:1.0#@#T".into()),
            conditions: vec!["a>1".into(), "b&c".into()],
            ..TraceQuery::default()
        };
        assert_eq!(
            node.api("/x/v1", 1).get(&["a/b?", "c"]).query(&query).path,
            "/x/v1/a%2Fb%3F/c?service=S%3A1.0%23%40%23T&where=a%3E1&where=b%26c"
        );
    }
}
