//! The server part of a URL.

use std::fmt;

use hyper::Uri;

/// The reason why a URL is invalid. Each variant contains the URL.
#[derive(Debug, thiserror::Error)]
pub enum UrlError {
    #[error("{0:?}: the URL must begin with http:// or https://")]
    Scheme(String),
    #[error("{0:?}: {1}")]
    Syntax(String, hyper::http::uri::InvalidUri),
    #[error("{0:?} names no host")]
    NoHost(String),
}

/// A server: its host and port, and whether it uses TLS.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Origin {
    is_tls: bool,
    address: String,
}

impl Origin {
    /// Returns the plaintext server at `HOST:PORT`.
    pub fn plain(address: impl fmt::Display) -> Self {
        Self {
            is_tls: false,
            address: address.to_string(),
        }
    }

    /// Splits a URL into its server and its path with the query. The scheme defaults to `http`.
    /// # Errors
    /// The URL is malformed, has no host, or has another scheme than `http` or `https`.
    pub fn parse(url: &str) -> Result<(Self, String), UrlError> {
        let (scheme, rest) = url.split_once("://").unwrap_or(("http", url));
        let is_tls = scheme.eq_ignore_ascii_case("https");
        if !is_tls && !scheme.eq_ignore_ascii_case("http") {
            return Err(UrlError::Scheme(url.to_owned()));
        }

        let uri = format!("http://{rest}")
            .parse::<Uri>()
            .map_err(|error| UrlError::Syntax(url.to_owned(), error))?;
        let host = uri
            .host()
            .filter(|host| !host.is_empty())
            .ok_or_else(|| UrlError::NoHost(url.to_owned()))?;

        let port = uri.port_u16().unwrap_or(if is_tls { 443 } else { 80 });
        let path = uri.path_and_query().map_or("", |path| path.as_str());
        let address = format!("{host}:{port}");
        Ok((Self { is_tls, address }, path.to_owned()))
    }

    /// Returns true for `https`.
    pub fn is_tls(&self) -> bool {
        self.is_tls
    }

    /// Returns `HOST:PORT`.
    pub fn address(&self) -> &str {
        &self.address
    }

    /// Returns the value of the header `Host`. It omits the scheme's default port, as the signature
    /// of a request to S3 does.
    pub(super) fn host_header(&self) -> &str {
        let default_port = if self.is_tls { ":443" } else { ":80" };
        self.address
            .strip_suffix(default_port)
            .unwrap_or(&self.address)
    }

    /// Returns the name that the server's certificate must contain.
    pub fn server_name(&self) -> &str {
        let host = self.address.rsplit_once(':').map_or("", |(host, _)| host);
        host.trim_matches(['[', ']'])
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn urls_are_split_into_server_and_path() {
        for (url, is_tls, address, path) in [
            ("http://10.0.0.1:9999/", false, "10.0.0.1:9999", "/"),
            ("http://h/job", false, "h:80", "/job"),
            ("10.0.0.1:9999", false, "10.0.0.1:9999", "/"),
            ("http://[::1]:9999/", false, "[::1]:9999", "/"),
            ("https://h/hook?to=me", true, "h:443", "/hook?to=me"),
        ] {
            let address = address.into();
            let expected = (Origin { is_tls, address }, path.into());
            assert_eq!(Origin::parse(url).unwrap(), expected);
        }

        for (url, host) in [
            ("https://h:443", "h"),
            ("http://h", "h"),
            ("https://h:80", "h:80"),
        ] {
            assert_eq!(Origin::parse(url).unwrap().0.host_header(), host);
        }

        let (origin, _) = Origin::parse("https://[::1]:1/").unwrap();
        assert_eq!(origin.server_name(), "::1");
        for invalid in ["https://", "http://", "", "http://a b", "ftp://h"] {
            assert!(Origin::parse(invalid).is_err(), "{invalid}");
        }
    }
}
