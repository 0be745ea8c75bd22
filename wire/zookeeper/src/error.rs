use std::fmt;

use thiserror::Error;

/// Error from decoding a packet. Offsets are relative to the start of the packet, after its length
/// field.
#[derive(Clone, Debug, Error, PartialEq, Eq)]
pub enum DecodeError {
    /// The packet is truncated.
    #[error("{needed} bytes are needed at byte {offset}, {left} are left")]
    Truncated {
        /// Byte offset of the truncated field.
        offset: usize,
        /// Number of bytes that the field needs.
        needed: usize,
        /// Number of bytes left.
        left: usize,
    },
    /// A length is negative or exceeds its limit.
    #[error("the length {length} at byte {offset} is not between 0 and {limit}")]
    Length {
        /// Byte offset of the length.
        offset: usize,
        /// The invalid length.
        length: i32,
        /// Maximum allowed length.
        limit: usize,
    },
    /// A boolean that is neither 0 nor 1.
    #[error("invalid boolean {value} at byte {offset}")]
    Bool {
        /// Byte offset of the boolean.
        offset: usize,
        /// The invalid byte.
        value: u8,
    },
    /// A string is not valid UTF-8.
    #[error("the string at byte {offset} is not valid UTF-8")]
    Text {
        /// Byte offset of the string.
        offset: usize,
    },
    /// The request's operation is not supported.
    #[error("unsupported operation {code}")]
    Operation {
        /// The operation code.
        code: i32,
    },
    /// The packet continues after the end of its record.
    #[error("{left} trailing bytes at byte {offset}")]
    Trailing {
        /// Byte offset of the end of the record.
        offset: usize,
        /// Number of trailing bytes.
        left: usize,
    },
}

/// A ZooKeeper error code (`KeeperException.Code`). Zero means success.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct ErrorCode(pub i32);

macro_rules! codes {
    ($($(#[$doc:meta])* $name:ident = $code:literal, $text:literal;)*) => {
        impl ErrorCode {
            $($(#[$doc])* pub const $name: Self = Self($code);)*

            fn text(self) -> Option<&'static str> {
                match self {
                    $(Self::$name => Some($text),)*
                    _ => None,
                }
            }
        }
    };
}

codes! {
    /// Success.
    OK = 0, "ok";
    /// The server does not know the operation.
    UNIMPLEMENTED = -6, "not implemented";
    /// A path or a flag is invalid.
    BAD_ARGUMENTS = -8, "bad arguments";
    /// The node does not exist, or the parent of a new node is missing.
    NO_NODE = -101, "no such node";
    /// The session lacks permission for the operation.
    NO_AUTH = -102, "not permitted";
    /// The node's version differs from the expected one.
    BAD_VERSION = -103, "the version has changed";
    /// An ephemeral node cannot have children.
    NO_CHILDREN_FOR_EPHEMERALS = -108, "the parent is ephemeral";
    /// The node already exists.
    NODE_EXISTS = -110, "the node exists";
    /// A node with children cannot be deleted.
    NOT_EMPTY = -111, "the node has children";
    /// The session has expired.
    SESSION_EXPIRED = -112, "the session has expired";
    /// The ACL of a new node is invalid.
    INVALID_ACL = -114, "invalid access list";
    /// The session has moved to another server.
    SESSION_MOVED = -118, "the session has moved";
    /// The server is too busy.
    THROTTLED = -127, "too many requests";
}

impl fmt::Display for ErrorCode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.text() {
            Some(text) => write!(f, "{text} ({})", self.0),
            None => write!(f, "error {}", self.0),
        }
    }
}
