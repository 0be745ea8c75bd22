use std::io;
use std::sync::Arc;

use diwan_bolt::{Decoded, Frame, Kind, decode};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

use super::OwnedFrame;
use crate::stream::Stream;

/// A handshake that a client performs on each new connection, as a sequence of requests and
/// responses. Calls wait until it completes. A failed handshake counts as a failed connection
/// attempt.
pub trait Opening {
    /// Returns the next request as a complete frame with this `id`, or `None` when the handshake is
    /// done. `answer` is the previous response, if any.
    ///
    /// # Errors
    ///
    /// Returns the reason why the connection must not be used.
    fn next(&mut self, id: u32, answer: Option<&Frame<'_>>) -> Result<Option<Vec<u8>>, String>;
}

/// Creates the handshake of each connection.
pub type OpeningFactory = Arc<dyn Fn() -> Box<dyn Opening> + Send + Sync>;

/// Maximum size of a handshake response.
const ANSWER_BYTES_MAX: usize = 4096;

/// Performs the handshake on a new connection.
pub(super) async fn run(stream: &mut Stream, opening: &mut dyn Opening) -> io::Result<()> {
    let mut answer: Option<OwnedFrame> = None;
    for id in 1.. {
        let frame = answer.as_ref().map(OwnedFrame::frame);
        let next = opening.next(id, frame.as_ref());
        let Some(request) = next.map_err(io::Error::other)? else {
            break;
        };
        stream.write_all(&request).await?;
        stream.flush().await?;
        answer = Some(read(stream, id).await?);
    }
    Ok(())
}

async fn read(stream: &mut Stream, id: u32) -> io::Result<OwnedFrame> {
    let wrong = |what: String| io::Error::new(io::ErrorKind::InvalidData, what);
    let mut bytes = Vec::new();
    loop {
        match decode(&bytes, ANSWER_BYTES_MAX) {
            Ok(Decoded::Frame { frame, bytes: end }) => {
                let is_answer = frame.head.id == id
                    && matches!(frame.head.kind, Kind::Response { .. })
                    && end == bytes.len();
                return if is_answer {
                    Ok(OwnedFrame::copy(&frame))
                } else {
                    Err(wrong(
                        "received an unexpected frame instead of the handshake response".into(),
                    ))
                };
            }
            Ok(Decoded::Incomplete { .. }) => {}
            Ok(Decoded::TooLarge(frame)) => {
                return Err(wrong(format!(
                    "the handshake response of {} bytes is too large",
                    frame.bytes
                )));
            }
            Err(error) => return Err(wrong(error.to_string())),
        }
        let mut piece = [0; 512];
        match stream.read(&mut piece).await? {
            0 => return Err(wrong("closed by the peer during the handshake".into())),
            count => bytes.extend_from_slice(&piece[..count]),
        }
    }
}
