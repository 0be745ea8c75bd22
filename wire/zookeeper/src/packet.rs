use crate::{DecodeError, Record};

/// Appends a length-prefixed packet, calling `write` to append its content.
pub fn write_packet(out: &mut Vec<u8>, write: impl FnOnce(&mut Vec<u8>)) {
    let start = out.len();
    out.extend([0; 4]);
    write(out);
    let length = i32::try_from(out.len() - start - 4).unwrap_or(i32::MAX);
    out[start..start + 4].copy_from_slice(&length.to_be_bytes());
}

/// Returns the first packet in `received`, and its size including the length field. Returns `None`
/// if the packet is incomplete.
///
/// # Errors
///
/// Returns an error if the length is negative or exceeds `bytes_max`. The caller must then close
/// the connection.
pub fn next_packet(
    received: &[u8],
    bytes_max: usize,
) -> Result<Option<(&[u8], usize)>, DecodeError> {
    let Some(length) = received.get(..4) else {
        return Ok(None);
    };

    let length = i32::decode(length)?;
    let size = match usize::try_from(length) {
        Ok(size) if size <= bytes_max => size,
        _ => {
            return Err(DecodeError::Length {
                offset: 0,
                length,
                limit: bytes_max,
            });
        }
    };

    Ok(received.get(4..4 + size).map(|packet| (packet, 4 + size)))
}
