//! A minimal HTTP client, which sends exactly the headers that a test specifies.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;

use crate::wait_timeout;

/// Sends a request such as `GET /livez`. Each line of `headers` ends with CRLF. Returns the status
/// code and the body, or `None` if no response arrives.
pub fn raw_http_request(
    address: &str,
    request: &str,
    headers: &str,
    body: &str,
) -> Option<(u16, String)> {
    let mut stream = TcpStream::connect(address).ok()?;
    stream.set_read_timeout(Some(wait_timeout())).unwrap();

    // One write, so that a server that rejects the head does not close before the body is sent.
    let message = format!(
        "{request} HTTP/1.1\r\n{headers}Connection: close\r\nContent-Length: {}\r\n\r\n{body}",
        body.len()
    );
    stream.write_all(message.as_bytes()).ok()?;

    let mut response = String::new();
    stream.read_to_string(&mut response).ok()?;

    let (head, body) = response.split_once("\r\n\r\n")?;
    let status = head.split(' ').nth(1)?.parse().ok()?;
    Some((status, body.to_owned()))
}
