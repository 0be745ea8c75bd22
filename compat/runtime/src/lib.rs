//! Re-exports `diwan-storage-runtime` under its released name.

pub use diwan_storage_runtime::*;
