//! Networking: worker threads, listeners, connections, TLS, limits and graceful shutdown.
//!
//! [`rpc`](crate::rpc) uses these types in its options. To serve a protocol of your own, implement
//! [`Protocol`] and [`Session`], and pass it to [`Server::start`]. A session consumes bytes and
//! appends to an [`Outbox`], and never touches a socket.
//!
//! ```
//! use diwan::net::{ConnectionLimits, ServerOptions};
//! use diwan::rpc::Server;
//!
//! let options = ServerOptions {
//!     connections_max: 100,
//!     limits: ConnectionLimits { in_flight_max: 8, ..ConnectionLimits::default() },
//!     ..ServerOptions::default()
//! };
//! let server = Server::builder("127.0.0.1:0").options(options).start()?;
//! assert_eq!(server.connections(), 0);
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```

pub use diwan_core_net::{
    Address, AddressFilter, ClientAuth, ClientTls, CloseReason, Connection, ConnectionLimits,
    Listening, Outbox, Pem, PortPolicy, Protocol, ProtocolWorker, Received, Recognition, Server,
    ServerOptions, ServerTls, Serving, Session, Socket, Stats, TlsError, TrustedProxies,
    WithoutTls, Workers, listen,
};

#[doc(hidden)]
pub use diwan_core_net::{
    Binding, ClientStream, Curves, Dialer, Encryption, HandOver, HttpPeer, Incoming, Instruction,
    LateResponses, Listener, OverTls, PeerCertificates, PortCounters, Released, RequestRejection,
    TlsContext, TlsContextSettings, TlsContexts, TlsStream, check_issuer, find_system_roots,
    new_runtime, read_pem,
};

// Former names.
#[doc(hidden)]
pub use diwan_core_net::LateResponses as LateAnswers;

/// Bolt server and client connections. Either side can call the other.
pub mod bolt {
    pub use diwan_core_net::bolt::{
        Bolt, Call, CallError, Client, ClientEvent, ClientEvents, ClientOptions, Handler,
        HandlerFactory, Incoming, Opening, OpeningError, OpeningFactory, OwnedFrame, Peer,
        PeerState, Responder, SessionOptions,
    };
}

#[doc(hidden)]
pub mod admission {
    pub use diwan_core_net::admission::{
        Admission, BodyError, CLIENT_CONNECTIONS, CLIENT_MEMORY, ConnectionPool, ConnectionSlot,
        GrpcMessage, GrpcReader, MemoryBudget, MemoryExhausted, PEER_CONNECTIONS, PEER_MEMORY,
        Reservation, TELEMETRY_MEMORY, TelemetryMemory, TelemetryMemoryError, TelemetryWork,
        read_body,
    };
}

#[doc(hidden)]
pub mod fuzz {
    pub use diwan_core_net::fuzz::{forwarded_for_seeds, fuzz_forwarded_for};
}
