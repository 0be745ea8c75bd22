//! The two serialization formats of messages.

use diwan_wire_hessian::Dialect;

/// Serialization format of a frame's content.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Codec {
    /// Hessian, in the dialect that the client used.
    Hessian(Dialect),
    /// Protocol buffers (sofastack/sofa-registry:.../bolt/serializer/ProtobufSerializer.java).
    Protobuf,
}

impl Codec {
    /// Returns the serializer byte for the frame header.
    pub fn byte(self) -> u8 {
        match self {
            Self::Hessian(_) => HESSIAN,
            Self::Protobuf => PROTOBUF,
        }
    }
}

pub(crate) const HESSIAN: u8 = 1;
pub(crate) const PROTOBUF: u8 = 11;

/// Error from decoding the content of a frame.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DecodeError {
    /// The class name does not belong to a registry message.
    #[error("unknown registry message class `{0}`")]
    UnknownClass(String),
    /// The serializer is neither Hessian nor protobuf.
    #[error(
        "unsupported serializer {0}; expected {HESSIAN} (Hessian) or {PROTOBUF} (protocol buffers)"
    )]
    Serializer(u8),
    /// The content is not a valid message of its class.
    #[error("malformed {class}: {what}")]
    Damaged {
        /// Class name of the message.
        class: &'static str,
        /// Description of the decoding failure.
        what: String,
    },
}
