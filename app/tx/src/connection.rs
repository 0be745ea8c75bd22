//! Reads and writes Seata frames on one TCP connection.

use std::io;

use diwan_wire_seata::Message;
use diwan_wire_seata::body::{self, BodyEncoding, BodyError};
use diwan_wire_seata::frame::{self, Decoded, EncodingCodes, FRAME_BYTES_MAX, Frame, Kind};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::net::tcp::{ReadHalf, WriteHalf};
use tokio::sync::mpsc;

/// Buffer space reserved for each read.
const READ_BYTES: usize = 16 << 10;
/// Batch size at which queued frames are flushed. Further frames go into the next write.
const WRITE_BYTES: usize = 256 << 10;

/// A frame's kind, ID and message. Pings and pongs have no message.
pub(crate) type FrameContent = (Kind, i32, Option<Message>);

/// Connects, then sends `frames` and passes incoming frames to `received`. Returns the reason why
/// the connection ended.
pub(crate) async fn run_connection(
    addr: String,
    connected: impl FnOnce(),
    mut frames: mpsc::UnboundedReceiver<FrameContent>,
    received: impl FnMut(FrameContent),
) -> String {
    let mut stream = match connect_tcp(&addr).await {
        Ok(stream) => stream,
        Err(error) => return error.to_string(),
    };

    connected();
    let (read, write) = stream.split();
    tokio::select! {
        reason = read_frames(read, received) => reason,
        error = write_frames(write, &mut frames) => error.map_or_else(|error| error.to_string(), |()| "closed".to_owned()),
    }
}

async fn connect_tcp(addr: &str) -> io::Result<TcpStream> {
    let stream = TcpStream::connect(addr).await?;
    stream.set_nodelay(true)?;
    Ok(stream)
}

async fn write_frames(
    mut stream: WriteHalf<'_>,
    frames: &mut mpsc::UnboundedReceiver<FrameContent>,
) -> io::Result<()> {
    let mut out = Vec::new();
    while let Some(first) = frames.recv().await {
        encode_frame(&mut out, &first);
        while out.len() < WRITE_BYTES
            && let Ok(next) = frames.try_recv()
        {
            encode_frame(&mut out, &next);
        }

        stream.write_all(&out).await?;
        out.clear();
        out.shrink_to(READ_BYTES);
    }
    Ok(())
}

fn encode_frame(out: &mut Vec<u8>, (kind, id, message): &FrameContent) {
    match message {
        Some(message) => body::write_message_frame(out, *kind, BodyEncoding::DEFAULT, *id, message),
        None => frame::write(out, *kind, EncodingCodes::DEFAULT, *id, |_| {}),
    }
}

async fn read_frames(mut stream: ReadHalf<'_>, mut received: impl FnMut(FrameContent)) -> String {
    let mut input = Vec::new();
    loop {
        input.reserve(READ_BYTES);
        match stream.read_buf(&mut input).await {
            Ok(0) => return "the coordinator closed the connection".to_owned(),
            Ok(_) => {}
            Err(error) => return error.to_string(),
        }

        let mut offset = 0;
        loop {
            match frame::decode(&input[offset..], FRAME_BYTES_MAX) {
                Ok(Decoded::Frame { frame, bytes }) => {
                    match decode_frame(&frame) {
                        Ok(framed) => received(framed),
                        Err(error) => return error.to_string(),
                    }
                    offset += bytes;
                }
                Ok(Decoded::Incomplete { .. }) => break,
                Err(error) => return error.to_string(),
            }
        }

        input.drain(..offset);
        if input.is_empty() {
            // An idle connection holds no buffer.
            input = Vec::new();
        }
    }
}

/// Decodes a frame's message. A failure closes the connection, because the message could be the
/// response to any request.
fn decode_frame(frame: &Frame<'_>) -> Result<FrameContent, BodyError> {
    let message = match frame.kind {
        Kind::Ping | Kind::Pong => None,
        Kind::Request | Kind::Response | Kind::Oneway => {
            let (message, _) = body::decode(frame.encoding, frame.body)?;
            Some(message)
        }
    };
    Ok((frame.kind, frame.id, message))
}
