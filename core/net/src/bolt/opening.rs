use std::io;
use std::sync::Arc;

use diwan_wire_bolt::{Decoded, Frame, Kind, decode};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

use super::OwnedFrame;
use crate::stream::Stream;

/// The reason why a handshake failed. Each [`Opening`] has its own error type.
pub type OpeningError = Box<dyn std::error::Error + Send + Sync>;

/// A handshake that a client performs on each new connection, as a sequence of requests and
/// responses. Calls wait until it completes. A failed handshake counts as a failed connection
/// attempt.
pub trait Opening {
    /// Returns the next request as a complete frame with this `id`, or `None` when the handshake is
    /// done. `response` is the previous response, if any.
    ///
    /// # Errors
    ///
    /// Returns the reason why the connection must not be used.
    fn next(
        &mut self,
        id: u32,
        response: Option<&Frame<'_>>,
    ) -> Result<Option<Vec<u8>>, OpeningError>;
}

/// Creates the handshake of each connection.
pub type OpeningFactory = Arc<dyn Fn() -> Box<dyn Opening> + Send + Sync>;

/// Maximum size of a handshake response.
const RESPONSE_BYTES_MAX: usize = 4096;

/// Performs the handshake on a new connection.
pub(super) async fn perform_handshake(
    stream: &mut Stream,
    opening: &mut dyn Opening,
) -> io::Result<()> {
    let mut response: Option<OwnedFrame> = None;
    for id in 1.. {
        let frame = response.as_ref().map(OwnedFrame::frame);
        let next = opening.next(id, frame.as_ref());
        let Some(request) = next.map_err(io::Error::other)? else {
            break;
        };

        stream.write_all(&request).await?;
        stream.flush().await?;
        response = Some(read_response(stream, id).await?);
    }
    Ok(())
}

async fn read_response(stream: &mut Stream, id: u32) -> io::Result<OwnedFrame> {
    let invalid_data = |message: String| io::Error::new(io::ErrorKind::InvalidData, message);
    let mut bytes = Vec::new();

    loop {
        match decode(&bytes, RESPONSE_BYTES_MAX) {
            Ok(Decoded::Frame { frame, bytes: end }) => {
                let is_response = frame.head.id == id
                    && matches!(frame.head.kind, Kind::Response { .. })
                    && end == bytes.len();
                return if is_response {
                    Ok(OwnedFrame::copy(&frame))
                } else {
                    Err(invalid_data(
                        "received an unexpected frame instead of the handshake response".into(),
                    ))
                };
            }
            Ok(Decoded::Incomplete { .. }) => {}
            Ok(Decoded::TooLarge(frame)) => {
                return Err(invalid_data(format!(
                    "the handshake response of {} bytes is too large",
                    frame.bytes
                )));
            }
            Err(error) => return Err(invalid_data(error.to_string())),
        }

        let mut chunk = [0; 512];
        match stream.read(&mut chunk).await? {
            0 => {
                return Err(invalid_data(
                    "closed by the peer during the handshake".into(),
                ));
            }
            count => bytes.extend_from_slice(&chunk[..count]),
        }
    }
}
