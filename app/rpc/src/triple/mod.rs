//! The Triple binding: gRPC on HTTP/2, with protobuf messages or wrapped Java objects.
//!
//! It uses `h2` directly. A request stays on its connection's worker, as with the other bindings,
//! and flow control follows the application's reads and writes.

mod batch;
mod client;
mod encoding;
mod health;
mod key_case;
mod reply;
mod server;
mod server_stream;
mod status;
mod streaming;
mod transport;

pub(crate) use client::{Responses, TripleChannel, connect_triple};
pub(crate) use server::Triple;
pub(crate) use server_stream::ServerStreams;
pub use server_stream::stream_method;
pub(crate) use status::status_of;
pub use streaming::{StreamClosed, StreamSender, Streaming};
