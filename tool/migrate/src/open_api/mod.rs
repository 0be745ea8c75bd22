//! A client of Nacos' Open API. It uses version 1 if the server has it, and otherwise version 3.

mod configs;
mod inventory;
mod naming;

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::path::Path;
use std::time::Duration;

use bytes::Bytes;
use diwan_core_http::client::{Client, Limits, Origin, ReusePolicy};
use diwan_core_http::{Method, Request, Response, StatusCode, header};
use diwan_core_net::ClientTls;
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
const V3_LOGIN: &str = "/v3/auth/user/login";

pub(crate) struct Credentials {
    pub(crate) user: String,
    pub(crate) password: String,
}

type Pairs<'a> = &'a [(&'a str, &'a str)];

#[derive(Clone, Copy, PartialEq, Eq)]
enum ApiVersion {
    V1,
    /// The only version of Nacos 3.2. Earlier 3.x releases serve version 1 only if configured to.
    V3,
}

/// The envelope of version 3, and of some routes of version 1. It can report an error with status
/// 200.
#[derive(Deserialize)]
struct Envelope<T> {
    code: i32,
    message: Option<String>,
    data: Option<T>,
}

/// Returns whether a server has rejected a request with one of `codes` in an envelope.
fn has_error_code(error: &Error, codes: &[i32]) -> bool {
    let Error::Rejected { message, .. } = error else {
        return false;
    };
    // The message is only the start of the body, so it cannot be parsed.
    let message = message.replace(' ', "");
    codes
        .iter()
        .any(|code| message.contains(&format!("\"code\":{code},")))
}

/// A Nacos server or a Diwan node.
pub(crate) struct Server {
    origin: Origin,
    /// The context path, without a trailing slash.
    context: String,
    client: Client,
    credentials: Option<Credentials>,
    token: RefCell<String>,
    version: Cell<ApiVersion>,
    is_diwan: Cell<bool>,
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
    /// Creates a client for `url`. A URL without a path has the context path `/nacos`. The
    /// authorities in the file `ca` replace those of the system.
    pub(crate) fn new(
        url: &str,
        credentials: Option<Credentials>,
        ca: Option<&Path>,
    ) -> Result<Self, Error> {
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
        let mut client = Client::default().with_reuse(reuse);
        if let Some(ca) = ca {
            client = client.with_trust(ClientTls::from_files(ca, origin.server_name(), None)?);
        }

        Ok(Self {
            origin,
            context: context.to_owned(),
            client,
            credentials,
            token: RefCell::default(),
            version: Cell::new(ApiVersion::V1),
            is_diwan: Cell::new(false),
            in_named_public: RefCell::default(),
        })
    }

    /// Determines the version of the API with a search in `namespace`, and whether the server is
    /// Diwan.
    pub(crate) async fn detect_api(&self, namespace: &str) -> Result<(), Error> {
        let query = [
            ("search", "accurate"),
            ("tenant", namespace),
            ("namespaceId", namespace),
            ("group", "diwan-migrate"),
            ("groupName", "diwan-migrate"),
            ("dataId", ""),
            ("pageNo", "1"),
            ("pageSize", "1"),
        ];

        // The status for a removed route depends on the release, and on gateways.
        match self.send(Method::GET, "/v1/cs/configs", &query, &[]).await {
            Err(Error::Rejected { status, .. }) if status != 403 => {
                let response = self.send(Method::GET, "/v3/admin/cs/config/list", &query, &[]);
                if let Ok(_) | Err(Error::Rejected { status: 403, .. }) = response.await {
                    self.version.set(ApiVersion::V3);
                }
            }
            Ok(_) | Err(Error::Rejected { .. }) => {
                let state = self
                    .get::<serde_json::Value>("/v1/console/server/state", &[])
                    .await;
                self.is_diwan
                    .set(state.is_ok_and(|state| state["diwan_version"].is_string()));
            }
            Err(error) => return Err(error),
        }
        Ok(())
    }

    /// Returns whether [`Self::detect_api`] has found Diwan.
    pub(crate) fn is_diwan(&self) -> bool {
        self.is_diwan.get()
    }

    /// Returns the argument for the server's version of the API.
    fn by_version<T>(&self, v1: T, v3: T) -> T {
        match self.version.get() {
            ApiVersion::V1 => v1,
            ApiVersion::V3 => v3,
        }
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

        let form = [
            ("username", &*credentials.user),
            ("password", &*credentials.password),
        ];

        self.token.take();
        let mut route = self.by_version("/v1/auth/users/login", V3_LOGIN);
        let mut response = self.send_once(&Method::POST, route, &form, &[]).await?;
        // The first login can precede the detection of the version.
        if matches!(response.status().as_u16(), 404 | 410 | 501) && route != V3_LOGIN {
            route = V3_LOGIN;
            response = self.send_once(&Method::POST, route, &form, &[]).await?;
        }

        let login: Login = self.decode(route, &self.body_if_successful(route, response)?)?;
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

    /// Returns the data of an envelope, or the error that it reports.
    fn unwrap_envelope<T: DeserializeOwned>(
        &self,
        route: &str,
        body: &[u8],
    ) -> Result<Option<T>, Error> {
        let envelope: Envelope<serde_json::Value> = self.decode(route, body)?;
        if !matches!(envelope.code, 0 | 200) {
            let message = envelope.message.unwrap_or_default();
            let detail = envelope.data.unwrap_or_default();
            return Err(Error::Rejected {
                url: self.url(route),
                status: 200,
                message: format!(
                    "{:.300}",
                    format!("\"code\":{}, {message}: {detail}", envelope.code)
                ),
            });
        }

        let data = envelope.data.map(serde_json::from_value).transpose();
        data.map_err(|error| self.invalid_response_error(route, &error))
    }

    /// Decodes a response that has an envelope only in version 3.
    fn decode_data<T: DeserializeOwned>(&self, route: &str, body: &[u8]) -> Result<T, Error> {
        match self.version.get() {
            ApiVersion::V1 => self.decode(route, body),
            ApiVersion::V3 => self
                .unwrap_envelope(route, body)?
                .ok_or_else(|| self.invalid_response_error(route, &"the data is missing")),
        }
    }

    async fn get_data<T: DeserializeOwned>(
        &self,
        route: &str,
        query: Pairs<'_>,
    ) -> Result<T, Error> {
        self.decode_data(route, &self.send(Method::GET, route, query, &[]).await?)
    }

    /// Sends a request whose response has no data of interest.
    async fn send_change(
        &self,
        method: Method,
        route: &str,
        parameters: Pairs<'_>,
    ) -> Result<(), Error> {
        let body = self.send(method, route, parameters, &[]).await?;
        if self.version.get() == ApiVersion::V3 {
            self.unwrap_envelope::<serde::de::IgnoredAny>(route, &body)?;
        }
        Ok(())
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
            assert_eq!(Server::new(url, None, None).unwrap().url("/v1"), expected);
        }
    }
}
