use std::pin::Pin;
use std::rc::Rc;
use std::task::Context;

use tokio::time::Instant;

use crate::{CloseReason, Connection, LateResponses, Socket};

/// Result of passing input to a session.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Received {
    /// Number of bytes consumed as complete frames.
    pub consumed: usize,
    /// Minimum length of the next frame, counted from the first unconsumed byte. 0 if unknown.
    pub wanted: usize,
    /// Number of bytes after the input that belong to a rejected frame and must be discarded.
    pub skip: u64,
}

/// The protocol logic of one connection. A session never touches the socket: it receives bytes and
/// appends to the connection's [`Outbox`](crate::Outbox). All methods are called on the
/// connection's worker thread.
pub trait Session {
    /// Consumes every complete frame at the start of `input`.
    ///
    /// # Errors
    ///
    /// Fails if the input cannot be framed. The connection is then closed.
    fn receive(&mut self, input: &[u8]) -> Result<Received, CloseReason>;

    /// Handles timers and commands from other threads. Called on every poll of the connection.
    /// Returns the latest time at which it must be called again.
    ///
    /// # Errors
    ///
    /// An error closes the connection.
    fn poll(&mut self, cx: &mut Context<'_>, now: Instant) -> Result<Option<Instant>, CloseReason>;

    /// Called before this side closes the connection. This is the last chance to append to the
    /// outbox.
    fn finish(&mut self) {}

    /// Returns true while the session is handling requests that are not counted as in flight, which
    /// suspends the idle timeout. Outgoing calls do not count.
    fn is_at_work(&self) -> bool {
        false
    }

    /// Returns true if outgoing calls are pending. The driver no longer uses this, because such
    /// calls do not keep a connection open.
    #[doc(hidden)]
    fn has_calls_out(&self) -> bool {
        false
    }

    /// Prepares a transfer to another process while requests are in flight. Their responses go to
    /// the returned channel from now on. Returns `None` if the transfer must wait for them.
    fn leave_answers(&mut self) -> Option<LateResponses> {
        None
    }

    /// Called after bytes were written from the outbox. `left` is the number of bytes that remain.
    fn written(&mut self, _left: usize) {}

    /// Takes over the socket after [`receive`](Self::receive) or [`poll`](Self::poll) returned
    /// [`CloseReason::HandedOver`]. The socket yields the unconsumed input again.
    fn take_over(&mut self, _socket: Socket) -> Option<Serving> {
        None
    }

    /// Called after the connection has closed.
    fn closed(&mut self, reason: &CloseReason);
}

/// A future that drives a connection without a [`Session`] until it closes.
pub type Serving = Pin<Box<dyn Future<Output = CloseReason>>>;

/// A session that immediately hands the socket over, for protocols that another library implements.
pub struct HandOver<F>(Option<F>);

impl<F: FnOnce(Socket) -> Serving> HandOver<F> {
    /// Creates a session that passes the socket to `serve`.
    pub fn new(serve: F) -> Self {
        Self(Some(serve))
    }
}

impl<F: FnOnce(Socket) -> Serving> Session for HandOver<F> {
    fn receive(&mut self, _: &[u8]) -> Result<Received, CloseReason> {
        Err(CloseReason::HandedOver)
    }

    fn poll(&mut self, _: &mut Context<'_>, _: Instant) -> Result<Option<Instant>, CloseReason> {
        Err(CloseReason::HandedOver)
    }

    fn take_over(&mut self, socket: Socket) -> Option<Serving> {
        self.0.take().map(|serve| serve(socket))
    }

    fn closed(&mut self, _: &CloseReason) {}
}

/// Whether the first bytes of a connection belong to a protocol.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Recognition {
    /// The bytes belong to the protocol.
    Yes,
    /// The bytes do not belong to the protocol.
    No,
    /// More bytes are needed to decide.
    More,
}

/// A protocol that a [`Server`](crate::Server) offers on its port.
pub trait Protocol: Send + Sync + 'static {
    /// Checks whether a connection's first bytes belong to this protocol. `first` is never empty.
    fn recognize(&self, first: &[u8]) -> Recognition;

    /// Returns true if this protocol claims every connection before any data arrives. Server-first
    /// protocols need this.
    fn takes_all(&self) -> bool {
        false
    }

    /// Creates the per-worker part of the protocol. Called once on each worker thread.
    fn worker(&self) -> Box<dyn ProtocolWorker>;
}

/// The per-worker part of a protocol.
pub trait ProtocolWorker {
    /// Starts a session.
    fn open(&self, connection: Rc<Connection>) -> Box<dyn Session>;
}
