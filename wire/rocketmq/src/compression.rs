//! Bodies that producers have compressed.
//! Source: apache/rocketmq:common/src/main/java/org/apache/rocketmq/common/compression/CompressionType.java

use std::io::{self, Read};

use crate::sys_flag;

/// How a body is compressed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Compression {
    /// Zlib, the usual one.
    Zlib,
    /// Frames of LZ4.
    Lz4,
    /// Zstandard.
    Zstd,
}

/// Why a body cannot be unpacked.
#[derive(Debug, thiserror::Error)]
pub enum UnpackError {
    /// It is not what its flags say.
    #[error("a body that is not compressed as its message says: {0}")]
    Damaged(#[from] io::Error),
    /// More would come out of it than is wanted.
    #[error("a body of more than {0} bytes")]
    Large(usize),
}

impl Compression {
    /// What the flags of a message say of its body; None if it is as it was sent.
    pub fn of(flags: i32) -> Option<Self> {
        if flags & sys_flag::COMPRESSED == 0 {
            return None;
        }
        Some(match (flags & sys_flag::COMPRESSION) >> 8 {
            1 => Self::Lz4,
            2 => Self::Zstd,
            _ => Self::Zlib,
        })
    }

    /// The body as it was before, of up to so many bytes.
    /// # Errors
    /// See [`UnpackError`].
    pub fn unpack(self, body: &[u8], bytes_max: usize) -> Result<Vec<u8>, UnpackError> {
        let window = bytes_max as u64;
        let reader: Box<dyn Read + '_> = match self {
            Self::Zlib => Box::new(flate2::read::ZlibDecoder::new(body)),
            Self::Lz4 => Box::new(lz4_flex::frame::FrameDecoder::new(body)),
            Self::Zstd => Box::new(
                ruzstd::decoding::StreamingDecoder::new_with_max_window_size(body, window)
                    .map_err(|error| io::Error::other(error.to_string()))?,
            ),
        };
        let mut unpacked = Vec::new();
        reader.take(window + 1).read_to_end(&mut unpacked)?;
        if unpacked.len() > bytes_max {
            Err(UnpackError::Large(bytes_max))
        } else {
            Ok(unpacked)
        }
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write as _;

    use super::*;

    #[test]
    fn bodies_are_unpacked_up_to_a_limit() {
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
            let compression = Compression::of(flags).unwrap();
            let limit = 1 << 20;
            assert_eq!(compression.unpack(body, limit).unwrap(), plain, "{flags:x}");
            let short = compression.unpack(body, plain.len() - 1).unwrap_err();
            assert!(!short.to_string().is_empty());
            compression.unpack(b"garbage", limit).unwrap_err();
        }
        assert_eq!(Compression::of(0x100), None);
    }
}
