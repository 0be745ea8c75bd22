//! LZ4 compression. Seata 2.6 and later use the LZ4 frame format. Earlier versions use the block
//! format of lz4-java:
//!
//! ```text
//! "LZ4Block" | token u8 | compressed length u32 | length u32 | checksum u32 | bytes
//! ```
//!
//! Integers are little-endian. The token's high nibble is the method (1 for uncompressed, 2 for
//! LZ4), and its low nibble encodes the maximum block size. An empty block ends the stream.
//!
//! Sources:
//! lz4/lz4-java:src/java/net/jpountz/lz4/{LZ4BlockInputStream,LZ4BlockOutputStream,LZ4FrameInputStream}.java.

use std::io::{Read, Write};

use lz4_flex::frame::{FrameDecoder, FrameEncoder};
use thiserror::Error;
use twox_hash::XxHash32;

use super::{BODY_BYTES_MAX, CompressionError};

const MAGIC: [u8; 8] = *b"LZ4Block";
const HEADER_BYTES: usize = MAGIC.len() + 13;
const RAW: u8 = 0x10;
const LZ4: u8 = 0x20;
/// Base-2 logarithm of the maximum block size at level 0.
const LEVEL_ZERO_BITS: u8 = 10;
/// Level used for writing, which gives blocks of 64 KiB.
const LEVEL: u8 = 6;
const SEED: u32 = 0x9747_b28c;
/// Mask of the checksum. lz4-java drops the upper four bits.
const CHECKSUM_BITS: u32 = 0x0fff_ffff;

/// Error from decoding an lz4-java block.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[error("byte {offset}: {problem}")]
pub struct Lz4Error {
    /// Byte offset of the block.
    pub offset: usize,
    /// Cause of the error.
    pub problem: Lz4ErrorKind,
}

/// Cause of an error in an lz4-java block.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub enum Lz4ErrorKind {
    /// The block is truncated, or the final empty block is missing.
    #[error("truncated block")]
    Short,
    /// The block does not start with the magic bytes.
    #[error("invalid block magic")]
    Magic,
    /// The method or the lengths are invalid.
    #[error(
        "invalid block header: token {token:#04x}, compressed length {compressed}, uncompressed length {plain}"
    )]
    Head {
        /// Method and level.
        token: u8,
        /// Compressed length in bytes.
        compressed: u32,
        /// Uncompressed length in bytes.
        plain: u32,
    },
    /// The compressed data is corrupt.
    #[error("corrupt compressed data")]
    Broken,
    /// The decompressed data does not match the checksum.
    #[error("checksum mismatch")]
    Checksum,
}

/// Magic bytes of the LZ4 frame format.
const FRAME_MAGIC: [u8; 4] = [0x04, 0x22, 0x4d, 0x18];

/// Returns whether `bytes` use the LZ4 frame format rather than lz4-java's blocks.
pub(super) fn is_frame(bytes: &[u8]) -> bool {
    bytes.starts_with(&FRAME_MAGIC)
}

pub(super) fn frame_reader(bytes: &[u8]) -> impl Read {
    FrameDecoder::new(bytes)
}

pub(super) fn compress_frame(bytes: &[u8], out: &mut Vec<u8>) {
    let mut writer = FrameEncoder::new(&mut *out);
    // Writing to memory cannot fail.
    let _ = writer.write_all(bytes);
    let _ = writer.finish();
}

