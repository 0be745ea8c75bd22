//! The reasons why a branch cannot be explained.

use crate::QueryError;

#[derive(Debug, thiserror::Error)]
pub enum ExplainError {
    #[error("a query failed: {0}")]
    Query(QueryError),
    #[error("the database returned an unexpected result")]
    UnexpectedResult,
    #[error("the undo log uses the serializer {0:?}, and only \"jackson\" can be decoded")]
    Serializer(String),
    #[error("the undo log uses the compressor {0:?}, and only \"ZIP\" can be decoded")]
    Compressor(String),
    #[error("cannot decompress the undo log: {0}")]
    Zip(#[from] std::io::Error),
    #[error("invalid undo log: {0}")]
    Json(#[from] serde_json::Error),
    #[error("invalid undo log: {0}")]
    Invalid(&'static str),
    #[error("the undo log is split into several rows, and the row {0} is missing")]
    MissingPart(i64),
    #[error("the undo log or its rows exceed {} MiB", crate::undo_log::BYTES_MAX >> 20)]
    TooLarge,
    #[error("the table {0} does not exist")]
    MissingTable(String),
    #[error("the table {table} no longer has the column {column:?}")]
    MissingColumn { table: String, column: String },
    #[error("cannot decode the value {value} of the column {column:?}")]
    Value { column: String, value: String },
    #[error(
        "the undo log stores dates relative to the time zone of the application's JVM; specify it \
         with --zone"
    )]
    MissingZone,
    #[error("the dates in the undo log were written in another time zone; correct --zone")]
    WrongZone,
    #[error(
        "unknown time zone {0:?}; use a name such as Asia/Shanghai, or an offset such as +08:00"
    )]
    UnknownZone(String),
}

pub(crate) type Result<T> = std::result::Result<T, ExplainError>;
