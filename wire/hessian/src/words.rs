//! ASCII and UTF-8 scanning that processes a machine word at a time.

/// Mask of the high bit of each of eight bytes. No ASCII byte has that bit set.
const HIGH_BITS_64: u64 = 0x8080_8080_8080_8080;

/// Mask of the high bit of each of sixteen bytes.
const HIGH_BITS_128: u128 = u128::from_ne_bytes([0x80; 16]);

/// Returns whether all bytes are ASCII. Short slices, the common case, need only two overlapping
/// loads.
#[inline]
pub(crate) fn is_ascii(bytes: &[u8]) -> bool {
    fn first_and_last_chunks<const N: usize>(bytes: &[u8]) -> Option<(&[u8; N], &[u8; N])> {
        Some((bytes.first_chunk()?, bytes.last_chunk()?))
    }
    if bytes.len() > 32 {
        bytes.is_ascii()
    } else if let Some((first, last)) = first_and_last_chunks::<16>(bytes) {
        (u128::from_ne_bytes(*first) | u128::from_ne_bytes(*last)) & HIGH_BITS_128 == 0
    } else if let Some((first, last)) = first_and_last_chunks::<8>(bytes) {
        (u64::from_ne_bytes(*first) | u64::from_ne_bytes(*last)) & HIGH_BITS_64 == 0
    } else if let Some((first, last)) = first_and_last_chunks::<4>(bytes) {
        (u32::from_ne_bytes(*first) | u32::from_ne_bytes(*last)) & HIGH_BITS_64 as u32 == 0
    } else {
        bytes.iter().fold(0, |combined, byte| combined | byte) < 0x80
    }
}

/// Returns the length of the ASCII prefix.
pub(crate) fn ascii_len(bytes: &[u8]) -> usize {
    let mut offset = 0;
    while let Some(block) = bytes[offset..].first_chunk::<32>() {
        let (first, second) = block.split_at(16);
        let combined = match (first.first_chunk(), second.first_chunk()) {
            (Some(first), Some(second)) => {
                u128::from_le_bytes(*first) | u128::from_le_bytes(*second)
            }
            _ => HIGH_BITS_128,
        };
        if combined & HIGH_BITS_128 != 0 {
            break;
        }
        offset += 32;
    }

    while let Some(block) = bytes[offset..].first_chunk::<16>() {
        let non_ascii_bits = u128::from_le_bytes(*block) & HIGH_BITS_128;
        if non_ascii_bits != 0 {
            return offset + non_ascii_bits.trailing_zeros() as usize / 8;
        }
        offset += 16;
    }

    let rest = bytes[offset..].iter();
    offset + rest.take_while(|byte| byte.is_ascii()).count()
}

/// Counts the UTF-8 continuation bytes in a word.
#[inline]
pub(crate) fn count_continuation_bytes(word: u64) -> usize {
    count_high_bits(word & !(word << 1) & HIGH_BITS_64)
}

/// Counts the lead bytes of four-byte UTF-8 sequences (0xf0 and above) in a word.
#[inline]
pub(crate) fn count_four_byte_leads(word: u64) -> usize {
    count_high_bits(word & word << 1 & word << 2 & word << 3 & HIGH_BITS_64)
}

/// Counts the set high bits in a word. The multiplication sums all bytes into the top byte.
#[inline]
fn count_high_bits(high_bits: u64) -> usize {
    ((high_bits >> 7).wrapping_mul(0x0101_0101_0101_0101) >> 56) as usize
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn byte_counts_are_correct_for_every_value_and_position() {
        for byte in 0..=0xff_u8 {
            for offset in 0..8 {
                for filler in [0x00, 0x7f] {
                    let mut bytes = [filler; 8];
                    bytes[offset] = byte;
                    let word = u64::from_le_bytes(bytes);
                    assert_eq!(
                        count_continuation_bytes(word),
                        usize::from(byte & 0xc0 == 0x80)
                    );
                    assert_eq!(count_four_byte_leads(word), usize::from(byte >= 0xf0));
                }
            }

            let repeated_word = u64::from_le_bytes([byte; 8]);
            assert_eq!(
                count_continuation_bytes(repeated_word),
                8 * usize::from(byte & 0xc0 == 0x80)
            );
            assert_eq!(
                count_four_byte_leads(repeated_word),
                8 * usize::from(byte >= 0xf0)
            );
        }
    }
}
