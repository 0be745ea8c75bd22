use std::cell::RefCell;
use std::cmp::Reverse;
use std::collections::{BinaryHeap, HashMap};
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::task::{Context, Poll};
use std::time::Duration;

use diwan_wire_bolt::{
    Command as Code, Decoded, Frame, FrameWriter, Head, Kind, OversizedFrame, Status, decode,
};
use tokio::sync::mpsc;
use tokio::time::Instant;

use super::call::PeerSource;
use super::peer::{Command, PeerShared, PeerState, Reply};
use super::{CallError, Handler, Incoming, OwnedFrame, Peer, Responder, SessionOptions};
use crate::admission::UNCHARGED_BYTES;
use crate::stats::Stats;
use crate::{CloseReason, Connection, Received, Session};

/// Commands from other threads. Successive connections of one client slot share the mailbox.
pub(super) type Mailbox = Rc<RefCell<mpsc::UnboundedReceiver<Command>>>;

/// Heartbeat settings of a client.
#[derive(Clone, Copy, Debug)]
pub(super) struct HeartbeatSettings {
    pub(super) interval: Duration,
    pub(super) timeout: Duration,
    pub(super) failures_max: u32,
}

/// A Bolt connection, on either the client or the server side.
pub(super) struct BoltSession {
    connection: Rc<Connection>,
    handler: Option<Rc<dyn Handler>>,
    options: SessionOptions,
    /// Outgoing calls. On a server connection, it is `None` until a handler requests its peer.
    calls: Option<OutgoingCalls>,
    heartbeats: Option<HeartbeatState>,
    /// Requests that arrived while the server is stopping. `held_since` is the arrival time of the
    /// first.
    held: Vec<Responder>,
    held_since: Option<Instant>,
}

/// Maximum time for which a stopping server delays its busy responses.
const BUSY_RESPONSE_DELAY_MAX: Duration = Duration::from_secs(1);

struct OutgoingCalls {
    shared: Arc<PeerShared>,
    commands: mpsc::WeakUnboundedSender<Command>,
    mailbox: Mailbox,
    pending: HashMap<u32, PendingCall>,
    /// Call deadlines. Entries of completed calls stay until they expire or are compacted.
    deadlines: BinaryHeap<Reverse<(Instant, u32)>>,
}

struct PendingCall {
    reply: Reply,
    timeout: Duration,
}

struct HeartbeatState {
    settings: HeartbeatSettings,
    /// ID and deadline of the heartbeat in flight.
    in_flight: Option<(u32, Instant)>,
    failures: u32,
    next_due: Instant,
}

impl BoltSession {
    pub(super) fn server(
        connection: Rc<Connection>,
        handler: Rc<dyn Handler>,
        options: SessionOptions,
    ) -> Self {
        Self {
            connection,
            handler: Some(handler),
            options,
            calls: None,
            heartbeats: None,
            held: Vec::new(),
            held_since: None,
        }
    }

    pub(super) fn client(
        connection: Rc<Connection>,
        handler: Option<Rc<dyn Handler>>,
        options: SessionOptions,
        peer: &Peer,
        mailbox: Mailbox,
        settings: HeartbeatSettings,
    ) -> Self {
        let next_due = connection.now() + settings.interval;
        Self {
            connection,
            handler,
            options,
            calls: Some(OutgoingCalls::new(peer, mailbox)),
            heartbeats: Some(HeartbeatState {
                settings,
                in_flight: None,
                failures: 0,
                next_due,
            }),
            held: Vec::new(),
            held_since: None,
        }
    }

    fn handle_frame(&mut self, frame: Frame<'_>) {
        match (frame.head.kind, frame.head.command) {
            (Kind::Response { status }, command) => self.handle_response(&frame, status, command),
            (_, Code::Heartbeat) => {
                Responder::new(self.connection.clone(), frame.head).send_status(Status::Success);
            }
            _ => self.handle_request(frame),
        }
    }

    fn handle_request(&mut self, frame: Frame<'_>) {
        let stats = self.connection.stats();
        let mut responder = Responder::new(self.connection.clone(), frame.head);

        if self.connection.is_draining() && responder.wants_response() {
            // Reject with "busy", the only status on which SOFARPC's Java client fails over. It
            // retries immediately and might pick this server again. So delay the rejection until
            // the connection can close with it, when all of its callers are waiting and nothing is
            // in flight.
            Stats::add(&stats.requests_draining, 1);
            self.held.push(responder);
            self.held_since.get_or_insert(self.connection.now());
        } else if !self.connection.has_capacity() {
            responder.send_busy();
        } else if frame.head.command != Code::Request {
            Stats::add(&stats.requests_unserved, 1);
            responder.send_status(Status::NoProcessor);
        } else if let Some(handler) = self.handler.clone() {
            handler.request(Incoming {
                frame,
                responder,
                session: self,
            });
        } else {
            Stats::add(&stats.requests_unserved, 1);
            responder.send_status(Status::NoProcessor);
        }
    }

