//! The time-series store of one node.
//!
//! [`Store::append`] adds samples to the *head*, which is in memory, and syncs them to a write-ahead
//! log. Every two hours, or when the log is large, the head becomes an immutable *block* and its log
//! is deleted. Small blocks are merged, and the oldest are deleted by age and total size.
//!
//! [`Store::select`] returns a [`Cursor`] over the series of the head and of all blocks, in the
//! order of their keys. Each block has its own label index, so a corrupt block loses only itself,
//! and the store keeps no part of a block in memory between queries.
//!
//! The chunk codec is our own, because the head appends to its chunks sample by sample. The `pco`
//! crate compresses the same series to between 3 % and 30 % fewer bytes, but only as a whole. The
//! `tsink` store was not adopted because it has 80,000 lines and links a C library.
//!
//! The store reads no clock. Its time is the one that the last append has passed to it.

mod bits;
mod block;
mod block_writer;
mod chunk;
mod coding;
mod cursor;
mod deletion;
mod deltas;
mod directory;
mod head;
mod index;
mod maintenance;
mod native_histograms;
mod retention;
mod series_limits;
mod store;
mod wal;
mod writer;

pub use chunk::{read_series, write_series};
pub use cursor::{Cursor, MergedCursor, Selection};
pub use store::{Counters, Options, SampleTap, Store, StoreError, StoreSize};
pub use writer::FUTURE_MS_MAX;
