use thiserror::Error;

/// The first two bytes of every frame.
pub const MAGIC: [u8; 2] = [0xda, 0xbb];
/// Length of the fixed header in bytes.
pub const HEAD_BYTES: usize = 16;
/// Default maximum frame size. A Java peer accepts 8 MiB unless its `payload` setting allows more.
pub const FRAME_BYTES_MAX_DEFAULT: usize = 64 << 20;

const REQUEST: u8 = 0x80;
const TWO_WAY: u8 = 0x40;
const EVENT: u8 = 0x20;
const SERIALIZATION: u8 = 0x1f;

/// Type of a frame.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// An RPC request.
    Request {
        /// Whether the caller expects a response.
        two_way: bool,
    },
    /// An RPC response.
    Response {
        /// Raw [`Status`] code from the wire.
        status: u8,
    },
    /// A heartbeat, or a connection event such as read-only.
    Event {
        /// Whether the sender expects a response, as it does for a heartbeat.
        two_way: bool,
    },
    /// The response to an event.
    EventResponse {
        /// Raw [`Status`] code from the wire.
        status: u8,
    },
}

/// The fixed header of a frame, without the length field.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Head {
    /// Type of the frame.
    pub kind: Kind,
    /// Serialization ID of the body, from 0 to 31.
    pub serialization: u8,
    /// Request ID. The requester chooses it, and the response echoes it.
    pub id: u64,
}

/// A Dubbo frame that borrows from the receive buffer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Frame<'a> {
    /// The fixed header.
    pub head: Head,
    /// The serialized body.
    pub body: &'a [u8],
}

impl Frame<'_> {
    /// Returns whether this is a read-only event, which a provider sends before shutdown to stop
    /// new requests on the connection
    /// (`apache/dubbo:dubbo-remoting/dubbo-remoting-api/src/main/java/org/apache/dubbo/remoting/exchange/Request.java`).
    pub fn is_readonly_event(&self) -> bool {
        self.is_event_with_letter(b'R')
    }

    /// Returns whether this is a writable event, which signals that the provider accepts new
    /// requests again.
    pub fn is_writable_event(&self) -> bool {
        self.is_event_with_letter(b'W')
    }

    /// Returns whether this is an event whose body is the string `letter`.
    ///
    /// Every serialization encodes a one-letter string as that letter plus a few bytes of framing.
    fn is_event_with_letter(&self, letter: u8) -> bool {
        matches!(self.head.kind, Kind::Event { .. })
            && self.body.len() <= 8
            && self.body.contains(&letter)
    }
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
    /// The frame does not start with the magic number. A Java provider would treat such bytes as a
    /// telnet command.
    #[error("byte {offset}: {value:#04x} is not Dubbo's magic number")]
    Magic {
        /// Byte offset in the frame.
        offset: usize,
        /// The unexpected byte.
        value: u8,
    },
    /// The length is negative.
    #[error("byte 12: negative length {0}")]
    NegativeLength(i32),
}

/// Decodes the frame at the start of `input`, which may be at most `frame_bytes_max` bytes long.
///
/// # Errors
///
/// Returns an error if the bytes are not a valid Dubbo frame. The caller must then close the
/// connection.
pub fn decode(input: &[u8], frame_bytes_max: usize) -> Result<Decoded<'_>, DecodeError> {
    for (offset, (&value, expected)) in input.iter().zip(MAGIC).enumerate() {
        if value != expected {
            return Err(DecodeError::Magic { offset, value });
        }
    }

    let Some(fixed_header) = input.first_chunk::<HEAD_BYTES>() else {
        return Ok(Decoded::Incomplete { bytes: HEAD_BYTES });
    };

    let [_, _, flag, status, id @ .., l0, l1, l2, l3] = *fixed_header;
    let kind = match (flag & REQUEST != 0, flag & EVENT != 0) {
        (true, false) => Kind::Request {
            two_way: flag & TWO_WAY != 0,
        },
        (true, true) => Kind::Event {
            two_way: flag & TWO_WAY != 0,
        },
        (false, false) => Kind::Response { status },
        (false, true) => Kind::EventResponse { status },
    };

    let head = Head {
        kind,
        serialization: flag & SERIALIZATION,
        id: u64::from_be_bytes(id),
    };

    let length = i32::from_be_bytes([l0, l1, l2, l3]);
    let Ok(length) = u64::try_from(length) else {
        return Err(DecodeError::NegativeLength(length));
    };

    let bytes = HEAD_BYTES as u64 + length;
    if bytes > frame_bytes_max as u64 {
        return Ok(Decoded::TooLarge(OversizedFrame { head, bytes }));
    }

    // Bounded by `frame_bytes_max`, a usize.
    let bytes = bytes as usize;
    Ok(match input.get(HEAD_BYTES..bytes) {
        Some(body) => Decoded::Frame {
            frame: Frame { head, body },
            bytes,
        },
        None => Decoded::Incomplete { bytes },
    })
}

/// Overwrites the request ID of an encoded frame.
///
/// # Panics
///
/// Panics if `frame` is shorter than the fixed header.
pub fn set_id(frame: &mut [u8], id: u64) {
    frame[4..12].copy_from_slice(&id.to_be_bytes());
}

/// Updates the header of an encoded frame whose body has been replaced with one in `serialization`.
///
/// # Panics
///
/// Panics if `frame` is shorter than the fixed header.
pub fn set_serialization(frame: &mut [u8], serialization: u8) {
    let length = (frame.len() - HEAD_BYTES) as u32;
    frame[2] = frame[2] & !SERIALIZATION | serialization & SERIALIZATION;
    frame[12..HEAD_BYTES].copy_from_slice(&length.to_be_bytes());
}

impl Head {
    /// Appends the fixed header with a placeholder for the length.
    pub(crate) fn write(&self, out: &mut Vec<u8>) {
        let (flag, status) = match self.kind {
            Kind::Request { two_way } => (REQUEST | two_way_bit(two_way), 0),
            Kind::Event { two_way } => (REQUEST | EVENT | two_way_bit(two_way), 0),
            Kind::Response { status } => (0, status),
            Kind::EventResponse { status } => (EVENT, status),
        };
        out.extend_from_slice(&MAGIC);
        out.extend_from_slice(&[flag | self.serialization & SERIALIZATION, status]);
        out.extend_from_slice(&self.id.to_be_bytes());
        out.extend_from_slice(&[0; 4]);
    }
}

fn two_way_bit(two_way: bool) -> u8 {
    if two_way { TWO_WAY } else { 0 }
}

/// Status code of a response
/// (`apache/dubbo:dubbo-remoting/dubbo-remoting-api/src/main/java/org/apache/dubbo/remoting/exchange/Response.java`).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[repr(u8)]
pub enum Status {
    /// The body is the result of the call, which may be an exception thrown by the service.
    Ok = 20,
    /// The response is too large or cannot be serialized.
    SerializationError = 25,
    /// The request timed out on the client side.
    ClientTimeout = 30,
    /// The request was sent, but no response arrived in time.
    ServerTimeout = 31,
    /// The connection was closed before the response arrived.
    ChannelInactive = 35,
    /// The request cannot be decoded.
    BadRequest = 40,
    /// The response cannot be encoded.
    BadResponse = 50,
    /// No provider exports the service.
    ServiceNotFound = 60,
    /// The service failed.
    ServiceError = 70,
    /// The server failed.
    ServerError = 80,
    /// The client failed.
    ClientError = 90,
    /// The server's thread pool is exhausted.
    ThreadPoolExhausted = 100,
}
