use std::cell::{Cell, RefCell};
use std::net::{SocketAddr, TcpStream as StdTcpStream};
use std::rc::{Rc, Weak};
use std::sync::Arc;
use std::task::Context;
use std::time::Duration;

use tokio::net::TcpStream;
use tokio::sync::mpsc::error::TryRecvError;
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, sleep, timeout};

use crate::address::set_nodelay;
use crate::connection::{Connection, Shared};
use crate::driver::Driver;
use crate::server::{Accepted, Phase, Released};
use crate::session::{Protocol, ProtocolWorker, Received, Recognition, Session};
use crate::stats::Stats;
use crate::stream::Stream;
use crate::{CloseReason, Encryption, LateAnswers, ServerOptions, Serving, Socket, WithoutTls};

/// Idle time after which a connection is assumed to have no request in transit. It is generous
/// because the peer may be starved of CPU.
const QUIET: Duration = Duration::from_millis(300);
/// Interval at which connections are checked during a drain or release.
const LOOK: Duration = Duration::from_millis(6);
/// Grace period after the deadline, after which peers that do not read are abandoned.
const LAST: Duration = Duration::from_millis(1_200);
/// Maximum number of bytes needed to identify a protocol.
const RECOGNITION_BYTES_MAX: usize = 64;

/// The per-worker part of a server.
pub(crate) struct ServerWorker {
    protocols: Vec<(Arc<dyn Protocol>, Box<dyn ProtocolWorker>)>,
    connections: RefCell<Vec<Weak<Connection>>>,
    live: Cell<usize>,
    shared: Arc<Shared>,
    options: ServerOptions,
}

impl ServerWorker {
    pub(crate) fn new(
        protocols: &[Arc<dyn Protocol>],
        shared: Arc<Shared>,
        options: ServerOptions,
    ) -> Rc<Self> {
        Rc::new(Self {
            protocols: protocols
                .iter()
                .map(|protocol| (protocol.clone(), protocol.worker()))
                .collect(),
            connections: RefCell::default(),
            live: Cell::new(0),
            shared,
            options,
        })
    }

    /// Serves accepted connections until the server stops, then drains or releases them.
    pub(crate) async fn run(
        self: Rc<Self>,
        mut accepted: mpsc::UnboundedReceiver<Accepted>,
        mut phase: watch::Receiver<Phase>,
    ) {
        let mut suspension = self.options.policy.watch_suspension();
        loop {
            let next = tokio::select! {
                next = accepted.recv() => next,
                _ = phase.changed() => None,
                Ok(()) = suspension.changed() => {
                    self.close_all_if_suspended();
                    continue;
                }
            };
            let Some(next) = next else { break };
            let room = self.clone();
            self.live.set(self.live.get() + 1);
            tokio::task::spawn_local(async move {
                room.serve(next).await;
                room.live.set(room.live.get() - 1);
            });
        }
        let phase = *phase.borrow();
        let deadline = match phase {
            Phase::Draining { deadline } => deadline,
            Phase::Releasing { deadline } => return self.release(accepted, deadline).await,
            // The server was dropped without a graceful stop.
            Phase::Serving => Instant::now(),
        };
        self.drain(deadline).await;
    }

    fn close_all_if_suspended(&self) {
        if self.options.policy.is_suspended() {
            for connection in self.connections.borrow().iter().filter_map(Weak::upgrade) {
                connection.close(CloseReason::Requested);
            }
        }
    }

    /// Releases each connection once it is idle. Connections that cannot be transferred are
    /// drained.
    async fn release(
        self: &Rc<Self>,
        mut accepted: mpsc::UnboundedReceiver<Accepted>,
        deadline: Instant,
    ) {
        loop {
            let ended = loop {
                match accepted.try_recv() {
                    Ok(next) => {
                        let room = self.clone();
                        self.live.set(self.live.get() + 1);
                        tokio::task::spawn_local(async move {
                            room.serve(next).await;
                            room.live.set(room.live.get() - 1);
                        });
                    }
                    Err(TryRecvError::Empty) => break false,
                    Err(TryRecvError::Disconnected) => break true,
                }
            };
            if ended && self.live.get() == 0 {
                return;
            }
            let now = Instant::now();
            // A client that is asked to reconnect must reach the new process, so nothing is
            // released until every acceptor of this server has stopped.
            if !ended && now < deadline {
                sleep(Duration::from_millis(1)).await;
                continue;
            }
            for connection in self.connections.borrow().iter().filter_map(Weak::upgrade) {
                connection.release();
                let quiet = now >= connection.last_read() + QUIET && connection.in_flight() == 0;
                if now >= deadline || quiet && !connection.releasable.get() {
                    connection.close(CloseReason::Drained);
                }
            }
            if now >= deadline + LAST {
                return;
            }
            sleep(LOOK).await;
        }
    }

