//! Compression of bodies, with a limit on the decompressed size. Sources:
//! apache/incubator-seata:compressor/seata-compressor-{gzip,deflater,lz4,zstd}/.

mod lz4;
mod zstd;

use std::borrow::Cow;
use std::io::{self, Read, Write};

use flate2::read::{MultiGzDecoder, ZlibDecoder};
use flate2::write::{GzEncoder, ZlibEncoder};
use thiserror::Error;

pub use lz4::{Lz4Error, Lz4ErrorKind};

/// Maximum size of a body after decompression.
pub const BODY_BYTES_MAX: usize = 32 << 20;
/// The output buffer grows in steps up to this size.
const INCREMENTAL_GROWTH_BYTES_MAX: usize = 1 << 20;

/// A compressor.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Compressor {
    /// No compression.
    None,
    /// gzip.
    Gzip,
    /// LZ4 frame format, used since Seata 2.6.
    Lz4,
    /// Block format of lz4-java, used before Seata 2.6.
    Lz4Blocks,
    /// zlib.
    Deflater,
    /// Zstandard.
    Zstd,
}

impl Compressor {
    /// All supported compressors.
    pub const ALL: [Self; 6] = [
        Self::None,
        Self::Gzip,
        Self::Lz4,
        Self::Lz4Blocks,
        Self::Deflater,
        Self::Zstd,
    ];

    /// Returns the compressor's code for the frame header.
    pub fn byte(self) -> u8 {
        match self {
            Self::None => 0,
            Self::Gzip => 1,
            Self::Lz4 | Self::Lz4Blocks => 5,
            Self::Deflater => 6,
            Self::Zstd => 7,
        }
    }

    /// Returns the supported compressor for a code. `bytes` distinguishes the two LZ4 formats.
    pub(crate) fn from_code(byte: u8, bytes: &[u8]) -> Option<Self> {
        match byte {
            0 => Some(Self::None),
            1 => Some(Self::Gzip),
            5 if lz4::is_frame(bytes) => Some(Self::Lz4),
            5 => Some(Self::Lz4Blocks),
            6 => Some(Self::Deflater),
            7 => Some(Self::Zstd),
            _ => None,
        }
    }
}

/// Error from decompressing a body.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum CompressionError {
    /// The decompressed body exceeds the size limit.
    #[error("the decompressed size exceeds {BODY_BYTES_MAX} bytes")]
    TooLarge,
    /// The compressed data is corrupt.
    #[error("{compressor:?}: {why}")]
    Broken {
        /// The compressor that failed.
        compressor: Compressor,
        /// The decompressor's error message.
        why: String,
    },
    /// An lz4-java block is invalid.
    #[error("Lz4: {0}")]
    Lz4(#[from] Lz4Error),
}

pub(crate) fn decompress_body(
    compressor: Compressor,
    bytes: &[u8],
) -> Result<Cow<'_, [u8]>, CompressionError> {
    let result = match compressor {
        Compressor::None => return Ok(Cow::Borrowed(bytes)),
        Compressor::Gzip => read_limited(MultiGzDecoder::new(bytes)),
        Compressor::Deflater => read_limited(ZlibDecoder::new(bytes)),
        Compressor::Zstd => zstd::limited_decoder(bytes)
            .map_err(io::Error::other)
            .and_then(read_limited),
        Compressor::Lz4 => read_limited(lz4::frame_reader(bytes)),
        Compressor::Lz4Blocks => return lz4::decompress_blocks(bytes).map(Cow::Owned),
    };

    let plain = result.map_err(|error| CompressionError::Broken {
        compressor,
        why: error.to_string(),
    })?;
    if plain.len() > BODY_BYTES_MAX {
        Err(CompressionError::TooLarge)
    } else {
        Ok(Cow::Owned(plain))
    }
}

/// Reads at most one byte more than the limit, so that the caller can detect an oversized body.
fn read_limited(reader: impl Read) -> io::Result<Vec<u8>> {
    let mut plain = Vec::new();
    let mut reader = reader.take(BODY_BYTES_MAX as u64 + 1);
    let mut result = reader
        .by_ref()
        .take(INCREMENTAL_GROWTH_BYTES_MAX as u64)
        .read_to_end(&mut plain);

    if matches!(result, Ok(INCREMENTAL_GROWTH_BYTES_MAX)) {
        // Doubling the buffer would end at twice the limit. Unused pages take no memory.
        plain.reserve_exact(BODY_BYTES_MAX + 2 - INCREMENTAL_GROWTH_BYTES_MAX);
        result = reader.read_to_end(&mut plain);
    }

    result.map(|_| plain)
}

/// Appends `bytes` in compressed form.
pub(crate) fn compress_body(compressor: Compressor, bytes: &[u8], out: &mut Vec<u8>) {
    match compressor {
        Compressor::None => out.extend(bytes),
        Compressor::Gzip => {
            let mut writer = GzEncoder::new(&mut *out, flate2::Compression::fast());
            // Writing to memory cannot fail.
            let _ = writer.write_all(bytes);
            let _ = writer.finish();
        }
        Compressor::Deflater => {
            let mut writer = ZlibEncoder::new(&mut *out, flate2::Compression::fast());
            let _ = writer.write_all(bytes);
            let _ = writer.finish();
        }
        Compressor::Lz4 => lz4::compress_frame(bytes, out),
        Compressor::Lz4Blocks => lz4::compress_blocks(bytes, out),
        Compressor::Zstd => zstd::compress_with_content_size(bytes, out),
    }
}
