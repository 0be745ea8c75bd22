//! Snappy's block format, as far as it is read.
//! Source: google/snappy:format_description.txt

/// What was compressed, of at most `bytes_max` bytes.
pub(super) fn decompress(block: &[u8], bytes_max: usize) -> Result<Vec<u8>, String> {
    let (length, start) = varint(block)?;
    if length > bytes_max {
        return Err(format!(
            "more than {bytes_max} bytes when decompressed: send smaller batches"
        ));
    }
    let mut input = Input(block, start);
    // It is not believed how long it becomes before it is there.
    let mut output = Vec::with_capacity(length.min(block.len().saturating_mul(4)));
    while input.1 < block.len() {
        let tag = input.number(1)?;
        let (copied, offset) = match tag & 3 {
            0 => {
                let length = match tag >> 2 {
                    short @ 0..=59 => short,
                    long => input.number(long - 59)?,
                };
                let literal = input.take(length.saturating_add(1))?;
                output.extend_from_slice(literal);
                (0, 1)
            }
            1 => (4 + (tag >> 2 & 7), tag >> 5 << 8 | input.number(1)?),
            2 => (1 + (tag >> 2), input.number(2)?),
            _ => (1 + (tag >> 2), input.number(4)?),
        };
        if offset == 0 || offset > output.len() && copied > 0 {
            return Err(format!(
                "malformed snappy: a copy from nowhere at byte {}",
                input.1
            ));
        }
        // It may copy what it has just written.
        for _ in 0..copied {
            output.push(output[output.len() - offset]);
        }
        if output.len() > length {
            break;
        }
    }
    match output.len() == length {
        true => Ok(output),
        false => Err("malformed snappy: its length is another one".to_owned()),
    }
}

/// Bytes, and how many of them were read.
struct Input<'b>(&'b [u8], usize);

impl<'b> Input<'b> {
    fn take(&mut self, length: usize) -> Result<&'b [u8], String> {
        let rest = self.0.get(self.1..).unwrap_or_default();
        let taken = rest
            .get(..length)
            .ok_or("malformed snappy: it ends too early")?;
        self.1 += length;
        Ok(taken)
    }

    /// Of up to four bytes, the lowest first.
    fn number(&mut self, bytes: usize) -> Result<usize, String> {
        let bytes = self.take(bytes)?.iter().rev();
        Ok(bytes.fold(0, |number, byte| number << 8 | usize::from(*byte)))
    }
}

fn varint(block: &[u8]) -> Result<(usize, usize), String> {
    let mut length = 0;
    for (place, byte) in block.iter().enumerate().take(5) {
        length |= usize::from(byte & 0x7f) << (7 * place);
        if byte & 0x80 == 0 {
            return Ok((length, place + 1));
        }
    }
    Err("malformed snappy: it has no length".to_owned())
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
