//! Decompression of request bodies.

use std::io::{self, Read as _};

use axum::body::Bytes;
use axum::http::{HeaderMap, header};
use flate2::read::{MultiGzDecoder, ZlibDecoder};
use ruzstd::decoding::StreamingDecoder;

/// Maximum size of a request, before and after decompression.
pub const DECOMPRESSED_BYTES_MAX: usize = 16 << 20;
/// Maximum number of frames in a zstd body. Each one costs the allocation of its window.
const ZSTD_FRAMES_MAX: usize = 64;
/// The densest element of Snappy's format expands 3 bytes to 64.
const SNAPPY_EXPANSION_MAX: usize = 22;

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum DecompressError {
    #[error("{0}")]
    Malformed(String),
    #[error("the decompressed body exceeds {0} bytes: send smaller batches")]
    TooLarge(usize),
}

/// Returns the `Content-Encoding` header, or an empty string.
pub fn content_encoding(headers: &HeaderMap) -> &str {
    let encoding = headers.get(header::CONTENT_ENCODING);
    encoding.and_then(|name| name.to_str().ok()).unwrap_or("")
}

/// Decompresses `body`. Snappy is expected in its block format.
///
/// # Errors
///
/// The body is malformed, or the result would exceed [`DECOMPRESSED_BYTES_MAX`].
pub fn decompress(encoding: &str, body: Bytes) -> Result<Bytes, DecompressError> {
    decompress_within(encoding, body, DECOMPRESSED_BYTES_MAX)
}

/// Like [`decompress`], with another limit.
///
/// # Errors
///
/// The body is malformed, or the result would exceed `bytes_max`.
pub fn decompress_within(
    encoding: &str,
    body: Bytes,
    bytes_max: usize,
) -> Result<Bytes, DecompressError> {
    let mut plain = Vec::new();
    let limit = bytes_max as u64 + 1;
    let read_result = match &*encoding.to_ascii_lowercase() {
        "" | "identity" => return Ok(body),
        "gzip" => MultiGzDecoder::new(&*body)
            .take(limit)
            .read_to_end(&mut plain),
        "deflate" => ZlibDecoder::new(&*body).take(limit).read_to_end(&mut plain),
        "zstd" => read_zstd(&body, limit, &mut plain),
        "snappy" => return read_snappy(&body, bytes_max).map(Bytes::from),
        unsupported => {
            return Err(DecompressError::Malformed(format!(
                "unsupported content encoding {unsupported:.100?}: use gzip, deflate, snappy or zstd"
            )));
        }
    };

    read_result.map_err(|error| {
        DecompressError::Malformed(format!("malformed {encoding} body: {error}"))
    })?;

    if plain.len() > bytes_max {
        return Err(DecompressError::TooLarge(bytes_max));
    }
    Ok(plain.into())
}

fn read_snappy(block: &[u8], bytes_max: usize) -> Result<Vec<u8>, DecompressError> {
    let malformed = |error: snap::Error| DecompressError::Malformed(format!("malformed {error}"));
    let length = snap::raw::decompress_len(block).map_err(malformed)?;
    if length > bytes_max {
        return Err(DecompressError::TooLarge(bytes_max));
    }

    // The decoder allocates the declared length, so a short block must not declare a large one.
    if length > block.len().saturating_mul(SNAPPY_EXPANSION_MAX) {
        let reason = "malformed snappy: the block is too short for its declared length";
        return Err(DecompressError::Malformed(reason.to_owned()));
    }

    snap::raw::Decoder::new()
        .decompress_vec(block)
        .map_err(malformed)
}

fn read_zstd(mut frames: &[u8], limit: u64, plain: &mut Vec<u8>) -> io::Result<usize> {
    for _ in 0..ZSTD_FRAMES_MAX {
        let frame = StreamingDecoder::new_with_max_window_size(&mut frames, limit)
            .map_err(|error| io::Error::other(error.to_string()))?;
        frame.take(limit - plain.len() as u64).read_to_end(plain)?;
        if frames.is_empty() || plain.len() as u64 == limit {
            return Ok(plain.len());
        }
    }
    Err(io::Error::other(format!(
        "more than {ZSTD_FRAMES_MAX} frames"
    )))
}

#[cfg(test)]
mod tests {
    use std::io::Write as _;

    use flate2::Compression;
    use flate2::write::GzEncoder;
    use ruzstd::encoding::{CompressionLevel, compress_to_vec};

    use super::*;

    fn compress_gzip(bytes: &[u8]) -> Vec<u8> {
        let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
        encoder.write_all(bytes).unwrap();
        encoder.finish().unwrap()
    }

    fn compress_zstd(bytes: &[u8]) -> Vec<u8> {
        compress_to_vec(bytes, CompressionLevel::Fastest)
    }

    #[test]
    fn decompression_bomb_is_rejected_before_it_fills_memory() {
        for (name, compress) in [
            ("gzip", compress_gzip as fn(&[u8]) -> Vec<u8>),
            ("ZSTD", compress_zstd),
        ] {
            let parts = [compress(b"sp"), compress(b"ans")].concat();
            assert_eq!(decompress(name, parts.into()).unwrap(), "spans");

            let bomb = compress(&vec![0; DECOMPRESSED_BYTES_MAX / 16]).repeat(17);
            assert!(bomb.len() < 100_000);
            assert!(matches!(
                decompress(name, bomb.into()),
                Err(DecompressError::TooLarge(DECOMPRESSED_BYTES_MAX))
            ));

            assert!(decompress(name, Bytes::from("not compressed")).is_err());
        }
        assert!(decompress("br", Bytes::new()).is_err());
    }

    #[test]
    fn snappy_copies_may_overlap() {
        // 11 bytes: the literal `ab`, and 9 more that repeat it.
        let block = [11, 1 << 2, b'a', b'b', 5 << 2 | 1, 2];
        assert_eq!(
            read_snappy(&block, DECOMPRESSED_BYTES_MAX).unwrap(),
            b"abababababa"
        );
    }

    #[test]
    fn the_most_compressible_input_is_accepted() {
        let zeros = vec![0; 1 << 20];
        let block = snap::raw::Encoder::new().compress_vec(&zeros).unwrap();
        assert!(read_snappy(&block, DECOMPRESSED_BYTES_MAX) == Ok(zeros));
    }

    #[test]
    fn malformed_snappy_is_rejected() {
        for malformed_block in [
            &[][..],
            &[0xff; 5],
            &[3, 2 << 2, b'a'],
            &[4, 0, b'a', 1, 9],
            &[4, 0, b'a', 1, 0],
            &[2, 0, b'a'],
            &[1, 1 << 2, b'a', b'b'],
            &[0xff, 0xff, 0xff, 0x7f, 0, b'a'],
        ] {
            assert!(
                read_snappy(malformed_block, DECOMPRESSED_BYTES_MAX).is_err(),
                "{malformed_block:?}"
            );
        }
    }
}
