//! Memory estimates for protobuf, without a schema.
//!
//! Every length-delimited field is treated as a message as far as it can be read as one. This
//! overestimates strings slightly and never misses an element that a decoder would allocate.

use crate::{TooManyElements, check_with_lazy_estimate};

/// Estimated bytes of memory for a top-level field. The largest repeated structs are at that level.
const TOP_LEVEL_COST: usize = 512;
/// Estimated bytes of memory for a nested field.
const NESTED_COST: usize = 128;
/// Maximum nesting depth to scan. No checked schema has repeated fields below this depth.
const DEPTH_MAX: usize = 8;

/// Checks a message before it is decoded. `opaque` is the path of field numbers to a `bytes` field
/// that is not decoded and may itself hold protobuf. It is empty if there is no such field.
/// # Errors
/// The message has too many elements for its size.
pub fn check_protobuf(message: &[u8], opaque: &[u64]) -> Result<(), TooManyElements> {
    check_with_lazy_estimate(message, TOP_LEVEL_COST / 2, || {
        estimate_message_bytes(message, opaque, 0)
    })
}

/// Returns the number and the content of each length-delimited field at the top level of `message`.
pub fn protobuf_fields(mut message: &[u8]) -> impl Iterator<Item = (u64, &[u8])> {
    std::iter::from_fn(move || next_delimited_field(&mut message))
}

fn estimate_message_bytes(message: &[u8], opaque: &[u64], depth: usize) -> usize {
    let cost = if depth == 0 {
        TOP_LEVEL_COST
    } else {
        NESTED_COST
    };

    let mut total = 0_usize;
    for (number, content) in protobuf_fields(message) {
        let nested_bytes = match opaque {
            _ if depth == DEPTH_MAX => 0,
            [last] if *last == number => 0,
            [first, path @ ..] if *first == number => {
                estimate_message_bytes(content, path, depth + 1)
            }
            _ => estimate_message_bytes(content, &[], depth + 1),
        };
        total = total.saturating_add(cost).saturating_add(nested_bytes);
    }

    total
}

/// Returns the next length-delimited field, or `None` at the end or where a decoder would fail.
fn next_delimited_field<'a>(rest: &mut &'a [u8]) -> Option<(u64, &'a [u8])> {
    loop {
        let key = read_varint(rest).filter(|key| key >> 3 > 0)?;
        let length = match key & 7 {
            0 => read_varint(rest).map(|_| 0)?,
            1 => 8,
            2 => usize::try_from(read_varint(rest)?).ok()?,
            // Decoders skip groups and continue after them.
            3 | 4 => 0,
            5 => 4,
            _ => return None,
        };

        let content = rest.split_off(..length)?;
        if key & 7 == 2 {
            return Some((key >> 3, content));
        }
    }
}

fn read_varint(rest: &mut &[u8]) -> Option<u64> {
    // This happens at the end of every message, so avoid the error that prost would allocate.
    if rest.is_empty() {
        return None;
    }
    prost::encoding::decode_varint(rest).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn encode_field(number: u8, content: &[u8]) -> Vec<u8> {
        let length = (0..4).map(|group| (content.len() >> (7 * group)) as u8 | 0x80);
        let head = [number << 3 | 2].into_iter().chain(length).chain([0]);
        head.chain(content.iter().copied()).collect()
    }

    #[test]
    fn empty_messages_are_counted_at_every_level() {
        let empty_messages = [0x0a, 0].repeat(500_000);
        assert_eq!(check_protobuf(&empty_messages[..100_000], &[]), Ok(()));
        assert!(check_protobuf(&empty_messages, &[]).is_err());
        let after_group = [&[0x13, 0x14], &empty_messages[..]].concat();
        assert!(check_protobuf(&after_group, &[]).is_err());
        let nested = encode_field(1, &encode_field(4, &empty_messages));
        assert!(check_protobuf(&nested, &[]).is_err());
        assert!(check_protobuf(&nested, &[1, 3]).is_err());
        assert_eq!(check_protobuf(&nested, &[1, 4]), Ok(()));
    }
}
