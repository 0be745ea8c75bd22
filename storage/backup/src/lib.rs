//! Backup and restore of a node's logs and archives.
//!
//! [`write`] produces a backup as one stream. [`restore_backup`] turns it into a data directory
//! from which a new cluster starts. [`verify_backup`] checks a backup without restoring it.
//!
//! # Design
//!
//! - A log is copied in the form from which a node recovers after a crash: the latest snapshot and
//!   the entries after it. A backup therefore writes nothing to the node's disk, and a restore uses
//!   the normal recovery code.
//! - Each log is copied after a read barrier. Any member can serve the backup, and it contains
//!   every write acknowledged before it started.
//! - A backup lists the objects that its logs keep in object storage, and [`check_objects`] looks for
//!   them. A self-contained backup includes them as files instead.
//! - A scheduled backup refers to its attachments, which are [shared](SharedFile) with the other
//!   backups in its directory. [Uploads](write_upload) continue its logs up to a chosen moment.
//!   Each upload has the hash of the one before it, so two histories of a cluster cannot mix.
//! - Each of these files can be encrypted as a whole ([`Keys`]).

mod attachments;
mod digest;
mod download_cache;
mod encryption;
mod error;
mod format;
mod framing;
pub mod fuzz;
mod objects;
mod read;
mod restore;
mod roll_forward;
mod settings;
mod shared;
mod upload;
mod upload_reader;
mod write;

pub use attachments::MachineFactory;
pub use download_cache::DownloadCache;
pub use encryption::{EncryptingWriter, Keys, read_decrypted, write_encrypted};
pub use error::BackupError;
pub use format::{Head, Total, decode_records, encode_records};
pub use objects::{ObjectCheck, ObjectStoreError, ObjectsByLog, check_objects};
pub use read::{read_head, verify_backup, verify_until};
pub use restore::{
    AUDIT_DIRECTORY, PAUSED_TAG, RestoreError, RestoreOptions, Restored, restore_backup,
};
pub use roll_forward::{Until, Uploads, find_crossing};
pub use settings::{SETTINGS_FILE, restored_settings};
pub use shared::{FileStore, SHARED_DIRECTORY, SharedFile, SharedFileState, SharedFiles};
pub use upload::{
    LogIndexes, Mark, Origin, UploadHead, UploadId, UploadLink, UploadedLog, write_upload,
};
pub use upload_reader::{compare_upload, read_upload_head};
pub use write::{Sharing, Source, write};
