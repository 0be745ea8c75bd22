//! Re-exports `diwan-storage-raft` under its released name.

pub use diwan_storage_raft::*;
