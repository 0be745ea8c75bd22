use std::io;
use std::net::{SocketAddr, TcpStream as StdTcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::time::Duration;

use socket2::{Domain, Socket, Type};
use tokio::net::{TcpListener, UnixListener};
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, sleep};

use crate::address::{UNIX_PEER_ADDR, into_tcp_stream, peer_address};
use crate::admission::{Admission, ConnectionPool, ConnectionSlot};
use crate::closable::ClosableListener;
use crate::connection::{ConnectionLimits, SharedServerState};
use crate::policy::ClientScope;
use crate::server_worker::ServerWorker;
use crate::session::Protocol;
use crate::stats::Stats;
use crate::workers::LoadGuard;
use crate::{Binding, Listening, PortPolicy, ServerTls, Workers};

/// Listening options and limits of a [`Server`].
#[derive(Clone, Debug)]
pub struct ServerOptions {
    /// Limits of each connection.
    pub limits: ConnectionLimits,
    /// Maximum number of connections. Further connections are closed immediately.
    pub connections_max: usize,
    /// Maximum number of requests in flight on the whole server. Further requests get a busy
    /// response.
    pub in_flight_max: usize,
    /// TLS settings. `None` means plaintext.
    pub tls: Option<ServerTls>,
    /// Handling of plaintext connections when `tls` is set.
    pub without_tls: WithoutTls,
    /// Timeout for the TLS handshake.
    pub handshake_timeout: Duration,
    /// Gives each worker its own `SO_REUSEPORT` listener (Linux), so that the kernel spreads
    /// connections by hash. Otherwise one acceptor picks the least loaded worker.
    pub reuse_port: bool,
    /// Number of worker threads. Defaults to the number of cores.
    pub workers: Option<usize>,
    /// Limits that this server shares with other servers of the process.
    pub admission: Option<Admission>,
    /// The port's allow list and TLS. If the policy has TLS, it replaces `tls` and `without_tls`.
    pub policy: PortPolicy,
}

/// Handling of a plaintext client on a TLS port.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WithoutTls {
    /// Send a TLS alert, which the client may mistake for a response.
    Alert,
    /// Close the connection without sending anything.
    Close,
    /// Serve the client in plaintext. Its first request may arrive at any time within the idle
    /// timeout.
    Serve,
}

impl Default for ServerOptions {
    fn default() -> Self {
        Self {
            limits: ConnectionLimits::default(),
            connections_max: 20_000,
            in_flight_max: 100_000,
            tls: None,
            without_tls: WithoutTls::Alert,
            handshake_timeout: Duration::from_secs(10),
            reuse_port: false,
            workers: None,
            admission: None,
            policy: PortPolicy::default(),
        }
    }
}

/// A listening port that serves one or more protocols. The first bytes of a connection select the
/// protocol.
#[derive(Debug)]
pub struct Server {
    binding: Binding,
    shared: Arc<SharedServerState>,
    connections: Arc<AtomicUsize>,
    phase: watch::Sender<ServerPhase>,
    /// Accepts connections transferred from another process.
    adopter: Acceptor,
    /// Closed once all of the server's tasks have exited.
    ended: mpsc::Receiver<()>,
    workers: Workers,
}

/// Lifecycle phase of a server.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum ServerPhase {
    Serving,
    /// New connections and requests are rejected. Connections close when they are idle, or at
    /// `deadline`.
    Draining {
        deadline: Instant,
    },
    /// No new connections are accepted. Each connection is transferred to another process when it
    /// is idle, or closed at `deadline`.
    Releasing {
        deadline: Instant,
    },
}

/// An open connection that is being transferred between processes.
#[derive(Debug)]
pub struct Released {
    /// The socket.
    pub stream: StdTcpStream,
    /// Received bytes that do not form a complete frame yet.
    pub unread: Vec<u8>,
    /// Outstanding responses. The connection stays open until the last one is written.
    pub answers: Option<LateResponses>,
    /// For a proxied connection, the other socket and the bytes received on it.
    pub other: Option<(StdTcpStream, Vec<u8>)>,
}

