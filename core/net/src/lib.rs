//! The network of a node: worker threads, listeners, connections, TLS, limits and drain.
//!
//! A protocol is a [`Session`]: bytes in, bytes into an [`Outbox`], no sockets. The driver of this crate reads,
//! hands over what came, and writes everything that is ready in one vectored write. Every connection lives on one
//! single-threaded worker, so nothing on the path of a message takes a lock. [`Server`] accepts, [`Dialer`] and
//! [`bolt::Client`] dial; a protocol that another library speaks gets the [`Socket`] itself; [`bolt`] has the one protocol that both ends share so far.
//!
//! # Why it is so
//! - One acceptor hands each socket to the least loaded worker. SO_REUSEPORT is an option only: the kernel's hash spreads a hundred
//!   long-lived connections very unevenly over few cores.
//! - Connections of a worker share one receive buffer. A piece of a frame moves to its connection only while it is incomplete; a
//!   frame larger than 128 KiB gets a buffer that grows as bytes arrive.

#![warn(missing_docs)]

mod address;
pub mod admission;
pub mod bolt;
mod close;
mod connection;
mod dial;
mod driver;
mod inbox;
mod listener;
mod outbox;
mod policy;
mod server;
mod server_worker;
mod session;
mod socket;
mod stats;
mod stream;
mod system_roots;
mod tls;
mod workers;

pub use address::{Address, Listening};
pub use close::CloseReason;
pub use connection::{Connection, ConnectionLimits, Instruction};
pub use dial::Dialer;
pub use listener::{ClientStream, Incoming, Listener, OverTls};
pub use outbox::Outbox;
pub use policy::{AddressFilter, Binding, Encryption, PortCounters, PortPolicy};
pub use server::{LateAnswers, Released, Server, ServerOptions, WithoutTls, listen};
pub use session::{HandOver, Protocol, ProtocolWorker, Received, Recognition, Serving, Session};
pub use socket::Socket;
pub use stats::Stats;
pub use tls::{ClientAuth, ClientTls, Pem, ServerTls, TlsError, check_issuer};
pub use tokio_rustls::server::TlsStream;
pub use workers::Workers;
