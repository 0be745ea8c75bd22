//! A client for the key-value store. It has one connection per member and sends one request at a
//! time.

use std::io::{self, Read as _, Write as _};
use std::net::{SocketAddr, SocketAddrV4, TcpStream};
use std::time::{Duration, Instant};

use diwan_wire_bolt::{Decoded, FrameWriter, Head, Kind, decode};

/// The outcome of a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RequestResult {
    /// The request succeeded. A get includes the value, if the key exists.
    Done(Option<Vec<u8>>),
    /// The request was not applied. Includes the leader's port if the response names it.
    NotDone(Option<u16>),
    /// The request may or may not have been applied.
    Unknown,
}

/// Connections to the members.
pub struct Client {
    addresses: Vec<SocketAddrV4>,
    connections: Vec<(u16, TcpStream)>,
    next_id: u32,
}

/// Request timeout.
pub const TIMEOUT: Duration = Duration::from_millis(1500);

const REQUEST_CLASS: &[u8] = b"harness.KvRequest";

impl Client {
    /// Creates a client for the members at `addresses`.
    pub fn new(addresses: &[SocketAddrV4]) -> Client {
        Client {
            addresses: addresses.to_vec(),
            connections: Vec::new(),
            next_id: 0,
        }
    }

    /// Sends a put to the member on `port`.
    pub fn put(&mut self, port: u16, key: &str, value: &[u8]) -> RequestResult {
        self.send_request(port, 1, key, value)
    }

    /// Sends a linearizable get to the member on `port`.
    pub fn get(&mut self, port: u16, key: &str) -> RequestResult {
        self.send_request(port, 2, key, &[])
    }

    fn send_request(&mut self, port: u16, operation: u8, key: &str, value: &[u8]) -> RequestResult {
        let index = self
            .connections
            .iter()
            .position(|(candidate, _)| *candidate == port);
        let mut stream = match index {
            Some(index) => self.connections.swap_remove(index).1,
            None => match self.connect(port) {
                Ok(stream) => stream,
                Err(_) => return RequestResult::NotDone(None),
            },
        };

        self.next_id += 1;
        match exchange_frames(&mut stream, self.next_id, operation, key, value) {
            Ok(content) => {
                self.connections.push((port, stream));
                parse_result(operation, &content)
            }
            Err(_) => RequestResult::Unknown,
        }
    }

    fn connect(&self, port: u16) -> io::Result<TcpStream> {
        let candidate = self
            .addresses
            .iter()
            .find(|candidate| candidate.port() == port);
        let address = SocketAddr::V4(*candidate.ok_or(io::ErrorKind::NotFound)?);
        let stream = TcpStream::connect_timeout(&address, TIMEOUT)?;
        stream.set_nodelay(true)?;
        stream.set_write_timeout(Some(TIMEOUT))?;
        Ok(stream)
    }
}

/// Sends one request to the key-value store over Bolt, and returns the content of its response.
fn exchange_frames(
    stream: &mut TcpStream,
    id: u32,
    operation: u8,
    key: &str,
    value: &[u8],
) -> io::Result<Vec<u8>> {
    let deadline = Instant::now() + TIMEOUT;

    let mut out = Vec::new();
    let mut writer = FrameWriter::begin(
        &mut out,
        // Codec 1 is Hessian2.
        Head::request(id, 1, TIMEOUT.as_millis() as i32),
        REQUEST_CLASS,
    );
    let content = writer.content();
    content.push(operation);
    content.extend_from_slice(&(key.len() as u32).to_be_bytes());
    content.extend_from_slice(key.as_bytes());
    content.extend_from_slice(value);
    writer.finish().map_err(io::Error::other)?;
    stream.write_all(&out)?;

    let mut input = Vec::new();
    let mut buffer = [0; 4096];
    loop {
        let remaining = deadline.saturating_duration_since(Instant::now());
        // A socket rejects a timeout of zero, so wait for at least 1 ms.
        stream.set_read_timeout(Some(remaining.max(Duration::from_millis(1))))?;
        let bytes = stream.read(&mut buffer)?;
        if bytes == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        input.extend_from_slice(&buffer[..bytes]);

        match decode(&input, 1 << 20).map_err(io::Error::other)? {
            Decoded::Frame { frame, .. } if frame.head.id == id => {
                return match frame.head.kind {
                    Kind::Response { status: 0 } => Ok(frame.content.to_vec()),
                    _ => Err(io::Error::other("unexpected response from the store")),
                };
            }
            _ if Instant::now() >= deadline => return Err(io::ErrorKind::TimedOut.into()),
            _ => {}
        }
    }
}

fn parse_result(operation: u8, content: &[u8]) -> RequestResult {
    match content.split_first() {
        Some((0, value)) if operation == 2 => RequestResult::Done(Some(value.to_vec())),
        Some((0, _)) => RequestResult::Done(None),
        Some((1, leader)) => {
            let leader = String::from_utf8_lossy(leader);
            RequestResult::NotDone(leader.split(':').nth(1).and_then(|port| port.parse().ok()))
        }
        Some((2, _)) => RequestResult::Done(None),
        // These are the prefixes of `ProposalError` in this and in earlier releases. After any
        // other error, the write may have been applied.
        Some((3, reason))
            if reason.starts_with(b"rejected: ") || reason.starts_with(b"not carried out") =>
        {
            RequestResult::NotDone(None)
        }
        _ => RequestResult::Unknown,
    }
}
