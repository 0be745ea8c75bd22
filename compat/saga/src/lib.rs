//! Re-exports `diwan-service-saga` under its released name.

pub use diwan_service_saga::*;
