//! Bolt server and client connections. Either side can call the other.

mod call;
mod client;
mod opening;
mod options;
mod peer;
mod responder;
mod session;

use std::rc::Rc;
use std::sync::Arc;

pub use call::{CallError, Incoming, OwnedFrame};
pub use client::{Client, ClientEvent, ClientEvents};
pub use opening::{Opening, OpeningError, OpeningFactory};
pub use options::{ClientOptions, SessionOptions};
pub use peer::{Call, Peer, PeerState};
pub use responder::Responder;

use crate::{Connection, Protocol, ProtocolWorker, Recognition, Session};

/// Handles the incoming Bolt requests of one worker thread.
pub trait Handler {
    /// Handles one request and responds, immediately or later, through its [`Responder`]. The frame
    /// is only borrowed.
    fn request(&self, incoming: Incoming<'_>);

    /// Handles a response that matches no call of a [`Peer`], for handlers that write their own
    /// requests to the connection. Returns true if the response was expected.
    fn response(&self, frame: &diwan_wire_bolt::Frame<'_>) -> bool {
        let _ = frame;
        false
    }

    /// Returns whether a server's connection may send a frame of more than 4 KiB now. Otherwise the
    /// frame is skipped and rejected without using the memory budget. A handler that authenticates
    /// connections returns false until then, and reports the rejection.
    fn accepts_large_frame(&self, connection: &Connection) -> bool {
        let _ = connection;
        true
    }

    /// Returns a dedicated handler for a new server connection, for per-connection state. With
    /// `None`, this handler serves the connection.
    fn for_connection(&self) -> Option<Rc<dyn Handler>> {
        None
    }
}

/// Creates the handler of each worker.
pub type HandlerFactory = Arc<dyn Fn() -> Rc<dyn Handler> + Send + Sync>;

/// The Bolt protocol for a [`Server`](crate::Server).
pub struct Bolt {
    handler: HandlerFactory,
    options: SessionOptions,
}

impl Bolt {
    /// Creates the protocol. `handler` is called once on each worker to create its request handler.
    pub fn new(handler: HandlerFactory, options: SessionOptions) -> Arc<Self> {
        Arc::new(Self { handler, options })
    }
}

impl Protocol for Bolt {
    fn recognize(&self, first_bytes: &[u8]) -> Recognition {
        // The second byte is the frame type in Bolt 1, and the version in Bolt 2.
        match first_bytes {
            [1] | [2] => Recognition::More,
            [1, 0..=2, ..] | [2, 1..=2, ..] => Recognition::Yes,
            _ => Recognition::No,
        }
    }

    fn worker(&self) -> Box<dyn ProtocolWorker> {
        Box::new(BoltWorker {
            handler: (self.handler)(),
            options: self.options,
        })
    }
}

struct BoltWorker {
    handler: Rc<dyn Handler>,
    options: SessionOptions,
}

impl ProtocolWorker for BoltWorker {
    fn open(&self, connection: Rc<Connection>) -> Box<dyn Session> {
        let dedicated_handler = self.handler.for_connection();
        Box::new(session::BoltSession::server(
            connection,
            dedicated_handler.unwrap_or_else(|| self.handler.clone()),
            self.options,
        ))
    }
}
