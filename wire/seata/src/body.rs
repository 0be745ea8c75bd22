//! Frame bodies in each supported serializer and compressor (the client's `transport.serialization`
//! and `transport.compressor`).
//!
//! Decoding also returns the sender's encoding, so that the response can use the same one.
//!
//! Sources:
//! apache/incubator-seata:core/src/main/java/org/apache/seata/core/serializer/SerializerType.java,
//! apache/incubator-seata:core/src/main/java/org/apache/seata/core/compressor/CompressorType.java.

use thiserror::Error;

use crate::Message;
use crate::binary::{self, MessageError};
use crate::compress::{self, CompressionError, Compressor};
use crate::frame::{self, EncodingCodes, Kind};
use crate::hessian::{self, HessianError};
use crate::protobuf::{self, ProtobufError};

/// The serializer and compressor that a peer uses for its bodies.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BodyEncoding {
    /// The peer's serializer.
    pub codec: Codec,
    /// The peer's compressor.
    pub compressor: Compressor,
}

impl BodyEncoding {
    /// The default encoding of Seata clients.
    pub const DEFAULT: Self = Self {
        codec: Codec::Seata,
        compressor: Compressor::None,
    };

    /// Returns the codes of this encoding for the frame header.
    pub fn codes(self) -> EncodingCodes {
        EncodingCodes {
            codec: match self.codec {
                Codec::Seata => 1,
                Codec::Protobuf(_) => 2,
                Codec::Hessian(_) => 0x16,
            },
            compressor: self.compressor.byte(),
        }
    }
}

/// A serializer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Codec {
    /// Seata's default codec; see [`binary`].
    Seata,
    /// Protocol buffers.
    Protobuf(JavaPackage),
    /// Java objects serialized with Hessian.
    Hessian(JavaPackage),
}

/// Java package of a client's classes. Seata moved from `io.seata` to `org.apache.seata` in version
/// 2.1.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum JavaPackage {
    /// `org.apache.seata`.
    Apache,
    /// `io.seata`.
    Io,
}

impl JavaPackage {
    pub(crate) const ALL: [Self; 2] = [Self::Apache, Self::Io];

    pub(crate) fn root_package(self) -> &'static str {
        match self {
            Self::Apache => "org.apache.seata.",
            Self::Io => "io.seata.",
        }
    }

    /// Splits a class or message name into its package and the remainder.
    pub(crate) fn split_package(name: &str) -> Option<(Self, &str)> {
        let mut packages = Self::ALL.into_iter();
        packages.find_map(|names| Some((names, name.strip_prefix(names.root_package())?)))
    }
}

/// Error from decoding a body. Later frames can still be decoded.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum BodyError {
    /// The serializer is not supported.
    #[error(
        "serializer {0:#04x}{known} is not supported; set the client's \
         transport.serialization to seata, protobuf or hessian",
        known = name_suffix(&UNSUPPORTED_CODECS, *.0)
    )]
    Codec(u8),
    /// The compressor is not supported.
    #[error(
        "compressor {0}{known} is not supported; set the client's transport.compressor to \
         none, gzip, lz4, deflater or zstd",
        known = name_suffix(&UNSUPPORTED_COMPRESSORS, *.0)
    )]
    Compressor(u8),
    /// The body cannot be decompressed.
    #[error("compressed body: {0}")]
    Compression(#[from] CompressionError),
    /// The body is not a valid message in Seata's default codec.
    #[error("body: {0}")]
    Seata(#[from] MessageError),
    /// The body is not a valid protobuf message.
    #[error("body in protobuf: {0}")]
    Protobuf(#[from] ProtobufError),
    /// The body is not a valid Hessian message.
    #[error("body in hessian: {0}")]
    Hessian(#[from] HessianError),
}

/// Names of the unsupported serializers, for error messages. Seata defines a code for Jackson but
/// has no implementation.
const UNSUPPORTED_CODECS: [(u8, &str); 7] = [
    (0x04, "kryo"),
    (0x08, "fst"),
    (0x28, "grpc"),
    (0x32, "jackson"),
    (0x56, "fury"),
    (0x57, "fory"),
    (0x64, "fastjson2"),
];
/// Names of the unsupported compressors, for error messages.
const UNSUPPORTED_COMPRESSORS: [(u8, &str); 3] = [(2, "zip"), (3, "7z"), (4, "bzip2")];

fn name_suffix(names: &[(u8, &str)], byte: u8) -> String {
    let entry = names.iter().find(|(number, _)| *number == byte);
    entry.map_or(String::new(), |(_, name)| format!(" ({name})"))
}

/// Decodes a body, and returns the message with its encoding.
///
/// # Errors
///
/// Returns an error if the serializer or compressor is not supported, or the body is not a valid
/// message.
pub fn decode(form: EncodingCodes, bytes: &[u8]) -> Result<(Message, BodyEncoding), BodyError> {
    decode_with_size(form, bytes).map(|(message, encoding, _)| (message, encoding))
}

/// Reads a body like [`decode`], and also returns its size after decompression.
///
/// # Errors
/// The serializer or compressor is not supported, or the body is not a valid message.
pub fn decode_with_size(
    form: EncodingCodes,
    bytes: &[u8],
) -> Result<(Message, BodyEncoding, usize), BodyError> {
    let compressor = Compressor::from_code(form.compressor, bytes)
        .ok_or(BodyError::Compressor(form.compressor))?;
    if !matches!(form.codec, 1 | 2 | 0x16) {
        return Err(BodyError::Codec(form.codec));
    }

    let decompressed = compress::decompress_body(compressor, bytes)?;
    let (message, codec) = match form.codec {
        1 => (binary::decode(&decompressed)?, Codec::Seata),
        2 => {
            let (message, names) = protobuf::decode_body(&decompressed)?;
            (message, Codec::Protobuf(names))
        }
        _ => {
            let (message, names) = hessian::decode_body(&decompressed)?;
            (message, Codec::Hessian(names))
        }
    };

    Ok((
        message,
        BodyEncoding { codec, compressor },
        decompressed.len(),
    ))
}

/// Appends a message.
pub fn encode(encoding: BodyEncoding, message: &Message, out: &mut Vec<u8>) {
    match encoding.compressor {
        Compressor::None => serialize_message(encoding.codec, message, out),
        compressor => {
            let mut bytes = Vec::new();
            serialize_message(encoding.codec, message, &mut bytes);
            compress::compress_body(compressor, &bytes, out);
        }
    }
}

fn serialize_message(codec: Codec, message: &Message, out: &mut Vec<u8>) {
    match codec {
        Codec::Seata => binary::encode(message, out),
        Codec::Protobuf(names) => protobuf::encode_body(names, message, out),
        Codec::Hessian(names) => hessian::encode_body(names, message, out),
    }
}

/// Appends a frame with a message.
pub fn write_message_frame(
    out: &mut Vec<u8>,
    kind: Kind,
    encoding: BodyEncoding,
    id: i32,
    message: &Message,
) {
    frame::write(out, kind, encoding.codes(), id, |out| {
        encode(encoding, message, out);
    });
}
