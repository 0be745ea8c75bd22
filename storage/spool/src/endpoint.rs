//! The URL and the headers of a remote system.

use std::net::SocketAddr;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use diwan_core_http::client::{Origin, Proxy};
use http::header::AUTHORIZATION;
use http::request::Builder;
use http::{HeaderMap, HeaderName, HeaderValue, Method};

/// Error in the settings of an [`Endpoint`].
#[derive(Debug, thiserror::Error)]
pub enum EndpointError {
    /// The URL is invalid.
    #[error("{0}")]
    Url(String),
    /// A header is malformed. Lines count from 1.
    #[error("line {line} of the headers is not `Name: value`")]
    Header { line: usize },
    /// The node itself listens on this address.
    #[error("{0} is this node's own port")]
    OwnPort(String),
}

/// A remote HTTP endpoint. Its `Debug` output omits the values of its headers.
#[derive(Clone, Debug, PartialEq)]
pub struct Endpoint {
    pub origin: Origin,
    /// The path, with its query if it has one.
    pub path: String,
    headers: HeaderMap,
}

/// Returns the value of `Authorization` for a user and a password.
pub fn basic_authorization(user: &[u8], password: &[u8]) -> String {
    format!("Basic {}", STANDARD.encode([user, b":", password].concat()))
}

/// Returns a URL without its `USER:PASSWORD@`, and the value of `Authorization` for that part.
fn split_credentials(url: &str) -> (String, Option<String>) {
    let start = url.find("://").map_or(0, |index| index + "://".len());
    let (scheme, rest) = url.split_at(start);
    let authority = rest.split(['/', '?', '#']).next().unwrap_or_default();
    let Some((credentials, _)) = authority.rsplit_once('@') else {
        return (url.to_owned(), None);
    };

    let (user, password) = credentials.split_once(':').unwrap_or((credentials, ""));
    let decode = |text| Vec::from_iter(percent_encoding::percent_decode_str(text));
    let authorization = basic_authorization(&decode(user), &decode(password));
    (
        format!("{scheme}{}", &rest[credentials.len() + 1..]),
        Some(authorization),
    )
}

impl Endpoint {
    /// Parses a URL, and headers such as `Authorization: Bearer TOKEN` with one on each line.
    /// Without that header, a `USER:PASSWORD@` in the URL is sent as basic authentication.
    ///
    /// # Errors
    ///
    /// The URL or a header is invalid. The error does not quote the value of a header.
    pub fn parse(url: &str, header_lines: &str) -> Result<Self, EndpointError> {
        let (url, authorization) = split_credentials(url);
        let (origin, path) =
            Origin::parse(&url).map_err(|error| EndpointError::Url(error.to_string()))?;

        let mut headers = HeaderMap::new();
        let lines = (1..).zip(header_lines.trim_start_matches('\u{feff}').lines());
        for (number, line) in lines.filter(|(_, line)| !line.trim().is_empty()) {
            let header = line.split_once(':').and_then(|(name, value)| {
                HeaderName::try_from(name.trim())
                    .ok()
                    .zip(HeaderValue::try_from(value.trim()).ok())
            });
            let (name, mut value) = header.ok_or(EndpointError::Header { line: number })?;
            value.set_sensitive(true);
            headers.append(name, value);
        }

        if let Some(Ok(mut value)) = authorization.map(HeaderValue::try_from) {
            value.set_sensitive(true);
            headers.entry(AUTHORIZATION).or_insert(value);
        }

        Ok(Self {
            origin,
            path,
            headers,
        })
    }

    /// Parses the URL of an HTTP proxy.
    ///
    /// # Errors
    ///
    /// The URL is invalid, or starts with `https://`.
    pub fn parse_proxy(url: &str) -> Result<Proxy, EndpointError> {
        let mut endpoint = Self::parse(url, "")?;
        if endpoint.origin.is_tls() {
            return Err(EndpointError::Url(
                "the URL of a proxy must begin with http://".to_owned(),
            ));
        }
        Ok(Proxy {
            address: endpoint.origin.address().to_owned(),
            authorization: endpoint.headers.remove(AUTHORIZATION),
        })
    }

    /// Removes the values of the URL's query from the server's response, which may quote them.
    pub(crate) fn redact_query(&self, text: &str) -> String {
        // A short value is no token, and is likely to occur in the text by chance.
        const TOKEN_BYTES_MIN: usize = 6;

        let (_, query) = self.path.split_once('?').unwrap_or_default();
        let values = query
            .split('&')
            .filter_map(|pair| Some(pair.split_once('=')?.1));
        values
            .filter(|value| value.len() >= TOKEN_BYTES_MIN)
            .fold(text.to_owned(), |text, value| text.replace(value, "***"))
    }

    /// Returns the URL, without its user and password.
    pub fn url(&self) -> String {
        let scheme = if self.origin.is_tls() {
            "https"
        } else {
            "http"
        };
        format!("{scheme}://{}{}", self.origin.address(), self.path)
    }

    /// Checks that the endpoint is not the port that the node itself listens on, because requests
    /// would then be forwarded without end.
    ///
    /// # Errors
    ///
    /// The endpoint is `own`.
    pub fn reject_own_port(self, own: SocketAddr) -> Result<Self, EndpointError> {
        let address = self.origin.address().replace("localhost:", "127.0.0.1:");
        let is_own = |socket: SocketAddr| {
            socket == own
                || socket.port() == own.port()
                    && socket.ip().is_loopback()
                    && own.ip().is_unspecified()
        };
        if address.parse().is_ok_and(is_own) {
            return Err(EndpointError::OwnPort(address));
        }
        Ok(self)
    }

    /// Returns the endpoint of a route below this endpoint's path.
    #[must_use]
    pub fn with_route(&self, route: &str) -> Self {
        let (path, query) = self
            .path
            .split_at(self.path.find('?').unwrap_or(self.path.len()));
        Self {
            path: format!("{}{route}{query}", path.trim_end_matches('/')),
            ..self.clone()
        }
    }

    /// Starts a request with the endpoint's path and headers.
    pub fn request(&self, method: Method) -> Builder {
        let request = Builder::new()
            .method(method)
            .uri(&self.path)
            .header("user-agent", concat!("Diwan/", env!("CARGO_PKG_VERSION")));
        self.headers.iter().fold(request, |request, (name, value)| {
            request.header(name, value)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_token_in_the_query_is_removed_from_an_error() {
        let endpoint = Endpoint::parse("http://localhost/write?db=a&token=token-123", "").unwrap();
        let text = endpoint.redact_query("cannot POST /write?db=a&token=token-123");
        assert_eq!(text, "cannot POST /write?db=a&token=***");
    }
}
