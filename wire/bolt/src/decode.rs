use thiserror::Error;

use crate::{Command, Frame, Head, Kind, Version};

/// Default maximum frame size. SOFABolt has no limit.
pub const FRAME_BYTES_MAX_DEFAULT: usize = 64 << 20;

/// Outcome of [`decode`].
#[derive(Debug, PartialEq, Eq)]
pub enum Decoded<'a> {
    /// The buffer starts with a complete frame.
    Frame {
        /// The decoded frame.
        frame: Frame<'a>,
        /// Length of the frame in bytes.
        bytes: usize,
    },
    /// The buffer does not contain a complete frame yet.
    Incomplete {
        /// Lower bound of the frame's total length, based on the bytes received so far.
        bytes: usize,
    },
    /// The next frame exceeds the size limit. Its length is known, so the caller can skip it and
    /// continue.
    TooLarge(OversizedFrame),
}

/// A frame that was not decoded because it exceeds the size limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct OversizedFrame {
    /// The frame's fixed header, from which an error response can be built.
    pub head: Head,
    /// Length of the whole frame.
    pub bytes: u64,
}

/// A framing error. The rest of the stream cannot be decoded.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub enum DecodeError {
    /// The first byte is not a Bolt protocol version.
    #[error("byte 0: protocol {0} is not Bolt 1 or 2")]
    Protocol(u8),
    /// The second byte of a version 2 frame is neither 1 nor 2.
    #[error("byte 1: unsupported Bolt 2 version {0}")]
    Version(u8),
    /// The frame type is not request, oneway or response.
    #[error("byte {offset}: unknown frame type {value}")]
    Type {
        /// Byte offset in the frame.
        offset: usize,
        /// The invalid type byte.
        value: u8,
    },
    /// A length is negative.
    #[error("byte {offset}: negative {field} length {value}")]
    NegativeLength {
        /// Byte offset in the frame.
        offset: usize,
        /// Name of the field: class name, header or content.
        field: &'static str,
        /// The negative length.
        value: i32,
    },
    /// The CRC32 trailer does not match the frame's bytes.
    #[error("byte {offset}: CRC32 mismatch: computed {actual:08x}, frame has {expected:08x}")]
    Crc {
        /// Position of the trailer in the frame.
        offset: usize,
        /// Checksum stored in the frame.
        expected: u32,
        /// Checksum computed from the frame's bytes.
        actual: u32,
    },
}

/// Decodes the frame at the start of `input`, which may be at most `frame_bytes_max` bytes long.
///
/// Layout:
/// `sofastack/sofa-bolt:com/alipay/remoting/rpc/protocol/RpcProtocol.java` and `RpcProtocolV2.java`.
///
/// # Errors
///
/// Returns an error if the bytes are not a valid Bolt frame. The caller must then close the
/// connection.
pub fn decode(input: &[u8], frame_bytes_max: usize) -> Result<Decoded<'_>, DecodeError> {
    let (head, fixed_header) = match decode_fixed_header(input)? {
        FixedHeader::Complete(head, fixed_header) => (head, fixed_header),
        FixedHeader::Incomplete { bytes } => return Ok(Decoded::Incomplete { bytes }),
    };

    // The fixed header ends with three lengths, which Java reads as signed numbers.
    let head_bytes = fixed_header.len();
    let lengths_offset = head_bytes - LENGTHS_BYTES;
    let class_bytes = non_negative_length(
        read_u16_at(fixed_header, lengths_offset) as i16 as i32,
        lengths_offset,
        "class name",
    )?;
    let header_bytes = non_negative_length(
        read_u16_at(fixed_header, lengths_offset + 2) as i16 as i32,
        lengths_offset + 2,
        "header",
    )?;
    let content_bytes = non_negative_length(
        read_i32_at(fixed_header, lengths_offset + 4),
        lengths_offset + 4,
        "content",
    )?;

    let crc_bytes = if head.has_crc() { 4 } else { 0 };
    let crc_offset = head_bytes as u64 + class_bytes + header_bytes + content_bytes;
    let bytes = crc_offset + crc_bytes;
    if bytes > frame_bytes_max as u64 {
        return Ok(Decoded::TooLarge(OversizedFrame { head, bytes }));
    }

    // Bounded by `frame_bytes_max`, a usize.
    let bytes = bytes as usize;
    let crc_offset = crc_offset as usize;
    let Some(frame_bytes) = input.get(..bytes) else {
        return Ok(Decoded::Incomplete { bytes });
    };

    if head.has_crc() {
        let expected = read_i32_at(frame_bytes, crc_offset) as u32;
        let actual = crc32fast::hash(&frame_bytes[..crc_offset]);
        if expected != actual {
            return Err(DecodeError::Crc {
                offset: crc_offset,
                expected,
                actual,
            });
        }
    }

    let (class, rest) = frame_bytes[head_bytes..crc_offset].split_at(class_bytes as usize);
    let (header, content) = rest.split_at(header_bytes as usize);
    Ok(Decoded::Frame {
        frame: Frame {
            head,
            class,
            header,
            content,
        },
        bytes,
    })
}

