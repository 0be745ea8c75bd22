use std::io;
use std::net::{SocketAddr, TcpStream as StdTcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::time::Duration;

use socket2::{Domain, Socket, Type};
use tokio::net::{TcpListener, UnixListener};
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, sleep};

use crate::address::{LOCAL, as_tcp, peer_of};
use crate::admission::{Admission, ConnectionPool, ConnectionSlot};
use crate::connection::{ConnectionLimits, Shared};
use crate::server_worker::ServerWorker;
use crate::session::Protocol;
use crate::stats::Stats;
use crate::workers::LoadGuard;
use crate::{Binding, Listening, PortPolicy, ServerTls, Workers};

/// How a [`Server`] listens and what it allows.
#[derive(Clone, Debug)]
pub struct ServerOptions {
    /// Bounds of each connection.
    pub limits: ConnectionLimits,
    /// Connections of the whole server; one more is closed at once.
    pub connections_max: usize,
    /// Requests of the whole server whose handler has not finished; one more is answered busy.
    pub in_flight_max: usize,
    /// Every connection must speak TLS.
    pub tls: Option<ServerTls>,
    /// What becomes of a connection that does not begin with a TLS handshake although there is `tls`.
    pub without_tls: WithoutTls,
    /// A TLS handshake, and the first byte of a protocol, must come within this.
    pub handshake_timeout: Duration,
    /// Each worker has a listening socket of its own and the kernel spreads connections by hash (Linux), instead of
    /// one acceptor that picks the least loaded worker.
    pub reuse_port: bool,
    /// Threads; the number of cores when `None`.
    pub workers: Option<usize>,
    /// Limits that this server shares with other servers of the process.
    pub admission: Option<Admission>,
    /// The port's allow list and TLS. If the policy has TLS, it replaces `tls` and `without_tls`.
    pub policy: PortPolicy,
}

/// What becomes of who speaks without TLS on a port that has it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WithoutTls {
    /// It is told in TLS, which it may take for an answer.
    Alert,
    /// The connection is closed without a word.
    Close,
    /// It is served.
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

/// A listening port that serves one or more protocols, told apart by the first bytes of a connection.
#[derive(Debug)]
pub struct Server {
    binding: Binding,
    shared: Arc<Shared>,
    connections: Arc<AtomicUsize>,
    phase: watch::Sender<Phase>,
    /// Takes in connections that were open before.
    adopter: Acceptor,
    /// Closed when every part of the server has ended.
    ended: mpsc::Receiver<()>,
    workers: Workers,
}

/// What a server is doing.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Phase {
    Serving,
    /// No new connections and requests; connections end when they have nothing left to do, at `deadline` in any case.
    Draining {
        deadline: Instant,
    },
    /// No new connections; each is given to another process when nothing of it is under way, at `deadline` in any case.
    Releasing {
        deadline: Instant,
    },
}

/// An open connection on its way to another process, or from one.
#[derive(Debug)]
pub struct Released {
    /// The socket.
    pub stream: StdTcpStream,
    /// What was received and belongs to no whole frame.
    pub unread: Vec<u8>,
    /// Answers that are still due: the connection is kept until the last of them.
    pub answers: Option<LateAnswers>,
    /// Of a connection whose bytes are passed on: the other end, and what was received there.
    pub other: Option<(StdTcpStream, Vec<u8>)>,
}

/// Answers to requests that were under way when their connection moved.
#[derive(Debug)]
pub struct LateAnswers {
    /// By which the session that owes them knows the connection; 0 if nobody asks.
    pub number: u64,
    /// Ready to be written. Ends with the last of them.
    pub to_write: mpsc::UnboundedReceiver<Vec<u8>>,
}

