//! Decompresses Snappy's block format within a size limit.

/// The densest element of the format expands 3 bytes to 64.
const EXPANSION_MAX: usize = 22;

/// Decompresses a block to at most `bytes_max` bytes.
pub(super) fn decompress(block: &[u8], bytes_max: usize) -> Result<Vec<u8>, String> {
    let malformed = |error: snap::Error| format!("malformed {error}");
    let length = snap::raw::decompress_len(block).map_err(malformed)?;
    if length > bytes_max {
        return Err(format!(
            "the decompressed body exceeds {bytes_max} bytes: send smaller batches"
        ));
    }
    // The decoder allocates the declared length, so a short block must not declare a large one.
    if length > block.len().saturating_mul(EXPANSION_MAX) {
        return Err("malformed snappy: the block is too short for its declared length".to_owned());
    }
    snap::raw::Decoder::new()
        .decompress_vec(block)
        .map_err(malformed)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn copies_may_overlap() {
        // 11 bytes: the literal `ab`, and 9 more that repeat it.
        let block = [11, 1 << 2, b'a', b'b', 5 << 2 | 1, 2];
        assert_eq!(decompress(&block, 100).unwrap(), b"abababababa");
        assert!(decompress(&block, 10).unwrap_err().contains("smaller"));
    }

    #[test]
    fn the_most_compressible_input_is_accepted() {
        let zeros = vec![0; 1 << 20];
        let block = snap::raw::Encoder::new().compress_vec(&zeros).unwrap();
        assert!(decompress(&block, zeros.len()) == Ok(zeros));
    }

    #[test]
    fn what_is_malformed_is_refused() {
        for wrong in [
            &[][..],
            &[0xff; 5],
            &[3, 2 << 2, b'a'],
            &[4, 0, b'a', 1, 9],
            &[4, 0, b'a', 1, 0],
            &[2, 0, b'a'],
            &[1, 1 << 2, b'a', b'b'],
            &[0xff, 0xff, 0xff, 0x7f, 0, b'a'],
        ] {
            assert!(decompress(wrong, 1 << 20).is_err(), "{wrong:?}");
        }
    }
}
