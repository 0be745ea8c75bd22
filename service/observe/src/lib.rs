//! Traces of services in any language. [`api`] takes spans from OpenTelemetry's and Zipkin's libraries and shows them to Jaeger's clients;
//! [`store`] keeps them on this node's disk; [`trace`] makes one picture of what several programs said of a call.
//!
//! # Why it is so
//! - Spans are in no replicated log: there are too many, and each is worth little. What was answered is on this node's disk.
//! - What waits together is written and synced together, as one block with columns and a dictionary. In memory there is a summary of each.
//! - An id that a client's and a server's span share is split when a trace is read: only then both are there.

pub mod activity;
pub mod api;
mod oddities;
pub mod role;
pub mod store;
pub mod trace;

use std::sync::Arc;

use diwan_otlp::{InstrumentationScope, Resource, Span};

/// A span with who sent it.
#[derive(Clone, Debug, PartialEq)]
pub struct Entry {
    /// Whose it is.
    pub resource: Arc<Resource>,
    /// The library that made it.
    pub scope: Arc<InstrumentationScope>,
    /// What it says.
    pub span: Span,
}
