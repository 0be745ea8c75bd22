//! Requests through an HTTP proxy.
//!
//! Source: RFC 9110, section 9.3.6

use std::io;

use bytes::Bytes;
use hyper::Request;
use hyper::header::{HeaderValue, PROXY_AUTHORIZATION};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

use super::{Error, Origin};

/// Maximum size of the response to `CONNECT`.
const RESPONSE_BYTES_MAX: usize = 8 << 10;

/// A proxy that is reached without TLS.
#[derive(Clone, Debug, PartialEq)]
pub struct Proxy {
    /// `HOST:PORT`.
    pub address: String,
    pub authorization: Option<HeaderValue>,
}

impl Proxy {
    /// Addresses a plaintext request to the proxy, which needs the whole URL.
    pub(super) fn address_request(
        &self,
        origin: &Origin,
        request: &mut Request<Bytes>,
    ) -> Result<(), Error> {
        let url = format!("http://{}{}", origin.address(), request.uri());
        *request.uri_mut() = url.parse().map_err(hyper::http::Error::from)?;
        if let Some(authorization) = self.authorization.clone() {
            request
                .headers_mut()
                .insert(PROXY_AUTHORIZATION, authorization);
        }
        Ok(())
    }

    /// Asks the proxy at the other end of `stream` to relay the connection to `origin`.
    pub(super) async fn open_tunnel(
        &self,
        origin: &Origin,
        stream: &mut TcpStream,
    ) -> io::Result<()> {
        let address = origin.address();
        let mut request = format!("CONNECT {address} HTTP/1.1\r\nHost: {address}\r\n").into_bytes();
        if let Some(authorization) = &self.authorization {
            request.extend([b"Proxy-Authorization: ", authorization.as_bytes(), b"\r\n"].concat());
        }
        request.extend(b"\r\n");
        stream.write_all(&request).await?;

        // Nothing follows the head of a successful response, because the client speaks first in TLS.
        let has_whole_head = |bytes: &[u8]| bytes.windows(4).any(|end| end == b"\r\n\r\n");
        let mut response = Vec::new();
        while !has_whole_head(&response) && response.len() < RESPONSE_BYTES_MAX {
            if stream.read_buf(&mut response).await? == 0 {
                break;
            }
        }

        let response = String::from_utf8_lossy(&response);
        let status = response.split_ascii_whitespace().nth(1).unwrap_or("none");
        if status.starts_with('2') {
            return Ok(());
        }
        Err(io::Error::other(format!(
            "the proxy refused the connection with status {status:.4}"
        )))
    }
}