/// Decompresses a stream in the format of lz4-java's `LZ4BlockOutputStream`: blocks with a header
/// and a checksum, up to an empty block that marks the end.
pub(super) fn decompress_blocks(bytes: &[u8]) -> Result<Vec<u8>, CompressionError> {
    let mut plain = Vec::new();
    let mut offset = 0;
    loop {
        let error = |problem| Lz4Error { offset, problem };
        let rest = &bytes[offset..];
        let Some(header) = rest.first_chunk::<HEADER_BYTES>() else {
            return Err(error(Lz4ErrorKind::Short).into());
        };
        if !header.starts_with(&MAGIC) {
            return Err(error(Lz4ErrorKind::Magic).into());
        }

        let read_u32 = |index: usize| {
            u32::from_le_bytes([
                header[index],
                header[index + 1],
                header[index + 2],
                header[index + 3],
            ])
        };
        let token = header[8];
        let compressed_bytes = read_u32(9);
        let plain_bytes = read_u32(13);
        let checksum = read_u32(17);
        // The token holds the method in its high bits, and the largest block size in its low bits.
        let block_max = 1_u32 << (LEVEL_ZERO_BITS + (token & 0x0f));
        let method = token & 0xf0;
        let is_consistent = match method {
            RAW => compressed_bytes == plain_bytes,
            LZ4 => (compressed_bytes == 0) == (plain_bytes == 0),
            _ => false,
        };
        if !is_consistent || plain_bytes > block_max {
            return Err(error(Lz4ErrorKind::Head {
                token,
                compressed: compressed_bytes,
                plain: plain_bytes,
            })
            .into());
        }

        if plain_bytes == 0 {
            return Ok(plain);
        }

        let start = plain.len();
        let end = start + plain_bytes as usize;
        if end > BODY_BYTES_MAX {
            return Err(CompressionError::TooLarge);
        }
        let Some(content) = rest[HEADER_BYTES..].get(..compressed_bytes as usize) else {
            return Err(error(Lz4ErrorKind::Short).into());
        };

        if method == RAW {
            plain.extend(content);
        } else {
            plain.resize(end, 0);
            let result = lz4_flex::block::decompress_into(content, &mut plain[start..]);
            if !matches!(result, Ok(bytes) if bytes == plain_bytes as usize) {
                return Err(error(Lz4ErrorKind::Broken).into());
            }
        }

        if XxHash32::oneshot(SEED, &plain[start..]) & CHECKSUM_BITS != checksum & CHECKSUM_BITS {
            return Err(error(Lz4ErrorKind::Checksum).into());
        }
        offset += HEADER_BYTES + compressed_bytes as usize;
    }
}

pub(super) fn compress_blocks(bytes: &[u8], out: &mut Vec<u8>) {
    for block in bytes.chunks(1 << (LEVEL_ZERO_BITS + LEVEL)) {
        let compressed = lz4_flex::block::compress(block);
        let (method, content) = if compressed.len() < block.len() {
            (LZ4, &compressed[..])
        } else {
            (RAW, block)
        };
        let checksum = XxHash32::oneshot(SEED, block) & CHECKSUM_BITS;
        write_block_header(out, method, content.len(), block.len(), checksum);
        out.extend(content);
    }

    write_block_header(out, RAW, 0, 0, 0);
}

fn write_block_header(
    out: &mut Vec<u8>,
    method: u8,
    compressed: usize,
    plain: usize,
    checksum: u32,
) {
    out.extend(MAGIC);
    out.push(method | LEVEL);
    // Blocks are at most 64 KiB, so the lengths fit.
    out.extend((compressed as u32).to_le_bytes());
    out.extend((plain as u32).to_le_bytes());
    out.extend(checksum.to_le_bytes());
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "a test")]

    use super::*;

    #[test]
    fn valid_blocks_round_trip_and_corrupt_blocks_are_rejected() {
        let plain = b"the same the same the same the same the same the same".repeat(4_000);
        let mut valid = Vec::new();
        compress_blocks(&plain, &mut valid);
        assert!(valid.len() * 10 < plain.len());
        assert_eq!(decompress_blocks(&valid).unwrap(), plain);

        // Returns the offset and the kind of the error after a change to the valid stream.
        let problem = |corrupt: &dyn Fn(&mut Vec<u8>)| {
            let mut bytes = valid.clone();
            corrupt(&mut bytes);
            match decompress_blocks(&bytes) {
                Err(CompressionError::Lz4(error)) => (error.offset, error.problem),
                other => panic!("{other:?}"),
            }
        };

        assert_eq!(problem(&|bytes| bytes[0] = 0), (0, Lz4ErrorKind::Magic));
        assert_eq!(
            problem(&|bytes| bytes.truncate(9)),
            (0, Lz4ErrorKind::Short)
        );
        let last_block_offset = valid.len() - HEADER_BYTES;
        assert_eq!(
            problem(&|bytes| bytes.truncate(last_block_offset)),
            (last_block_offset, Lz4ErrorKind::Short)
        );
        assert_eq!(
            problem(&|bytes| bytes[17] ^= 1),
            (0, Lz4ErrorKind::Checksum)
        );

        // An unknown method in the token, and a length beyond the block size.
        assert!(matches!(
            problem(&|bytes| bytes[8] = 0x36).1,
            Lz4ErrorKind::Head { token: 0x36, .. }
        ));
        assert!(matches!(
            problem(&|bytes| bytes[16] = 1).1,
            Lz4ErrorKind::Head { .. }
        ));
        assert_eq!(problem(&|bytes| bytes[HEADER_BYTES + 1] ^= 0xff).0, 0);
    }
}
