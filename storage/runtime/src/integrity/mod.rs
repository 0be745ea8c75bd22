//! Verification and repair of the files in a data directory.
//!
//! Damage is found by a read, a backup, a transfer to another member, or the `scrub`, which also
//! checks frequently that all files exist. It stays in the `DamageList` until it is repaired:
//!
//! - An attachment is downloaded from any member (`attachment_repair`).
//! - A running node replaces a snapshot with a new one (`snapshot_repair`).
//! - A starting node uses an earlier snapshot or downloads one (`startup`).
//! - A write-ahead log cannot be repaired, because it holds this node's votes (`wal_check`).

mod attachment_repair;
mod checksum;
mod damage;
mod protocol;
mod scrub;
mod snapshot_repair;
mod startup;
mod wal_check;

pub(crate) use attachment_repair::{DownloadOutcome, FailedRepairs};
pub use checksum::AttachmentChecksum;
pub(crate) use checksum::verify_attachment;
pub use damage::{Damage, DamageKind, DamageList, IntegrityMetrics};
pub(crate) use protocol::OPEN_COPY_CLASS;
pub use scrub::ScrubOptions;
pub(crate) use startup::{StoredGroup, add_missing_base, repair_snapshots};
pub(crate) use wal_check::{TailMarker, wal_damage};
