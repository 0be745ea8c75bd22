//! A backup: a node's logs and archives as one stream ([`write`]), and a data directory made of it ([`restore`]), with which a new cluster
//! begins. [`verify`] reads one to its end.
//!
//! # Why it is so
//! - A log is copied as what a node starts from after a crash: its newest snapshot and the entries behind it. So a backup writes nothing on the
//!   node's disk, and needs no code that no restart needs.
//! - Each log is copied behind a read barrier. Any member gives the same backup, and none lacks what was acknowledged before.

mod format;
pub mod fuzz;
mod read;
mod restore;
mod write;

pub use format::{BackupError, Head, Total};
pub use read::verify;
pub use restore::{RestoreError, restore};
pub use write::{Source, write};
