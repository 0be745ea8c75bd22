//! The coordinator's network layer, for Seata clients and for the other nodes of the cluster. One
//! thread handles all connections, proposals to the log and their results.

mod admin;
mod call;
mod console;
mod peers;
mod queue;
mod request;
mod session;

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use diwan_net::admission::Admission;
use diwan_net::{
    Connection, Protocol, ProtocolWorker, Recognition, Server, ServerOptions, Session,
};
use diwan_seata::GlobalStatus;
use diwan_seata::frame::MAGIC;
use diwan_service_host::{Barrier, Proposer};
use prost::Message as _;
use tokio::sync::{mpsc, watch};

use crate::state::{Shared, Signal};
use peers::{PeerOperation, PeerRequest, PeerResponse, Ports};
use queue::RequestQueue;

/// Timeout for querying another node's addresses. A node that does not respond is omitted from the
/// cluster list.
const PORTS_TIMEOUT: Duration = Duration::from_millis(500);

/// Options for starting a coordinator.
pub struct Options {
    /// Listen address for Seata clients.
    pub listen: SocketAddr,
    /// Address that clients use to reach this node. It is the prefix of every XID.
    pub advertise: String,
    /// Advertised address of the HTTP API.
    pub control: String,
    /// Connection limits. The server always uses one worker thread.
    pub server: ServerOptions,
    /// Replicated state of the coordinator.
    pub shared: Shared,
    /// Notifications from the log.
    pub signals: mpsc::UnboundedReceiver<Signal>,
    /// Proposer that appends entries to the log.
    pub propose: Arc<dyn Proposer>,
    /// Read barrier that confirms leadership before the state is read.
    pub barrier: Arc<dyn Barrier>,
    /// The other nodes of the cluster, or `None` for a standalone node.
    pub nodes: Option<peers::Nodes>,
    /// Timeout for requests that have no safe error response, such as a commit. See
    /// [`DECISION_TIMEOUT`].
    pub decision_timeout: Duration,
}

/// Returns the default server options. Clients send a heartbeat every 5 s, and a connection is
/// closed after 15 s of inactivity, as in Seata.
///
/// Source:
/// apache/incubator-seata:core/src/main/java/org/apache/seata/core/rpc/netty/NettyBaseConfig.java
/// (`MAX_READ_IDLE_SECONDS`).
pub fn server_options() -> ServerOptions {
    let mut options = ServerOptions::default();
    options.limits.idle_timeout = Duration::from_secs(15);
    options.admission = Some(Admission::CLIENT);
    options
}

/// Default timeout for requests that have no safe error response. It is slightly shorter than the
/// timeout of Seata clients.
pub const DECISION_TIMEOUT: Duration = Duration::from_secs(25);

pub use peers::{Nodes, TX_CLASS};

/// The current leader and its epoch.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Leadership {
    leader: Option<String>,
    epoch: u64,
}

/// Statistics of a coordinator.
#[derive(Clone, Debug, Default)]
pub struct Status {
    /// Number of client connections.
    pub connections: u64,
    /// Number of transactions begun since this process loaded its state.
    pub begun: u64,
    /// Number of transactions ended since this process loaded its state, by final status.
    pub ended: BTreeMap<GlobalStatus, u64>,
    /// Number of open transactions, by status.
    pub open: BTreeMap<GlobalStatus, u64>,
    /// Number of open transactions that need an operator or keep failing.
    pub stuck: u64,
    /// Number of locked rows.
    pub locked_rows: u64,
}

type Task = Box<dyn FnOnce(&Rc<RequestQueue>) + Send>;

/// Thread-safe handle to a running coordinator.
#[derive(Clone)]
pub struct Handle {
    addr: SocketAddr,
    tasks: mpsc::UnboundedSender<Task>,
    server: Arc<Mutex<Option<Server>>>,
    shared: Shared,
    ports: Ports,
    nodes: Option<Nodes>,
    leadership: watch::Receiver<Leadership>,
}

impl Handle {
    fn leadership(&self) -> watch::Receiver<Leadership> {
        self.leadership.clone()
    }

    /// Returns the responsive nodes with their addresses, and the current leader.
    async fn nodes(&self) -> (Vec<(String, Ports)>, Leadership) {
        let own = self.nodes.as_ref().map_or("", |nodes| &*nodes.name);
        let mut all = vec![(own.to_owned(), self.ports.clone())];
        if let Some(nodes) = &self.nodes {
            let others = nodes.all.borrow().clone();
            for other in others.into_iter().filter(|other| *other != nodes.name) {
                let said = PeerRequest {
                    kind: Some(PeerOperation::Ports(true)),
                };
                let called = nodes.caller.request(&other, said.encode_to_vec().into());
                let answered = tokio::time::timeout(PORTS_TIMEOUT, called).await;
                let answered = answered.ok().and_then(Result::ok);
                let answered = answered.and_then(|content| PeerResponse::decode(&content[..]).ok());
                all.extend(answered.and_then(|answered| Some((other, answered.ports?))));
            }
        }
        (all, self.leadership.borrow().clone())
    }

