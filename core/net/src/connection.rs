use std::cell::{Cell, RefCell};
use std::future::poll_fn;
use std::net::{SocketAddr, TcpStream as StdTcpStream};
use std::rc::Rc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use tokio::sync::mpsc::UnboundedSender;
use tokio::time::Instant;

use crate::admission::{MemoryBudget, MemoryExhausted, Reservation};
use crate::inbox::SCRATCH_BYTES;
use crate::{CloseReason, Outbox, Released, Stats};

/// Limits of one connection.
#[derive(Clone, Copy, Debug)]
pub struct ConnectionLimits {
    /// Maximum number of requests in flight. Further requests get a busy response.
    pub in_flight_max: usize,
    /// Maximum number of unwritten bytes. Above it, reading stops and new calls fail.
    pub outbox_bytes_max: usize,
    /// Time without incoming data after which the connection is closed, unless a handler is
    /// running. SOFABolt's server uses 90 s.
    pub idle_timeout: Duration,
    /// Time allowed for receiving a whole frame. It is extended by one second per 64 KiB.
    pub frame_timeout: Duration,
    /// Time after which the connection is closed if the peer accepts none of the pending data.
    pub write_timeout: Duration,
}

impl Default for ConnectionLimits {
    fn default() -> Self {
        Self {
            in_flight_max: 10_000,
            outbox_bytes_max: 8 << 20,
            idle_timeout: Duration::from_secs(90),
            frame_timeout: Duration::from_secs(30),
            write_timeout: Duration::from_secs(30),
        }
    }
}

/// An instruction for code that drives a socket itself. See [`Connection::poll_instruction`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Instruction {
    /// Close the connection now.
    Close,
    /// Shut down gracefully: notify the peer if the protocol allows it, and finish the requests in
    /// flight.
    Drain,
    /// Transfer the connection to another process with [`Socket::release`](crate::Socket::release),
    /// once no request is in flight.
    Release,
}

/// State shared by all connections of one server.
#[derive(Debug, Default)]
pub(crate) struct SharedServerState {
    /// Destination of connections that are transferred to another process.
    pub(crate) released: OnceLock<UnboundedSender<Released>>,
    pub(crate) stats: Arc<Stats>,
    /// Number of requests in flight on the whole server.
    pub(crate) in_flight: AtomicUsize,
    pub(crate) in_flight_max: usize,
    pub(crate) memory: Option<&'static MemoryBudget>,
    pub(crate) draining: AtomicBool,
}

/// Connection state shared by the session, the handlers and the driver. It stays on one worker
/// thread.
#[derive(Debug)]
pub struct Connection {
    remote: SocketAddr,
    pub(crate) limits: ConnectionLimits,
    pub(crate) shared: Arc<SharedServerState>,
    outbox: RefCell<Outbox>,
    in_flight: Cell<usize>,
    close: RefCell<Option<CloseReason>>,
    may_end_any_time: Cell<bool>,
    pub(crate) resets_on_crash: Cell<bool>,
    paused: Cell<bool>,
    /// Whether the socket and the unread bytes are the connection's entire state, so that it can be
    /// transferred.
    pub(crate) releasable: Cell<bool>,
    releasing: Cell<bool>,
    /// Destination for this connection if it is released individually instead of with its server.
    pub(crate) released: RefCell<Option<UnboundedSender<Released>>>,
    is_drain_requested: Cell<bool>,
    /// The other socket of a proxied connection inherited from another process, with its unread
    /// bytes.
    pub(crate) paired_socket: RefCell<Option<(StdTcpStream, Vec<u8>)>>,
    /// Whether a socket without a session has unflushed data.
    pub(crate) unflushed: Cell<bool>,
    now: Cell<Instant>,
    last_read: Cell<Instant>,
    /// Set while the driver runs. It checks the outbox before it sleeps, so no wakeup is needed.
    driving: Cell<bool>,
    waker: RefCell<Option<Waker>>,
}