    async fn drain(&self, deadline: Instant) {
        while self.live.get() > 0 {
            let now = Instant::now();
            for connection in self.connections.borrow().iter().filter_map(Weak::upgrade) {
                connection.drain();
                let quiet = connection.may_end_any_time() || now >= connection.last_read() + QUIET;
                if quiet && connection.in_flight() == 0 || now >= deadline {
                    connection.close(CloseReason::Drained);
                }
            }
            if now >= deadline + LAST {
                let connections = self.live.get();
                return tracing::warn!(
                    connections,
                    "abandoning connections whose peers are not reading"
                );
            }
            sleep(LOOK).await;
        }
    }

    async fn serve(self: &Rc<Self>, accepted: Accepted) {
        let Accepted {
            connection:
                Released {
                    stream,
                    unread,
                    answers,
                    other,
                },
            remote,
            was_open,
            guards: _guards,
        } = accepted;
        let stats = &self.shared.stats;
        Stats::add(&stats.connections_opened, 1);
        let reason = match self.prepare(stream, remote, was_open).await {
            Err(reason) => {
                Stats::add(&stats.connections_closed, 1);
                match reason {
                    CloseReason::Tls(_) => Stats::add(&stats.tls_failed, 1),
                    _ => Stats::add(&stats.setup_failed, 1),
                }
                reason
            }
            Ok(stream) => {
                let connection = Connection::new(remote, self.options.limits, self.shared.clone());
                self.remember(&connection);
                // The port may have been suspended during the handshake.
                self.close_all_if_suspended();
                connection.other.replace(other);
                if let Some(answers) = answers {
                    tokio::task::spawn_local(write_answers(connection.clone(), answers));
                }
                let session = Box::new(Sniffer {
                    room: self.clone(),
                    connection: connection.clone(),
                    session: self.session_of_all(&connection),
                });
                let driver = Driver::new(stream, connection, session);
                run(driver, &unread).await
            }
        };
        match reason {
            CloseReason::Peer
            | CloseReason::Drained
            | CloseReason::Released
            | CloseReason::Requested
            | CloseReason::Io(_) => {
                tracing::debug!(%remote, %reason, "connection closed");
            }
            _ => tracing::warn!(%remote, %reason, "connection closed"),
        }
    }

    async fn prepare(
        &self,
        stream: StdTcpStream,
        remote: SocketAddr,
        is_open: bool,
    ) -> Result<Stream, CloseReason> {
        stream.set_nonblocking(true)?;
        let stream = TcpStream::from_std(stream)?;
        set_nodelay(&stream)?;
        let policy = &self.options.policy;
        if !is_open && !matches!(policy.encryption(), Encryption::Off) {
            // The policy counts and logs the connections that it rejects.
            let negotiated = policy.negotiate(stream, remote, self.options.handshake_timeout);
            return negotiated.await.ok_or(CloseReason::Peer);
        }
        let Some(tls) = self.options.tls.as_ref().filter(|_| !is_open) else {
            return Ok(Stream::Plain(stream));
        };
        if self.options.without_tls != WithoutTls::Alert {
            let mut first = [0];
            let peeked = timeout(self.options.handshake_timeout, stream.peek(&mut first)).await;
            // TCP health checks disconnect without sending anything.
            if matches!(peeked, Ok(Ok(0))) {
                return Err(CloseReason::Peer);
            }
            // A TLS client never waits before its handshake, so an idle client uses plaintext.
            if peeked.is_err() && self.options.without_tls == WithoutTls::Serve {
                return Ok(Stream::Plain(stream));
            }
            // A handshake begins with a record of type 22.
            if matches!(peeked, Ok(Ok(1))) && first != [22] {
                return match self.options.without_tls {
                    WithoutTls::Serve => Ok(Stream::Plain(stream)),
                    _ => Err(CloseReason::Tls(
                        "the client sent plaintext to a TLS port".into(),
                    )),
                };
            }
        }
        match timeout(self.options.handshake_timeout, tls.accept(stream)).await {
            Ok(Ok(stream)) => Ok(Stream::Tls(Box::new(stream.into()))),
            Ok(Err(error)) => Err(CloseReason::Tls(error.to_string())),
            Err(_) => Err(CloseReason::Tls(format!(
                "no handshake within {:?}",
                self.options.handshake_timeout
            ))),
        }
    }

