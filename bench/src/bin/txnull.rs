//! A no-op Seata coordinator that responds to each request immediately.
//!
//! It shows the maximum throughput of Seata's clients. A benchmark result that is close to this
//! maximum measures the client and not the coordinator.

use std::io::{self, ErrorKind, Read as _, Write as _};
use std::net::SocketAddr;

use clap::Parser;
use diwan_wire_seata::frame::{Decoded, EncodingCodes, FRAME_BYTES_MAX, Kind, decode, write};
use diwan_wire_seata::{GlobalStatus, IdentifyResponse, Message, Outcome, binary};
use mio::net::{TcpListener, TcpStream};
use mio::{Events, Interest, Poll, Token};

#[derive(Parser)]
struct Arguments {
    /// Address to listen on
    #[arg(long, default_value = "127.0.0.1:8091")]
    listen: SocketAddr,
}

const LISTENER: Token = Token(usize::MAX);

struct Connection {
    stream: TcpStream,
    input: Vec<u8>,
    output: Vec<u8>,
}

impl Connection {
    /// Responds to the available requests. Returns false if the client has disconnected.
    fn serve_requests(&mut self, buffer: &mut [u8], last_xid: &mut i64) -> io::Result<bool> {
        loop {
            match self.stream.read(buffer) {
                Ok(0) => return Ok(false),
                Ok(count) => self.input.extend_from_slice(&buffer[..count]),
                Err(error) if error.kind() == ErrorKind::WouldBlock => break,
                Err(error) => return Err(error),
            }
        }

        let mut consumed = 0;
        while let Ok(Decoded::Frame { frame, bytes }) =
            decode(&self.input[consumed..], FRAME_BYTES_MAX)
        {
            consumed += bytes;
            let id = frame.id;
            if frame.kind == Kind::Ping {
                write(
                    &mut self.output,
                    Kind::Pong,
                    EncodingCodes::DEFAULT,
                    id,
                    |_| {},
                );
                continue;
            }

            let request = binary::decode(frame.body).map_err(io::Error::other)?;
            if let Some(response) = response_to(&request, last_xid) {
                write(
                    &mut self.output,
                    Kind::Response,
                    EncodingCodes::DEFAULT,
                    id,
                    |out| {
                        binary::encode(&response, out);
                    },
                );
            }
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

fn response_to(request: &Message, last_xid: &mut i64) -> Option<Message> {
    let identified = || IdentifyResponse {
        accepted: true,
        version: "2.6.0".to_owned(),
    };

    Some(match request {
        Message::RegisterTm(_) => Message::RegisterTmResult(identified()),
        Message::RegisterRm { .. } => Message::RegisterRmResult(identified()),
        Message::GlobalBegin { .. } => {
            *last_xid += 1;
            Message::GlobalBeginResult {
                outcome: Outcome::SUCCESS,
                xid: format!("127.0.0.1:8091:{last_xid}"),
                extra_data: String::new(),
            }
        }
        Message::GlobalCommit(_) => {
            Message::GlobalCommitResult(Outcome::SUCCESS, GlobalStatus::Committed)
        }
        Message::GlobalRollback(_) => {
            Message::GlobalRollbackResult(Outcome::SUCCESS, GlobalStatus::Rollbacked)
        }
        _ => return None,
    })
}

/// Runs the event loop: accepts connections and responds to their requests.
fn main() -> io::Result<()> {
    let arguments = Arguments::parse();
    let mut poll = Poll::new()?;
    let mut events = Events::with_capacity(1024);
    let mut listener = TcpListener::bind(arguments.listen)?;
    poll.registry()
        .register(&mut listener, LISTENER, Interest::READABLE)?;

    // A connection's token is its index. The slot of a closed connection is not reused.
    let mut links: Vec<Option<Connection>> = Vec::new();
    let mut buffer = vec![0; 256 << 10];
    let mut last_xid = 0;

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
                    .serve_requests(&mut buffer, &mut last_xid)
                    .unwrap_or(false)
            {
                *slot = None;
            }
        }
    }
}
