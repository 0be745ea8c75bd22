use std::cell::RefCell;
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll};
use std::time::Duration;

use tokio::io::{AsyncRead as _, AsyncWrite as _, ReadBuf};
use tokio::time::{Instant, Sleep, sleep_until};

use crate::admission::FrameMemory;
use crate::connection::Connection;
use crate::inbox::{Inbox, SCRATCH_BYTES};
use crate::stats::Stats;
use crate::stream::Stream;
use crate::{CloseReason, LateResponses, Released, Serving, Session, Socket};

/// Maximum number of reads per poll before yielding to the worker's other connections.
const READS_PER_TURN: usize = 16;
/// The frame timeout is extended by one second for each this many bytes.
const FRAME_BYTES_PER_S_MIN: u64 = 64 << 10;

thread_local! {
    /// Read buffer shared by all connections of a worker. An incomplete frame is copied to its
    /// connection.
    static SCRATCH: RefCell<Vec<u8>> = const { RefCell::new(Vec::new()) };
}

/// Moves bytes between a socket and its session until the connection ends.
pub(crate) struct Driver {
    stream: Stream,
    connection: Rc<Connection>,
    session: Box<dyn Session>,
    inbox: Inbox,
    memory: Option<FrameMemory>,
    peer_closed: bool,
    /// Whether the socket is currently set to reset the connection when it is closed.
    resets: bool,
    frame_started_at: Option<Instant>,
    write_blocked_at: Option<Instant>,
    timer: Option<Pin<Box<Sleep>>>,
    /// Pending responses that follow the connection to another process.
    late_responses: Option<LateResponses>,
    /// Close reason and deadline while incoming data is discarded after the last write.
    lingering: Option<(CloseReason, Instant)>,
}

/// Maximum time for which a locally closed connection keeps reading until the peer closes. Unread
/// data would make the kernel reset the connection and drop the last writes.
const LINGER_TIMEOUT: Duration = Duration::from_millis(500);

impl Driver {
    pub(crate) fn new(
        stream: Stream,
        connection: Rc<Connection>,
        session: Box<dyn Session>,
    ) -> Self {
        let is_plain = matches!(stream, Stream::Plain(_));
        connection.releasable.set(is_plain);
        Self {
            stream,
            memory: connection.shared.memory.map(FrameMemory::new),
            connection,
            session,
            inbox: Inbox::default(),
            peer_closed: false,
            resets: false,
            frame_started_at: None,
            write_blocked_at: None,
            timer: None,
            late_responses: None,
            lingering: None,
        }
    }

    /// Counts the closed connection and notifies its session, unless the session has taken over the
    /// socket.
    pub(crate) fn on_closed(&mut self, reason: &CloseReason) {
        if matches!(reason, CloseReason::HandedOver) {
            return;
        }

        let stats = self.connection.stats();
        Stats::add(&stats.connections_closed, 1);
        match reason {
            CloseReason::Framing(_) => Stats::add(&stats.framing_lost, 1),
            CloseReason::UnknownProtocol(_) => Stats::add(&stats.protocol_unknown, 1),
            CloseReason::SlowFrame(_) => Stats::add(&stats.frame_slow, 1),
            CloseReason::SlowReader(_) => Stats::add(&stats.reader_slow, 1),
            CloseReason::Idle(_) => Stats::add(&stats.idle_closed, 1),
            CloseReason::Heartbeat(_) => Stats::add(&stats.heartbeat_lost, 1),
            _ => {}
        }

        self.session.closed(reason);
    }

    /// Returns the state that another process needs to continue the connection.
    pub(crate) fn into_released(self) -> Option<Released> {
        let Stream::Plain(stream) = self.stream else {
            return None;
        };
        Some(Released {
            answers: self.late_responses,
            ..Released::new(stream.into_std().ok()?, self.inbox.into_unread())
        })
    }

    fn can_be_released(&self) -> bool {
        self.connection.is_releasing()
            && self.connection.releasable.get()
            && !self.inbox.is_skipping()
            && !self.peer_closed
    }

    pub(crate) fn connection(&self) -> &Rc<Connection> {
        &self.connection
    }

    /// Passes previously received bytes to the session.
    pub(crate) fn feed_unread(&mut self, unread: &[u8]) -> Result<(), CloseReason> {
        self.inbox.feed_unread(unread, &mut *self.session)
    }

    /// Gives the socket to a session that does its own I/O.
    pub(crate) fn hand_over(mut self) -> Option<Serving> {
        self.connection.releasable.set(false);
        let socket = Socket::new(self.stream, self.connection, self.inbox.into_unread());
        self.session.take_over(socket)
    }

