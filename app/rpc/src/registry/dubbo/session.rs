//! A ZooKeeper session that keeps ephemeral nodes and watches, across reconnects and expiry.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::io;
use std::sync::Arc;
use std::time::Duration;

use diwan_core_net::Workers;
use diwan_wire_zookeeper::{
    Acl, Buffer, ConnectRequest, ConnectResponse, CreateRequest, DecodeError, DeleteRequest,
    ErrorCode, PathRequest, Record as _, Request, Response, ServerPacket, SetDataRequest,
    write_packet,
};
use parking_lot::{Mutex, MutexGuard};
use tokio::net::TcpStream;
use tokio::sync::{Notify, oneshot, watch};
use tokio::time::{sleep, timeout};

use super::store::StoreError;
use crate::registry::ZooKeeper;
use crate::registry::zookeeper::{Connection, ancestor_paths};

const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
const RECONNECT_DELAY: Duration = Duration::from_millis(500);

/// The data of nodes by their names.
pub(super) type Nodes = BTreeMap<String, Arc<[u8]>>;
type Outcome = Result<Response, ErrorCode>;

/// The reason why a connection to ZooKeeper failed or ended.
#[derive(Debug, thiserror::Error)]
enum LinkError {
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error(transparent)]
    Decode(#[from] DecodeError),
    #[error("no connection in time")]
    ConnectTimeout,
    #[error("no response within {0:?}")]
    ResponseTimeout(Duration),
    #[error("a response without a request")]
    UnexpectedResponse,
    #[error("the session has expired")]
    SessionExpired,
}

/// The part of a node that is watched.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum WatchKind {
    /// The data of the node itself, under an empty name.
    Data,
    /// The names of its children.
    Names,
    /// Its children with their data.
    Children,
}

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
enum Work {
    /// Creates, updates or deletes an ephemeral node.
    Write(String),
    Read(String, WatchKind),
}

#[derive(Default)]
struct SessionState {
    /// The ephemeral nodes that should exist, each with the ID of its guard.
    nodes: BTreeMap<String, (u64, Vec<u8>)>,
    watches: BTreeMap<(String, WatchKind), watch::Sender<Option<Nodes>>>,
    agenda: BTreeSet<Work>,
    requests: VecDeque<(Request, oneshot::Sender<Outcome>)>,
    is_stopping: bool,
}

#[derive(Default)]
struct SharedSession {
    state: Mutex<SessionState>,
    has_work: Notify,
}

impl SharedSession {
    fn lock(&self) -> MutexGuard<'_, SessionState> {
        self.state.lock()
    }

    fn update_state<R>(&self, change: impl FnOnce(&mut SessionState) -> R) -> R {
        let result = change(&mut self.lock());
        self.has_work.notify_one();
        result
    }
}

/// The handle of a session. Dropping it closes the session.
pub(super) struct Session(Arc<SharedSession>);

/// An ephemeral node, which is deleted when this value is dropped.
pub(super) struct EphemeralNode(Arc<SharedSession>, String, u64);

impl Session {
    pub(super) fn start(ensemble: ZooKeeper, workers: &Workers) -> Self {
        let shared = Arc::new(SharedSession::default());
        let driven = shared.clone();
        workers.spawn(
            0,
            move || async move { run_session(&ensemble, &driven).await },
        );
        Self(shared)
    }

    /// Follows a node for as long as the session lasts. A missing node is empty.
    pub(super) fn watch(&self, path: String, view: WatchKind) -> watch::Receiver<Option<Nodes>> {
        self.0.update_state(|state| {
            state.agenda.insert(Work::Read(path.clone(), view));
            state.watches.entry((path, view)).or_default().subscribe()
        })
    }

    /// Keeps an ephemeral node, replacing an earlier one with the same path.
    pub(super) fn keep_ephemeral_node(&self, path: String, data: Vec<u8>) -> EphemeralNode {
        let id = diwan_core_random::random();
        self.0.update_state(|state| {
            state.agenda.insert(Work::Write(path.clone()));
            state.nodes.insert(path.clone(), (id, data));
        });
        EphemeralNode(self.0.clone(), path, id)
    }

