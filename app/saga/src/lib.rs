//! A client for the saga API of Diwan's nodes.
//!
//! A [`Client`] stores definitions, starts sagas, reads them and sends signals to them. All of
//! these requests are idempotent, so the client repeats a request on the next node while a node is
//! unavailable. It needs a Tokio runtime.
//!
//! ```no_run
//! # use diwan_app_saga as saga;
//! use saga::{Client, Outcome, Start};
//! use serde_json::json;
//!
//! # async fn pay(definition: &str) -> Result<(), saga::SagaError> {
//! let sagas = Client::new(["10.0.0.1:8792", "10.0.0.2:8792"])?.with_login("shop", "secret");
//! sagas.define(definition).await?;
//!
//! let start = Start::new("P-17", "payment").with_business_key("order-17");
//! sagas.start(&start, &json!({"from": "A1", "cents": 500})).await?;
//!
//! // The handler of the provider's callback passes on the result.
//! sagas.signal_by_business_key("order-17", "result", &json!({"state": "PAID"})).await?;
//!
//! let outcome = sagas.get("P-17").await?.and_then(|saga| saga.outcome());
//! if outcome == Some(Outcome::Succeeded) {
//!     println!("order 17 is paid");
//! }
//! # Ok(())
//! # }
//! ```

#![warn(missing_docs)]

mod client;
mod error;
mod saga;

pub use client::Client;
pub use error::SagaError;
pub use saga::{Outcome, Saga, SignalOutcome, Start, Status, Wait};
