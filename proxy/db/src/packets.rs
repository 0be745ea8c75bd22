//! MySQL packet framing for connections that the proxy reads and writes itself.

use std::future::{poll_fn, ready};
use std::io;
use std::pin::Pin;

use bytes::{Buf as _, Bytes, BytesMut};
use diwan_wire_mysql::PAYLOAD_BYTES_MAX;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _, ReadBuf};

/// Maximum size of a command, row or parameter, in bytes.
pub(crate) const MESSAGE_BYTES_MAX: usize = 64 << 20;
/// Size of buffered output at which the writer flushes and waits for the peer, in bytes.
const FLUSH_THRESHOLD_BYTES: usize = 32 << 10;
const READ_BYTES: usize = 16 << 10;
const HEADER_BYTES: usize = 4;

/// A plain or TLS byte stream.
pub(crate) trait Duplex: AsyncRead + AsyncWrite + Send + Sync + Unpin {}
impl<T: AsyncRead + AsyncWrite + Send + Sync + Unpin> Duplex for T {}

/// A connection that reads and writes MySQL packets. Reading is cancel-safe.
pub(crate) struct PacketStream {
    stream: Box<dyn Duplex>,
    input: BytesMut,
    /// The parts received so far of a payload that spans several packets.
    partial_payload: BytesMut,
    excess: Option<OversizedPayload>,
    output: Vec<u8>,
    /// Sequence number of the next packet to write.
    pub(crate) sequence: u8,
    /// Maximum size of a payload that is read.
    pub(crate) payload_bytes_max: usize,
}

/// The remainder of an oversized payload that is being discarded.
struct OversizedPayload {
    /// Number of bytes left in the current packet.
    bytes: usize,
    is_last: bool,
}

fn payload_too_long(bytes_max: usize) -> io::Error {
    io::Error::new(
        io::ErrorKind::FileTooLarge,
        format!("packet exceeds the limit of {bytes_max} bytes"),
    )
}

impl PacketStream {
    pub(crate) fn new(stream: Box<dyn Duplex>) -> Self {
        Self {
            stream,
            input: BytesMut::new(),
            partial_payload: BytesMut::new(),
            excess: None,
            output: Vec::new(),
            sequence: 0,
            payload_bytes_max: MESSAGE_BYTES_MAX,
        }
    }

    /// Returns the underlying stream. The caller must not read more than one packet at a time.
    pub(crate) fn stream(&mut self) -> &mut Box<dyn Duplex> {
        &mut self.stream
    }

    /// Reads the next payload, reassembling it if it spans several packets.
    ///
    /// # Errors
    ///
    /// Returns [`io::ErrorKind::FileTooLarge`] if the payload was too large. It has been discarded,
    /// and the next one can be read. After any other error the connection is unusable.
    pub(crate) async fn read(&mut self) -> io::Result<Bytes> {
        'more: loop {
            // Discard the buffered part of an oversized payload.
            if let Some(excess) = &mut self.excess {
                let discarded_bytes = excess.bytes.min(self.input.len());
                self.input.advance(discarded_bytes);
                excess.bytes -= discarded_bytes;
                if excess.bytes == 0 && excess.is_last {
                    self.excess = None;
                    return Err(payload_too_long(self.payload_bytes_max));
                }
            }

            // Consume the complete packets in the buffer.
            while self.excess.as_ref().is_none_or(|excess| excess.bytes == 0)
                && let Some(header) = self.input.get(..HEADER_BYTES)
            {
                // A header is a 3-byte little-endian length and a sequence number. A packet of the
                // maximum length is continued by the next one.
                let length = usize::from(header[0])
                    | usize::from(header[1]) << 8
                    | usize::from(header[2]) << 16;
                let is_last = length < PAYLOAD_BYTES_MAX;
                if self.excess.is_some()
                    || self.partial_payload.len() + length > self.payload_bytes_max
                {
                    self.sequence = header[3].wrapping_add(1);
                    self.input.advance(HEADER_BYTES);
                    self.partial_payload = BytesMut::new();
                    self.excess = Some(OversizedPayload {
                        bytes: length,
                        is_last,
                    });
                    continue 'more;
                }

                let missing_bytes = (HEADER_BYTES + length).saturating_sub(self.input.len());
                if missing_bytes > 0 {
                    // The length comes from the peer, so the buffer grows only in bounded steps.
                    self.input.reserve(missing_bytes.min(READ_BYTES * 16));
                    break;
                }

                self.sequence = header[3].wrapping_add(1);
                self.input.advance(HEADER_BYTES);
                let payload = self.input.split_to(length);
                // A payload of one packet is returned without copying it.
                if is_last && self.partial_payload.is_empty() {
                    return Ok(payload.freeze());
                }
                self.partial_payload.extend_from_slice(&payload);
                if is_last {
                    return Ok(std::mem::take(&mut self.partial_payload).freeze());
                }
            }

            // While earlier payloads are in use, fill the rest of the buffer before allocating one.
            let free_bytes = self.input.capacity() - self.input.len();
            if !self.input.try_reclaim(READ_BYTES) && free_bytes < READ_BYTES / 4 {
                self.input.reserve(READ_BYTES);
            }
            if self.stream.read_buf(&mut self.input).await? == 0 {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
        }
    }