/// Responses to requests that were in flight when their connection was transferred.
#[derive(Debug)]
pub struct LateResponses {
    /// ID by which the responding session identifies the connection, or 0 if none is needed.
    pub number: u64,
    /// Serialized responses. The channel closes after the last one.
    pub to_write: mpsc::UnboundedReceiver<Vec<u8>>,
}

impl Released {
    /// Creates a transferred connection with no requests in flight.
    pub fn new(stream: StdTcpStream, unread: Vec<u8>) -> Self {
        Self {
            stream,
            unread,
            answers: None,
            other: None,
        }
    }
}

impl Server {
    /// Listens on `addr` and serves `protocols`.
    ///
    /// # Errors
    ///
    /// Fails if the address cannot be bound or a thread cannot be spawned.
    pub fn start(
        addr: SocketAddr,
        protocols: Vec<Arc<dyn Protocol>>,
        options: ServerOptions,
    ) -> io::Result<Self> {
        let workers = Workers::start("diwan-net", options.workers)?;
        let primary_listener = listen(addr, options.reuse_port)?;
        Self::start_on(&workers, primary_listener, protocols, options)
    }

    /// Serves `protocols` on an existing listener, using shared worker threads. `options.workers`
    /// is ignored.
    ///
    /// # Errors
    ///
    /// Fails if the socket is unusable.
    pub fn start_on(
        workers: &Workers,
        primary_listener: impl Into<Listening>,
        protocols: Vec<Arc<dyn Protocol>>,
        options: ServerOptions,
    ) -> io::Result<Self> {
        let workers = workers.clone();
        let primary_listener = primary_listener.into();
        let local_addr = match &primary_listener {
            Listening::Tcp(listener) => {
                listener.set_nonblocking(true)?;
                listener.local_addr()?
            }
            Listening::Unix(listener) => {
                listener.set_nonblocking(true)?;
                UNIX_PEER_ADDR
            }
        };

        let shared = Arc::new(SharedServerState {
            in_flight_max: options.in_flight_max,
            memory: options.admission.map(|admission| admission.memory),
            ..SharedServerState::default()
        });
        let connections = Arc::new(AtomicUsize::new(0));
        let (phase, phase_receiver) = watch::channel(ServerPhase::Serving);
        // Each worker holds a sender, so `ended` closes when all of them have finished.
        let (ended_sender, ended) = mpsc::channel(1);
        let protocols: Arc<[Arc<dyn Protocol>]> = protocols.into();

        // With `reuse_port`, each worker has its own listener on the same port. Only Linux
        // distributes connections among such listeners.
        let reuse_port = options.reuse_port && cfg!(target_os = "linux");
        let mut listeners = vec![primary_listener];
        if reuse_port {
            for _ in 1..workers.len() {
                listeners.push(listen(local_addr, true)?.into());
            }
        }

        let mut to_workers = Vec::new();
        for index in 0..workers.len() {
            let (sender, accepted) = mpsc::unbounded_channel();
            to_workers.push(sender);
            let protocols = protocols.clone();
            let options = options.clone();
            let shared = shared.clone();
            let phase = phase_receiver.clone();
            let ended = ended_sender.clone();
            workers.spawn(index, move || async move {
                let worker = ServerWorker::new(&protocols, shared, options);
                worker.run(accepted, phase).await;
                drop(ended);
            });
        }

        let new_acceptor = |fixed_worker| Acceptor {
            fixed_worker,
            to_workers: to_workers.clone(),
            workers: workers.clone(),
            connections: connections.clone(),
            connections_max: options.connections_max,
            pool: options.admission.map(|admission| admission.connections),
            stats: shared.stats.clone(),
            policy: options.policy.clone(),
        };
        for (index, listener) in listeners.into_iter().enumerate() {
            let acceptor = new_acceptor(reuse_port.then_some(index));
            let phase = phase_receiver.clone();
            workers.spawn(index, move || acceptor.run(listener, phase));
        }
        // This acceptor has no listener. It receives connections from another process.
        let adopter = new_acceptor(None);

        Ok(Self {
            adopter,
            binding: options.policy.register(local_addr),
            shared,
            connections,
            phase,
            ended,
            workers,
        })
    }

