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
use crate::frame::{self, Form, Kind};
use crate::hessian::{self, HessianError};
use crate::protobuf::{self, ProtobufError};

/// The serializer and compressor that a peer uses for its bodies.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Speech {
    /// The peer's serializer.
    pub codec: Codec,
    /// The peer's compressor.
    pub compressor: Compressor,
}

impl Speech {
    /// The default encoding of Seata clients.
    pub const USUAL: Self = Self {
        codec: Codec::Seata,
        compressor: Compressor::None,
    };

    /// Returns the codes of this encoding for the frame header.
    pub fn form(self) -> Form {
        Form {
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
    Protobuf(Names),
    /// Java objects serialized with Hessian.
    Hessian(Names),
}

/// Java package of a client's classes. Seata moved from `io.seata` to `org.apache.seata` in version
/// 2.1.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Names {
    /// `org.apache.seata`.
    Apache,
    /// `io.seata`.
    Io,
}

impl Names {
    pub(crate) const ALL: [Self; 2] = [Self::Apache, Self::Io];

    pub(crate) fn root(self) -> &'static str {
        match self {
            Self::Apache => "org.apache.seata.",
            Self::Io => "io.seata.",
        }
    }

    /// Splits a class or message name into its package and the remainder.
    pub(crate) fn strip(name: &str) -> Option<(Self, &str)> {
        let mut all = Self::ALL.into_iter();
        all.find_map(|names| Some((names, name.strip_prefix(names.root())?)))
    }
}

/// Error from decoding a body. Later frames can still be decoded.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum BodyError {
    /// The serializer is not supported.
    #[error(
        "serializer {0:#04x}{known} is not supported; set the client's \
         transport.serialization to seata, protobuf or hessian",
        known = name(&CODECS, *.0)
    )]
    Codec(u8),
    /// The compressor is not supported.
    #[error(
        "compressor {0}{known} is not supported; set the client's transport.compressor to \
         none, gzip, lz4, deflater or zstd",
        known = name(&COMPRESSORS, *.0)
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
const CODECS: [(u8, &str); 7] = [
    (0x04, "kryo"),
    (0x08, "fst"),
    (0x28, "grpc"),
    (0x32, "jackson"),
    (0x56, "fury"),
    (0x57, "fory"),
    (0x64, "fastjson2"),
];
/// Names of the unsupported compressors, for error messages.
const COMPRESSORS: [(u8, &str); 3] = [(2, "zip"), (3, "7z"), (4, "bzip2")];

fn name(of: &[(u8, &str)], byte: u8) -> String {
    let known = of.iter().find(|(number, _)| *number == byte);
    known.map_or(String::new(), |(_, name)| format!(" ({name})"))
}

/// Decodes a body, and returns the message with its encoding.
///
/// # Errors
///
/// Returns an error if the serializer or compressor is not supported, or the body is not a valid
/// message.
pub fn decode(form: Form, bytes: &[u8]) -> Result<(Message, Speech), BodyError> {
    decode_with_size(form, bytes).map(|(message, speech, _)| (message, speech))
}

/// Reads a body like [`decode`], and also returns its size after decompression.
///
/// # Errors
/// The serializer or compressor is not supported, or the body is not a valid message.
pub fn decode_with_size(form: Form, bytes: &[u8]) -> Result<(Message, Speech, usize), BodyError> {
    let compressor =
        Compressor::of(form.compressor, bytes).ok_or(BodyError::Compressor(form.compressor))?;
    if !matches!(form.codec, 1 | 2 | 0x16) {
        return Err(BodyError::Codec(form.codec));
    }
    let plain = compress::decompress(compressor, bytes)?;
    let (message, codec) = match form.codec {
        1 => (binary::decode(&plain)?, Codec::Seata),
        2 => {
            let (message, names) = protobuf::decode(&plain)?;
            (message, Codec::Protobuf(names))
        }
        _ => {
            let (message, names) = hessian::decode(&plain)?;
            (message, Codec::Hessian(names))
        }
    };
    Ok((message, Speech { codec, compressor }, plain.len()))
}

/// Appends a message.
pub fn encode(speech: Speech, message: &Message, out: &mut Vec<u8>) {
    match speech.compressor {
        Compressor::None => plain(speech.codec, message, out),
        compressor => {
            let mut bytes = Vec::new();
            plain(speech.codec, message, &mut bytes);
            compress::compress(compressor, &bytes, out);
        }
    }
}

fn plain(codec: Codec, message: &Message, out: &mut Vec<u8>) {
    match codec {
        Codec::Seata => binary::encode(message, out),
        Codec::Protobuf(names) => protobuf::encode(names, message, out),
        Codec::Hessian(names) => hessian::encode(names, message, out),
    }
}

/// Appends a frame with a message.
pub fn write(out: &mut Vec<u8>, kind: Kind, speech: Speech, id: i32, message: &Message) {
    frame::write(out, kind, speech.form(), id, |out| {
        encode(speech, message, out);
    });
}
