//! SOFARPC server and client. A [`Server`] publishes services and a [`Consumer`] calls them.
//!
//! `#[diwan::service]` generates typed wrappers for both from a trait. [`Consumer::generic`] calls
//! a method without generated types.
//!
//! To read the code, start at `client/cluster.rs` for outgoing calls (filters, routing, load
//! balancing, retries, fault tolerance) and at `server/dispatch.rs` for incoming calls. Sockets are
//! handled by `diwan-net`.
//!
//! # Design
//!
//! - A method's future is stored in a reusable slot (`server/method.rs`), where it is pinned once
//!   and polled in place.
//! - A stopping server delays its rejections and sends them when it closes the connection.
//!   SOFARPC's Java client retries a rejected call immediately, and could otherwise pick the same
//!   server again or write to a closing socket.
//! - Client connections run on dedicated threads, so a client works with any runtime or none. This
//!   costs two thread switches per call.

#![warn(missing_docs)]

pub mod client;
pub mod codec;
mod context;
mod error;
pub mod guard;
mod phase_timings;
pub mod registry;
pub mod server;
mod trace;

pub use client::{Consumer, ConsumerOptions, ServiceClient};
pub use context::Context;
pub use error::{ErrorKind, NoException, RpcError, SetupError};
pub use server::{Server, ServerBuilder, Service};