    /// Opens the session of a protocol that claims every connection without waiting for data.
    fn session_of_all(&self, connection: &Rc<Connection>) -> Option<Box<dyn Session>> {
        let mut protocols = self.protocols.iter();
        let (_, worker) = protocols.find(|(protocol, _)| protocol.takes_all())?;
        Some(worker.open(connection.clone()))
    }

    fn remember(&self, connection: &Rc<Connection>) {
        let mut connections = self.connections.borrow_mut();
        // Remove closed connections before the vector grows, which keeps it below twice the live
        // count.
        if connections.len() == connections.capacity() {
            connections.retain(|connection| connection.strong_count() > 0);
        }
        connections.push(Rc::downgrade(connection));
    }
}

/// Writes the responses to requests that the previous process accepted. The connection stays open
/// until the last one.
async fn write_answers(connection: Rc<Connection>, mut answers: LateAnswers) {
    connection.request_begins();
    while let Some(answer) = answers.to_write.recv().await {
        connection.write(|outbox| outbox.push(answer));
    }
    connection.request_ends();
}

/// Drives a connection until it closes, including after a handover. `unread` holds previously
/// received bytes.
pub(crate) async fn run(mut driver: Driver, unread: &[u8]) -> CloseReason {
    let connection = driver.connection().clone();
    let reason = match driver.begin(unread) {
        Ok(()) => (&mut driver).await,
        Err(reason) => {
            driver.ended(&reason);
            reason
        }
    };
    match reason {
        CloseReason::HandedOver => {
            let reason = match driver.hand_over() {
                Some(serving) => serving.await,
                None => CloseReason::HandedOver,
            };
            Stats::add(&connection.stats().connections_closed, 1);
            reason
        }
        CloseReason::Released => {
            let own = connection.released.take();
            let to = own.or_else(|| connection.shared.released.get().cloned());
            if let (Some(to), Some(released)) = (to, driver.into_released()) {
                // If the receiver is gone, the connection is simply closed.
                let _ = to.send(released);
            }
            CloseReason::Released
        }
        reason => reason,
    }
}

/// A session that detects the protocol from the first bytes and then delegates to that protocol's
/// session.
struct Sniffer {
    room: Rc<ServerWorker>,
    connection: Rc<Connection>,
    session: Option<Box<dyn Session>>,
}

impl Session for Sniffer {
    fn receive(&mut self, input: &[u8]) -> Result<Received, CloseReason> {
        if let Some(session) = &mut self.session {
            return session.receive(input);
        }
        let mut undecided = false;
        for (protocol, worker) in &self.room.protocols {
            match protocol.recognize(input) {
                Recognition::Yes => {
                    let session = self.session.insert(worker.open(self.connection.clone()));
                    return session.receive(input);
                }
                Recognition::More => undecided = true,
                Recognition::No => {}
            }
        }
        if undecided && input.len() < RECOGNITION_BYTES_MAX {
            return Ok(Received {
                consumed: 0,
                wanted: input.len() + 1,
                skip: 0,
            });
        }
        Err(CloseReason::UnknownProtocol(
            input[..input.len().min(8)].to_vec(),
        ))
    }

    fn poll(&mut self, cx: &mut Context<'_>, now: Instant) -> Result<Option<Instant>, CloseReason> {
        match &mut self.session {
            Some(session) => session.poll(cx, now),
            // Only the idle timeout applies. SOFARPC and Dubbo connect when an application starts,
            // and may send nothing until their first heartbeat.
            None => Ok(None),
        }
    }

    fn finish(&mut self) {
        if let Some(session) = &mut self.session {
            session.finish();
        }
    }

    fn is_at_work(&self) -> bool {
        self.session
            .as_ref()
            .is_some_and(|session| session.is_at_work())
    }

    fn leave_answers(&mut self) -> Option<LateAnswers> {
        self.session.as_mut()?.leave_answers()
    }

    fn written(&mut self, left: usize) {
        if let Some(session) = &mut self.session {
            session.written(left);
        }
    }

    fn take_over(&mut self, socket: Socket) -> Option<Serving> {
        self.session.as_mut()?.take_over(socket)
    }

    fn closed(&mut self, reason: &CloseReason) {
        if let Some(session) = &mut self.session {
            session.closed(reason);
        }
    }
}