    /// Appends a payload to the output buffer.
    pub(crate) fn write(&mut self, payload: &[u8]) {
        let mut rest = payload;
        loop {
            let (chunk, remainder) = rest.split_at(rest.len().min(PAYLOAD_BYTES_MAX));
            let length = chunk.len().to_le_bytes();
            self.output.extend_from_slice(&length[..3]);
            self.output.push(self.sequence);
            self.output.extend_from_slice(chunk);
            self.sequence = self.sequence.wrapping_add(1);
            rest = remainder;
            // A full packet is followed by another one, which may be empty.
            if chunk.len() < PAYLOAD_BYTES_MAX {
                return;
            }
        }
    }

    /// Appends the payload that `fill` writes, which must fit into one packet.
    pub(crate) fn write_with(&mut self, fill: impl FnOnce(&mut Vec<u8>)) {
        let header = self.output.len();
        self.output.extend_from_slice(&[0, 0, 0, self.sequence]);
        fill(&mut self.output);
        let length = (self.output.len() - header - HEADER_BYTES).to_le_bytes();
        self.output[header..header + 3].copy_from_slice(&length[..3]);
        self.sequence = self.sequence.wrapping_add(1);
    }

    /// Appends a command to the output buffer, restarting the sequence numbers at 0.
    pub(crate) fn write_command(&mut self, payload: &[u8]) {
        self.sequence = 0;
        self.write(payload);
    }

    /// Flushes the output buffer if it has reached its size limit.
    pub(crate) async fn flush_if_full(&mut self) -> io::Result<()> {
        if self.output.len() < FLUSH_THRESHOLD_BYTES {
            Ok(())
        } else {
            self.flush().await
        }
    }

    /// Writes all buffered output.
    pub(crate) async fn flush(&mut self) -> io::Result<()> {
        self.stream.write_all(&self.output).await?;
        self.output.clear();
        self.stream.flush().await
    }

    /// Frees empty buffers, so that an idle connection uses no buffer memory.
    pub(crate) fn free_buffers(&mut self) {
        if self.output.is_empty() {
            self.output = Vec::new();
        }
        if self.input.is_empty() {
            self.input = BytesMut::new();
        }
    }

    /// Frees the buffers if a large message has grown them.
    pub(crate) fn shrink_buffers(&mut self) {
        if self.output.capacity() > FLUSH_THRESHOLD_BYTES || self.input.try_reclaim(4 * READ_BYTES)
        {
            self.free_buffers();
        }
    }

    /// Waits until the peer closes the connection. Input that arrives meanwhile is kept.
    pub(crate) async fn closed(&mut self) {
        while self.input.len() < READ_BYTES {
            if !matches!(self.stream.read_buf(&mut self.input).await, Ok(1..)) {
                return;
            }
        }
        std::future::pending().await
    }

    /// Returns whether the peer has closed the connection, without waiting.
    pub(crate) async fn is_closed(&mut self) -> bool {
        tokio::select! {
            biased;
            () = self.closed() => true,
            () = ready(()) => false,
        }
    }

    /// Returns whether the connection is open and has no pending input, as expected between
    /// commands.
    pub(crate) async fn is_idle_and_open(&mut self) -> bool {
        if !self.input.is_empty() {
            return false;
        }
        let mut byte = [0];
        let mut buffer = ReadBuf::new(&mut byte);
        let stream = &mut self.stream;
        let reading = poll_fn(|context| Pin::new(&mut *stream).poll_read(context, &mut buffer));
        tokio::select! {
            biased;
            _ = reading => false,
            () = ready(()) => true,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn payloads_round_trip_and_oversized_ones_are_skipped() {
        let (writer, reader) = tokio::io::duplex(1 << 16);
        let mut writer = PacketStream::new(Box::new(writer));
        let mut reader = PacketStream::new(Box::new(reader));
        for length in [0, 1, 70_000, PAYLOAD_BYTES_MAX - 1, PAYLOAD_BYTES_MAX] {
            let payload = vec![7; length];
            writer.write_command(&payload);
            let (written, read) = tokio::join!(writer.flush(), reader.read());
            written.unwrap();
            assert_eq!(read.unwrap().len(), length);
            assert!(reader.is_idle_and_open().await);
        }

        writer.write_command(&vec![7; MESSAGE_BYTES_MAX + 1]);
        writer.write_command(b"next");
        let (written, read) = tokio::join!(writer.flush(), async {
            (reader.read().await, reader.sequence, reader.read().await)
        });
        written.unwrap();
        assert_eq!(read.0.unwrap_err().kind(), io::ErrorKind::FileTooLarge);
        // The sequence number that the response must have.
        assert_eq!((read.1, &read.2.unwrap()[..]), (5, &b"next"[..]));

        drop(writer);
        assert!(!reader.is_idle_and_open().await);
        assert!(reader.read().await.is_err());
    }
}