    /// Sends a request, after all pending changes of ephemeral nodes. It needs a runtime.
    pub(super) async fn request(&self, request: Request) -> Result<Outcome, StoreError> {
        let (sender, outcome) = oneshot::channel();
        self.0.update_state(|state| {
            state.requests.retain(|(_, sender)| !sender.is_closed());
            state.requests.push_back((request, sender));
        });
        let outcome = timeout(REQUEST_TIMEOUT, outcome)
            .await
            .ok()
            .and_then(Result::ok);
        outcome.ok_or(StoreError::ZooKeeperUnavailable)
    }
}

impl Drop for Session {
    fn drop(&mut self) {
        self.0.update_state(|state| state.is_stopping = true);
    }
}

impl Drop for EphemeralNode {
    fn drop(&mut self) {
        self.0.update_state(|state| {
            if state
                .nodes
                .get(&self.1)
                .is_some_and(|(id, _)| *id == self.2)
            {
                state.nodes.remove(&self.1);
                state.agenda.insert(Work::Write(self.1.clone()));
            }
        });
    }
}

pub(super) fn create_request(path: &str, data: Vec<u8>, flags: i32) -> Request {
    Request::Create(CreateRequest {
        path: path.to_owned(),
        data: Buffer(data),
        acl: vec![Acl::open_to_anyone()],
        flags,
    })
}

/// Keeps a session open until it is stopped, and tries the ensemble's servers in turn. A new
/// connection resumes the previous session unless that has expired.
async fn run_session(ensemble: &ZooKeeper, shared: &SharedSession) {
    let new_session = ConnectRequest {
        timeout_ms: ensemble
            .session_timeout
            .as_millis()
            .try_into()
            .unwrap_or(i32::MAX),
        password: Buffer(vec![0; 16]),
        ..ConnectRequest::default()
    };
    let mut session = new_session.clone();
    let mut last_error = String::new();

    let first = diwan_core_random::random() as usize % ensemble.servers.len().max(1);
    for server in ensemble.servers.iter().cycle().skip(first) {
        let connected = timeout(REQUEST_TIMEOUT, SessionLink::open(server, &session, shared)).await;
        let result = match connected.unwrap_or(Err(LinkError::ConnectTimeout)) {
            // ZooKeeper reports an expired session by granting no timeout.
            Ok((_, granted)) if granted.timeout_ms <= 0 => {
                session = new_session.clone();
                Err(LinkError::SessionExpired)
            }
            Ok((mut link, granted)) => {
                (session.session_id, session.password) = (granted.session_id, granted.password);
                last_error.clear();
                link.serve().await
            }
            Err(error) => Err(error),
        };
        let error = result
            .err()
            .map(|error| error.to_string())
            .unwrap_or_default();

        if shared.lock().is_stopping {
            return;
        }
        // Do not repeat the same warning.
        if std::mem::replace(&mut last_error, error) != last_error {
            tracing::warn!(
                server,
                error = last_error,
                "no connection to ZooKeeper; reconnecting"
            );
        }

        sleep(RECONNECT_DELAY).await;
    }
}

impl SharedSession {
    /// Schedules a read for each watch that a change of the node at `path` affects.
    fn schedule_reads_after_change(&self, path: &str) {
        let parent = path.rsplit_once('/').map_or("", |(parent, _)| parent);
        let views = [WatchKind::Data, WatchKind::Names, WatchKind::Children]
            .map(|view| (path.to_owned(), view));
        let state = &mut *self.lock();
        let watched = views
            .into_iter()
            .chain([(parent.to_owned(), WatchKind::Children)]);
        let watched = watched.filter(|key| state.watches.contains_key(key));
        state
            .agenda
            .extend(watched.map(|(path, view)| Work::Read(path, view)));
    }
}

/// One connection of the session. It has one request in flight at a time.
struct SessionLink<'s> {
    shared: &'s SharedSession,
    connection: Connection,
    session_id: i64,
    /// A third of the session timeout.
    ping_interval: Duration,
    last_xid: i32,
    /// The data of the children that have a watch on this connection, by their paths.
    cached: BTreeMap<String, Arc<[u8]>>,
}