impl Connection {
    pub(crate) fn new(
        remote: SocketAddr,
        limits: ConnectionLimits,
        shared: Arc<SharedServerState>,
    ) -> Rc<Self> {
        let now = Instant::now();
        Rc::new(Self {
            remote,
            limits,
            shared,
            outbox: RefCell::default(),
            in_flight: Cell::new(0),
            close: RefCell::new(None),
            may_end_any_time: Cell::new(false),
            resets_on_crash: Cell::new(false),
            paused: Cell::new(false),
            releasable: Cell::new(true),
            releasing: Cell::new(false),
            released: RefCell::new(None),
            is_drain_requested: Cell::new(false),
            paired_socket: RefCell::new(None),
            unflushed: Cell::new(false),
            now: Cell::new(now),
            last_read: Cell::new(now),
            driving: Cell::new(false),
            waker: RefCell::new(None),
        })
    }

    /// Returns the address of the peer.
    pub fn remote(&self) -> SocketAddr {
        self.remote
    }

    /// Returns the connection's limits.
    pub fn limits(&self) -> ConnectionLimits {
        self.limits
    }

    /// Returns the time at which the driver's current poll started.
    pub fn now(&self) -> Instant {
        self.now.get()
    }

    /// Returns the counters that this connection updates.
    pub fn stats(&self) -> &Stats {
        &self.shared.stats
    }

    /// Returns true if new requests must be rejected: the server is stopping, or is being replaced
    /// and cannot transfer this connection.
    pub fn is_draining(&self) -> bool {
        self.shared.draining.load(Relaxed) || self.is_releasing() && !self.releasable.get()
    }

    /// Appends to the outbox and wakes the driver to write it.
    pub fn write<R>(&self, append: impl FnOnce(&mut Outbox) -> R) -> R {
        let result = append(&mut self.outbox.borrow_mut());
        self.wake();
        result
    }

    /// Returns the number of bytes waiting to be written.
    pub fn outbox_bytes(&self) -> usize {
        self.outbox.borrow().bytes()
    }

    /// Closes the connection after all pending data has been written.
    pub fn close(&self, reason: CloseReason) {
        self.close.borrow_mut().get_or_insert(reason);
        self.wake();
    }

    /// Declares that the peer retries lost requests, so a stopping server need not wait for the
    /// connection to become idle.
    pub fn set_may_end_any_time(&self) {
        self.may_end_any_time.set(true);
    }

    pub(crate) fn may_end_any_time(&self) -> bool {
        self.may_end_any_time.get()
    }

    /// Makes the kernel reset the connection if this process is killed. By default the peer would
    /// see an orderly close, after which some clients keep waiting for their pending responses.
    pub fn set_reset_on_crash(&self) {
        self.resets_on_crash.set(true);
        self.wake();
    }

    /// Returns true if the in-flight limits allow another request.
    pub fn has_capacity(&self) -> bool {
        self.in_flight.get() < self.limits.in_flight_max
            && self.shared.in_flight.load(Relaxed) < self.shared.in_flight_max
    }

    /// The former name of [`Self::has_capacity`].
    #[doc(hidden)]
    pub fn has_room(&self) -> bool {
        self.has_capacity()
    }

    /// Reserves memory for a request that outlives [`Session::receive`](crate::Session::receive).
    /// `decoded_bytes` is its size after decompression. Returns `None` if the server has no budget.
    /// # Errors
    /// The budget is used up. The session should reject the request as busy.
    pub fn reserve(
        &self,
        frame_bytes: usize,
        decoded_bytes: usize,
    ) -> Result<Option<Reservation>, MemoryExhausted> {
        let Some(budget) = self.shared.memory else {
            return Ok(None);
        };
        // A large frame has waited for its reservation, which ends when `receive` returns.
        if frame_bytes > SCRATCH_BYTES && decoded_bytes <= frame_bytes {
            return Ok(Some(budget.reserve_admitted(decoded_bytes)));
        }
        budget.try_reserve(decoded_bytes).map(Some)
    }

    /// Returns the number of requests in flight on this connection.
    pub fn in_flight(&self) -> usize {
        self.in_flight.get()
    }

    /// Pauses or resumes reading from the peer. Proxies use it for backpressure.
    pub fn set_paused(&self, paused: bool) {
        if self.paused.replace(paused) && !paused {
            self.wake();
        }
    }

    pub(crate) fn is_paused(&self) -> bool {
        self.paused.get()
    }

