use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU8, AtomicU32, AtomicUsize, Ordering::Relaxed};
use std::task::{Context, Poll};
use std::time::Duration;

use parking_lot::RwLock;
use tokio::sync::{mpsc, oneshot};
use tokio::time::Instant;

use super::{CallError, OwnedFrame};

/// Connection state of a peer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub enum PeerState {
    /// No attempt has finished yet, or an attempt is in progress. Calls wait for it.
    Connecting = 0,
    /// The connection is established.
    Connected = 1,
    /// Disconnected. Calls fail until the next connection attempt.
    Down = 2,
    /// Permanently closed.
    Closed = 3,
}

pub(super) type Reply = oneshot::Sender<Result<OwnedFrame, CallError>>;

pub(super) enum Command {
    Call {
        id: u32,
        frame: Vec<u8>,
        timeout: Duration,
        deadline: Instant,
        reply: Reply,
    },
    Oneway {
        frame: Vec<u8>,
    },
    /// The caller has dropped this call.
    Forget {
        id: u32,
    },
    Close,
}

#[derive(Debug)]
pub(super) struct PeerShared {
    pub(super) addr: SocketAddr,
    /// Local address of the latest connection.
    local: RwLock<Option<SocketAddr>>,
    state: AtomicU8,
    next_id: AtomicU32,
    /// Number of queued or sent calls that have no response yet.
    pub(super) calls: AtomicUsize,
    pub(super) calls_max: usize,
    /// Number of oneway requests queued in the mailbox.
    pub(super) oneways: AtomicUsize,
}

impl PeerShared {
    pub(super) fn new(addr: SocketAddr, state: PeerState, calls_max: usize) -> Arc<Self> {
        Arc::new(Self {
            addr,
            local: RwLock::default(),
            state: AtomicU8::new(state as u8),
            next_id: AtomicU32::new(1),
            calls: AtomicUsize::new(0),
            calls_max,
            oneways: AtomicUsize::new(0),
        })
    }

    pub(super) fn set_state(&self, state: PeerState) {
        self.state.store(state as u8, Relaxed);
    }

    pub(super) fn set_local_addr(&self, addr: Option<SocketAddr>) {
        *self.local.write() = addr;
    }

    pub(super) fn next_id(&self) -> u32 {
        self.next_id.fetch_add(1, Relaxed)
    }
}

/// A handle for calling the remote side of a connection. It works on any thread and in any runtime.
#[derive(Clone)]
pub struct Peer {
    pub(super) shared: Arc<PeerShared>,
    pub(super) commands: mpsc::UnboundedSender<Command>,
}

impl Peer {
    /// Returns the remote address.
    pub fn addr(&self) -> SocketAddr {
        self.shared.addr
    }

    /// Returns the local address of the latest connection, if there has been one.
    pub fn local_addr(&self) -> Option<SocketAddr> {
        let local = &self.shared.local;
        *local.read()
    }

    /// Returns the connection state.
    pub fn state(&self) -> PeerState {
        match self.shared.state.load(Relaxed) {
            0 => PeerState::Connecting,
            1 => PeerState::Connected,
            2 => PeerState::Down,
            _ => PeerState::Closed,
        }
    }

    /// Returns the number of calls that have no response yet.
    pub fn calls_in_flight(&self) -> usize {
        self.shared.calls.load(Relaxed)
    }

    /// Sends a request and waits up to `timeout` for the response. `write` must append a complete
    /// frame with the given ID. Dropping the returned future abandons the call.
    pub fn call(
        &self,
        timeout: Duration,
        write: impl FnOnce(&mut Vec<u8>, u32) -> Result<(), CallError>,
    ) -> Call {
        let (reply, response) = oneshot::channel();
        let mut call = Call {
            id: 0,
            peer: self.clone(),
            response,
            is_in_flight: true,
        };

        // Errors are also delivered through the returned future, which decrements this count again.
        if self.shared.calls.fetch_add(1, Relaxed) >= self.shared.calls_max {
            let limit = self.shared.calls_max;
            let _ = reply.send(Err(CallError::TooManyCalls {
                addr: self.addr(),
                limit,
            }));
            return call;
        }

        call.id = self.shared.next_id();
        let mut frame = Vec::new();
        if let Err(error) = write(&mut frame, call.id) {
            let _ = reply.send(Err(error));
            return call;
        }

        let deadline = Instant::now() + timeout;
        let command = Command::Call {
            id: call.id,
            frame,
            timeout,
            deadline,
            reply,
        };
        if let Err(mpsc::error::SendError(Command::Call { reply, .. })) =
            self.commands.send(command)
        {
            let _ = reply.send(Err(self.closed_error()));
        }

        call
    }

    /// Sends a oneway request. It is dropped if no connection can be established.
    ///
    /// # Errors
    ///
    /// Fails if the peer is permanently closed, the queue is full, or `write` fails.
    pub fn oneway(
        &self,
        write: impl FnOnce(&mut Vec<u8>, u32) -> Result<(), CallError>,
    ) -> Result<(), CallError> {
        let limit = self.shared.calls_max;
        if self.shared.oneways.load(Relaxed) >= limit {
            return Err(CallError::TooManyCalls {
                addr: self.addr(),
                limit,
            });
        }

        let mut frame = Vec::new();
        write(&mut frame, self.shared.next_id())?;
        self.shared.oneways.fetch_add(1, Relaxed);
        self.commands
            .send(Command::Oneway { frame })
            .map_err(|_| self.closed_error())
    }

    /// Closes the connection permanently, after writing the requests that are already queued.
    pub fn close(&self) {
        let _ = self.commands.send(Command::Close);
    }

    fn closed_error(&self) -> CallError {
        CallError::NotConnected {
            addr: self.addr(),
            reason: "the connection is closed".into(),
        }
    }
}

/// A future that resolves to a call's response.
#[must_use = "await the call to receive its response"]
pub struct Call {
    id: u32,
    peer: Peer,
    response: oneshot::Receiver<Result<OwnedFrame, CallError>>,
    /// Whether the call still counts as in flight.
    is_in_flight: bool,
}

impl Future for Call {
    type Output = Result<OwnedFrame, CallError>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        let outcome = std::task::ready!(Pin::new(&mut self.response).poll(cx));
        self.is_in_flight = false;
        self.peer.shared.calls.fetch_sub(1, Relaxed);
        Poll::Ready(outcome.unwrap_or_else(|_| Err(self.peer.closed_error())))
    }
}

impl Drop for Call {
    fn drop(&mut self) {
        if self.is_in_flight {
            self.peer.shared.calls.fetch_sub(1, Relaxed);
            let _ = self.peer.commands.send(Command::Forget { id: self.id });
        }
    }
}