impl<'s> SessionLink<'s> {
    async fn open(
        server: &str,
        session: &ConnectRequest,
        shared: &'s SharedSession,
    ) -> Result<(Self, ConnectResponse), LinkError> {
        let stream = TcpStream::connect(server).await?;
        stream.set_nodelay(true)?;
        let mut connection = Connection::new(stream.peer_addr()?, stream);

        write_packet(connection.write_buffer(), |out| session.write(out));
        let mut granted = None;
        let granted = loop {
            connection.flush_and_read().await?;
            connection.drain_packets::<LinkError>(|packet| {
                granted = Some(ConnectResponse::decode(packet)?);
                Ok(())
            })?;
            if let Some(granted) = granted.take() {
                break granted;
            }
        };

        let link = Self {
            shared,
            connection,
            session_id: granted.session_id,
            ping_interval: Duration::from_millis(granted.timeout_ms.max(300) as u64 / 3),
            last_xid: 0,
            cached: BTreeMap::new(),
        };
        Ok((link, granted))
    }

    /// Works until the connection fails or the session is closed.
    async fn serve(&mut self) -> Result<(), LinkError> {
        // Watches belong to a connection, and the nodes may belong to an expired session.
        self.shared.update_state(|state| {
            state
                .agenda
                .extend(state.nodes.keys().cloned().map(Work::Write));
            state.agenda.extend(
                state
                    .watches
                    .keys()
                    .map(|(path, view)| Work::Read(path.clone(), *view)),
            );
        });

        // Work that the server has rejected. It is retried after the next ping.
        let mut rejected = Vec::new();
        loop {
            let (work, is_stopping) = {
                let mut state = self.shared.lock();
                (state.agenda.pop_first(), state.is_stopping)
            };
            if is_stopping {
                return self.call(&Request::Close).await.map(drop);
            }

            // Pending writes and reads come first, then the requests of callers.
            if let Some(work) = work {
                let result = match &work {
                    Work::Write(path) => self.sync_ephemeral_node(path).await,
                    Work::Read(path, view) => self.read_and_watch(path, *view).await,
                };
                // A deletion must not be lost with the connection.
                let result = result.inspect_err(|_| {
                    self.shared
                        .lock()
                        .agenda
                        .extend(rejected.drain(..).chain([work.clone()]))
                })?;
                if let Err(code) = result {
                    let (Work::Write(path) | Work::Read(path, _)) = &work;
                    tracing::warn!(path, %code, "ZooKeeper has rejected a request, which will be retried");
                    rejected.push(work);
                }
                continue;
            }

            let request = self.shared.lock().requests.pop_front();
            if let Some((request, sender)) = request {
                let _ = sender.send(self.call(&request).await?);
                continue;
            }

            // With nothing to do, wait for work, a watch event or the next ping.
            let shared = self.shared;
            let ping_interval = self.ping_interval;
            let woken = tokio::select! {
                () = shared.has_work.notified() => Ok(None),
                received = self.receive(None) => received,
                () = sleep(ping_interval) => Ok(None),
            };
            woken?;

            if shared.lock().agenda.is_empty() {
                let _ = self.call(&Request::Ping).await?;
                shared.lock().agenda.extend(rejected.drain(..));
            }
        }
    }

    /// Waits for data, handles its events, and returns the response to `request` if it has arrived.
    async fn receive(&mut self, request: Option<&Request>) -> Result<Option<Outcome>, LinkError> {
        self.connection.flush_and_read().await?;

        let mut outcome = None;
        self.connection.drain_packets(|packet| {
            match (ServerPacket::decode(packet)?, request) {
                (ServerPacket::Event(event), _) => {
                    self.cached.remove(&event.path);
                    self.shared.schedule_reads_after_change(&event.path);
                }
                (ServerPacket::Reply(header), Some(request)) => {
                    outcome = Some(match header.code() {
                        ErrorCode::OK => Ok(Response::decode(request.op(), packet)?),
                        code => Err(code),
                    });
                }
                (ServerPacket::Reply(_), None) => {
                    return Err(LinkError::UnexpectedResponse);
                }
            }
            Ok(())
        })?;

        Ok(outcome)
    }

    async fn call(&mut self, request: &Request) -> Result<Outcome, LinkError> {
        self.last_xid = self.last_xid % i32::MAX + 1;
        let xid = if *request == Request::Ping {
            Request::PING_XID
        } else {
            self.last_xid
        };

        write_packet(self.connection.write_buffer(), |out| {
            request.write(xid, out)
        });
        let limit = self.ping_interval * 2;
        let response = async {
            loop {
                if let Some(outcome) = self.receive(Some(request)).await? {
                    return Ok(outcome);
                }
            }
        };
        timeout(limit, response)
            .await
            .unwrap_or(Err(LinkError::ResponseTimeout(limit)))
    }