/// Size of the shortest fixed header, which is that of a version 1 response.
const FIXED_HEADER_BYTES_MIN: usize = 20;
/// Size of the lengths of the class name (2), the header (2) and the content (4).
const LENGTHS_BYTES: usize = 8;

enum FixedHeader<'a> {
    /// The decoded fields, and all bytes of the fixed header.
    Complete(Head, &'a [u8]),
    /// The input must have at least this many bytes.
    Incomplete { bytes: usize },
}

/// Decodes the fixed header at the start of `input`, except for its lengths.
///
/// Its fields are: protocol, version (only in protocol 2), type, command (2 bytes), command
/// version, request ID (4), codec, switch (only in protocol 2), status (2) or timeout (4), and the
/// lengths.
#[inline]
fn decode_fixed_header(input: &[u8]) -> Result<FixedHeader<'_>, DecodeError> {
    let Some(&protocol) = input.first() else {
        return Ok(FixedHeader::Incomplete {
            bytes: FIXED_HEADER_BYTES_MIN,
        });
    };
    // Offsets of the type byte and of what follows the codec byte depend on the version.
    let (is_v2, type_offset) = match protocol {
        1 => (false, 1),
        2 => (true, 2),
        other => return Err(DecodeError::Protocol(other)),
    };

    if is_v2
        && let Some(&version) = input.get(1)
        && !(1..=2).contains(&version)
    {
        return Err(DecodeError::Version(version));
    }

    let Some(&type_byte) = input.get(type_offset) else {
        return Ok(FixedHeader::Incomplete {
            bytes: FIXED_HEADER_BYTES_MIN,
        });
    };

    // A response (type 0) has a status here. A request or a one-way request has a timeout.
    let field_offset = type_offset + 9 + usize::from(is_v2);
    let head_bytes = match type_byte {
        0 => field_offset + 2 + LENGTHS_BYTES,
        1 | 2 => field_offset + 4 + LENGTHS_BYTES,
        value => {
            return Err(DecodeError::Type {
                offset: type_offset,
                value,
            });
        }
    };

    let Some(fixed_header) = input.get(..head_bytes) else {
        return Ok(FixedHeader::Incomplete { bytes: head_bytes });
    };

    let kind = match type_byte {
        0 => Kind::Response {
            status: read_u16_at(fixed_header, field_offset),
        },
        1 => Kind::Request {
            timeout_ms: read_i32_at(fixed_header, field_offset),
        },
        _ => Kind::Oneway {
            timeout_ms: read_i32_at(fixed_header, field_offset),
        },
    };

    let head = Head {
        version: match (is_v2, fixed_header[1]) {
            (false, _) => Version::V1,
            (true, 1) => Version::V2,
            (true, _) => Version::V2Crc,
        },
        kind,
        command: Command::from_code(read_u16_at(fixed_header, type_offset + 1)),
        id: read_i32_at(fixed_header, type_offset + 4) as u32,
        codec: fixed_header[type_offset + 8],
        switch: if is_v2 {
            fixed_header[type_offset + 9]
        } else {
            0
        },
    };
    Ok(FixedHeader::Complete(head, fixed_header))
}

fn non_negative_length(value: i32, offset: usize, field: &'static str) -> Result<u64, DecodeError> {
    u64::try_from(value).map_err(|_| DecodeError::NegativeLength {
        offset,
        field,
        value,
    })
}

fn read_u16_at(bytes: &[u8], offset: usize) -> u16 {
    u16::from_be_bytes([bytes[offset], bytes[offset + 1]])
}

fn read_i32_at(bytes: &[u8], offset: usize) -> i32 {
    i32::from_be_bytes([
        bytes[offset],
        bytes[offset + 1],
        bytes[offset + 2],
        bytes[offset + 3],
    ])
}
