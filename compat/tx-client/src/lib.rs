//! Re-exports `diwan-app-tx` under its released name.

pub use diwan_app_tx::*;
