//! The errors from reading backups and uploads.

use std::io;

use crate::objects::ObjectStoreError;

/// Error from reading a backup.
#[derive(Debug, thiserror::Error)]
pub enum BackupError {
    /// The stream could not be read.
    #[error("cannot read the backup: {0}")]
    Io(io::Error),
    /// The stream does not start with the backup header.
    #[error("the input is not a Diwan backup")]
    Foreign,
    /// The backup has a newer format version.
    #[error(
        "this backup was written by a newer release (format {0}); restore it with that release"
    )]
    Newer(String),
    /// The stream ends before the last part.
    #[error("the backup is truncated: it ends at byte {at}, before its last part")]
    Cut {
        /// Number of bytes read.
        at: u64,
    },
    /// The checksum of a part does not match.
    #[error("the backup is corrupt between byte {from} and byte {to}")]
    Damaged {
        /// Start offset of the part.
        from: u64,
        /// End offset of the part.
        to: u64,
    },
    /// The node could not complete the backup, for the given reason.
    #[error("the node aborted the backup: {0}")]
    Aborted(String),
    /// Files or objects that a log needs are missing or corrupt. Each item describes one.
    #[error(
        "the backup is incomplete: {}. Use another backup, or restore the remaining data with \
         `diwan restore --accept-loss`",
        .0.join(", ")
    )]
    Incomplete(Vec<String>),
    /// The objects that the backup needs could not be checked.
    #[error(
        "cannot check the objects that the backup needs: {0}. Check the AWS_* variables, or name \
         the objects' location with --tier"
    )]
    ObjectStore(#[from] ObjectStoreError),
    /// The input is encrypted, and the caller has no key.
    #[error("the file is encrypted; name the file with its key in --key-file")]
    MissingKey,
    /// The input is encrypted for another key.
    #[error("none of the keys in the key file can decrypt the file; add the key that was used")]
    WrongKey,
    /// The encrypted input ends too early or fails its authentication.
    #[error("the encrypted file is truncated or corrupt after byte {at} of its content")]
    Undecryptable {
        /// Number of bytes that were decrypted.
        at: u64,
    },
    /// The backup refers to shared files, and was not read from their directory.
    #[error(
        "this scheduled backup needs the files next to it, such as {0}; pass its path or URL \
         instead of a stream"
    )]
    NoDirectory(String),
    /// The input has log entries, but no backup.
    #[error(
        "the input is an upload of log entries, not a backup; use `diwan restore DESTINATION \
         --until TIME`"
    )]
    NotBackup,
    /// The backup has no position among the uploads.
    #[error("it is not a scheduled backup, so no uploads continue it")]
    NotScheduled,
    /// An upload belongs to another cluster or epoch than the backup.
    #[error("it is from the cluster {found}, but the backup is from {expected}")]
    OtherCluster {
        /// The cluster of the backup.
        expected: String,
        /// The cluster of the upload.
        found: String,
    },
    /// An upload does not follow the entries before it.
    #[error("it does not continue the log {log} after entry {index}")]
    Discontinuous {
        /// Name of the log.
        log: String,
        /// Index of the last entry before the upload.
        index: u64,
    },
    /// The upload with this name is not the one after which a later upload was written.
    #[error("it follows another {0} than this directory has, so it is from another history")]
    BrokenChain(String),
    /// A state machine has rejected its snapshot or an entry.
    #[error("a log cannot be replayed: {0}")]
    Replay(io::Error),
    /// Another file than the backup itself has a problem.
    #[error("{name}: {error}")]
    InFile {
        /// Name of the file, relative to the backup's directory.
        name: String,
        /// The problem.
        error: Box<BackupError>,
    },
    /// A part is invalid, of an unknown kind or out of order.
    #[error("the backup is corrupt at byte {at}: {what}")]
    Malformed {
        /// Offset in the stream.
        at: u64,
        /// Description of the problem.
        what: String,
    },
}

impl BackupError {
    pub(crate) fn malformed(offset: u64, description: &str) -> Self {
        Self::Malformed {
            at: offset,
            what: description.to_owned(),
        }
    }

    /// Returns whether a store or a disk has failed, so that the error says nothing about the files.
    pub fn is_transient(&self) -> bool {
        match self {
            Self::Io(error) => error.kind() != io::ErrorKind::NotFound,
            Self::ObjectStore(_) => true,
            Self::InFile { error, .. } => error.is_transient(),
            _ => false,
        }
    }

    /// Attributes the error to the file `name`.
    #[must_use]
    pub fn in_file(self, name: &str) -> Self {
        Self::InFile {
            name: name.to_owned(),
            error: Box::new(self),
        }
    }
}

impl From<io::Error> for BackupError {
    /// A decrypting reader can only return its own error inside an I/O error.
    fn from(error: io::Error) -> Self {
        error.downcast().unwrap_or_else(Self::Io)
    }
}