    /// Returns the address on which clients connect.
    pub fn addr(&self) -> SocketAddr {
        self.addr
    }

    /// Returns this node's replica of the state.
    pub fn state(&self) -> &Shared {
        &self.shared
    }

    /// Returns the number of client connections.
    pub fn connections(&self) -> usize {
        let server = self.server.lock().unwrap_or_else(PoisonError::into_inner);
        server.as_ref().map_or(0, Server::connections)
    }

    /// Returns the current statistics.
    pub fn status(&self) -> Status {
        let state = self.shared.lock();
        let mut status = Status {
            connections: self.connections() as u64,
            begun: state.begun(),
            ended: state.ended().filter(|(_, count)| *count > 0).collect(),
            locked_rows: state.locked_rows() as u64,
            ..Status::default()
        };
        let frozen = state.frozen();
        drop(state);
        for global in frozen.globals() {
            *status.open.entry(global.status).or_default() += 1;
            status.stuck += u64::from(admin::is_stuck(global));
        }
        status
    }

    /// Handles a request from another node. `answer` is called with the response, unless the
    /// request is malformed.
    pub fn received(&self, content: Bytes, answer: impl FnOnce(Bytes) + Send + 'static) {
        let _ = self.tasks.send(Box::new(move |queue| {
            peers::received(queue, &content, Box::new(answer));
        }));
    }

    /// Closes all connections and stops the coordinator.
    pub async fn stop(&self) {
        let server = self.server.lock();
        let server = server.unwrap_or_else(PoisonError::into_inner).take();
        if let Some(server) = server {
            server.stop(Duration::from_secs(1)).await;
        }
    }
}

/// Starts a coordinator.
///
/// # Errors
///
/// Returns an error if the address cannot be bound or the thread cannot be spawned.
pub fn start(options: Options) -> io::Result<Handle> {
    let (tasks, todo) = mpsc::unbounded_channel();
    let mut server = options.server.clone();
    server.workers = Some(1);
    let (listen, shared) = (options.listen, options.shared.clone());
    let (nodes, ports) = (
        options.nodes.clone(),
        Ports {
            transaction: options.advertise.clone(),
            control: options.control.clone(),
        },
    );
    let (leadership, leadership_seen) = watch::channel(Leadership::default());
    let protocol: Arc<dyn Protocol> = Arc::new(Seata {
        once: Mutex::new(Some((options, todo, leadership))),
        tasks: tasks.clone(),
    });
    let server = Server::start(listen, vec![protocol], server)?;
    Ok(Handle {
        addr: server.local_addr(),
        tasks,
        server: Arc::new(Mutex::new(Some(server))),
        shared,
        ports,
        nodes,
        leadership: leadership_seen,
    })
}

type Beginning = (
    Options,
    mpsc::UnboundedReceiver<Task>,
    watch::Sender<Leadership>,
);

struct Seata {
    once: Mutex<Option<Beginning>>,
    tasks: mpsc::UnboundedSender<Task>,
}

impl Protocol for Seata {
    fn recognize(&self, first: &[u8]) -> Recognition {
        let known = first.len().min(MAGIC.len());
        if first[..known] != MAGIC[..known] {
            Recognition::No
        } else if known < MAGIC.len() {
            Recognition::More
        } else {
            Recognition::Yes
        }
    }

    fn worker(&self) -> Box<dyn ProtocolWorker> {
        let once = self
            .once
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .take();
        // There is only one worker, so this runs once.
        let queue = once.map(|(options, todo, leadership)| {
            let (queue, signals) = RequestQueue::new(options, self.tasks.clone(), leadership);
            tokio::task::spawn_local(queue.clone().run(todo, signals));
            queue
        });
        Box::new(Worker { queue })
    }
}

struct Worker {
    queue: Option<Rc<RequestQueue>>,
}

impl ProtocolWorker for Worker {
    fn open(&self, connection: Rc<Connection>) -> Box<dyn Session> {
        match &self.queue {
            Some(queue) => Box::new(session::SeataSession::new(queue.clone(), connection)),
            None => unreachable!("the coordinator's only worker must own the request queue"),
        }
    }
}
