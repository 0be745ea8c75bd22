//! The write-ahead log of a node. All groups share it, so that one fdatasync serves them all.
//!
//! Start reading at [`Wal`], which writes and syncs [`Batch`]es of entries and hard states.
//! [`Reader`]s read entries from other threads. [`Wal::open`] recovers the synced data and reports
//! it as a [`Recovery`].
//!
//! Storage is a [`Directory`]: either [`OsDirectory`] or the simulated disk of `diwan-sim-cluster`.
//! The crate has no threads, clocks or protocol logic. `format.rs` describes the on-disk format and
//! its rationale.

mod batch;
mod directory;
mod entry;
mod error;
mod files;
mod format;
#[doc(hidden)]
pub mod fuzz;
mod index;
mod maintain;
mod os;
mod reader;
mod recovery;
mod scan;
mod stats;
mod validate;
mod verify;
mod wal;

pub use batch::Batch;
pub use directory::{Directory, File};
pub use entry::{Entry, GroupId, HardState, LogPoint, Position};
pub use error::Error;
pub use format::RECORD_HEADER_BYTES;
pub use maintain::MaintenanceOutcome;
pub use os::{OsDirectory, OsFile};
pub use reader::Reader;
pub use recovery::{RecoveredGroup, Recovery, TornTail};
pub use stats::Stats;
pub use verify::newest_segment;
pub use wal::{Options, Wal};
