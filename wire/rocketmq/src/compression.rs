//! Decompression of message bodies. Source:
//! apache/rocketmq:common/src/main/java/org/apache/rocketmq/common/compression/CompressionType.java

use std::io::{self, Read};

use crate::sys_flag;

/// Compression algorithm of a message body.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Compression {
    /// Zlib, the default.
    Zlib,
    /// LZ4 frame format.
    Lz4,
    /// Zstandard.
    Zstd,
}

/// Error from decompressing a body.
#[derive(Debug, thiserror::Error)]
pub enum DecompressError {
    /// The body is not valid for its declared algorithm.
    #[error("failed to decompress the message body: {0}")]
    Damaged(#[from] io::Error),
    /// The decompressed body exceeds the size limit.
    #[error("the decompressed message body exceeds {0} bytes")]
    Large(usize),
}

impl Compression {
    /// Returns the algorithm given by a message's system flags, or `None` if the body is
    /// uncompressed.
    pub fn from_flags(flags: i32) -> Option<Self> {
        if flags & sys_flag::COMPRESSED == 0 {
            return None;
        }
        Some(match (flags & sys_flag::COMPRESSION) >> 8 {
            1 => Self::Lz4,
            2 => Self::Zstd,
            _ => Self::Zlib,
        })
    }

    /// Decompresses a body to at most `bytes_max` bytes.
    ///
    /// # Errors
    ///
    /// See [`DecompressError`].
    pub fn decompress(self, body: &[u8], bytes_max: usize) -> Result<Vec<u8>, DecompressError> {
        let window = bytes_max as u64;
        let reader: Box<dyn Read + '_> = match self {
            Self::Zlib => Box::new(flate2::read::ZlibDecoder::new(body)),
            Self::Lz4 => Box::new(lz4_flex::frame::FrameDecoder::new(body)),
            Self::Zstd => Box::new(
                ruzstd::decoding::StreamingDecoder::new_with_max_window_size(body, window)
                    .map_err(|error| io::Error::other(error.to_string()))?,
            ),
        };

        let mut decompressed = Vec::new();
        reader.take(window + 1).read_to_end(&mut decompressed)?;
        if decompressed.len() > bytes_max {
            Err(DecompressError::Large(bytes_max))
        } else {
            Ok(decompressed)
        }
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write as _;

    use super::*;

    #[test]
    fn bodies_are_decompressed_up_to_the_size_limit() {
        let plain = b"a line that compresses well; ".repeat(1_000);
        let zlib = {
            let mut encoder = flate2::write::ZlibEncoder::new(Vec::new(), Default::default());
            encoder.write_all(&plain).unwrap();
            encoder.finish().unwrap()
        };
        let lz4 = {
            let mut encoder = lz4_flex::frame::FrameEncoder::new(Vec::new());
            encoder.write_all(&plain).unwrap();
            encoder.finish().unwrap()
        };
        let zstd = ruzstd::encoding::compress_to_vec(
            &plain[..],
            ruzstd::encoding::CompressionLevel::Fastest,
        );

        for (flags, body) in [(1, &zlib), (0x301, &zlib), (0x101, &lz4), (0x201, &zstd)] {
            let compression = Compression::from_flags(flags).unwrap();
            let limit = 1 << 20;
            assert_eq!(
                compression.decompress(body, limit).unwrap(),
                plain,
                "{flags:x}"
            );
            let error = compression.decompress(body, plain.len() - 1).unwrap_err();
            assert!(!error.to_string().is_empty());
            compression.decompress(b"garbage", limit).unwrap_err();
        }

        assert_eq!(Compression::from_flags(0x100), None);
    }
}
