//! Repair of strings that are not valid Unicode.
//!
//! JavaScript's SDK can cut an attribute in the middle of a surrogate pair, and C++ programs send
//! whatever bytes they have. Rejecting such a request would lose its other spans too, because
//! clients do not retry it.

use bytes::Bytes;
use prost::encoding::encode_varint;

use crate::{Encoding, Error, Field, Fields, MessageType};

/// Maximum nesting depth at which strings are repaired. Each level copies its content once.
const DEPTH_MAX: usize = 40;
const BYTE_ORDER_MARK: &[u8] = b"\xef\xbb\xbf";

/// A request whose invalid characters were replaced by U+FFFD.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct RepairedRequest {
    /// The repaired request. It is at most about twice as long as the original.
    pub bytes: Vec<u8>,
    /// Number of strings that were changed.
    pub strings: u64,
}

/// Decodes a request with `read`. If that fails because of invalid strings, it decodes a repaired
/// copy. Also returns the number of repaired strings.
///
/// # Errors
///
/// Returns the error of `read`.
pub fn read_repaired<T>(
    request: Bytes,
    (encoding, shape): (Encoding, MessageType),
    read: impl Fn(Bytes) -> Result<T, Error>,
) -> Result<(T, u64), Error> {
    let error = match read(request.clone()) {
        Ok(decoded) => return Ok((decoded, 0)),
        Err(Error::TooMany) => return Err(Error::TooMany),
        Err(error) => error,
    };

    let repaired = match encoding {
        Encoding::Protobuf => repair_protobuf(shape, &request),
        Encoding::Json => repair_json(&request),
    };
    let RepairedRequest { bytes, strings } = repaired.ok_or(error)?;
    Ok((read(bytes.into())?, strings))
}

/// Appends `text` with one U+FFFD for each run of invalid bytes. Returns whether there were any.
fn append_lossy(text: &[u8], out: &mut Vec<u8>) -> bool {
    let mut is_changed = false;
    for chunk in text.utf8_chunks() {
        out.extend_from_slice(chunk.valid().as_bytes());
        let continues_run = is_changed && chunk.valid().is_empty();
        if !chunk.invalid().is_empty() && !continues_run {
            out.extend_from_slice("\u{fffd}".as_bytes());
            is_changed = true;
        }
    }
    is_changed
}

/// Repairs a protobuf message. Returns `None` if it has no invalid string.
pub fn repair_protobuf(shape: MessageType, message: &[u8]) -> Option<RepairedRequest> {
    let mut strings = 0;
    let bytes = repair_message(shape, message, 0, &mut strings)?;
    Some(RepairedRequest { bytes, strings })
}

/// Returns a copy of a protobuf message in which invalid UTF-8 in string fields is replaced, or
/// `None` if nothing needs repair. `repaired_count` counts the changed strings.
fn repair_message(
    shape: MessageType,
    message: &[u8],
    depth: usize,
    repaired_count: &mut u64,
) -> Option<Vec<u8>> {
    let mut out = Vec::new();
    let mut copied_end = 0;
    let mut fields = Fields(message);
    // `rest` starts at the current field. The loop stops at the end or at a malformed field.
    while let (rest, Some(Some((number, field)))) = (fields.0, fields.next()) {
        let Field::Bytes(content) = field else {
            continue;
        };

        let repaired = match shape.nested_message(number) {
            Some((nested_shape, _)) if depth < DEPTH_MAX => {
                repair_message(nested_shape, content, depth + 1, repaired_count)
            }
            None if shape.is_string_field(number) && str::from_utf8(content).is_err() => {
                let mut text = Vec::new();
                *repaired_count += u64::from(append_lossy(content, &mut text));
                Some(text)
            }
            _ => None,
        };

        // Copy the unchanged fields before this one, and write it again with wire type 2 (bytes).
        if let Some(repaired) = repaired {
            out.extend_from_slice(&message[copied_end..message.len() - rest.len()]);
            encode_varint(number << 3 | 2, &mut out);
            encode_varint(repaired.len() as u64, &mut out);
            out.extend(repaired);
            copied_end = message.len() - fields.0.len();
        }
    }

    (copied_end > 0).then(|| {
        out.extend_from_slice(&message[copied_end..]);
        out
    })
}