    /// Returns the bound address, including a port that the system chose.
    pub fn local_addr(&self) -> SocketAddr {
        self.binding.address()
    }

    /// Returns the server's counters.
    pub fn stats(&self) -> &Arc<Stats> {
        &self.shared.stats
    }

    /// Returns the number of open connections.
    pub fn connections(&self) -> usize {
        self.connections.load(Relaxed)
    }

    /// Returns the number of requests in flight.
    pub fn in_flight(&self) -> usize {
        self.shared.in_flight.load(Relaxed)
    }

    /// Returns the server's worker threads.
    pub fn workers(&self) -> &Workers {
        &self.workers
    }

    /// Serves a connection that another server [released](Self::release), as if it had been
    /// accepted here.
    ///
    /// # Errors
    ///
    /// Fails if the socket is unusable.
    pub fn adopt(&self, connection: Released) -> io::Result<()> {
        let remote = peer_address(&connection.stream)?;
        self.adopter.dispatch_to_worker(remote, connection, true);
        Ok(())
    }

    /// Stops accepting, and sends each connection to `destination` for transfer to another process
    /// once its requests are complete.
    ///
    /// Connections that cannot be transferred (TLS, and sockets owned by a library) are drained as
    /// in a shutdown. Returns when no connection is left.
    pub async fn release(self, destination: mpsc::UnboundedSender<Released>, timeout: Duration) {
        let Self {
            shared,
            phase,
            mut ended,
            adopter,
            ..
        } = self;
        drop(adopter);

        // This cannot fail: `release` consumes the server, so it runs only once.
        let _ = shared.released.set(destination);
        let deadline = Instant::now() + timeout;
        let _ = phase.send(ServerPhase::Releasing { deadline });
        while ended.recv().await.is_some() {}
    }

    /// Shuts the server down gracefully, and returns when all connections are closed.
    ///
    /// No new connections are accepted. New requests get a busy response, so that clients fail
    /// over. In-flight requests get up to `timeout` to finish.
    pub async fn stop(mut self, timeout: Duration) {
        self.shared.draining.store(true, Relaxed);
        let deadline = Instant::now() + timeout;
        let _ = self.phase.send(ServerPhase::Draining { deadline });
        while self.ended.recv().await.is_some() {}
    }
}

/// Opens a listener for [`Server::start_on`].
///
/// # Errors
///
/// Fails if the address cannot be bound.
pub fn listen(addr: SocketAddr, reuse_port: bool) -> io::Result<std::net::TcpListener> {
    // A large backlog, capped by the kernel's `somaxconn`. Connections beyond it would be reset
    // when they first send data.
    const BACKLOG: i32 = 4096;
    let socket = Socket::new(Domain::for_address(addr), Type::STREAM, None)?;
    socket.set_reuse_address(true)?;
    #[cfg(target_os = "linux")]
    socket.set_reuse_port(reuse_port)?;
    #[cfg(not(target_os = "linux"))]
    let _ = reuse_port;

    socket.set_nonblocking(true)?;
    socket.bind(&addr.into())?;
    socket.listen(BACKLOG)?;
    Ok(socket.into())
}

/// An accepted connection that is being passed to its worker.
#[derive(Debug)]
pub(crate) struct AcceptedConnection {
    pub(crate) connection: Released,
    pub(crate) remote: SocketAddr,
    /// Whether the connection was transferred from another process.
    pub(crate) is_transferred: bool,
    /// Limit and load counters, held for the lifetime of the connection.
    pub(crate) guards: (ConnectionCountGuard, LoadGuard, Option<ConnectionSlot>),
}

