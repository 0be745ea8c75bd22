//! Length-prefixed messages.

use bytes::{Buf as _, Bytes, BytesMut};
use thiserror::Error;

/// Length of the compression flag and the message length.
const PREFIX_BYTES: usize = 5;

/// Error from splitting a stream into messages. The rest of the stream cannot be decoded.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub enum FramingError {
    /// The message is compressed, or its flag is invalid.
    #[error("byte 0: the message has the flag {0}, but compression is not supported")]
    Compressed(u8),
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
pub fn frame(write: impl FnOnce(&mut Vec<u8>)) -> Bytes {
    let mut out = vec![0; PREFIX_BYTES];
    write(&mut out);
    let length = u32::try_from(out.len() - PREFIX_BYTES).unwrap_or(u32::MAX);
    out[1..PREFIX_BYTES].copy_from_slice(&length.to_be_bytes());
    out.into()
}

/// Splits the chunks of a stream into messages. A message within one chunk is not copied.
#[derive(Debug)]
pub struct Deframer {
    /// Earlier chunks that do not hold a complete message.
    partial: BytesMut,
    /// The latest chunk, if `partial` is empty.
    chunk: Bytes,
    bytes_max: usize,
}

impl Deframer {
    /// Creates a deframer for messages of at most `bytes_max` bytes.
    pub fn new(bytes_max: usize) -> Self {
        Self {
            partial: BytesMut::new(),
            chunk: Bytes::new(),
            bytes_max,
        }
    }

    /// Adds the next chunk of the stream.
    pub fn push(&mut self, chunk: Bytes) {
        if self.buffered() == 0 {
            self.chunk = chunk;
        } else {
            self.partial
                .extend_from_slice(&std::mem::take(&mut self.chunk));
            self.partial.extend_from_slice(&chunk);
        }
    }

    /// Returns the number of bytes that have been added but not returned.
    pub fn buffered(&self) -> usize {
        self.partial.len() + self.chunk.len()
    }

    /// Returns the next message, or `None` if it is incomplete.
    ///
    /// # Errors
    ///
    /// Returns an error if the message is compressed or too large.
    pub fn message(&mut self) -> Result<Option<Bytes>, FramingError> {
        let input: &[u8] = if self.partial.is_empty() {
            &self.chunk
        } else {
            &self.partial
        };
        let Some(&[flag, length @ ..]) = input.first_chunk::<PREFIX_BYTES>() else {
            return Ok(None);
        };
        let (bytes, limit) = (u32::from_be_bytes(length) as usize, self.bytes_max);
        if flag != 0 {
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
        Ok(Some(self.chunk.split_to(bytes)))
    }

    /// Checks that the stream ended between two messages.
    ///
    /// # Errors
    ///
    /// Returns an error if part of a message is left.
    pub fn finish(&self) -> Result<(), FramingError> {
        match self.buffered() {
            0 => Ok(()),
            bytes => Err(FramingError::Truncated(bytes)),
        }
    }
}