    /// Runs one turn of the connection: polls the session, writes its output and reads new input,
    /// up to `READS_PER_TURN` times. Returns `Ready` when the connection has ended.
    fn poll_turn(&mut self, cx: &mut Context<'_>, now: Instant) -> Poll<CloseReason> {
        if self.lingering.is_some() {
            return self.poll_linger(cx, now);
        }

        for _ in 0..READS_PER_TURN {
            let session_deadline = match self.session.poll(cx, now) {
                Ok(deadline) => deadline,
                Err(reason) => return Poll::Ready(reason),
            };

            if self.connection.close_requested() {
                self.read_remaining_requests(cx);
                self.session.finish();
            }

            let flushed = match self.flush(cx, now) {
                Ok(flushed) => flushed,
                Err(reason) => return Poll::Ready(reason),
            };
            if flushed && let Some(reason) = self.take_finish_reason() {
                self.lingering = Some((reason, now + LINGER_TIMEOUT));
                return self.poll_linger(cx, now);
            }

            // An idle connection can move to another process. Requests in flight allow that only if
            // the session can forward their responses.
            if flushed && self.can_be_released() && !self.session.is_at_work() {
                if self.connection.in_flight() > 0 {
                    self.late_responses = self.session.leave_answers();
                }
                if self.connection.in_flight() == 0 || self.late_responses.is_some() {
                    return Poll::Ready(CloseReason::Released);
                }
            }

            // Do not read while the current frame is waiting for memory.
            if let Some(memory) = &mut self.memory {
                match memory.update(&mut self.inbox, now) {
                    Ok(None) => {}
                    Ok(retry) => {
                        return self.poll_timeouts(
                            cx,
                            now,
                            earliest_deadline(session_deadline, retry),
                        );
                    }
                    Err(reason) => return Poll::Ready(reason),
                }
            }

            if self.peer_closed || !self.may_read() {
                return self.poll_timeouts(cx, now, session_deadline);
            }
            match self.poll_read_frames(cx) {
                Poll::Pending => return self.poll_timeouts(cx, now, session_deadline),
                Poll::Ready(Err(reason)) => {
                    // Still send the responses that were queued before the error.
                    let _ = self.flush(cx, now);
                    return Poll::Ready(reason);
                }
                Poll::Ready(Ok(0)) => self.peer_closed = true,
                Poll::Ready(Ok(count)) => self.record_read(count, now),
            }
        }

        // The read budget of this turn is used up, so yield to the worker's other connections.
        cx.waker().wake_by_ref();
        Poll::Pending
    }

    /// Reads the requests that have already arrived, so that they get a response before the
    /// connection closes.
    fn read_remaining_requests(&mut self, cx: &mut Context<'_>) {
        for _ in 0..READS_PER_TURN {
            let is_waiting = self.memory.as_ref().is_some_and(FrameMemory::is_waiting);
            if is_waiting || !matches!(self.poll_read_frames(cx), Poll::Ready(Ok(1..))) {
                break;
            }
        }
    }

    /// Updates the statistics and the timeouts after a read of `count` bytes.
    fn record_read(&mut self, count: usize, now: Instant) {
        self.connection.record_read();
        Stats::add(&self.connection.stats().bytes_in, count as u64);

        if !self.inbox.is_inside_frame() {
            self.frame_started_at = None;
        } else if self.frame_started_at.is_none() || self.inbox.partial_bytes() < count {
            // The partial frame started in this read, so restart its timeout.
            self.frame_started_at = Some(now);
        }
    }

    /// Shuts down the write side and discards further input.
    fn poll_linger(&mut self, cx: &mut Context<'_>, now: Instant) -> Poll<CloseReason> {
        let Some((_, until)) = self.lingering else {
            return Poll::Pending;
        };

        let closed = Pin::new(&mut self.stream).poll_shutdown(cx);
        let mut is_done = self.peer_closed || now >= until || matches!(closed, Poll::Ready(Err(_)));
        while !is_done {
            let mut discarded = [0; 4096];
            let mut buffer = ReadBuf::new(&mut discarded);
            match Pin::new(&mut self.stream).poll_read(cx, &mut buffer) {
                Poll::Pending => break,
                Poll::Ready(outcome) => is_done = outcome.is_err() || buffer.filled().is_empty(),
            }
        }

        if !is_done && self.wake_at(cx, now, until).is_pending() {
            return Poll::Pending;
        }
        let reason = self.lingering.take().map(|(reason, _)| reason);
        Poll::Ready(reason.unwrap_or(CloseReason::Requested))
    }

    fn poll_read_frames(&mut self, cx: &mut Context<'_>) -> Poll<Result<usize, CloseReason>> {
        SCRATCH.with_borrow_mut(|scratch| {
            if scratch.is_empty() {
                scratch.resize(SCRATCH_BYTES, 0);
            }
            self.inbox
                .poll_receive(&mut self.stream, cx, scratch, &mut *self.session)
        })
    }

    fn may_read(&self) -> bool {
        !self.connection.close_requested()
            && !self.connection.is_paused()
            && !self.can_be_released()
            && self.connection.outbox().borrow().bytes() <= self.connection.limits.outbox_bytes_max
    }

