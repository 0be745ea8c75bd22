//! A limit on the number of fields in a message.
//!
//! An empty entry takes two bytes in a frame but more than a hundred in memory, so the frame size
//! alone does not bound memory.

use bytes::Buf as _;
use prost::encoding::{WireType, decode_key, decode_varint};

/// Maximum number of fields in a message. The largest valid list of snapshot files has fewer.
pub(crate) const FIELDS_MAX: usize = 400_000;

/// Returns whether `content` has at most `FIELDS_MAX` fields, including those of the nested
/// messages with the field numbers `nested`. Corruption is left for the decoder to report.
pub(crate) fn is_within_field_limit(content: &[u8], nested: &[u32]) -> bool {
    // Each field takes at least two bytes.
    if content.len() / 2 <= FIELDS_MAX {
        return true;
    }
    let mut fields_left = FIELDS_MAX;
    charge_fields(content, nested, &mut fields_left).is_some()
}

fn charge_fields(mut content: &[u8], nested: &[u32], fields_left: &mut usize) -> Option<()> {
    while let Ok((number, wire_type)) = decode_key(&mut content) {
        *fields_left = fields_left.checked_sub(1)?;
        let field_length = match wire_type {
            WireType::Varint => {
                if decode_varint(&mut content).is_err() {
                    break;
                }
                0
            }
            WireType::SixtyFourBit => 8,
            WireType::ThirtyTwoBit => 4,
            WireType::LengthDelimited => match decode_varint(&mut content) {
                Ok(length) => usize::try_from(length).unwrap_or(usize::MAX),
                Err(_) => break,
            },
            WireType::StartGroup | WireType::EndGroup => 0,
        };

        let Some(inner) = content.get(..field_length) else {
            break;
        };
        if wire_type == WireType::LengthDelimited && nested.contains(&number) {
            charge_fields(inner, &[], fields_left)?;
        }
        content.advance(field_length);
    }
    Some(())
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;
    use crate::{Message, MetaError, SnapshotFiles};

    const APPEND_ENTRIES_CLASS: &[u8] =
        b"com.alipay.sofa.jraft.rpc.RpcRequests$AppendEntriesRequest";

    #[test]
    fn messages_with_too_many_fields_are_rejected() {
        let entries = |count: usize| Bytes::from(b"\x3a\x00".repeat(count));
        assert!(Message::decode(APPEND_ENTRIES_CLASS, entries(FIELDS_MAX)).is_ok());
        assert!(Message::decode(APPEND_ENTRIES_CLASS, entries(FIELDS_MAX + 1)).is_err());

        // The limit also applies to peer names inside a single entry.
        let mut names = b"\x3a\x82\xea\x30".to_vec();
        names.extend(b"\x1a\x00".repeat(FIELDS_MAX + 1));
        assert_eq!(names.len(), 4 + 800_002);
        assert!(Message::decode(APPEND_ENTRIES_CLASS, names.into()).is_err());

        let files = Bytes::from(b"\x12\x00".repeat(FIELDS_MAX + 1));
        assert!(matches!(
            SnapshotFiles::read(files),
            Err(MetaError::Damaged(_))
        ));
    }

    #[test]
    fn entry_data_does_not_count_towards_the_field_limit() {
        let mut content = b"\x4a\x80\x80\x80\x04".to_vec();
        content.resize(5 + (8 << 20), 0x08);
        assert!(Message::decode(APPEND_ENTRIES_CLASS, content.into()).is_ok());
    }
}
