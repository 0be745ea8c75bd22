//! Re-exports `diwan-storage-external-runtime` under its released name.

pub use diwan_storage_external_runtime::*;
