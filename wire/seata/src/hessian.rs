//! The Hessian serializer, which uses Caucho's final Hessian 2.0 dialect.
//!
//! Each message is a Java object whose fields are matched by name. An enum constant is an object
//! with a `name` field.
//!
//! Sources: apache/incubator-seata:serializer/seata-serializer-hessian/,
//! apache/incubator-seata:core/src/main/java/org/apache/seata/core/protocol/.

mod fields;
mod read;
mod write;

use diwan_wire_hessian::Error;
use thiserror::Error;

use crate::binary::MERGED_MAX;

pub(crate) use read::decode_body;
pub(crate) use write::encode_body;

/// Error from decoding a Hessian body.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum HessianError {
    /// The body is not valid Hessian.
    #[error(transparent)]
    Value(#[from] Error),
    /// The class is not a Seata message, or is not allowed inside a merged message.
    #[error("byte {offset}: unknown or misplaced message: {class}")]
    Class {
        /// Byte offset of the object.
        offset: usize,
        /// Class name of the object, or empty for null.
        class: String,
    },
    /// An enum constant is unknown.
    #[error("byte {offset}: {constant:?} is not a valid {field}")]
    Constant {
        /// Byte offset of the end of the constant.
        offset: usize,
        /// Name of the field.
        field: &'static str,
        /// The unknown constant.
        constant: String,
    },
    /// A required field is missing.
    #[error("{class} is missing the field {field}")]
    Missing {
        /// Class name of the message.
        class: String,
        /// Name of the missing field.
        field: &'static str,
    },
    /// A merged message contains too many messages.
    #[error("byte {offset}: a merged message has more than {MERGED_MAX} messages")]
    TooMany {
        /// Byte offset of the first message beyond the limit.
        offset: usize,
    },
    /// `saveDays` does not fit into 16 bits.
    #[error("byte {offset}: saveDays value {number} is out of range")]
    Days {
        /// Byte offset of the end of the number.
        offset: usize,
        /// The invalid value.
        number: i32,
    },
}

/// Java package of the protocol classes, relative to Seata's root package.
const PROTOCOL_PACKAGE: &str = "core.protocol.";
const TRANSACTION_PACKAGE: &str = "core.protocol.transaction.";
