use std::cell::RefCell;
use std::future::poll_fn;
use std::io;
use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::time::Duration;

use diwan_core_timer::Backoff;
use tokio::net::TcpStream;
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep_until, timeout};

use super::peer::{Command, PeerShared, PeerState};
use super::session::{BoltSession, HeartbeatSettings, Mailbox};
use super::{CallError, ClientOptions, Handler, Peer, opening};
use crate::connection::{Connection, SharedServerState};
use crate::driver::Driver;
use crate::stats::Stats;
use crate::stream::Stream;
use crate::{CloseReason, Workers};

/// A change in the state of a client connection.
#[derive(Clone, Debug)]
pub enum ClientEvent {
    /// A connection was established.
    Connected(SocketAddr),
    /// A connection attempt failed.
    ConnectFailed(SocketAddr, String),
    /// A connection was closed.
    Closed(SocketAddr, String),
}

/// Callback for every [`ClientEvent`]. It runs on a worker thread and must not block.
pub type ClientEvents = Arc<dyn Fn(&ClientEvent) + Send + Sync>;

/// A set of automatically reconnecting Bolt connections to one address. Dropping it closes them.
pub struct Client {
    peers: Vec<Peer>,
    next: AtomicUsize,
    stats: Arc<Stats>,
}

impl Client {
    /// Starts connecting to `addr` in the background, or on the first call if the client is lazy.
    ///
    /// # Errors
    ///
    /// Fails if the shared worker threads cannot be started.
    pub fn connect(addr: SocketAddr, options: ClientOptions) -> io::Result<Self> {
        static NEXT_WORKER: AtomicUsize = AtomicUsize::new(0);
        let workers = Workers::shared()?;
        let next = || NEXT_WORKER.fetch_add(1, Relaxed) % workers.len();
        Ok(Self::connect_with(workers, next, addr, options))
    }

    /// Like `connect`, but puts all connections on one worker. Use it if the calls originate on
    /// that worker.
    pub fn connect_on(
        workers: &Workers,
        worker: usize,
        addr: SocketAddr,
        options: ClientOptions,
    ) -> Self {
        Self::connect_with(workers, || worker, addr, options)
    }

    /// Starts one task for each connection of the client, on the worker that `next_worker` selects.
    fn connect_with(
        workers: &Workers,
        next_worker: impl Fn() -> usize,
        addr: SocketAddr,
        options: ClientOptions,
    ) -> Self {
        let shared = Arc::new(SharedServerState {
            in_flight_max: options.limits.in_flight_max,
            ..SharedServerState::default()
        });
        let stats = shared.stats.clone();

        let peers = (0..options.connections.max(1))
            .map(|_| {
                let (commands, mailbox) = mpsc::unbounded_channel();
                let state = PeerState::Connecting;
                let peer = Peer {
                    shared: PeerShared::new(addr, state, options.session.calls_max),
                    commands,
                };

                let peer_shared = peer.shared.clone();
                // The task must not keep its own mailbox open after the last handle is dropped.
                let commands = peer.commands.downgrade();
                let options = options.clone();
                let shared = shared.clone();
                workers.spawn(next_worker(), move || async move {
                    let handler = options.handler.as_ref().map(|factory| factory());
                    let task = ConnectionTask {
                        peer: peer_shared,
                        commands,
                        mailbox: Rc::new(RefCell::new(mailbox)),
                        options,
                        shared,
                        handler,
                    };
                    task.run().await;
                });
                peer
            })
            .collect();

        Self {
            peers,
            next: AtomicUsize::new(0),
            stats,
        }
    }

    /// Returns the connection for the next call, by round robin, preferring established
    /// connections.
    pub fn peer(&self) -> &Peer {
        let first = self.next.fetch_add(1, Relaxed);
        let mut candidates =
            (0..self.peers.len()).map(|step| &self.peers[(first + step) % self.peers.len()]);
        candidates
            .find(|peer| peer.state() == PeerState::Connected)
            .unwrap_or(&self.peers[first % self.peers.len()])
    }

    /// Returns all connections.
    pub fn peers(&self) -> &[Peer] {
        &self.peers
    }

    /// Returns the best state among the client's connections.
    pub fn state(&self) -> PeerState {
        let rank = |state: &PeerState| match state {
            PeerState::Connected => 0,
            PeerState::Connecting => 1,
            PeerState::Down => 2,
            PeerState::Closed => 3,
        };
        // Read each state only once, because it can change concurrently.
        let states = self.peers.iter().map(Peer::state);
        states.min_by_key(rank).unwrap_or(PeerState::Closed)
    }

    /// Returns the counters of the client's connections.
    pub fn stats(&self) -> &Arc<Stats> {
        &self.stats
    }
}

impl Drop for Client {
    fn drop(&mut self) {
        for peer in &self.peers {
            peer.close();
        }
    }
}

/// One of a client's connections, across reconnects.
struct ConnectionTask {
    peer: Arc<PeerShared>,
    commands: mpsc::WeakUnboundedSender<Command>,
    mailbox: Mailbox,
    options: ClientOptions,
    shared: Arc<SharedServerState>,
    handler: Option<Rc<dyn Handler>>,
}

