//! A Nacos client's gRPC connection, reduced to the HTTP/2 frames that a listener needs.
//!
//! A general HTTP/2 client uses more CPU time for a call than the server does, so it would be the
//! bottleneck. Like grpc-java, this one indexes its headers and sends a call in one write. It does
//! not decode response headers, and its messages are too small to exhaust a send window.

use std::collections::VecDeque;
use std::net::SocketAddr;

use bytes::{Buf as _, BufMut as _, BytesMut};
use diwan_wire_nacos::Payload;
use prost::Message as _;
use serde_json::json;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

use crate::{BoxError, TOKEN};

// Frame types and flags of RFC 9113.
const DATA: u8 = 0;
const HEADERS: u8 = 1;
const RST_STREAM: u8 = 3;
const SETTINGS: u8 = 4;
const PING: u8 = 6;
const GOAWAY: u8 = 7;
const WINDOW_UPDATE: u8 = 8;
const END_STREAM: u8 = 1;
const ACK: u8 = 1;
const END_HEADERS: u8 = 4;
const FRAME_HEADER_BYTES: usize = 9;

const WINDOW_BYTES: u32 = 1 << 30;
/// The stream that carries the session and its pushes.
const SESSION_STREAM: u32 = 1;

// Header blocks of RFC 7541. The first two add their literals to the dynamic table.
const SESSION_HEADERS: &[u8] = b"\x83\x86\x44\x20/BiRequestStream/requestBiStream\x41\x05nacos\
    \x5f\x10application/grpc\x40\x02te\x08trailers";
const FIRST_CALL_HEADERS: &[u8] = b"\x83\x86\x44\x10/Request/request\xc1\xc0\xbf";
const CALL_HEADERS: &[u8] = b"\x83\x86\xbe\xc1\xc0\xbf";

pub(crate) struct Connection {
    socket: TcpStream,
    received: BytesMut,
    unsent: Vec<u8>,
    /// ID of the newest stream.
    stream: u32,
    /// Whether the newest call still lacks its message. Its trailers can arrive in a later read.
    is_calling: bool,
    /// Received bytes for which the connection's window has not been raised again.
    window_used: u32,
    /// The incomplete gRPC messages of the session and of the current call.
    partial: [BytesMut; 2],
    pushes: VecDeque<Payload>,
    response: Option<Payload>,
}

impl Connection {
    /// Connects to the gRPC port that belongs to the HTTP port `server`, and opens a session. Nacos
    /// accepts instances only if its `module` is `naming`.
    pub(crate) async fn open(server: SocketAddr, module: &str) -> Result<Self, BoxError> {
        let socket = TcpStream::connect((server.ip(), server.port() + 1000)).await?;
        socket.set_nodelay(true)?;

        let mut connection = Self {
            socket,
            received: BytesMut::new(),
            unsent: b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n".to_vec(),
            stream: SESSION_STREAM,
            is_calling: false,
            window_used: 0,
            partial: Default::default(),
            pushes: VecDeque::new(),
            response: None,
        };

        let window = WINDOW_BYTES.to_be_bytes();
        // Setting 4 is the initial window of a stream.
        connection.queue_frame(SETTINGS, 0, 0, &[&[0, 4], &window[..]].concat());
        connection.queue_frame(WINDOW_UPDATE, 0, 0, &window);
        connection.queue_frame(HEADERS, END_HEADERS, SESSION_STREAM, SESSION_HEADERS);

        let setup =
            json!({"clientVersion": "configload", "tenant": "", "labels": {"module": module}});
        connection
            .send_on_session("ConnectionSetupRequest", &setup.to_string())
            .await?;
        Ok(connection)
    }

    fn queue_frame(&mut self, kind: u8, flags: u8, stream: u32, content: &[u8]) {
        self.unsent.put_uint(content.len() as u64, 3);
        self.unsent.extend([kind, flags]);
        self.unsent.put_u32(stream);
        self.unsent.extend_from_slice(content);
    }

    fn queue_message(&mut self, flags: u8, stream: u32, class: &str, json: &str) {
        let mut payload = Payload::new(class, json.into());
        if let (Some(metadata), Some(token)) = (&mut payload.metadata, TOKEN.get()) {
            let headers = &mut metadata.headers;
            headers.insert("accessToken".to_owned(), token.clone());
        }
        let length = (payload.encoded_len() as u32).to_be_bytes();
        let message = [&[0][..], &length, &payload.encode_to_vec()].concat();
        self.queue_frame(DATA, flags, stream, &message);
    }