    fn handle_response(&mut self, frame: &Frame<'_>, status: u16, command: Code) {
        if command == Code::Heartbeat
            && let Some(heartbeats) = &mut self.heartbeats
            && heartbeats
                .in_flight
                .is_some_and(|(id, _)| id == frame.head.id)
        {
            heartbeats.in_flight = None;
            if status == Status::Success.code() {
                heartbeats.failures = 0;
            } else {
                heartbeats.failures += 1;
            }
            return;
        }

        match self
            .calls
            .as_mut()
            .and_then(|calls| calls.pending.remove(&frame.head.id))
        {
            Some(call) => {
                let _ = call.reply.send(Ok(OwnedFrame::copy(frame)));
            }
            None => {
                let handler = self.handler.as_ref();
                if !handler.is_some_and(|handler| handler.response(frame)) {
                    Stats::add(&self.connection.stats().responses_unknown, 1);
                }
            }
        }
    }

    /// Returns whether the peer may send a frame that needs the memory budget.
    fn accepts_large_frame(&self) -> bool {
        let is_client = self.heartbeats.is_some();
        let handler = self.handler.as_ref();
        is_client || handler.is_none_or(|handler| handler.accepts_large_frame(&self.connection))
    }

    /// Rejects a frame that exceeds `limit`.
    fn reject_oversized_frame(&mut self, oversized: OversizedFrame, limit: usize) {
        Stats::add(&self.connection.stats().frames_too_large, 1);
        let addr = self.connection.remote();
        let bytes = oversized.bytes;
        // The handler reports the frames that only it has rejected.
        if limit == self.options.frame_bytes_max {
            tracing::warn!(remote = %addr, id = oversized.head.id, bytes, limit, "rejected a frame that exceeds the size limit");
        }

        if oversized.head.wants_response() {
            Responder::new(self.connection.clone(), oversized.head)
                .send_status(Status::ServerDeserialException);
        } else if matches!(oversized.head.kind, Kind::Response { .. })
            && let Some(calls) = &mut self.calls
            && let Some(call) = calls.pending.remove(&oversized.head.id)
        {
            let _ = call
                .reply
                .send(Err(CallError::ResponseTooLarge { addr, bytes, limit }));
        }
    }

    fn poll_heartbeats(&mut self, now: Instant) -> Result<Option<Instant>, CloseReason> {
        let Some(state) = &mut self.heartbeats else {
            return Ok(None);
        };

        if let Some((_, deadline)) = state.in_flight {
            if now < deadline {
                return Ok(Some(deadline));
            }
            state.in_flight = None;
            state.failures += 1;
        }

        if state.failures >= state.settings.failures_max {
            return Err(CloseReason::Heartbeat(state.failures));
        }

        // Any received data shows that the peer is alive, so postpone the heartbeat.
        let quiet_until = self.connection.last_read() + state.settings.interval;
        if quiet_until > state.next_due && state.failures == 0 {
            state.next_due = quiet_until;
        }
        if now < state.next_due {
            return Ok(Some(state.next_due));
        }

        let Some(calls) = &self.calls else {
            return Ok(None);
        };
        let id = calls.shared.next_id();
        self.connection.write(|outbox| {
            // A heartbeat has no parts that could be too long.
            let _ = FrameWriter::begin(outbox.buffer(), Head::heartbeat(id, 1), b"").finish();
        });

        state.in_flight = Some((id, now + state.settings.timeout));
        state.next_due = now + state.settings.interval;
        Ok(Some(now + state.settings.timeout))
    }
}

impl Session for BoltSession {
    fn receive(&mut self, input: &[u8]) -> Result<Received, CloseReason> {
        let mut consumed = 0;
        let mut frames = 0;

        let outcome = loop {
            let mut limit = self.options.frame_bytes_max.min(UNCHARGED_BYTES);
            let mut decoded = decode(&input[consumed..], limit);
            if matches!(decoded, Ok(Decoded::TooLarge(_))) && self.accepts_large_frame() {
                limit = self.options.frame_bytes_max;
                decoded = decode(&input[consumed..], limit);
            }

            match decoded {
                Ok(Decoded::Frame { frame, bytes }) => {
                    self.handle_frame(frame);
                    consumed += bytes;
                    frames += 1;
                }
                Ok(Decoded::Incomplete { bytes }) => {
                    break Ok(Received {
                        consumed,
                        wanted: bytes,
                        skip: 0,
                    });
                }
                Ok(Decoded::TooLarge(oversized)) => {
                    self.reject_oversized_frame(oversized, limit);
                    let available_bytes = (input.len() - consumed) as u64;
                    if oversized.bytes > available_bytes {
                        break Ok(Received {
                            consumed: input.len(),
                            wanted: 0,
                            skip: oversized.bytes - available_bytes,
                        });
                    }
                    consumed += oversized.bytes as usize;
                }
                Err(error) => break Err(CloseReason::Framing(error.to_string())),
            }
        };

        Stats::add(&self.connection.stats().frames_in, frames);
        outcome
    }

