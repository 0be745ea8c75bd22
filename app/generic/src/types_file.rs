//! Reads the file that `diwan saga types` writes.

use std::io;
use std::path::{Path, PathBuf};

use diwan_wire_java::Types;

const FILE_BYTES_MAX: u64 = 256 << 20;

/// Error returned when a types file cannot be read.
#[derive(Debug, thiserror::Error)]
pub enum TypesFileError {
    #[error("{0}: {1}")]
    Io(PathBuf, io::Error),
    #[error("{0}: too large for a types file")]
    TooLarge(PathBuf),
    #[error("{0}: {1}; `diwan saga types app.jar` writes such a file")]
    Invalid(PathBuf, serde_json::Error),
}

/// Reads the types in the file at `path`.
pub fn read_types(path: &Path) -> Result<Types, TypesFileError> {
    let io = |error| TypesFileError::Io(path.to_owned(), error);
    if std::fs::metadata(path).map_err(io)?.len() > FILE_BYTES_MAX {
        return Err(TypesFileError::TooLarge(path.to_owned()));
    }
    let content = std::fs::read(path).map_err(io)?;
    let text = content.strip_prefix(b"\xef\xbb\xbf").unwrap_or(&content);
    serde_json::from_slice(text).map_err(|error| TypesFileError::Invalid(path.to_owned(), error))
}
