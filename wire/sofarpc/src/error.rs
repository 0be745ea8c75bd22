use diwan_wire_bolt::HeaderError;
use thiserror::Error;

/// Error from decoding a SOFARPC frame.
#[derive(Clone, Debug, PartialEq, Error)]
pub enum Error {
    /// The content is invalid Hessian or has unexpected types.
    #[error("content: {0}")]
    Hessian(#[from] diwan_wire_hessian::Error),
    /// The header block is malformed.
    #[error("{0}")]
    Header(#[from] HeaderError),
    /// A required header entry is not valid UTF-8.
    #[error("header entry {0} is not UTF-8")]
    HeaderValue(&'static str),
    /// The frame's class name does not match its type.
    #[error("unexpected frame class {found}; expected {expected}")]
    Class {
        /// Class name in the frame.
        found: String,
        /// The expected class name.
        expected: &'static str,
    },
    /// A required field is missing.
    #[error("the request has no {0}")]
    Missing(&'static str),
    /// The codec is not supported.
    #[error("codec {0} is not supported")]
    Codec(u8),
    /// The content is malformed in a codec other than Hessian.
    #[error("content: {0}")]
    Content(String),
}

/// Result of this crate.
pub type Result<T> = std::result::Result<T, Error>;
