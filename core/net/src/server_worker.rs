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
use crate::connection::{Connection, SharedServerState};
use crate::driver::Driver;
use crate::policy::{ClientScope, TLS_HANDSHAKE};
use crate::server::{AcceptedConnection, Released, ServerPhase};
use crate::session::{Protocol, ProtocolWorker, Received, Recognition, Session};
use crate::stats::Stats;
use crate::stream::Stream;
use crate::{CloseReason, Encryption, LateResponses, ServerOptions, Serving, Socket, WithoutTls};

/// Idle time after which a connection is assumed to have no request in transit. It is generous
/// because the peer may be starved of CPU.
const QUIET_PERIOD: Duration = Duration::from_millis(300);
/// Interval at which connections are checked during a drain or release.
const CHECK_INTERVAL: Duration = Duration::from_millis(6);
/// Grace period after the deadline, after which peers that do not read are abandoned.
const ABANDON_GRACE_PERIOD: Duration = Duration::from_millis(1_200);
/// Maximum number of bytes needed to identify a protocol.
const RECOGNITION_BYTES_MAX: usize = 64;

/// The per-worker part of a server.
pub(crate) struct ServerWorker {
    protocols: Vec<(Arc<dyn Protocol>, Box<dyn ProtocolWorker>)>,
    connections: RefCell<Vec<Weak<Connection>>>,
    live_connections: Cell<usize>,
    shared: Arc<SharedServerState>,
    options: ServerOptions,
}

impl ServerWorker {
    pub(crate) fn new(
        protocols: &[Arc<dyn Protocol>],
        shared: Arc<SharedServerState>,
        options: ServerOptions,
    ) -> Rc<Self> {
        Rc::new(Self {
            protocols: protocols
                .iter()
                .map(|protocol| (protocol.clone(), protocol.worker()))
                .collect(),
            connections: RefCell::default(),
            live_connections: Cell::new(0),
            shared,
            options,
        })
    }

    /// Serves accepted connections until the server stops, then drains or releases them.
    pub(crate) async fn run(
        self: Rc<Self>,
        mut accepted: mpsc::UnboundedReceiver<AcceptedConnection>,
        mut phase: watch::Receiver<ServerPhase>,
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

            self.spawn_connection(next);
        }

