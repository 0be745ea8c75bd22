//! Decoding errors. Encoding cannot fail.

/// Result of a decoding operation.
pub type Result<T> = std::result::Result<T, Error>;

/// Error from decoding Hessian. Every variant contains the byte offset of the problem.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
// A word-sized discriminant keeps the fields aligned, so results are moved word by word. This
// speeds up decoding by 5 %.
#[repr(u64)]
pub enum Error {
    /// The input ended inside a value.
    #[error("unexpected end of input at byte {offset}: {needed} more bytes needed")]
    Eof {
        /// Byte offset at which the input ends.
        offset: usize,
        /// Minimum number of missing bytes.
        needed: usize,
    },
    /// A tag does not start a value of the expected type.
    #[error("byte {offset}: expected {expected}, found tag 0x{tag:02x}")]
    Tag {
        /// Byte offset of the tag.
        offset: usize,
        /// The tag that was found.
        tag: u8,
        /// Description of the expected value.
        expected: &'static str,
    },
    /// A length is negative or exceeds the remaining input.
    #[error("byte {offset}: invalid length {length} with {left} bytes left")]
    Length {
        /// Byte offset of the length.
        offset: usize,
        /// The declared length.
        length: i64,
        /// Bytes left in the input.
        left: usize,
    },
    /// A string that is not UTF-8 or CESU-8.
    #[error("byte {offset}: string is not UTF-8")]
    Utf8 {
        /// Byte offset of the invalid sequence.
        offset: usize,
    },
    /// A string or name contains a lone surrogate. Only [`Value`](crate::Value) can represent such
    /// strings.
    #[error("byte {offset}: lone surrogate in a string; read it as a Value to keep it")]
    Surrogate {
        /// Byte offset of the string.
        offset: usize,
    },
    /// A class or field name spans several chunks, which no valid Java name needs.
    #[error("byte {offset}: class or field name in more than one chunk")]
    Name {
        /// Byte offset of the name.
        offset: usize,
    },
    /// An object refers to an undefined class.
    #[error("byte {offset}: class index {index} is out of range ({count} classes defined)")]
    ClassIndex {
        /// Byte offset of the object.
        offset: usize,
        /// The invalid class index.
        index: i64,
        /// Number of classes defined so far.
        count: usize,
    },
    /// A type reference refers to an undefined type.
    #[error("byte {offset}: type index {index} is out of range ({count} types defined)")]
    TypeIndex {
        /// Byte offset of the reference.
        offset: usize,
        /// The invalid type index.
        index: i64,
        /// Number of types defined so far.
        count: usize,
    },
    /// A back reference refers to a container that has not been read.
    #[error("byte {offset}: back reference {index} is out of range ({count} containers read)")]
    Reference {
        /// Byte offset of the reference.
        offset: usize,
        /// The invalid reference number.
        index: i64,
        /// Number of containers read so far.
        count: usize,
    },
    /// A back reference forms a cycle, which only `Value` and `Shared` can represent.
    #[error(
        "byte {offset}: cycle through the container at byte {target}; read it as Value or Shared"
    )]
    Cycle {
        /// Byte offset of the reference.
        offset: usize,
        /// Byte offset of the referenced container.
        target: usize,
    },
    /// An object's class does not match the Rust type.
    #[error("byte {offset}: expected {expected}, found class {found}")]
    Class {
        /// Byte offset of the object.
        offset: usize,
        /// The class (or classes) of the Rust type.
        expected: &'static str,
        /// The class found.
        found: Box<str>,
    },
    /// A class name on the deny list.
    #[error("byte {offset}: class {class} is denied")]
    Denied {
        /// Byte offset of the class name.
        offset: usize,
        /// The denied class name.
        class: Box<str>,
    },
    /// Containers are nested deeper than the limit.
    #[error("byte {offset}: nested deeper than {depth_max}")]
    Depth {
        /// Byte offset of the container.
        offset: usize,
        /// The configured [`Limits::depth_max`](crate::Limits::depth_max).
        depth_max: u32,
    },
    /// Too many elements, counting those read again through back references.
    #[error("byte {offset}: more than {elements_max} elements")]
    Elements {
        /// Byte offset at which the limit was exceeded.
        offset: usize,
        /// The configured [`Limits::elements_max`](crate::Limits::elements_max).
        elements_max: u32,
    },
    /// A number does not convert to the target type without loss.
    #[error("byte {offset}: number does not fit {wanted}")]
    Range {
        /// Byte offset of the number.
        offset: usize,
        /// Name of the target type.
        wanted: &'static str,
    },
    /// A value is null, but the Rust type cannot represent null.
    #[error("byte {offset}: expected {expected}, found null; make the field an Option")]
    Null {
        /// Byte offset of the null.
        offset: usize,
        /// The Rust type's class.
        expected: &'static str,
    },
    /// A field that is missing and whose type has no default.
    #[error("byte {offset}: {class} is missing the field {field}, which has no default")]
    Missing {
        /// Byte offset of the end of the object.
        offset: usize,
        /// Name of the Java class.
        class: &'static str,
        /// Name of the missing field.
        field: &'static str,
    },
    /// A well-formed value has invalid content, such as an unknown enum constant or a date that
    /// does not exist.
    #[error("byte {offset}: {text:?} is not a valid {wanted}")]
    Invalid {
        /// Byte offset of the value.
        offset: usize,
        /// Name of the expected type.
        wanted: &'static str,
        /// The invalid value as a string.
        text: Box<str>,
    },
    /// A field of a plain value cannot be decoded.
    #[error("field {path}: {reason}")]
    Field {
        /// The names of the field and of those that contain it, such as `order.id`.
        path: Box<str>,
        /// The error in the field's value.
        reason: Box<Error>,
    },
}

impl Error {
    /// Returns the byte offset of the problem, from the start of the decoder's input.
    pub fn offset(&self) -> usize {
        match *self {
            Error::Eof { offset, .. }
            | Error::Tag { offset, .. }
            | Error::Length { offset, .. }
            | Error::Utf8 { offset }
            | Error::Surrogate { offset }
            | Error::Name { offset }
            | Error::ClassIndex { offset, .. }
            | Error::TypeIndex { offset, .. }
            | Error::Reference { offset, .. }
            | Error::Cycle { offset, .. }
            | Error::Class { offset, .. }
            | Error::Denied { offset, .. }
            | Error::Depth { offset, .. }
            | Error::Elements { offset, .. }
            | Error::Range { offset, .. }
            | Error::Null { offset, .. }
            | Error::Missing { offset, .. }
            | Error::Invalid { offset, .. } => offset,
            Error::Field { ref reason, .. } => reason.offset(),
        }
    }
}