impl Released {
    /// A connection with nothing under way.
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
    /// When the address cannot be bound or a thread cannot be made.
    pub fn start(
        addr: SocketAddr,
        protocols: Vec<Arc<dyn Protocol>>,
        options: ServerOptions,
    ) -> io::Result<Self> {
        let workers = Workers::start("diwan-net", options.workers)?;
        let first = listen(addr, options.reuse_port)?;
        Self::start_on(&workers, first, protocols, options)
    }

    /// The same on a socket that listens already, and on threads that other servers share: `options.workers` has no effect.
    ///
    /// # Errors
    /// When the socket is of no use.
    pub fn start_on(
        workers: &Workers,
        first: impl Into<Listening>,
        protocols: Vec<Arc<dyn Protocol>>,
        options: ServerOptions,
    ) -> io::Result<Self> {
        let workers = workers.clone();
        let first = first.into();
        let local_addr = match &first {
            Listening::Tcp(listener) => {
                listener.set_nonblocking(true)?;
                listener.local_addr()?
            }
            Listening::Unix(listener) => {
                listener.set_nonblocking(true)?;
                LOCAL
            }
        };
        let shared = Arc::new(Shared {
            in_flight_max: options.in_flight_max,
            memory: options.admission.map(|admission| admission.memory),
            ..Shared::default()
        });
        let connections = Arc::new(AtomicUsize::new(0));
        let (phase, phase_seen) = watch::channel(Phase::Serving);
        let (ended_sender, ended) = mpsc::channel(1);
        let protocols: Arc<[Arc<dyn Protocol>]> = protocols.into();

        let mut listeners = vec![first];
        if options.reuse_port {
            for _ in 1..workers.len() {
                listeners.push(listen(local_addr, true)?.into());
            }
        }
        let mut to_workers = Vec::new();
        for index in 0..workers.len() {
            let (sender, accepted) = mpsc::unbounded_channel();
            to_workers.push(sender);
            let (protocols, options) = (protocols.clone(), options.clone());
            let (shared, phase, ended) = (shared.clone(), phase_seen.clone(), ended_sender.clone());
            workers.spawn(index, move || async move {
                let room = ServerWorker::new(&protocols, shared, options);
                room.run(accepted, phase).await;
                drop(ended);
            });
        }
        for (index, listener) in listeners.into_iter().enumerate() {
            let acceptor = Acceptor {
                fixed_worker: options.reuse_port.then_some(index),
                to_workers: to_workers.clone(),
                workers: workers.clone(),
                connections: connections.clone(),
                connections_max: options.connections_max,
                pool: options.admission.map(|admission| admission.connections),
                stats: shared.stats.clone(),
                policy: options.policy.clone(),
            };
            let phase = phase_seen.clone();
            workers.spawn(index, move || acceptor.run(listener, phase));
        }
        let adopter = Acceptor {
            fixed_worker: None,
            to_workers,
            workers: workers.clone(),
            connections: connections.clone(),
            connections_max: options.connections_max,
            pool: options.admission.map(|admission| admission.connections),
            stats: shared.stats.clone(),
            policy: options.policy.clone(),
        };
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

    /// The address it listens on, with the port the system chose.
    pub fn local_addr(&self) -> SocketAddr {
        self.binding.address()
    }

    /// The counters of this server.
    pub fn stats(&self) -> &Arc<Stats> {
        &self.shared.stats
    }

    /// Connections open now.
    pub fn connections(&self) -> usize {
        self.connections.load(Relaxed)
    }

    /// Requests whose handler has not finished.
    pub fn in_flight(&self) -> usize {
        self.shared.in_flight.load(Relaxed)
    }

    /// Worker threads of this server.
    pub fn workers(&self) -> &Workers {
        &self.workers
    }

    /// Goes on with a connection that another server [released](Self::release), as if it had been accepted here.
    ///
    /// # Errors
    /// When its socket is of no use.
    pub fn adopt(&self, connection: Released) -> io::Result<()> {
        let remote = peer_of(&connection.stream)?;
        self.adopter.hand_over(remote, connection, true);
        Ok(())
    }

    /// Takes no new connection, and sends every one `to` where another process goes on with it, as soon as all its requests are
    /// answered. What cannot be moved (TLS, and sockets that a library reads) ends as in a stop. Returns when none is left.
    pub async fn release(self, to: mpsc::UnboundedSender<Released>, within: Duration) {
        let Self {
            shared,
            phase,
            mut ended,
            adopter,
            ..
        } = self;
        drop(adopter);
        // Whoever releases a server has it, so that it happens once.
        let _ = shared.released.set(to);
        let deadline = Instant::now() + within;
        let _ = phase.send(Phase::Releasing { deadline });
        while ended.recv().await.is_some() {}
    }

    /// Stops: no new connection; a request that has not begun is answered busy, so that its client goes elsewhere;
    /// what has begun is finished and answered, for at most `within`. Returns when every connection is closed.
    pub async fn stop(mut self, within: Duration) {
        self.shared.draining.store(true, Relaxed);
        let deadline = Instant::now() + within;
        let _ = self.phase.send(Phase::Draining { deadline });
        while self.ended.recv().await.is_some() {}
    }
}

/// Opens a port for [`Server::start_on`].
///
/// # Errors
/// When the address cannot be bound.
pub fn listen(addr: SocketAddr, reuse_port: bool) -> io::Result<std::net::TcpListener> {
    // So many may connect at once, if the kernel's `somaxconn` allows it: others would be cut off when they first say something.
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

/// A connection on its way to its worker.
#[derive(Debug)]
pub(crate) struct Accepted {
    pub(crate) connection: Released,
    pub(crate) remote: SocketAddr,
    /// Another process has served it before.
    pub(crate) was_open: bool,
    /// Held while the connection lives.
    pub(crate) guards: (Counted, LoadGuard, Option<ConnectionSlot>),
}

/// One connection of the server's limit, given back on drop.
#[derive(Debug)]
pub(crate) struct Counted(Arc<AtomicUsize>);

impl Drop for Counted {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Relaxed);
    }
}