        let phase = *phase.borrow();
        let deadline = match phase {
            ServerPhase::Draining { deadline } => deadline,
            ServerPhase::Releasing { deadline } => {
                return self.release_connections(accepted, deadline).await;
            }
            // The server was dropped without a graceful stop.
            ServerPhase::Serving => Instant::now(),
        };
        self.drain_connections(deadline).await;
    }

    /// Serves a connection in a task of its own, and counts it until the task ends.
    fn spawn_connection(self: &Rc<Self>, accepted: AcceptedConnection) {
        let server_worker = self.clone();
        self.live_connections.set(self.live_connections.get() + 1);
        tokio::task::spawn_local(async move {
            server_worker.serve(accepted).await;
            server_worker
                .live_connections
                .set(server_worker.live_connections.get() - 1);
        });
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
    async fn release_connections(
        self: &Rc<Self>,
        mut accepted: mpsc::UnboundedReceiver<AcceptedConnection>,
        deadline: Instant,
    ) {
        let started = Instant::now();
        loop {
            // Start the connections that the acceptors have queued in the meantime.
            let acceptors_stopped = loop {
                match accepted.try_recv() {
                    Ok(next) => self.spawn_connection(next),
                    Err(TryRecvError::Empty) => break false,
                    Err(TryRecvError::Disconnected) => break true,
                }
            };

            if acceptors_stopped && self.live_connections.get() == 0 {
                return;
            }

            let now = Instant::now();
            // A client that is asked to reconnect must reach the new process, so nothing is
            // released until every acceptor of this server has stopped.
            if !acceptors_stopped && now < deadline {
                sleep(Duration::from_millis(1)).await;
                continue;
            }

            for connection in self.connections.borrow().iter().filter_map(Weak::upgrade) {
                connection.release();
                let is_quiet = now >= connection.last_read().max(started) + QUIET_PERIOD
                    && connection.in_flight() == 0;
                if now >= deadline || is_quiet && !connection.releasable.get() {
                    connection.close(CloseReason::Drained);
                }
            }

            if now >= deadline + ABANDON_GRACE_PERIOD {
                return;
            }
            sleep(CHECK_INTERVAL).await;
        }
    }

    async fn drain_connections(&self, deadline: Instant) {
        // An idle peer also gets a quiet period, in which it learns of the drain.
        let started = Instant::now();
        while self.live_connections.get() > 0 {
            let now = Instant::now();
            for connection in self.connections.borrow().iter().filter_map(Weak::upgrade) {
                connection.drain();
                let quiet = connection.may_end_any_time()
                    || now >= connection.last_read().max(started) + QUIET_PERIOD;
                if quiet && connection.in_flight() == 0 || now >= deadline {
                    connection.close(CloseReason::Drained);
                }
            }

            if now >= deadline + ABANDON_GRACE_PERIOD {
                let connections = self.live_connections.get();
                return tracing::warn!(
                    connections,
                    "abandoning connections whose peers are not reading"
                );
            }
            sleep(CHECK_INTERVAL).await;
        }
    }

    /// Serves an accepted or transferred connection until it closes, and logs the reason.
    async fn serve(self: &Rc<Self>, accepted: AcceptedConnection) {
        let AcceptedConnection {
            connection:
                Released {
                    stream,
                    unread,
                    answers: responses,
                    other: paired_socket,
                },
            mut remote,
            is_transferred,
            guards: _guards,
        } = accepted;

        let stats = &self.shared.stats;
        Stats::add(&stats.connections_opened, 1);
        let reason = match self
            .prepare_stream(stream, &mut remote, is_transferred)
            .await
        {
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
                self.track_connection(&connection);
                // The port may have been suspended during the handshake.
                self.close_all_if_suspended();
                connection.paired_socket.replace(paired_socket);
                if let Some(responses) = responses {
                    tokio::task::spawn_local(write_late_responses(connection.clone(), responses));
                }

                let session = Box::new(ProtocolSniffer {
                    server_worker: self.clone(),
                    connection: connection.clone(),
                    session: self.open_catch_all_session(&connection),
                });
                let driver = Driver::new(stream, connection, session);
                drive_connection(driver, &unread).await
            }
        };

        // Only an abnormal close is a warning.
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

    /// Configures the socket, and performs the TLS handshake if the port's policy or the server's
    /// own TLS options call for one. A transferred connection is always plaintext. If `remote` is a
    /// load balancer, it is replaced by the client that the PROXY protocol header names.
    async fn prepare_stream(
        &self,
        stream: StdTcpStream,
        remote: &mut SocketAddr,
        is_transferred: bool,
    ) -> Result<Stream, CloseReason> {
        stream.set_nonblocking(true)?;
        let mut stream = TcpStream::from_std(stream)?;
        set_nodelay(&stream)?;

        let policy = &self.options.policy;
        // The policy counts and logs the connections that it rejects.
        if !is_transferred {
            let header_timeout = self.options.handshake_timeout;
            let client = policy.identify_connection(
                &mut stream,
                *remote,
                ClientScope::Connection,
                header_timeout,
            );
            *remote = client.await.ok_or(CloseReason::Peer)?;
        }
        if !is_transferred && !matches!(policy.encryption(), Encryption::Off) {
            let negotiated = policy.negotiate(stream, *remote, self.options.handshake_timeout);
            return negotiated.await.ok_or(CloseReason::Peer);
        }

        let Some(tls) = self.options.tls.as_ref().filter(|_| !is_transferred) else {
            return Ok(Stream::Plain(stream));
        };
        // Unless plaintext is left to fail the handshake, detect it by the first byte.
        if self.options.without_tls != WithoutTls::Alert {
            let mut first_byte = [0];
            let peeked =
                timeout(self.options.handshake_timeout, stream.peek(&mut first_byte)).await;
            // TCP health checks disconnect without sending anything.
            if matches!(peeked, Ok(Ok(0))) {
                return Err(CloseReason::Peer);
            }
            // A TLS client never waits before its handshake, so an idle client uses plaintext.
            if peeked.is_err() && self.options.without_tls == WithoutTls::Serve {
                return Ok(Stream::Plain(stream));
            }
            if matches!(peeked, Ok(Ok(1))) && first_byte != [TLS_HANDSHAKE] {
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
    fn open_catch_all_session(&self, connection: &Rc<Connection>) -> Option<Box<dyn Session>> {
        let mut protocols = self.protocols.iter();
        let (_, worker) = protocols.find(|(protocol, _)| protocol.takes_all())?;
        Some(worker.open(connection.clone()))
    }

    fn track_connection(&self, connection: &Rc<Connection>) {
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
async fn write_late_responses(connection: Rc<Connection>, mut responses: LateResponses) {
    connection.request_begins();
    while let Some(response) = responses.to_write.recv().await {
        connection.write(|outbox| outbox.push(response));
    }
    connection.request_ends();
}

/// Drives a connection until it closes, including after a handover. `unread` holds previously
/// received bytes.
pub(crate) async fn drive_connection(mut driver: Driver, unread: &[u8]) -> CloseReason {
    let connection = driver.connection().clone();
    let reason = match driver.feed_unread(unread) {
        Ok(()) => (&mut driver).await,
        Err(reason) => {
            driver.on_closed(&reason);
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
            let own_destination = connection.released.take();
            let destination = own_destination.or_else(|| connection.shared.released.get().cloned());
            if let (Some(destination), Some(released)) = (destination, driver.into_released()) {
                // If the receiver is gone, the connection is simply closed.
                let _ = destination.send(released);
            }
            CloseReason::Released
        }
        reason => reason,
    }
}

/// A session that detects the protocol from the first bytes and then delegates to that protocol's
/// session.
struct ProtocolSniffer {
    server_worker: Rc<ServerWorker>,
    connection: Rc<Connection>,
    session: Option<Box<dyn Session>>,
}

impl Session for ProtocolSniffer {
    fn receive(&mut self, input: &[u8]) -> Result<Received, CloseReason> {
        if let Some(session) = &mut self.session {
            return session.receive(input);
        }

        let mut undecided = false;
        for (protocol, worker) in &self.server_worker.protocols {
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

    fn leave_answers(&mut self) -> Option<LateResponses> {
        self.session.as_mut()?.leave_answers()
    }

    fn written(&mut self, remaining_bytes: usize) {
        if let Some(session) = &mut self.session {
            session.written(remaining_bytes);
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