    fn flush(&mut self, cx: &mut Context<'_>, now: Instant) -> Result<bool, CloseReason> {
        let mut outbox = self.connection.outbox().borrow_mut();
        if outbox.is_empty() {
            return Ok(true);
        }

        let mut written = 0;
        let outcome = outbox.poll_write(&mut self.stream, cx, &mut written);
        if written > 0 {
            self.write_blocked_at = None;
            Stats::add(&self.connection.stats().bytes_out, written as u64);
            self.session.written(outbox.bytes());
        }

        match outcome {
            Poll::Ready(Ok(())) => Ok(true),
            Poll::Ready(Err(error)) => Err(error.into()),
            Poll::Pending => {
                self.write_blocked_at.get_or_insert(now);
                Ok(false)
            }
        }
    }

    /// Returns the close reason if the connection is finished. Called when all data has been
    /// written.
    fn take_finish_reason(&self) -> Option<CloseReason> {
        if let Some(reason) = self.connection.take_close_reason() {
            return Some(reason);
        }
        let idle = self.connection.in_flight() == 0;
        if self.peer_closed && idle {
            return Some(match self.inbox.partial_bytes() {
                0 => CloseReason::Peer,
                bytes => CloseReason::PeerInFrame { bytes },
            });
        }
        None
    }

    /// Checks the timeouts and schedules a wakeup for the next deadline.
    fn poll_timeouts(
        &mut self,
        cx: &mut Context<'_>,
        now: Instant,
        session_deadline: Option<Instant>,
    ) -> Poll<CloseReason> {
        let limits = &self.connection.limits;
        // Only reads reset the idle timer. Writes prove nothing, because the kernel accepts them
        // even for a dead peer. Slow readers have a separate timeout.
        let idle_at = self.connection.last_read() + limits.idle_timeout;
        let is_busy = self.connection.in_flight() > 0
            || self.session.is_at_work()
            || self.connection.is_paused()
            || self.write_blocked_at.is_some();
        if now >= idle_at && !is_busy {
            return Poll::Ready(CloseReason::Idle(limits.idle_timeout));
        }

        // A handler that runs longer than the idle timeout is no reason to close, so check again
        // later.
        let mut wake_time = if is_busy && now >= idle_at {
            now + limits.idle_timeout
        } else {
            idle_at
        };

        // A partial frame must be completed in time. A larger frame gets more.
        if let Some(started_at) = self.frame_started_at {
            let allowed = limits.frame_timeout
                + Duration::from_secs(self.inbox.frame_bytes() / FRAME_BYTES_PER_S_MIN);
            if now >= started_at + allowed {
                return Poll::Ready(CloseReason::SlowFrame(allowed));
            }
            wake_time = wake_time.min(started_at + allowed);
        }

        // The peer must keep reading its responses.
        if let Some(blocked_at) = self.write_blocked_at {
            if now >= blocked_at + limits.write_timeout {
                return Poll::Ready(CloseReason::SlowReader(limits.write_timeout));
            }
            wake_time = wake_time.min(blocked_at + limits.write_timeout);
        }

        let progress = self.memory.as_ref().map_or(Ok(None), |memory| {
            memory.check_progress(&self.inbox, self.connection.last_read(), now)
        });
        let progress = match progress {
            Ok(deadline) => deadline,
            Err(reason) => return Poll::Ready(reason),
        };
        if let Some(deadline) = earliest_deadline(session_deadline, progress) {
            wake_time = wake_time.min(deadline);
        }

        if self.wake_at(cx, now, wake_time).is_ready() {
            cx.waker().wake_by_ref();
        }
        Poll::Pending
    }

    /// Ensures that the task is woken at `wake_time` or earlier.
    fn wake_at(&mut self, cx: &mut Context<'_>, now: Instant, wake_time: Instant) -> Poll<()> {
        let timer = self
            .timer
            .get_or_insert_with(|| Box::pin(sleep_until(wake_time)));
        // An early wakeup costs one extra poll, which is cheaper than resetting the timer on every
        // poll.
        if timer.is_elapsed() || wake_time < timer.deadline() {
            timer
                .as_mut()
                .reset(wake_time.max(now + Duration::from_millis(1)));
        }
        timer.as_mut().poll(cx)
    }
}

fn earliest_deadline(left: Option<Instant>, right: Option<Instant>) -> Option<Instant> {
    left.into_iter().chain(right).min()
}

impl Future for Driver {
    type Output = CloseReason;

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<CloseReason> {
        let this = self.get_mut();
        let now = Instant::now();
        this.connection.begin_turn(cx.waker(), now);
        let outcome = this.poll_turn(cx, now);
        this.connection.end_turn();

        // Only a crash resets the connection. A regular close must deliver the last writes.
        let resets = outcome.is_pending() && this.connection.resets_on_crash.get();
        if resets != this.resets {
            this.resets = resets;
            // Setting the option fails only if the connection is already broken.
            let _ = this.stream.set_reset_on_close(resets);
        }

        if let Poll::Ready(reason) = &outcome {
            this.on_closed(reason);
        }
        outcome
    }
}
