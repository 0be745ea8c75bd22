//! Segment files: the sealed messages with their indexes, on the local disk or in object storage.
//!
//! The [state](crate::state) lists the segments and keeps only a summary of each queue's part of
//! them. A [`SegmentStore`] manages the files of one node, and a [`IndexReader`] combines it with
//! the state to look up messages. Everything here is synchronous and may block, unless
//! [`Access::Cached`] is requested. `format.rs` describes the layout of a file, and `ownership.rs`
//! the layout of a bucket.

mod cache;
mod error;
mod file;
mod format;
mod inventory;
mod ownership;
mod paced;
mod prefetch;
mod reader;
mod search;
mod store;
mod streams;
mod tier;
mod upload;
mod write;

pub(crate) use cache::FifoCache;
pub use error::{ErrorCounts, SegmentError};
pub use file::Access;
pub(crate) use format::fuzz_file;
pub use inventory::{Adoption, AdoptionScope, ObjectInventory, ReviewFindings};
pub use reader::{IndexReader, QueuedMessage};
pub use search::KeySearch;
pub use store::SegmentStore;
pub use tier::Tier;
pub use write::LogEntry;
