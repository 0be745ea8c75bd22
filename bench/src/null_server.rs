//! The event loop of the servers that do no work. They show the cost of a protocol's system calls
//! and codec, and the maximum throughput of its clients.

use std::io::{self, ErrorKind, Read as _, Write as _};
use std::net::SocketAddr;

use mio::net::{TcpListener, TcpStream};
use mio::{Events, Interest, Poll, Token};

const LISTENER: Token = Token(usize::MAX);
const READ_BYTES: usize = 256 << 10;

/// A protocol that responds to each request immediately.
pub trait Responder {
    /// Appends the response to the request at the start of `input`, and returns the length of that
    /// request. Returns `None` if the request is incomplete.
    ///
    /// # Errors
    ///
    /// Fails if the request is malformed, which closes the connection.
    fn respond(&mut self, input: &[u8], output: &mut Vec<u8>) -> io::Result<Option<usize>>;
}

struct Connection {
    stream: TcpStream,
    input: Vec<u8>,
    output: Vec<u8>,
}

impl Connection {
    /// Responds to the available requests. Returns false if the client has disconnected.
    fn serve(&mut self, buffer: &mut [u8], responder: &mut impl Responder) -> io::Result<bool> {
        loop {
            match self.stream.read(buffer) {
                Ok(0) => return Ok(false),
                Ok(count) => self.input.extend_from_slice(&buffer[..count]),
                Err(error) if error.kind() == ErrorKind::WouldBlock => break,
                Err(error) => return Err(error),
            }
        }

        let mut consumed = 0;
        while let Some(bytes) = responder.respond(&self.input[consumed..], &mut self.output)? {
            consumed += bytes;
        }
        self.input.drain(..consumed);

        while !self.output.is_empty() {
            match self.stream.write(&self.output) {
                Ok(count) => drop(self.output.drain(..count)),
                Err(error) if error.kind() == ErrorKind::WouldBlock => break,
                Err(error) => return Err(error),
            }
        }
        Ok(true)
    }
}

/// Accepts connections and responds to their requests, on the calling thread.
///
/// # Errors
///
/// Returns only if the address cannot be bound or polling fails.
pub fn serve_forever(address: SocketAddr, mut responder: impl Responder) -> io::Result<()> {
    let mut poll = Poll::new()?;
    let mut events = Events::with_capacity(1024);
    let mut listener = TcpListener::bind(address)?;
    poll.registry()
        .register(&mut listener, LISTENER, Interest::READABLE)?;

    // A connection's token is its index. The slot of a closed connection is not reused.
    let mut links: Vec<Option<Connection>> = Vec::new();
    let mut buffer = vec![0; READ_BYTES];

    loop {
        match poll.poll(&mut events, None) {
            Err(error) if error.kind() == ErrorKind::Interrupted => continue,
            other => other?,
        }
        for event in &events {
            if event.token() == LISTENER {
                while let Ok((mut stream, _)) = listener.accept() {
                    stream.set_nodelay(true)?;
                    let interest = Interest::READABLE | Interest::WRITABLE;
                    poll.registry()
                        .register(&mut stream, Token(links.len()), interest)?;
                    links.push(Some(Connection {
                        stream,
                        input: Vec::new(),
                        output: Vec::new(),
                    }));
                }
            } else if let Some(slot) = links.get_mut(event.token().0)
                && let Some(connection) = slot
                && !connection
                    .serve(&mut buffer, &mut responder)
                    .unwrap_or(false)
            {
                *slot = None;
            }
        }
    }
}