/// One slot of the server's connection limit, released on drop.
#[derive(Debug)]
pub(crate) struct ConnectionCountGuard(Arc<AtomicUsize>);

impl Drop for ConnectionCountGuard {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Relaxed);
    }
}

/// An asynchronous TCP or Unix socket listener.
enum Listener {
    Tcp(ClosableListener),
    Unix(UnixListener),
}

impl Listener {
    fn new(listening: Listening, reuse_port: bool, policy: &PortPolicy) -> io::Result<Self> {
        Ok(match listening {
            Listening::Tcp(listener) => {
                let listener = TcpListener::from_std(listener)?;
                Self::Tcp(ClosableListener::new(listener, reuse_port, policy.clone()))
            }
            Listening::Unix(listener) => Self::Unix(UnixListener::from_std(listener)?),
        })
    }

    async fn accept(&self) -> io::Result<(StdTcpStream, SocketAddr)> {
        match self {
            Self::Tcp(listener) => {
                let (stream, remote) = listener.accept().await?;
                Ok((stream.into_std()?, remote))
            }
            Self::Unix(listener) => {
                let (stream, _) = listener.accept().await?;
                Ok((into_tcp_stream(stream.into_std()?), UNIX_PEER_ADDR))
            }
        }
    }
}

#[derive(Debug)]
struct Acceptor {
    fixed_worker: Option<usize>,
    to_workers: Vec<mpsc::UnboundedSender<AcceptedConnection>>,
    workers: Workers,
    connections: Arc<AtomicUsize>,
    connections_max: usize,
    pool: Option<&'static ConnectionPool>,
    stats: Arc<Stats>,
    policy: PortPolicy,
}

impl Acceptor {
    async fn run(self, listener: Listening, mut phase: watch::Receiver<ServerPhase>) {
        let reuse_port = self.fixed_worker.is_some();
        let listener = match Listener::new(listener, reuse_port, &self.policy) {
            Ok(listener) => listener,
            Err(error) => return tracing::error!(%error, "cannot listen"),
        };

        loop {
            let accepted = tokio::select! {
                accepted = listener.accept() => accepted,
                _ = phase.changed() => return,
            };
            match accepted {
                Ok((stream, remote)) => {
                    if !self.policy.is_suspended()
                        && self.policy.admits(
                            remote,
                            || stream.local_addr().ok(),
                            ClientScope::Connection,
                        )
                    {
                        self.dispatch_to_worker(remote, Released::new(stream, Vec::new()), false);
                    }
                }
                Err(error) => {
                    // The usual cause is a lack of file descriptors, so wait for some to be closed.
                    tracing::warn!(%error, "cannot accept a connection");
                    sleep(Duration::from_millis(20)).await;
                }
            }
        }
    }

    fn dispatch_to_worker(&self, remote: SocketAddr, connection: Released, is_transferred: bool) {
        let count_guard = ConnectionCountGuard(self.connections.clone());
        if self.connections.fetch_add(1, Relaxed) >= self.connections_max {
            Stats::add(&self.stats.connections_refused, 1);
            tracing::warn!(%remote, limit = self.connections_max, "connection rejected: the server has reached its connection limit");
            return;
        }

        let slot = self.pool.and_then(|pool| pool.admit(remote));
        if self.pool.is_some() && slot.is_none() {
            return Stats::add(&self.stats.connections_refused, 1);
        }

        let (index, load) = match self.fixed_worker {
            Some(index) => (index, self.workers.load_guard(index)),
            None => self.workers.least_loaded(),
        };
        // Sending fails only if the server is stopping, in which case the socket is closed.
        let _ = self.to_workers[index].send(AcceptedConnection {
            connection,
            remote,
            is_transferred,
            guards: (count_guard, load, slot),
        });
    }
}
