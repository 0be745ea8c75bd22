//! A minimal HTTP/1.1 implementation for peers that send `Content-Length` with every message.

use std::io::{self, BufRead as _, BufReader, Error, ErrorKind, Read as _, Write as _};
use std::net::TcpStream;
use std::time::Duration;

/// Read timeout of a connection.
const READ_TIMEOUT: Duration = Duration::from_secs(10);

/// Reads an HTTP message and returns its first line and its body.
///
/// # Errors
///
/// Fails if the connection closes or the message is malformed.
pub fn read_message(reader: &mut BufReader<&TcpStream>) -> io::Result<(String, String)> {
    let mut start_line = String::new();
    let mut line = String::new();
    let mut length = 0;
    if reader.read_line(&mut start_line)? == 0 {
        return Err(ErrorKind::UnexpectedEof.into());
    }

    loop {
        line.clear();
        reader.read_line(&mut line)?;
        let Some((name, value)) = line.split_once(':') else {
            break;
        };
        if name.eq_ignore_ascii_case("content-length") {
            length = value.trim().parse().map_err(Error::other)?;
        }
    }

    let mut body = vec![0; length];
    reader.read_exact(&mut body)?;
    Ok((start_line, String::from_utf8(body).map_err(Error::other)?))
}

/// A keep-alive connection that sends one request at a time.
pub struct Connection {
    address: String,
    stream: TcpStream,
}

impl Connection {
    /// Connects to `HOST:PORT`.
    ///
    /// # Errors
    ///
    /// Fails if the connection cannot be established.
    pub fn open(address: &str) -> io::Result<Self> {
        let stream = TcpStream::connect(address)?;
        stream.set_nodelay(true)?;
        stream.set_read_timeout(Some(READ_TIMEOUT))?;
        let address = address.to_owned();
        Ok(Self { address, stream })
    }

    /// Sends a `METHOD PATH` request with an XXL-JOB access token, and returns the response body.
    ///
    /// # Errors
    ///
    /// Fails if there is no response or its status is not 2xx. In the second case, the error
    /// contains the status and the body.
    pub fn send_json(
        &mut self,
        method_and_path: &str,
        token: &str,
        body: &str,
    ) -> io::Result<String> {
        let headers =
            format!("XXL-JOB-ACCESS-TOKEN: {token}\r\nContent-Type: application/json\r\n");
        self.send(method_and_path, &headers, body.as_bytes())
    }

    /// Sends a `METHOD PATH` request and returns the response body. Each line of `headers` must end
    /// with CRLF.
    ///
    /// # Errors
    ///
    /// Fails if there is no response or its status is not 2xx. In the second case, the error
    /// contains the status and the body.
    pub fn send(
        &mut self,
        method_and_path: &str,
        headers: &str,
        body: &[u8],
    ) -> io::Result<String> {
        let head = format!(
            "{method_and_path} HTTP/1.1\r\nHost: {}\r\n{headers}Content-Length: {}\r\n\r\n",
            self.address,
            body.len()
        );
        (&self.stream).write_all(&[head.as_bytes(), body].concat())?;

        let (status, response) = read_message(&mut BufReader::new(&self.stream))?;
        if status.starts_with("HTTP/1.1 2") {
            Ok(response)
        } else {
            Err(Error::other(format!(
                "{method_and_path}: {}: {response}",
                status.trim()
            )))
        }
    }
}
