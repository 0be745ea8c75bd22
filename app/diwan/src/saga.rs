//! Sagas: a client that starts them on Diwan's nodes, reads them and sends signals to them.
//!
//! Every request of a [`Client`] is idempotent, so it is repeated on the next node while one is
//! unavailable. The client needs a Tokio runtime.
//!
//! ```
//! use diwan::saga::{Client, Outcome, SagaError, Start};
//! use serde_json::json;
//!
//! async fn pay(sagas: &Client, start: &Start) -> Result<bool, SagaError> {
//!     sagas.start(start, &json!({"from": "A1", "cents": 500})).await?;
//!     sagas.signal_by_business_key("order-17", "result", &json!({"state": "PAID"})).await?;
//!
//!     let outcome = sagas.get("P-17").await?.and_then(|saga| saga.outcome());
//!     Ok(outcome == Some(Outcome::Succeeded))
//! }
//!
//! let sagas = Client::new(["10.0.0.1:8792", "10.0.0.2:8792"])?.with_login("shop", "secret");
//! let start = Start::new("P-17", "payment").with_business_key("order-17");
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```

pub use diwan_app_saga::{Client, Outcome, Saga, SagaError, SignalOutcome, Start, Status, Wait};
