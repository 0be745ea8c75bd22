//! The protobuf serializer. A body is a u32 name length, the message's name and its protobuf
//! encoding.
//!
//! Enum values match Seata's default codec, except for exception codes. Source:
//! apache/incubator-seata:serializer/seata-serializer-protobuf/.

mod read;
mod shapes;
mod write;

use prost::DecodeError;
use thiserror::Error;

use crate::ExceptionCode;
use crate::binary::MERGED_MAX;

pub(crate) use read::decode_body;
pub(crate) use write::encode_body;

/// Error from decoding a protobuf body.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum ProtobufError {
    /// The message name is truncated.
    #[error("byte 0: message name truncated: {announced} bytes needed, {left} left")]
    Name {
        /// The declared length of the name.
        announced: u32,
        /// Number of bytes left.
        left: usize,
    },
    /// The name is not a Seata message, or is not allowed inside a merged message.
    #[error("unknown or misplaced message {0:?}")]
    Message(String),
    /// The content is not a valid message of the named type.
    #[error("{name}: {error}")]
    Content {
        /// Name of the message type.
        name: String,
        /// The protobuf decoder's error.
        error: DecodeError,
    },
    /// A merged message contains too many messages.
    #[error("a merged message has {0} messages, which exceeds the maximum of {MERGED_MAX}")]
    TooMany(usize),
    /// A number is not a valid value of its field.
    #[error("{number} is not a valid {what}")]
    Value {
        /// Description of the field.
        what: &'static str,
        /// The invalid number.
        number: i32,
    },
}

/// Package of the message names, relative to Seata's root package.
const PACKAGE: &str = "protocol.protobuf.";
/// Prefix of the type URLs inside merged messages.
const TYPE_URL_PREFIX: &str = "type.googleapis.com/";

/// Exception codes, indexed by protobuf number. The protobuf enum has fewer values than the default
/// codec's, and numbers them differently.
const EXCEPTION_CODES: [ExceptionCode; 18] = [
    ExceptionCode::Unknown,
    ExceptionCode::LockKeyConflict,
    ExceptionCode::Io,
    ExceptionCode::BranchRollbackFailedRetriable,
    ExceptionCode::BranchRollbackFailedUnretriable,
    ExceptionCode::BranchRegisterFailed,
    ExceptionCode::BranchReportFailed,
    ExceptionCode::LockableCheckFailed,
    ExceptionCode::BranchTransactionNotExist,
    ExceptionCode::GlobalTransactionNotExist,
    ExceptionCode::GlobalTransactionNotActive,
    ExceptionCode::GlobalTransactionStatusInvalid,
    ExceptionCode::FailedToSendBranchCommitRequest,
    ExceptionCode::FailedToSendBranchRollbackRequest,
    ExceptionCode::FailedToAddBranch,
    ExceptionCode::FailedLockGlobalTransaction,
    ExceptionCode::FailedWriteSession,
    ExceptionCode::FailedStore,
];

/// Returns the protobuf number of the closest available exception code.
fn exception_code_number(code: ExceptionCode) -> i32 {
    let code = match code {
        ExceptionCode::LockKeyConflictFailFast => ExceptionCode::LockKeyConflict,
        code => code,
    };
    let index = EXCEPTION_CODES
        .iter()
        .position(|candidate| *candidate == code);
    index
        .and_then(|index| i32::try_from(index).ok())
        .unwrap_or(0)
}
