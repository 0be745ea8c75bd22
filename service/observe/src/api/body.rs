//! Decompression of request bodies.

use std::io::Read as _;

use axum::body::Bytes;
use axum::http::{HeaderMap, header};
use flate2::read::{MultiGzDecoder, ZlibDecoder};

/// Maximum size of a request, before and after decompression.
pub const BYTES_MAX: usize = 16 << 20;

/// Decompresses a body according to its `Content-Encoding` header.
pub(super) fn plain(headers: &HeaderMap, body: Bytes) -> Result<Bytes, String> {
    let encoding = headers.get(header::CONTENT_ENCODING);
    let encoding = encoding.and_then(|name| name.to_str().ok()).unwrap_or("");
    decompress(encoding, body)
}

/// Decompresses `body`. Fails if the result would exceed [`BYTES_MAX`].
pub(super) fn decompress(encoding: &str, body: Bytes) -> Result<Bytes, String> {
    let mut plain = Vec::new();
    let limit = BYTES_MAX as u64 + 1;
    let read = match encoding {
        "" | "identity" => return Ok(body),
        "gzip" => MultiGzDecoder::new(&*body)
            .take(limit)
            .read_to_end(&mut plain),
        "deflate" => ZlibDecoder::new(&*body).take(limit).read_to_end(&mut plain),
        other => {
            return Err(format!(
                "unsupported content encoding {other:?}: use gzip or deflate"
            ));
        }
    };
    read.map_err(|error| format!("malformed {encoding} body: {error}"))?;
    if plain.len() > BYTES_MAX {
        Err(format!(
            "the decompressed body exceeds {BYTES_MAX} bytes: send smaller batches"
        ))
    } else {
        Ok(plain.into())
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write as _;

    use flate2::Compression;
    use flate2::write::GzEncoder;

    use super::*;

    #[test]
    fn a_bomb_is_refused_before_it_fills_memory() {
        let gzip = |bytes: &[u8]| {
            let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
            encoder.write_all(bytes).unwrap();
            Bytes::from(encoder.finish().unwrap())
        };
        assert_eq!(decompress("gzip", gzip(b"spans")).unwrap(), "spans");
        let bomb = gzip(&vec![0; BYTES_MAX + 1]);
        assert!(bomb.len() < 100_000);
        assert!(
            decompress("gzip", bomb)
                .unwrap_err()
                .contains("smaller batches")
        );
        assert!(decompress("gzip", Bytes::from("no gzip")).is_err());
        assert!(decompress("br", Bytes::new()).is_err());
    }
}
