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

mod attachments;
mod format;
pub mod fuzz;
mod objects;
mod read;
mod restore;
mod settings;
mod write;

pub use attachments::MachineFactory;
pub use format::{BackupError, Head, Total, decode_records, encode_records};
pub use objects::{ObjectCheck, ObjectStoreError, ObjectsByLog, check_objects};
pub use read::verify_backup;
pub use restore::{RestoreError, RestoreOptions, Restored, restore_backup};
pub use settings::{SETTINGS_FILE, restored_settings};
pub use write::{Source, write};
