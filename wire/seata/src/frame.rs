//! Frames of protocol version 1:
//!
//! ```text
//! da da | version u8 | full length u32 | head length u16 | kind u8 | codec u8 | compressor u8 | id i32 | head map | body
//! ```
//!
//! Integers are big-endian. The full length includes the whole frame. The head length is 16 plus
//! the length of the head map.
//!
//! Source:
//! apache/incubator-seata:core/src/main/java/org/apache/seata/core/rpc/netty/v1/{ProtocolDecoderV1,ProtocolEncoderV1,HeadMapSerializer}.java.

use thiserror::Error;

/// Magic bytes at the start of every frame.
pub const MAGIC: [u8; 2] = [0xda, 0xda];
/// The version of the protocol.
pub const VERSION: u8 = 1;
/// Length of the fixed header, which precedes the head map.
pub const HEAD_BYTES: usize = 16;
/// Maximum frame size, the same as in Seata. Source:
/// apache/incubator-seata:core/src/main/java/org/apache/seata/core/protocol/ProtocolConstants.java.
pub const FRAME_BYTES_MAX: usize = 8 << 20;

/// Type of a frame.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// A request that expects a response with the same ID.
    Request,
    /// A response.
    Response,
    /// A request for which the sender does not wait. Merged requests use this type, but still get
    /// responses.
    Oneway,
    /// A heartbeat request.
    Ping,
    /// A heartbeat response.
    Pong,
}

impl Kind {
    fn byte(self) -> u8 {
        self as u8
    }

    fn from_byte(byte: u8) -> Option<Self> {
        [
            Self::Request,
            Self::Response,
            Self::Oneway,
            Self::Ping,
            Self::Pong,
        ]
        .into_iter()
        .find(|kind| kind.byte() == byte)
    }
}

/// The serializer and compressor codes of a frame's body.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EncodingCodes {
    /// Serializer code. 1 is Seata's default codec.
    pub codec: u8,
    /// Compressor code. 0 is no compression.
    pub compressor: u8,
}

impl EncodingCodes {
    /// The default of Seata clients: Seata's codec without compression.
    pub const DEFAULT: Self = Self {
        codec: 1,
        compressor: 0,
    };
}

/// A frame that borrows from the receive buffer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Frame<'a> {
    /// Type of the frame.
    pub kind: Kind,
    /// Encoding of the body.
    pub encoding: EncodingCodes,
    /// Request ID. Each side numbers its own requests independently.
    pub id: i32,
    /// Key-value pairs of strings, each with an i16 length prefix. No known client sends any.
    pub head_map: &'a [u8],
    /// The encoded message.
    pub body: &'a [u8],
}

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
        /// Lower bound of the frame's length.
        bytes: usize,
    },
}

/// A framing error. The rest of the stream cannot be decoded.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub enum FrameError {
    /// The frame does not start with the magic bytes.
    #[error("byte {offset}: {value:#04x} is not Seata's magic number")]
    Magic {
        /// Byte offset in the frame.
        offset: usize,
        /// The unexpected byte.
        value: u8,
    },
    /// The client uses protocol version 0, from before Seata 0.7, whose frames have no length
    /// field. No client in use still sends it.
    ///
    /// Source:
    /// apache/incubator-seata:core/src/main/java/org/apache/seata/core/rpc/netty/v0/ProtocolDecoderV0.java.
    #[error(
        "byte 2: protocol version 0 is not supported; upgrade the client to Seata 0.7 or later"
    )]
    Old,
    /// The protocol version is unknown.
    #[error("byte 2: unsupported protocol version {0}; expected 1")]
    Version(u8),
    /// The frame length is smaller than the header or exceeds the limit.
    #[error("byte 3: invalid frame length {bytes}; expected {HEAD_BYTES} to {limit}")]
    Length {
        /// The declared frame length.
        bytes: u32,
        /// Maximum frame length.
        limit: usize,
    },
    /// The head length is smaller than the fixed header or exceeds the frame length.
    #[error("byte 7: invalid head length {head} in a frame of {bytes} bytes")]
    HeadLength {
        /// The declared head length.
        head: u16,
        /// The declared frame length.
        bytes: u32,
    },
    /// The frame type is unknown.
    #[error("byte 9: unknown frame type {0}")]
    Kind(u8),
}

/// Decodes the frame at the start of `input`.
///
/// # Errors
///
/// Returns an error if the bytes are not a valid frame.
pub fn decode(input: &[u8], limit: usize) -> Result<Decoded<'_>, FrameError> {
    // Check each field as soon as its bytes have arrived, so that another protocol is rejected
    // early. The head has the magic (2 bytes), version (1), frame length (4), head length (2), kind
    // (1), codec (1), compressor (1) and ID (4).
    for (offset, magic) in MAGIC.into_iter().enumerate() {
        match input.get(offset) {
            Some(value) if *value != magic => {
                return Err(FrameError::Magic {
                    offset,
                    value: *value,
                });
            }
            _ => {}
        }
    }

    match input.get(2) {
        None | Some(&VERSION) => {}
        // In version 0, this byte is the upper half of the flags.
        Some(0) => return Err(FrameError::Old),
        Some(version) => return Err(FrameError::Version(*version)),
    }

    let incomplete = Decoded::Incomplete { bytes: HEAD_BYTES };
    let Some(length) = input.get(3..7).and_then(|bytes| bytes.first_chunk()) else {
        return Ok(incomplete);
    };
    let length = u32::from_be_bytes(*length);
    let bytes = usize::try_from(length).unwrap_or(usize::MAX);
    if !(HEAD_BYTES..=limit).contains(&bytes) {
        return Err(FrameError::Length {
            bytes: length,
            limit,
        });
    }

    let Some(head) = input.first_chunk::<HEAD_BYTES>() else {
        return Ok(incomplete);
    };
    let head_length = u16::from_be_bytes([head[7], head[8]]);
    let head_bytes = usize::from(head_length);
    if !(HEAD_BYTES..=bytes).contains(&head_bytes) {
        return Err(FrameError::HeadLength {
            head: head_length,
            bytes: length,
        });
    }

    let kind = Kind::from_byte(head[9]).ok_or(FrameError::Kind(head[9]))?;
    let Some(frame_bytes) = input.get(..bytes) else {
        return Ok(Decoded::Incomplete { bytes });
    };

    Ok(Decoded::Frame {
        frame: Frame {
            kind,
            encoding: EncodingCodes {
                codec: head[10],
                compressor: head[11],
            },
            id: i32::from_be_bytes([head[12], head[13], head[14], head[15]]),
            head_map: &frame_bytes[HEAD_BYTES..head_bytes],
            body: &frame_bytes[head_bytes..],
        },
        bytes,
    })
}

/// Appends a frame, calling `write_body` to append its body.
pub fn write(
    out: &mut Vec<u8>,
    kind: Kind,
    form: EncodingCodes,
    id: i32,
    write_body: impl FnOnce(&mut Vec<u8>),
) {
    let start = out.len();
    out.extend(MAGIC);
    out.push(VERSION);
    out.extend([0; 4]);
    out.extend((HEAD_BYTES as u16).to_be_bytes());
    out.extend([kind.byte(), form.codec, form.compressor]);
    out.extend(id.to_be_bytes());

    write_body(out);
    // Input limits keep bodies far below `u32::MAX`.
    let length = u32::try_from(out.len() - start).unwrap_or(u32::MAX);
    out[start + 3..start + 7].copy_from_slice(&length.to_be_bytes());
}