/// Returns the code unit of the `\uXXXX` escape at the start of `text`.
fn parse_unicode_escape(text: &[u8]) -> Option<u16> {
    let digits = text.strip_prefix(b"\\u")?.get(..4)?;
    u16::from_str_radix(str::from_utf8(digits).ok()?, 16).ok()
}

/// Repairs JSON, and removes a byte order mark. Returns `None` if neither is necessary.
pub fn repair_json(json: &[u8]) -> Option<RepairedRequest> {
    const ESCAPE_BYTES: usize = 6;
    let mut rest = json.strip_prefix(BYTE_ORDER_MARK).unwrap_or(json);
    let has_byte_order_mark = rest.len() < json.len();

    let mut repaired = RepairedRequest::default();
    let mut is_changed = false;
    while let Some(&first) = rest.first() {
        let out = &mut repaired.bytes;
        let length = match (first, parse_unicode_escape(rest)) {
            // A complete surrogate pair is valid. A lone surrogate is replaced.
            (_, Some(0xd800..0xdc00))
                if matches!(
                    parse_unicode_escape(&rest[ESCAPE_BYTES..]),
                    Some(0xdc00..0xe000)
                ) =>
            {
                out.extend_from_slice(&rest[..2 * ESCAPE_BYTES]);
                2 * ESCAPE_BYTES
            }
            (_, Some(0xd800..0xe000)) => {
                out.extend_from_slice(br"\ufffd");
                is_changed = true;
                ESCAPE_BYTES
            }
            (b'\\', _) => {
                // The second byte of a GBK character can be that of a backslash or follow one.
                let length = if rest.get(1).is_some_and(u8::is_ascii) {
                    2
                } else {
                    1
                };
                out.extend_from_slice(&rest[..length]);
                length
            }
            // A quote ends a string, which is counted if it was changed.
            (b'"', _) => {
                out.push(first);
                repaired.strings += u64::from(std::mem::take(&mut is_changed));
                1
            }
            _ => {
                let length = rest
                    .iter()
                    .position(|byte| b"\\\"".contains(byte))
                    .unwrap_or(rest.len());
                is_changed |= append_lossy(&rest[..length], out);
                length
            }
        };

        rest = &rest[length..];
    }

    (has_byte_order_mark || repaired.strings > 0).then_some(repaired)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use prost::Message as _;

    use super::*;
    use crate::{Event, KeyValue, Span};

    #[test]
    fn json_strings_are_repaired_and_counted() {
        let json = b"\xef\xbb\xbf[\"a\\ud83d\",\"\\ud83d\\ude00\",\"\\\\ud83d\",\"\\ude00\xd6\xd0\xce\xc4!\"]";
        let repaired = repair_json(json).unwrap();
        let strings: Vec<String> = serde_json::from_slice(&repaired.bytes).unwrap();
        assert_eq!(strings, ["a\u{fffd}", "😀", "\\ud83d", "\u{fffd}\u{fffd}!"]);
        assert_eq!(repaired.strings, 2);
    }

    proptest! {
        #[test]
        fn valid_json_needs_no_repair(strings: Vec<String>) {
            prop_assert_eq!(repair_json(&serde_json::to_vec(&strings).unwrap()), None);
        }

        #[test]
        fn any_bytes_in_protobuf_strings_become_decodable(bytes: [u8; 8]) {
            const MARK: &str = "12345678";
            let span = Span {
                span_id: bytes.to_vec().into(),
                name: MARK.into(),
                events: vec![Event {
                    attributes: vec![KeyValue::text(MARK, MARK)],
                    ..Event::default()
                }],
                flags: 7,
                ..Span::default()
            };
            let mut message = span.encode_to_vec();
            for at in 0..message.len() - MARK.len() {
                if message[at..].starts_with(MARK.as_bytes()) {
                    message[at..at + MARK.len()].copy_from_slice(&bytes);
                }
            }
            let repaired = repair_protobuf(MessageType::Span, &message);
            let invalid = if str::from_utf8(&bytes).is_ok() { 0 } else { 3 };
            prop_assert_eq!(repaired.as_ref().map_or(0, |it| it.strings), invalid);
            let read = Span::decode(&*repaired.map_or(message, |it| it.bytes)).unwrap();
            prop_assert_eq!((&read.span_id[..], read.flags), (&bytes[..], 7));
            prop_assert_eq!(&read.events[0].attributes[0].key, &read.name);
        }
    }
}
