//! SOFARPC for an application: [`Server`] publishes services, a [`Consumer`] calls them.
//!
//! Both are typed by the code that `#[diwan::service]` makes from a trait; [`Consumer::generic`] calls without types.
//! The whole path of an outgoing call (filters, routing, balancing, retries, fault tolerance) stands in
//! `client/cluster.rs`, that of an incoming one in `server/dispatch.rs`. Sockets are `diwan-net`'s.
//!
//! # Why it is so
//! - A method's future is kept in a slot that is used again (`server/method.rs`): it is pinned once and polled in place.
//! - Refusals of a stopping server are held back until they can leave together with the end of the connection: SOFARPC's Java client
//!   repeats a refused call at once, and would come back by chance or write into a closing socket.
//! - Clients' connections live on threads of their own, so that a client works from any runtime or none. A call costs two changes of
//!   threads for it.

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
