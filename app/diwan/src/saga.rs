//! Sagas: a client that starts them on Diwan's nodes, reads them and sends signals to them.
//!
//! [`diwan_app_saga`] has an example.

pub use diwan_app_saga::{Client, Outcome, Saga, SagaError, SignalOutcome, Start, Status, Wait};
