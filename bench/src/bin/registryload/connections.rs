//! An event loop for many Bolt connections on one thread.

use std::io::{self, ErrorKind, Read as _, Write as _};
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use diwan_wire_bolt::{Decoded, Frame, FrameWriter, Head, Kind, Status, decode};
use diwan_wire_hessian::Dialect;
use diwan_wire_registry::{Answer, Codec, Request, SyncResult};
use mio::net::TcpStream;
use mio::{Events, Interest, Poll, Token};

use crate::BenchResult;

pub(crate) const CODEC: Codec = Codec::Hessian(Dialect::Draft);
/// A connection and its buffers.
pub(crate) struct Connection {
    pub(crate) stream: TcpStream,
    input: Vec<u8>,
    pub(crate) output: Vec<u8>,
    /// If true, received data is discarded.
    pub(crate) discards_input: bool,
}

/// All connections of this process.
pub(crate) struct ConnectionSet {
    pub(crate) poll: Poll,
    events: Events,
    pub(crate) links: Vec<Connection>,
    buffer: Vec<u8>,
    next_id: u32,
}

/// A received frame.
pub(crate) enum ReceivedFrame<'a> {
    Response,
    Request(&'a Frame<'a>),
}

impl ConnectionSet {
    pub(crate) fn new() -> io::Result<Self> {
        Ok(Self {
            poll: Poll::new()?,
            events: Events::with_capacity(4096),
            links: Vec::new(),
            buffer: vec![0; 256 << 10],
            next_id: 1,
        })
    }

    pub(crate) fn add(&mut self, mut stream: TcpStream) -> io::Result<usize> {
        let index = self.links.len();
        stream.set_nodelay(true)?;
        let interest = Interest::READABLE | Interest::WRITABLE;
        self.poll
            .registry()
            .register(&mut stream, Token(index), interest)?;

        self.links.push(Connection {
            stream,
            input: Vec::new(),
            output: Vec::new(),
            discards_input: false,
        });
        Ok(index)
    }

    pub(crate) fn connect(&mut self, address: SocketAddr, count: usize) -> io::Result<()> {
        for _ in 0..count {
            let stream = std::net::TcpStream::connect(address)?;
            stream.set_nonblocking(true)?;
            self.add(TcpStream::from_std(stream))?;
        }
        Ok(())
    }

    pub(crate) fn queue_request(&mut self, link: usize, request: &Request) -> io::Result<()> {
        let id = self.next_id;
        self.next_id += 1;
        let output = &mut self.links[link].output;
        let head = Head::request(id, CODEC.byte(), 10_000);
        write_frame(output, head, request.class(CODEC), |out| {
            request.encode(CODEC, out);
        })?;
        Ok(())
    }

    pub(crate) fn flush(&mut self, link: usize) -> io::Result<()> {
        let Connection { stream, output, .. } = &mut self.links[link];
        while !output.is_empty() {
            match stream.write(output) {
                Ok(0) => return Err(ErrorKind::WriteZero.into()),
                Ok(count) => drop(output.drain(..count)),
                Err(error) if error.kind() == ErrorKind::WouldBlock => break,
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    /// Polls once, passes each received frame to `on_frame`, and writes pending output. Returns
    /// true if the listener has new connections.
    pub(crate) fn poll_once(
        &mut self,
        timeout: Duration,
        mut on_frame: impl FnMut(usize, ReceivedFrame<'_>, &mut Vec<u8>),
    ) -> io::Result<bool> {
        self.poll.poll(&mut self.events, Some(timeout))?;

        let mut has_new_connections = false;
        for event in &self.events {
            let Token(index) = event.token();
            // The only token without a connection is that of the listener.
            let Some(link) = self.links.get_mut(index) else {
                has_new_connections = true;
                continue;
            };

            loop {
                let count = match link.stream.read(&mut self.buffer) {
                    Ok(0) => return Err(ErrorKind::UnexpectedEof.into()),
                    Ok(count) => count,
                    Err(error) if error.kind() == ErrorKind::WouldBlock => break,
                    Err(error) => return Err(error),
                };

                if link.discards_input {
                    continue;
                }

                link.input.extend_from_slice(&self.buffer[..count]);
                let consumed = for_each_frame(&link.input, |frame| {
                    let received = match frame.head.kind {
                        Kind::Response { .. } => ReceivedFrame::Response,
                        _ => ReceivedFrame::Request(frame),
                    };
                    on_frame(index, received, &mut link.output);
                })?;
                link.input.drain(..consumed);
                if link.input.is_empty() {
                    // Release the buffer, so that idle connections use no memory.
                    link.input = Vec::new();
                }

                // A short read means that the socket is drained.
                if count < self.buffer.len() {
                    break;
                }
            }

            while !link.output.is_empty() {
                match link.stream.write(&link.output) {
                    Ok(count) => drop(link.output.drain(..count)),
                    Err(error) if error.kind() == ErrorKind::WouldBlock => break,
                    Err(error) => return Err(error),
                }
            }
            if link.output.is_empty() {
                link.output = Vec::new();
            }
        }

        Ok(has_new_connections)
    }

    /// Processes frames until `is_done` returns true. Responses are reported to `on_response`.
    /// Pushes are passed to `on_push` and acknowledged.
    pub(crate) fn run_until(
        &mut self,
        mut on_response: impl FnMut(usize),
        mut on_push: impl FnMut(usize, &Frame<'_>),
        is_done: impl Fn() -> bool,
    ) -> BenchResult {
        let deadline = Instant::now() + Duration::from_secs(300);
        while !is_done() {
            if Instant::now() > deadline {
                return Err("timed out after 300 s waiting for the registry".into());
            }

            self.poll_once(
                Duration::from_millis(100),
                |link, received, out| match received {
                    ReceivedFrame::Response => on_response(link),
                    ReceivedFrame::Request(frame) => {
                        on_push(link, frame);
                        acknowledge_push(frame, out);
                    }
                },
            )?;
        }
        Ok(())
    }
}

pub(crate) fn write_frame(
    out: &mut Vec<u8>,
    head: Head,
    class: &str,
    content: impl FnOnce(&mut Vec<u8>),
) -> io::Result<()> {
    let mut writer = FrameWriter::begin(out, head, class.as_bytes());
    content(writer.content());
    writer.finish().map_err(io::Error::other)
}

/// Passes each complete frame at the start of `input` to `on_frame`, and returns their total
/// length.
pub(crate) fn for_each_frame(
    input: &[u8],
    mut on_frame: impl FnMut(&Frame<'_>),
) -> io::Result<usize> {
    let mut consumed = 0;
    while consumed < input.len() {
        match decode(&input[consumed..], diwan_wire_bolt::FRAME_BYTES_MAX_DEFAULT) {
            Ok(Decoded::Frame { frame, bytes }) => {
                on_frame(&frame);
                consumed += bytes;
            }
            Ok(Decoded::Incomplete { .. }) => break,
            other => return Err(io::Error::other(format!("invalid frame: {other:?}"))),
        }
    }
    Ok(consumed)
}

pub(crate) fn acknowledge_push(push: &Frame<'_>, out: &mut Vec<u8>) {
    let response = Answer::Result(SyncResult {
        success: true,
        message: None,
    });

    let written = write_frame(
        out,
        push.head.response(Status::Success),
        response.class(CODEC),
        |out| {
            response.encode(CODEC, out);
        },
    );
    assert!(written.is_ok());
}
