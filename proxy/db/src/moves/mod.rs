//! The move of a logical database from one set of tables to another, while clients use it.
//!
//! # Design
//!
//! - A move has two sides. Clients use the active one, and its rows are copied to the other. A
//!   switch exchanges the two, so the way back is the same code.
//! - The tables of the inactive side have parked names (`record.rs`). A stale proxy or a direct
//!   client therefore fails instead of writing to them.
//! - The binary log is only a list of changed keys. The mover reads each such row under a shared
//!   lock, and replaces its copy (`sync.rs`). That is idempotent, and the lock waits for prepared
//!   XA branches.
//! - Each target stores the mover's progress after its rows (`checkpoint.rs`). A target that loses
//!   commits loses the matching progress too.
//! - A new mover closes the connections of the former one (`shards.rs`).
//! - The publication of the new rules is the only commit point of a switch (`switch.rs`). After any
//!   failure, the next mover gives the tables the names that the stored record requires.
//!
//! The code outside `mysql/` and `plan/` uses only the traits in `shard.rs`, and runs in the
//! simulator. `live/moves/` decides which proxy runs it.

mod checkpoint;
mod copy;
mod error;
mod mover;
pub(crate) mod mysql;
pub(crate) mod plan;
mod record;
mod shard;
mod shards;
mod switch;
mod sync;
mod table;
mod verify;

pub(crate) use error::MoveError;
pub(crate) use mover::Mover;
pub(crate) use record::{BySide, MoveRecord, MovedTable, Node, Side};
pub(crate) use shard::Environment;
#[cfg(test)]
pub(crate) use shard::{
    Changes, Chunk, LogPosition, Physical, ReadMode, Scan, Shard, WatchedTable,
};
pub(crate) use shards::Shards;
#[cfg(test)]
pub(crate) use table::{Column, Key, Table, ValueKind};