impl ConnectionTask {
    /// Keeps the connection open, and reconnects with a backoff until the peer is closed or
    /// dropped.
    async fn run(self) {
        if self.options.lazy && !self.wait_for_command().await {
            return self.peer.set_state(PeerState::Closed);
        }

        let mut backoff = Backoff::new(self.options.reconnect.0, self.options.reconnect.1);
        loop {
            self.peer.set_state(PeerState::Connecting);
            let failure = match self.connect().await {
                Ok(stream) => {
                    let connected_at = Instant::now();
                    let Some(reason) = self.run_connection(stream).await else {
                        break;
                    };
                    self.report_event(&ClientEvent::Closed(self.peer.addr, reason.clone()));

                    // Reset the backoff only if the connection lasted. A server that accepts and
                    // immediately closes counts as a failure.
                    if connected_at.elapsed() > self.options.connect_timeout {
                        backoff.reset();
                        continue;
                    }
                    reason
                }
                Err(error) => {
                    let reason = error.to_string();
                    Stats::add(&self.shared.stats.connect_failed, 1);
                    self.report_event(&ClientEvent::ConnectFailed(self.peer.addr, reason.clone()));
                    reason
                }
            };

            self.peer.set_state(PeerState::Down);
            let retry_at = Instant::now() + with_jitter(backoff.next_delay());
            if !self.fail_calls_until(retry_at, &failure).await {
                break;
            }
        }
        self.peer.set_state(PeerState::Closed);
    }

    fn report_event(&self, event: &ClientEvent) {
        tracing::debug!(?event, "client connection event");
        if let Some(events) = &self.options.events {
            events(event);
        }
    }

    /// Waits for a command without consuming it. Returns false if all handles have been dropped.
    async fn wait_for_command(&self) -> bool {
        // The channel has no asynchronous peek, so receive the command and queue it again.
        let command = poll_fn(|cx| self.mailbox.borrow_mut().poll_recv(cx)).await;
        match (command, self.commands.upgrade()) {
            (Some(command), Some(commands)) => commands.send(command).is_ok(),
            _ => false,
        }
    }

    async fn connect(&self) -> io::Result<Stream> {
        let attempt = async {
            let stream = TcpStream::connect(self.peer.addr).await?;
            stream.set_nodelay(true)?;
            self.peer.set_local_addr(stream.local_addr().ok());
            let mut stream = match &self.options.tls {
                None => Stream::Plain(stream),
                Some(tls) => {
                    let stream = tls
                        .connector()
                        .connect(tls.server_name.clone(), stream)
                        .await?;
                    Stream::Tls(Box::new(stream.into()))
                }
            };

            if let Some(factory) = &self.options.opening {
                opening::perform_handshake(&mut stream, &mut *factory()).await?;
            }
            Ok::<_, io::Error>(stream)
        };

        let limit = self.options.connect_timeout;
        match timeout(limit, attempt).await {
            Ok(result) => result,
            Err(_) => Err(io::Error::new(
                io::ErrorKind::TimedOut,
                format!("no connection within {limit:?}"),
            )),
        }
    }

    /// Runs one connection until it closes. Returns the reason, or `None` if this side closed it
    /// permanently.
    async fn run_connection(&self, stream: Stream) -> Option<String> {
        let commands = self.commands.upgrade()?;
        let connection = Connection::new(self.peer.addr, self.options.limits, self.shared.clone());
        let heartbeats = HeartbeatSettings {
            interval: self.options.heartbeat_interval,
            timeout: self.options.heartbeat_timeout,
            failures_max: self.options.heartbeat_failures_max,
        };

        let peer = Peer {
            shared: self.peer.clone(),
            commands,
        };
        let session = BoltSession::client(
            connection.clone(),
            self.handler.clone(),
            self.options.session,
            &peer,
            self.mailbox.clone(),
            heartbeats,
        );
        drop(peer);

        self.peer.set_state(PeerState::Connected);
        Stats::add(&self.shared.stats.connections_opened, 1);
        self.report_event(&ClientEvent::Connected(self.peer.addr));

        match Driver::new(stream, connection, Box::new(session)).await {
            CloseReason::Requested => None,
            reason => Some(reason.to_string()),
        }
    }

    /// Fails all calls with `reason` until `deadline`. Returns false if the client was closed.
    async fn fail_calls_until(&self, deadline: Instant, reason: &str) -> bool {
        let fail = async {
            loop {
                match poll_fn(|cx| self.mailbox.borrow_mut().poll_recv(cx)).await {
                    Some(Command::Call { reply, .. }) => {
                        let reason = reason.to_owned();
                        let _ = reply.send(Err(CallError::NotConnected {
                            addr: self.peer.addr,
                            reason,
                        }));
                    }
                    Some(Command::Oneway { .. }) => {
                        self.peer.oneways.fetch_sub(1, Relaxed);
                        Stats::add(&self.shared.stats.oneways_dropped, 1);
                    }
                    Some(Command::Forget { .. }) => {}
                    Some(Command::Close) | None => return,
                }
            }
        };

        tokio::select! {
            () = fail => false,
            () = sleep_until(deadline) => true,
        }
    }
}

/// Returns a random delay between `backoff / 2` and `backoff`, so that the clients of a failed
/// server do not reconnect in step.
fn with_jitter(backoff: Duration) -> Duration {
    let fraction = (diwan_core_random::random() >> 48) as u16;
    backoff / 2 + backoff.mul_f64(f64::from(fraction) / f64::from(u16::MAX) / 2.0)
}
