//! Zstandard compression. Seata sizes its output buffer from the content size in the frame header,
//! so this module always writes that field.
//!
//! Source:
//! apache/incubator-seata:compressor/seata-compressor-zstd/src/main/java/org/apache/seata/compressor/zstd/ZstdUtil.java.

use std::io::Read;

use ruzstd::decoding::StreamingDecoder;
use ruzstd::decoding::errors::FrameDecoderError;
use ruzstd::encoding::{CompressionLevel, compress_to_vec};

use super::BODY_BYTES_MAX;

/// Offset of the frame header descriptor. It follows four magic bytes and precedes the window
/// descriptor.
const DESCRIPTOR_OFFSET: usize = 4;
const HEADER_BYTES: usize = 6;
/// Descriptor bits that announce a four-byte content size.
const SIZE_IN_FOUR_BYTES: u8 = 0b1000_0000;
/// Mask of the descriptor's content size, single segment and dictionary ID flags.
const DESCRIPTOR_FLAGS_MASK: u8 = 0b1110_0011;

pub(super) fn limited_decoder(bytes: &[u8]) -> Result<impl Read, FrameDecoderError> {
    StreamingDecoder::new_with_max_window_size(bytes, BODY_BYTES_MAX as u64)
}

pub(super) fn compress_with_content_size(bytes: &[u8], out: &mut Vec<u8>) {
    let mut frame = compress_to_vec(bytes, CompressionLevel::Fastest);
    let size = u32::try_from(bytes.len());
    // The encoder omits the content size, so insert it (RFC 8878, 3.1.1.1).
    if let (Ok(size), Some(descriptor)) = (size, frame.get_mut(DESCRIPTOR_OFFSET))
        && *descriptor & DESCRIPTOR_FLAGS_MASK == 0
    {
        *descriptor |= SIZE_IN_FOUR_BYTES;
        out.extend(&frame[..HEADER_BYTES]);
        out.extend(size.to_le_bytes());
        out.extend(&frame[HEADER_BYTES..]);
    } else {
        out.extend(frame);
    }
}