    fn poll(&mut self, cx: &mut Context<'_>, now: Instant) -> Result<Option<Instant>, CloseReason> {
        let release_at = self.held_since.map(|since| since + BUSY_RESPONSE_DELAY_MAX);
        if release_at.is_some_and(|release_at| now >= release_at) {
            self.finish();
        }
        let release_at = self.held_since.and(release_at);

        let Some(calls) = &mut self.calls else {
            return Ok(release_at);
        };

        calls.process_commands(cx, &self.connection);
        let deadline = calls.expire_calls(now, &self.connection);
        let heartbeat = self.poll_heartbeats(now)?;
        Ok([release_at, deadline, heartbeat]
            .into_iter()
            .flatten()
            .min())
    }

    fn finish(&mut self) {
        self.held_since = None;
        for mut responder in self.held.drain(..) {
            responder.send_status(Status::ServerThreadPoolBusy);
        }
    }

    fn closed(&mut self, reason: &CloseReason) {
        let Some(calls) = &mut self.calls else { return };
        let addr = calls.shared.addr;
        for (_, call) in calls.pending.drain() {
            let _ = call.reply.send(Err(CallError::ConnectionClosed {
                addr,
                reason: reason.to_string(),
            }));
        }

        if self.heartbeats.is_none() {
            // A server connection never reconnects.
            calls.shared.set_state(PeerState::Closed);
            calls.mailbox.borrow_mut().close();
        }
    }
}

impl PeerSource for BoltSession {
    fn peer(&mut self) -> Peer {
        let calls = self.calls.get_or_insert_with(|| {
            let (commands, mailbox) = mpsc::unbounded_channel();
            let shared = PeerShared::new(
                self.connection.remote(),
                PeerState::Connected,
                self.options.calls_max,
            );
            OutgoingCalls::new(&Peer { shared, commands }, Rc::new(RefCell::new(mailbox)))
        });

        let commands = calls.commands.upgrade().unwrap_or_else(|| {
            // Every earlier handle was dropped, and the mailbox with them.
            let (commands, mailbox) = mpsc::unbounded_channel();
            calls.commands = commands.downgrade();
            calls.mailbox = Rc::new(RefCell::new(mailbox));
            commands
        });

        Peer {
            shared: calls.shared.clone(),
            commands,
        }
    }
}

impl OutgoingCalls {
    fn new(peer: &Peer, mailbox: Mailbox) -> Self {
        Self {
            shared: peer.shared.clone(),
            commands: peer.commands.downgrade(),
            mailbox,
            pending: HashMap::new(),
            deadlines: BinaryHeap::new(),
        }
    }

    /// Executes the commands that the peer's handles have queued. While the send buffer is full,
    /// calls fail and one-way requests are dropped.
    fn process_commands(&mut self, cx: &mut Context<'_>, connection: &Connection) {
        let mut mailbox = self.mailbox.borrow_mut();
        while let Poll::Ready(command) = mailbox.poll_recv(cx) {
            let outbox_bytes = connection.outbox().borrow().bytes();
            let is_full = outbox_bytes > connection.limits.outbox_bytes_max;

            match command {
                Some(Command::Call {
                    id,
                    frame,
                    timeout,
                    deadline,
                    reply,
                }) => {
                    if is_full {
                        let addr = self.shared.addr;
                        let _ = reply.send(Err(CallError::SendBufferFull {
                            addr,
                            bytes: outbox_bytes,
                        }));
                    } else if !reply.is_closed() {
                        // Send only calls whose caller is still waiting.
                        self.pending.insert(id, PendingCall { reply, timeout });
                        self.deadlines.push(Reverse((deadline, id)));
                        connection.write(|outbox| outbox.push(frame));
                    }
                }
                Some(Command::Oneway { frame }) => {
                    self.shared.oneways.fetch_sub(1, Relaxed);
                    if is_full {
                        Stats::add(&connection.stats().oneways_dropped, 1);
                    } else {
                        connection.write(|outbox| outbox.push(frame));
                    }
                }
                Some(Command::Forget { id }) => {
                    self.pending.remove(&id);
                }
                Some(Command::Close) => {
                    self.shared.set_state(PeerState::Closed);
                    connection.close(CloseReason::Requested);
                    return;
                }
                // No handle is left.
                None => return,
            }
        }
    }

    /// Fails the calls that have timed out, and returns the next deadline.
    fn expire_calls(&mut self, now: Instant, connection: &Connection) -> Option<Instant> {
        // Remove the deadlines of completed calls once too many have accumulated.
        if self.deadlines.len() > 1024 + 2 * self.pending.len() {
            self.deadlines
                .retain(|Reverse((_, id))| self.pending.contains_key(id));
        }

        while let Some(&Reverse((deadline, id))) = self.deadlines.peek() {
            if self.pending.contains_key(&id) && deadline > now {
                return Some(deadline);
            }
            self.deadlines.pop();
            if let Some(call) = self.pending.remove(&id) {
                Stats::add(&connection.stats().calls_timed_out, 1);
                let error = CallError::Timeout {
                    addr: self.shared.addr,
                    timeout: call.timeout,
                };
                let _ = call.reply.send(Err(error));
            }
        }
        None
    }
}
