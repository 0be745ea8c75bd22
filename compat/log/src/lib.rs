//! Re-exports `diwan-storage-log` under its released name.

pub use diwan_storage_log::*;