    async fn flush(&mut self) -> Result<(), BoxError> {
        self.socket.write_all(&self.unsent).await?;
        self.unsent.clear();
        Ok(())
    }

    /// Sends a message on the session's stream, in a write of its own.
    pub(crate) async fn send_on_session(
        &mut self,
        class: &str,
        json: &str,
    ) -> Result<(), BoxError> {
        self.queue_message(0, SESSION_STREAM, class, json);
        self.flush().await
    }

    /// Makes a unary call and returns its response.
    pub(crate) async fn call(&mut self, class: &str, json: &str) -> Result<Payload, BoxError> {
        let is_first = self.stream == SESSION_STREAM;
        let headers = if is_first {
            FIRST_CALL_HEADERS
        } else {
            CALL_HEADERS
        };

        // Streams that a client opens have odd IDs.
        self.stream += 2;
        self.is_calling = true;
        self.queue_frame(HEADERS, END_HEADERS, self.stream, headers);
        self.queue_message(END_STREAM, self.stream, class, json);

        loop {
            if let Some(response) = self.response.take() {
                return Ok(response);
            }
            self.receive().await?;
        }
    }

    /// Returns the server's next push.
    pub(crate) async fn next_push(&mut self) -> Result<Payload, BoxError> {
        loop {
            if let Some(push) = self.pushes.pop_front() {
                return Ok(push);
            }
            self.receive().await?;
        }
    }

    /// Sends the pending frames, reads once, and handles the complete frames.
    async fn receive(&mut self) -> Result<(), BoxError> {
        self.flush().await?;
        self.received.reserve(2_048);
        if self.socket.read_buf(&mut self.received).await? == 0 {
            return Err("the server closed the connection".into());
        }

        while let Some(header) = self.received.first_chunk::<FRAME_HEADER_BYTES>() {
            let mut header = &header[..];
            let length = header.get_uint(3) as usize;
            let kind = header.get_u8();
            let flags = header.get_u8();
            let stream = header.get_u32();

            if self.received.len() < FRAME_HEADER_BYTES + length {
                break;
            }

            self.received.advance(FRAME_HEADER_BYTES);
            let content = self.received.split_to(length);
            self.handle_frame(kind, flags, stream, &content)?;
        }
        Ok(())
    }

    fn handle_frame(
        &mut self,
        kind: u8,
        flags: u8,
        stream: u32,
        content: &[u8],
    ) -> Result<(), BoxError> {
        let is_awaited = stream == SESSION_STREAM || stream == self.stream && self.is_calling;
        match kind {
            DATA => self.handle_data(stream, content)?,
            SETTINGS if flags & ACK == 0 => self.queue_frame(SETTINGS, ACK, 0, &[]),
            PING if flags & ACK == 0 => self.queue_frame(PING, ACK, 0, content),
            GOAWAY => return Err("the server is closing the connection".into()),
            HEADERS | RST_STREAM
                if is_awaited && (kind == RST_STREAM || flags & END_STREAM != 0) =>
            {
                return Err(format!("stream {stream} ended without a message").into());
            }
            _ => {}
        }
        Ok(())
    }

    fn handle_data(&mut self, stream: u32, content: &[u8]) -> Result<(), BoxError> {
        self.window_used += content.len() as u32;
        if self.window_used > WINDOW_BYTES / 2 {
            let increment = std::mem::take(&mut self.window_used).to_be_bytes();
            self.queue_frame(WINDOW_UPDATE, 0, 0, &increment);
        }

        let partial = &mut self.partial[usize::from(stream != SESSION_STREAM)];
        partial.extend_from_slice(content);
        while let Some(&[_, a, b, c, d]) = partial.first_chunk()
            && let end = 5 + u32::from_be_bytes([a, b, c, d]) as usize
            && partial.len() >= end
        {
            let payload = Payload::decode(&partial[5..end])?;
            partial.advance(end);
            if stream == SESSION_STREAM {
                self.pushes.push_back(payload);
            } else {
                self.is_calling = false;
                self.response = Some(payload);
            }
        }
        Ok(())
    }
}
