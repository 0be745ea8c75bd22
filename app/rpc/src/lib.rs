//! RPC server and client for Bolt, Dubbo2, Triple and REST. A [`Server`] publishes services and a
//! [`Consumer`] calls them. Each [`Binding`] other than Bolt is a Cargo feature.
//!
//! `#[diwan::service]` generates typed wrappers for both from a trait. [`Consumer::generic`] calls
//! a method without generated types.
//!
//! To read the code, start at `client/cluster.rs` for outgoing calls (filters, routing, load
//! balancing, retries, fault tolerance) and at `server/dispatch.rs` for incoming calls. Both are
//! independent of the binding. A binding only translates requests and responses, through the traits
//! in `client/channel.rs` and `server/reply.rs`. Sockets are handled by `diwan-core-net`.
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
// The shared code has parts that only some of the bindings use.
#![cfg_attr(
    not(all(feature = "dubbo", feature = "triple", feature = "rest")),
    allow(dead_code, unused_imports)
)]

mod attachments;
mod binding;
pub mod client;
pub mod codec;
mod context;
#[cfg(feature = "dubbo")]
mod dubbo;
mod error;
pub mod guard;
#[cfg(any(feature = "triple", feature = "rest"))]
mod headers;
mod phase_timings;
pub mod registry;
#[cfg(feature = "rest")]
mod rest;
pub mod server;
mod trace;
#[cfg(feature = "triple")]
mod triple;
mod unwind_safety;
mod value_encoding;

pub use binding::{Binding, NO_VERSION};
pub use client::{Consumer, ConsumerOptions, ServiceClient};
pub use context::Context;
#[cfg(feature = "triple")]
pub use diwan_wire_triple::{Code, Status};
pub use error::{ErrorKind, NoException, RpcError, SetupError};
#[cfg(feature = "rest")]
pub use rest::{HttpCall, HttpResponse};
pub use server::{Server, ServerBuilder, Service};
#[cfg(feature = "triple")]
pub use triple::{StreamClosed, StreamSender, Streaming};
