//! Seata's RPC protocol between transaction managers (TM), resource managers (RM) and the
//! transaction coordinator (TC), without I/O.
//!
//! A connection carries [frames](frame::Frame). The [`body`] of a frame is a [`Message`], encoded
//! with one of Seata's serializers and compressors. [`binary`] is the default serializer.

pub mod binary;
pub mod body;
mod compress;
pub mod frame;
pub mod fuzz;
mod hessian;
mod message;
mod protobuf;
mod status;

pub use compress::{BODY_BYTES_MAX, CompressionError, Compressor, Lz4Error, Lz4ErrorKind};
pub use hessian::HessianError;
pub use message::*;
pub use protobuf::ProtobufError;
pub use status::{BranchStatus, BranchType, ExceptionCode, GlobalStatus};
