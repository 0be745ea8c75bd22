//! Length-prefixed messages.

use std::io::{Read as _, Write as _};

use bytes::{Buf as _, Bytes, BytesMut};
use flate2::Compression;
use flate2::bufread::MultiGzDecoder;
use flate2::write::GzEncoder;
use thiserror::Error;

/// Length of the compression flag and the message length.
const PREFIX_BYTES: usize = 5;

/// Error from splitting a stream into messages. The rest of the stream cannot be decoded.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub enum FramingError {
    /// The message has another compression than gzip, or its flag is invalid.
    #[error("byte 0: the message has the flag {0}, but its grpc-encoding is not gzip")]
    Compressed(u8),
    /// A compressed message is corrupt.
    #[error("byte 5: the message is not valid gzip")]
    Gzip,
    /// The declared length exceeds the limit.
    #[error("byte 1: the message of {bytes} bytes exceeds the limit of {limit}")]
    TooLarge {
        /// The declared length.
        bytes: usize,
        /// The maximum length.
        limit: usize,
    },
    /// The stream ended inside a message.
    #[error("byte {0}: the stream ended inside a message")]
    Truncated(usize),
}

/// Returns one uncompressed message, whose content `write` appends.
pub fn frame_message(write: impl FnOnce(&mut Vec<u8>)) -> Bytes {
    let mut out = vec![0; PREFIX_BYTES];
    write(&mut out);
    let length = u32::try_from(out.len() - PREFIX_BYTES).unwrap_or(u32::MAX);
    out[1..PREFIX_BYTES].copy_from_slice(&length.to_be_bytes());
    out.into()
}

/// Compresses a message that [`frame_message`] has returned.
pub fn compress_message(message: &[u8]) -> Bytes {
    let mut compressed = BytesMut::from(frame_message(|out| {
        let mut encoder = GzEncoder::new(out, Compression::fast());
        // Writing into a vector cannot fail.
        let _ = encoder.write_all(&message[PREFIX_BYTES..]);
        let _ = encoder.finish();
    }));
    compressed[0] = 1;
    compressed.freeze()
}

fn decompress_gzip(compressed: &[u8], limit: usize) -> Result<Bytes, FramingError> {
    let mut message = Vec::new();
    let mut decoder = MultiGzDecoder::new(compressed).take((limit as u64).saturating_add(1));
    let bytes = decoder
        .read_to_end(&mut message)
        .map_err(|_| FramingError::Gzip)?;

    if bytes > limit {
        return Err(FramingError::TooLarge { bytes, limit });
    }
    Ok(message.into())
}

/// Splits the chunks of a stream into messages. A message within one chunk is not copied.
#[derive(Debug)]
pub struct Deframer {
    /// Earlier chunks that do not hold a complete message.
    partial: BytesMut,
    /// The latest chunk, if `partial` is empty.
    chunk: Bytes,
    bytes_max: usize,
    accepts_gzip: bool,
}

impl Deframer {
    /// Creates a deframer for messages of at most `bytes_max` bytes.
    pub fn new(bytes_max: usize) -> Self {
        Self {
            partial: BytesMut::new(),
            chunk: Bytes::new(),
            bytes_max,
            accepts_gzip: false,
        }
    }

    /// Decompresses the messages that have the flag. The size limit applies to the result too.
    pub fn accept_gzip(&mut self) {
        self.accepts_gzip = true;
    }

    /// Adds the next chunk of the stream.
    pub fn push(&mut self, chunk: Bytes) {
        if self.buffered_bytes() == 0 {
            self.chunk = chunk;
        } else {
            self.partial
                .extend_from_slice(&std::mem::take(&mut self.chunk));
            self.partial.extend_from_slice(&chunk);
        }
    }

    /// Returns the number of bytes that have been added but not returned.
    pub fn buffered_bytes(&self) -> usize {
        self.partial.len() + self.chunk.len()
    }

    /// Returns the next message, or `None` if it is incomplete.
    ///
    /// # Errors
    ///
    /// Returns an error if the message is too large or cannot be decompressed.
    pub fn next_message(&mut self) -> Result<Option<Bytes>, FramingError> {
        let input: &[u8] = if self.partial.is_empty() {
            &self.chunk
        } else {
            &self.partial
        };
        let Some(&[flag, length @ ..]) = input.first_chunk::<PREFIX_BYTES>() else {
            return Ok(None);
        };

        let bytes = u32::from_be_bytes(length) as usize;
        let limit = self.bytes_max;
        if flag > u8::from(self.accepts_gzip) {
            return Err(FramingError::Compressed(flag));
        }
        if bytes > limit {
            return Err(FramingError::TooLarge { bytes, limit });
        }
        if input.len() - PREFIX_BYTES < bytes {
            return Ok(None);
        }

        if !self.partial.is_empty() {
            self.chunk = std::mem::take(&mut self.partial).freeze();
        }
        self.chunk.advance(PREFIX_BYTES);

        let message = self.chunk.split_to(bytes);
        if flag == 0 {
            return Ok(Some(message));
        }
        decompress_gzip(&message, limit).map(Some)
    }

    /// Checks that the stream ended between two messages.
    ///
    /// # Errors
    ///
    /// Returns an error if part of a message is left.
    pub fn finish(&self) -> Result<(), FramingError> {
        match self.buffered_bytes() {
            0 => Ok(()),
            bytes => Err(FramingError::Truncated(bytes)),
        }
    }
}