    /// Makes an ephemeral node agree with the state. The outer error is that of the connection.
    async fn sync_ephemeral_node(
        &mut self,
        path: &str,
    ) -> Result<Result<(), ErrorCode>, LinkError> {
        // `None` means that the node must not exist.
        let desired_data = self
            .shared
            .lock()
            .nodes
            .get(path)
            .map(|(_, data)| data.clone());
        let owned_path = path.to_owned();
        // Version -1 matches any version of the node.
        let version = -1;

        // `None` means that the node does not exist.
        let is_owned_by_session = match self
            .call(&Request::Exists(PathRequest {
                path: owned_path.clone(),
                watch: false,
            }))
            .await?
        {
            Ok(Response::Stat(stat)) => Some(stat.ephemeral_owner == self.session_id),
            _ => None,
        };

        let delete = Request::Delete(DeleteRequest {
            path: owned_path.clone(),
            version,
        });
        let final_request = match (desired_data, is_owned_by_session) {
            (None, Some(true)) => delete,
            (None, _) => return Ok(Ok(())),
            (Some(data), Some(true)) => Request::SetData(SetDataRequest {
                path: owned_path,
                data: Buffer(data),
                version,
            }),
            (Some(data), _) => {
                // The node of an earlier session would disappear when that session expires.
                let stale = is_owned_by_session.map(|_| delete);
                for request in ancestor_paths(path)
                    .map(|parent| create_request(parent, Vec::new(), 0))
                    .chain(stale)
                {
                    // If this has failed for a reason that matters, so does the last step.
                    let _ = self.call(&request).await?;
                }
                create_request(path, data, CreateRequest::EPHEMERAL)
            }
        };

        Ok(self.call(&final_request).await?.map(drop))
    }

    /// Reads a node and renews its watches. The outer error is that of the connection.
    async fn read_and_watch(
        &mut self,
        path: &str,
        view: WatchKind,
    ) -> Result<Result<(), ErrorCode>, LinkError> {
        let watching = |path: &str| PathRequest {
            path: path.to_owned(),
            watch: true,
        };
        let request = if view == WatchKind::Data {
            Request::GetData
        } else {
            Request::Children
        };

        let mut nodes = Nodes::new();
        match self.call(&request(watching(path))).await? {
            Ok(Response::Data(data, _)) => drop(nodes.insert(String::new(), data.0.into())),
            Ok(Response::Children(names, _)) if view == WatchKind::Names => {
                nodes.extend(names.into_iter().map(|name| (name, Arc::default())))
            }
            Ok(Response::Children(names, _)) => nodes = self.read_children(path, names).await?,
            // Only `exists` can watch a node that does not exist.
            Ok(_) | Err(ErrorCode::NO_NODE) => {
                // If it has been created in the meantime, read it again.
                if self.call(&Request::Exists(watching(path))).await?.is_ok() {
                    self.shared
                        .lock()
                        .agenda
                        .insert(Work::Read(path.to_owned(), view));
                    return Ok(Ok(()));
                }
            }
            Err(code) => return Ok(Err(code)),
        }

        if let Some(sender) = self.shared.lock().watches.get(&(path.to_owned(), view)) {
            sender.send_if_modified(|current| current.replace(nodes) != *current);
        }
        Ok(Ok(()))
    }

    /// Returns the data of the children `names` of `path`. Reads and watches those that are not
    /// cached.
    async fn read_children(&mut self, path: &str, names: Vec<String>) -> Result<Nodes, LinkError> {
        let mut nodes = Nodes::new();
        for name in names {
            let child = format!("{path}/{name}");
            if !self.cached.contains_key(&child) {
                let request = Request::GetData(PathRequest {
                    path: child.clone(),
                    watch: true,
                });
                let Ok(Response::Data(data, _)) = self.call(&request).await? else {
                    continue;
                };

                // An event that has arrived with the response may have outdated it.
                let reread = Work::Read(path.to_owned(), WatchKind::Children);
                if self.shared.lock().agenda.contains(&reread) {
                    nodes.insert(name, data.0.into());
                    continue;
                }
                self.cached.insert(child.clone(), data.0.into());
            }
            nodes.extend(self.cached.get(&child).map(|data| (name, data.clone())));
        }
        Ok(nodes)
    }
}