/// What new connections come from.
enum Listener {
    Tcp(TcpListener),
    Unix(UnixListener),
}

impl Listener {
    fn new(listening: Listening) -> io::Result<Self> {
        Ok(match listening {
            Listening::Tcp(listener) => Self::Tcp(TcpListener::from_std(listener)?),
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
                Ok((as_tcp(stream.into_std()?), LOCAL))
            }
        }
    }
}

#[derive(Debug)]
struct Acceptor {
    fixed_worker: Option<usize>,
    to_workers: Vec<mpsc::UnboundedSender<Accepted>>,
    workers: Workers,
    connections: Arc<AtomicUsize>,
    connections_max: usize,
    pool: Option<&'static ConnectionPool>,
    stats: Arc<Stats>,
    policy: PortPolicy,
}

impl Acceptor {
    async fn run(self, listener: Listening, mut phase: watch::Receiver<Phase>) {
        let listener = match Listener::new(listener) {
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
                    if self.policy.admits(remote, || stream.local_addr().ok()) {
                        self.hand_over(remote, Released::new(stream, Vec::new()), false);
                    }
                }
                Err(error) => {
                    // Out of file descriptors, most often: the ones in use must end first.
                    tracing::warn!(%error, "cannot accept a connection");
                    sleep(Duration::from_millis(20)).await;
                }
            }
        }
    }

    fn hand_over(&self, remote: SocketAddr, connection: Released, was_open: bool) {
        let counted = Counted(self.connections.clone());
        if self.connections.fetch_add(1, Relaxed) >= self.connections_max {
            Stats::add(&self.stats.connections_refused, 1);
            tracing::warn!(%remote, limit = self.connections_max, "connection refused: too many");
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
        // A send fails when the worker's part has ended: the server is stopping and the socket closes.
        let _ = self.to_workers[index].send(Accepted {
            connection,
            remote,
            was_open,
            guards: (counted, load, slot),
        });
    }
}
