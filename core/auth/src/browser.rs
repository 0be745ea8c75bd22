//! Rejection of requests that a foreign web page makes through the user's browser.
//!
//! A page from any site can make the browser send requests to loopback or to an internal network.
//! The browser names the page in `Origin`, `Sec-Fetch-Site` or `Referer`. With DNS rebinding the
//! page counts as the server's own, but `Host` then has the foreign site's name.

use std::net::IpAddr;

use http::uri::Authority;
use http::{HeaderMap, Request, header};

/// Specifies which requests from a browser a port accepts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BrowserPolicy {
    /// The port serves web pages. Requests from those pages and links to them are accepted.
    pub serves_pages: bool,
    /// Only loopback protects the port, so `Host` must be `localhost` or a loopback address.
    pub loopback_only: bool,
}

/// The reason why a request counts as one from a foreign web page.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ForeignRequest {
    /// `Host` does not name loopback.
    #[error("this port accepts only requests for 127.0.0.1 or localhost; check the Host header")]
    Host,
    /// The browser reports another page as the source.
    #[error("this port rejects requests from other web pages (Origin, Sec-Fetch-Site or Referer)")]
    Origin,
}

impl BrowserPolicy {
    /// Checks the headers of a request.
    ///
    /// # Errors
    /// The request may come from a foreign web page.
    pub fn check<B>(self, request: &Request<B>) -> Result<(), ForeignRequest> {
        let headers = request.headers();
        // HTTP/2 has the host in the URI.
        let authority = request.uri().authority().map(Authority::as_str);
        let host = header_str(headers, "host")
            .or(authority)
            .unwrap_or_default();
        if self.loopback_only && !is_loopback(host) {
            return Err(ForeignRequest::Host);
        }

        let is_foreign = if self.serves_pages {
            // On a port that serves pages, GET changes nothing, and browsers send `Origin` with
            // every other method.
            header_str(headers, "origin").is_some_and(|origin| !is_origin_of(origin, host))
        } else {
            // The value `none` means that the user typed the address.
            headers.contains_key(header::ORIGIN)
                || headers.contains_key(header::REFERER)
                || header_str(headers, "sec-fetch-site").is_some_and(|site| site != "none")
        };

        if is_foreign {
            return Err(ForeignRequest::Origin);
        }
        Ok(())
    }
}

/// Returns a header's value. A value that is not ASCII is present but empty.
fn header_str<'h>(headers: &'h HeaderMap, name: &str) -> Option<&'h str> {
    let value = headers.get(name)?;
    Some(value.to_str().unwrap_or_default())
}

fn is_origin_of(origin: &str, host: &str) -> bool {
    let parts = origin.split_once("://");
    parts.is_some_and(|(scheme, origin_host)| {
        matches!(scheme, "http" | "https") && origin_host == host
    })
}

fn is_loopback(host: &str) -> bool {
    let Ok(authority) = host.parse::<Authority>() else {
        return false;
    };
    let name = authority.host().trim_matches(['[', ']']);
    name.eq_ignore_ascii_case("localhost") || name.parse().is_ok_and(|ip: IpAddr| ip.is_loopback())
}

#[cfg(test)]
mod tests {
    use super::ForeignRequest::{Host, Origin};
    use super::*;

    #[test]
    fn requests_from_foreign_pages_are_rejected() {
        // Host, another header, and the results for a port with pages and for one without.
        for (host, (name, value), with_pages, without_pages) in [
            ("127.0.0.1:1", ("accept", "*/*"), None, None),
            ("[::1]:1", ("accept", "*/*"), None, None),
            ("LOCALHOST", ("sec-fetch-site", "none"), None, None),
            (
                "localhost:1",
                ("origin", "http://localhost:1"),
                None,
                Some(Origin),
            ),
            (
                "localhost:1",
                ("sec-fetch-site", "cross-site"),
                None,
                Some(Origin),
            ),
            (
                "localhost:1",
                ("referer", "http://a.test/"),
                None,
                Some(Origin),
            ),
            (
                "localhost:1",
                ("origin", "http://localhost:2"),
                Some(Origin),
                Some(Origin),
            ),
            (
                "localhost:1",
                ("origin", "null"),
                Some(Origin),
                Some(Origin),
            ),
            (
                "a.test:1",
                ("origin", "http://a.test:1"),
                Some(Host),
                Some(Host),
            ),
            (
                "localhost.a.test",
                ("accept", "*/*"),
                Some(Host),
                Some(Host),
            ),
            ("", ("accept", "*/*"), Some(Host), Some(Host)),
        ] {
            let request = Request::get("/")
                .header("host", host)
                .header(name, value)
                .body(())
                .unwrap();

            for (serves_pages, expected) in [(true, with_pages), (false, without_pages)] {
                let policy = BrowserPolicy {
                    serves_pages,
                    loopback_only: true,
                };
                let result = policy.check(&request).err();
                assert_eq!(result, expected, "{host} {name}: {value}, {policy:?}");
            }
        }
    }
}
