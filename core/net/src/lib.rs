//! Networking: worker threads, listeners, connections, TLS, limits and graceful shutdown.
//!
//! Start with [`Session`]. A protocol implements it to consume bytes and append to an [`Outbox`],
//! and never touches a socket. The driver reads, passes the data to the session, and sends all
//! pending output in one vectored write. Each connection stays on one single-threaded worker, so
//! handling a message takes no lock.
//!
//! [`Server`] accepts connections, and [`Dialer`] and [`bolt::Client`] open them. A protocol that
//! another library implements gets the [`Socket`] itself. [`bolt`] implements both sides of Bolt.
//!
//! # Design
//!
//! - One acceptor assigns each socket to the least loaded worker. `SO_REUSEPORT` is optional,
//!   because the kernel's hash spreads a hundred long-lived connections very unevenly over a few
//!   cores.
//! - The connections of a worker share one receive buffer. Only an incomplete frame is copied to
//!   its connection. A frame larger than 128 KiB gets its own buffer, which grows as bytes arrive.

#![warn(missing_docs)]

mod address;
pub mod admission;
pub mod bolt;
mod certificate;
mod closable;
mod close;
mod connection;
mod dial;
mod driver;
#[doc(hidden)]
pub mod fuzz;
mod inbox;
mod listener;
mod outbox;
mod policy;
mod proxies;
mod server;
mod server_verifier;
mod server_worker;
mod session;
mod socket;
mod stats;
mod stream;
mod system_roots;
mod tls;
mod tls_contexts;
mod unwind_safety;
mod workers;

pub use address::{Address, Listening};
pub use certificate::Certificate;
pub use close::CloseReason;
pub use connection::{Connection, ConnectionLimits, Instruction};
pub use dial::Dialer;
pub use listener::{ClientStream, HttpPeer, Incoming, Listener, OverTls};
pub use outbox::Outbox;
pub use policy::{AddressFilter, Binding, Encryption, PortCounters, PortPolicy};
pub use proxies::{RequestRejection, TrustedProxies, parse_forwarded_entry};
pub use server::{LateResponses, Released, Server, ServerOptions, WithoutTls, listen};
pub use session::{HandOver, Protocol, ProtocolWorker, Received, Recognition, Serving, Session};
pub use socket::Socket;
pub use stats::Stats;
pub use system_roots::find_system_roots;
pub use tls::{
    ClientAuth, ClientTls, Curves, Pem, ServerTls, TlsError, check_issuer, crypto_provider,
    read_pem,
};
pub use tls_contexts::{PeerCertificates, TlsContext, TlsContextSettings, TlsContexts};
pub use tokio_rustls::server::TlsStream;
pub use workers::{Workers, new_runtime};