    /// Returns the pending instruction for code that drives the socket without a session. The task
    /// is woken when the instruction changes.
    pub fn poll_instruction(&self, cx: &Context<'_>) -> Option<Instruction> {
        let mut waker = self.waker.borrow_mut();
        if !waker
            .as_ref()
            .is_some_and(|waker| waker.will_wake(cx.waker()))
        {
            *waker = Some(cx.waker().clone());
        }

        if self.close_requested() {
            Some(Instruction::Close)
        } else if self.is_releasing() && self.releasable.get() {
            Some(Instruction::Release)
        } else if self.is_releasing() || self.is_draining() {
            Some(Instruction::Drain)
        } else {
            None
        }
    }

    /// Takes the other socket of a proxied connection inherited from another process, with its
    /// unread bytes.
    pub fn take_other(&self) -> Option<(StdTcpStream, Vec<u8>)> {
        self.paired_socket.take()
    }

    /// Marks the connection as not transferable to another process, because it is never idle.
    pub fn set_not_releasable(&self) {
        self.releasable.set(false);
    }

    /// Returns true if all written data has been flushed.
    pub fn is_flushed(&self) -> bool {
        !self.unflushed.get()
    }

    /// Sends the connection to `destination` for transfer to another process, after pending data is
    /// written. TLS connections are not transferred.
    pub fn release_to(&self, destination: UnboundedSender<Released>) {
        self.released.replace(Some(destination));
        self.release();
    }

    /// Stops reading, and ends with [`CloseReason::Released`] once no request is in flight.
    pub(crate) fn release(&self) {
        if !self.releasing.replace(true) {
            self.wake();
        }
    }

    /// Wakes the connection's task so that it notices that the server is stopping.
    pub(crate) fn drain(&self) {
        if !self.is_drain_requested.replace(true) {
            self.wake();
        }
    }

    pub(crate) fn is_releasing(&self) -> bool {
        self.releasing.get()
    }

    /// Waits until a close is requested. For code that drives the socket without a session.
    pub async fn closing(&self) {
        poll_fn(|cx| {
            if self.close_requested() {
                return Poll::Ready(());
            }
            self.waker.borrow_mut().replace(cx.waker().clone());
            Poll::Pending
        })
        .await;
    }

    /// Counts a request as in flight. The connection stays open until the matching
    /// [`request_ends`](Self::request_ends).
    pub fn request_begins(&self) {
        self.in_flight.set(self.in_flight.get() + 1);
        self.shared.in_flight.fetch_add(1, Relaxed);
    }

    /// The counterpart of [`request_begins`](Self::request_begins).
    pub fn request_ends(&self) {
        self.in_flight.set(self.in_flight.get() - 1);
        self.shared.in_flight.fetch_sub(1, Relaxed);
        self.wake();
    }

    fn wake(&self) {
        if !self.driving.get()
            && let Some(waker) = self.waker.borrow().as_ref()
        {
            waker.wake_by_ref();
        }
    }

    pub(crate) fn outbox(&self) -> &RefCell<Outbox> {
        &self.outbox
    }

    pub(crate) fn close_requested(&self) -> bool {
        self.close.borrow().is_some()
    }

    pub(crate) fn take_close_reason(&self) -> Option<CloseReason> {
        self.close.borrow_mut().take()
    }

    pub(crate) fn begin_turn(&self, waker: &Waker, now: Instant) {
        self.driving.set(true);
        self.now.set(now);
        let mut stored_waker = self.waker.borrow_mut();
        if !stored_waker
            .as_ref()
            .is_some_and(|stored_waker| stored_waker.will_wake(waker))
        {
            *stored_waker = Some(waker.clone());
        }
    }

    /// Returns the time at which data was last received.
    pub fn last_read(&self) -> Instant {
        self.last_read.get()
    }

    /// Records that a socket without a session received data at `now`.
    pub(crate) fn record_read_at(&self, now: Instant) {
        self.now.set(now);
        self.last_read.set(now);
    }

    pub(crate) fn record_read(&self) {
        self.last_read.set(self.now.get());
    }

    pub(crate) fn end_turn(&self) {
        self.driving.set(false);
    }
}
