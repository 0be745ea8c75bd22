//! A client of version 1 of Nacos' Open API, which Nacos and Diwan both serve.

mod configs;
mod naming;

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use diwan_core_http::client::{Client, Limits, Origin, ReusePolicy};
use diwan_core_http::{Method, Request, Response, StatusCode, header};
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Deserializer};

use crate::Error;

pub(crate) use configs::{Config, ConfigName, Namespace};
pub(crate) use naming::{Cluster, Instance, InstanceName, Registry, ServiceName};

/// The size limit allows a page of 100 configurations of 4 MiB each.
const LIMITS: Limits =
    Limits::new(Duration::from_secs(30), 512 << 20).with_connect_timeout(Duration::from_secs(3));
/// Maximum number of concurrent requests of one task.
const CONCURRENCY: usize = 8;

pub(crate) struct Credentials {
    pub(crate) user: String,
    pub(crate) password: String,
}

type Pairs<'a> = &'a [(&'a str, &'a str)];

/// A Nacos server or a Diwan node.
pub(crate) struct Server {
    origin: Origin,
    /// The context path, without a trailing slash.
    context: String,
    client: Client,
    credentials: Option<Credentials>,
    token: RefCell<String>,
    /// The configurations that were last listed under the tenant `public` instead of the empty one.
    in_named_public: RefCell<BTreeSet<ConfigName>>,
}

/// Runs `task` for each item, a few at a time, and returns the results in order.
pub(crate) async fn map_concurrently<T, U>(
    items: impl IntoIterator<Item = T>,
    task: impl AsyncFn(T) -> Result<U, Error>,
) -> Result<Vec<U>, Error> {
    let tasks = stream::iter(items).map(|item| task(item));
    tasks.buffered(CONCURRENCY).try_collect().await
}

/// Deserialises `null` as the default value. Nacos writes `null` for every unset field.
fn or_default<'de, D, T>(deserializer: D) -> Result<T, D::Error>
where
    D: Deserializer<'de>,
    T: Deserialize<'de> + Default,
{
    Ok(Option::deserialize(deserializer)?.unwrap_or_default())
}

fn encode_form(pairs: Pairs<'_>) -> String {
    let pair = |(name, value): &(&str, &str)| {
        format!("{name}={}", utf8_percent_encode(value, NON_ALPHANUMERIC))
    };
    Vec::from_iter(pairs.iter().map(pair)).join("&")
}

impl Server {
    /// Creates a client for `url`. A URL without a path has the context path `/nacos`.
    pub(crate) fn new(url: &str, credentials: Option<Credentials>) -> Result<Self, Error> {
        let (origin, path) =
            Origin::parse(url).map_err(|reason| Error::Url(url.to_owned(), reason))?;
        let context = match &*path {
            "" | "/" if !url.ends_with('/') => "/nacos",
            path => path.trim_end_matches('/'),
        };

        let reuse = ReusePolicy {
            idle_timeout: Duration::from_secs(5),
            needs_keep_alive_header: false,
        };
        Ok(Self {
            origin,
            context: context.to_owned(),
            client: Client::default().with_reuse(reuse),
            credentials,
            token: RefCell::default(),
            in_named_public: RefCell::default(),
        })
    }

    /// Returns the address of a route, for messages.
    pub(crate) fn url(&self, route: &str) -> String {
        format!("{}{}{route}", self.origin.address(), self.context)
    }

    async fn send_once(
        &self,
        method: &Method,
        route: &str,
        parameters: Pairs<'_>,
        headers: Pairs<'_>,
    ) -> Result<Response<Bytes>, Error> {
        // Tomcat reads a form only from the body of a POST request.
        let (query, body) = match *method {
            Method::POST => (String::new(), encode_form(parameters)),
            _ => (format!("?{}", encode_form(parameters)), String::new()),
        };

        let token = self.token.borrow().clone();
        let mut request = Request::builder()
            .method(method)
            .uri(format!("{}{route}{query}", self.context))
            .header(
                header::CONTENT_TYPE,
                "application/x-www-form-urlencoded;charset=UTF-8",
            );
        for (name, value) in headers.iter().chain(&[("accessToken", &*token)]) {
            if !value.is_empty() {
                request = request.header(*name, *value);
            }
        }

        let response = self.client.send(&self.origin, request, body.into(), LIMITS);
        response.await.map_err(|error| Error::Unreachable {
            url: self.url(route),
            error,
        })
    }

    async fn log_in(&self, credentials: &Credentials) -> Result<(), Error> {
        #[derive(Deserialize)]
        #[serde(rename_all = "camelCase")]
        struct Login {
            access_token: String,
        }
        const ROUTE: &str = "/v1/auth/users/login";
        let form = [
            ("username", &*credentials.user),
            ("password", &*credentials.password),
        ];

        self.token.take();
        let response = self.send_once(&Method::POST, ROUTE, &form, &[]).await?;
        let login: Login = self.decode(ROUTE, &self.body_if_successful(ROUTE, response)?)?;
        self.token.replace(login.access_token);
        Ok(())
    }

    /// Sends a request and returns the body of its successful response. It logs in if the server
    /// rejects the request, because there is no token yet or the token has expired.
    async fn send(
        &self,
        method: Method,
        route: &str,
        parameters: Pairs<'_>,
        headers: Pairs<'_>,
    ) -> Result<Bytes, Error> {
        let mut response = self.send_once(&method, route, parameters, headers).await?;
        if let (StatusCode::FORBIDDEN, Some(credentials)) = (response.status(), &self.credentials) {
            self.log_in(credentials).await?;
            response = self.send_once(&method, route, parameters, headers).await?;
        }
        self.body_if_successful(route, response)
    }

    fn body_if_successful(&self, route: &str, response: Response<Bytes>) -> Result<Bytes, Error> {
        if response.status().is_success() {
            return Ok(response.into_body());
        }
        Err(Error::Rejected {
            url: self.url(route),
            status: response.status().as_u16(),
            message: format!("{:.300}", String::from_utf8_lossy(response.body()).trim()),
        })
    }

    fn decode<T: DeserializeOwned>(&self, route: &str, body: &[u8]) -> Result<T, Error> {
        serde_json::from_slice(body).map_err(|error| self.invalid_response_error(route, &error))
    }

    fn invalid_response_error(&self, route: &str, reason: &impl ToString) -> Error {
        Error::InvalidResponse {
            url: self.url(route),
            why: reason.to_string(),
        }
    }

    async fn get<T: DeserializeOwned>(&self, route: &str, query: Pairs<'_>) -> Result<T, Error> {
        self.decode(route, &self.send(Method::GET, route, query, &[]).await?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_url_without_a_path_has_the_default_context_path() {
        for (url, expected) in [
            ("127.0.0.1:8848", "127.0.0.1:8848/nacos/v1"),
            ("http://127.0.0.1:8848/", "127.0.0.1:8848/v1"),
            ("http://127.0.0.1:8848/a/b/", "127.0.0.1:8848/a/b/v1"),
        ] {
            assert_eq!(Server::new(url, None).unwrap().url("/v1"), expected);
        }
    }
}
