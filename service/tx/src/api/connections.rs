//! The connected clients and their open transactions, for which a drain waits.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, VecDeque};
use std::net::SocketAddr;
use std::rc::Rc;
use std::time::Duration;

use diwan_core_net::{CloseReason, Connection};
use diwan_core_rollout::APPLICATION_LABEL;
use diwan_service_role::ConnectionQuery;
use diwan_storage_service_host::wait_for_barriers;
use diwan_wire_admin::instances::{ConnectionKind, InstanceConnection, ProcessHint};
use diwan_wire_seata::GlobalStatus;
use tokio::sync::oneshot;

use super::Handle;
use super::call::{Channel, address_in_client_id};
use crate::state::{Global, SharedCoordinator};

/// Time for which a count of transactions waits until this node's state is current.
const BARRIER_TIMEOUT: Duration = Duration::from_millis(500);
/// Number of a connection's newest transactions that are kept even if the state lacks them. A
/// follower may not have applied them yet.
const RECENT_TRANSACTIONS: usize = 256;
/// Number of timed-out connections that a node remembers.
const TIMED_OUT_MAX: usize = 10_000;

/// The open connections by their IDs.
#[derive(Default)]
pub(super) struct OpenChannels {
    by_id: RefCell<BTreeMap<u64, OpenChannel>>,
    last_id: Cell<u64>,
    /// The IDs of the latest connections that were closed because their clients stopped responding.
    timed_out: RefCell<VecDeque<u64>>,
}

struct OpenChannel {
    channel: Rc<Channel>,
    opened_ms: u64,
}

/// The IDs of the transactions that were begun on a connection. Some of them have ended.
#[derive(Default)]
pub(super) struct BegunTransactions {
    ids: Vec<i64>,
    next_sweep_len: usize,
}

/// The facts by which transactions are attributed to a connection.
struct ClientActivity {
    id: u64,
    application: String,
    peer: SocketAddr,
    opened_ms: u64,
    /// The IDs from [`BegunTransactions`], sorted.
    begun: Vec<i64>,
    has_resources: bool,
    awaits_response: bool,
}

impl BegunTransactions {
    pub(super) fn add(&mut self, id: i64, shared: &SharedCoordinator) {
        self.ids.push(id);
        if self.ids.len() < self.next_sweep_len.max(2 * RECENT_TRANSACTIONS) {
            return;
        }

        let recent = self.ids.split_off(self.ids.len() - RECENT_TRANSACTIONS);
        let state = shared.lock();
        self.ids.retain(|id| state.global(*id).is_some());
        self.ids.extend(recent);
        self.next_sweep_len = 2 * self.ids.len();
    }
}

impl OpenChannels {
    /// Adds a connection. Its ID starts from the date, so that a restarted node does not reuse it.
    pub(super) fn open(&self, connection: Rc<Connection>, opened_ms: u64) -> Rc<Channel> {
        let id = (self.last_id.get() + 1).max(opened_ms << 16);
        self.last_id.set(id);
        let channel = Channel::new(id, connection);
        let open = OpenChannel {
            channel: channel.clone(),
            opened_ms,
        };
        self.by_id.borrow_mut().insert(id, open);
        channel
    }

    pub(super) fn get(&self, id: u64) -> Option<Rc<Channel>> {
        Some(self.by_id.borrow().get(&id)?.channel.clone())
    }

    pub(super) fn remove(&self, channel: &Channel, reason: &CloseReason) {
        self.by_id.borrow_mut().remove(&channel.id());

        if matches!(reason, CloseReason::Idle(_)) && !channel.resources.borrow().is_empty() {
            let mut timed_out = self.timed_out.borrow_mut();
            timed_out.push_front(channel.id());
            timed_out.truncate(TIMED_OUT_MAX);
        }
    }

    pub(super) fn has_timed_out(&self, id: u64) -> bool {
        self.timed_out.borrow().contains(&id)
    }

    /// Describes the connections on which a client has registered.
    fn activities(&self, query: &ConnectionQuery) -> Vec<ClientActivity> {
        let mut activities = Vec::new();
        for (id, OpenChannel { channel, opened_ms }) in self.by_id.borrow().iter() {
            let client = channel.client();
            let peer = channel.connection.remote();
            if client.id.is_empty() || !query.includes_host(&peer.ip().to_string()) {
                continue;
            }

            let mut begun = channel.begun.borrow().ids.clone();
            begun.sort_unstable();
            activities.push(ClientActivity {
                id: *id,
                application: client.application.clone(),
                peer,
                opened_ms: *opened_ms,
                begun,
                has_resources: !channel.resources.borrow().is_empty(),
                awaits_response: channel.has_pending_requests(),
            });
        }
        activities
    }
}

impl ClientActivity {
    fn to_connection(&self) -> InstanceConnection {
        let host = self.peer.ip().to_canonical().to_string();
        InstanceConnection {
            kind: ConnectionKind::Transactions,
            name: self.application.clone(),
            peer: Some(host.clone()),
            host,
            labels: [(APPLICATION_LABEL.to_owned(), self.application.clone())].into(),
            socket: Some(self.id.to_string()),
            process_hint: Some(ProcessHint {
                fact: "transaction application".to_owned(),
                value: self.application.clone(),
            }),
            is_available: true,
            ..InstanceConnection::default()
        }
    }

    /// Returns whether the client may still have to commit or roll back `global`.
    fn may_decide(&self, global: &Global) -> bool {
        // The client may have begun an older transaction on a connection that it has lost.
        let is_older =
            global.begun_ms < self.opened_ms && global.origin.application == self.application;
        global.status == GlobalStatus::Begin
            && (is_older || self.begun.binary_search(&global.id).is_ok())
    }

    /// Returns whether a branch of `global` needs the client for its second phase.
    fn has_branch_in(&self, global: &Global) -> bool {
        // The port changes when the client reconnects.
        let is_own = |client: &str| {
            let peer = address_in_client_id(client, &self.application);
            peer.is_some_and(|peer| peer.ip().to_canonical() == self.peer.ip().to_canonical())
        };

        // A stuck transaction waits for an operator, and not for the client.
        let mut branches = global.branches.iter();
        self.has_resources && !global.is_stuck() && branches.any(|branch| is_own(&branch.client))
    }
}

impl Handle {
    /// Returns this node's clients, with the open transactions of those that are drained.
    pub(crate) async fn client_connections(
        &self,
        query: &ConnectionQuery,
    ) -> Vec<InstanceConnection> {
        let (sender, receiver) = oneshot::channel();
        let own_query = query.clone();
        let _ = self.tasks.send(Box::new(move |queue| {
            let _ = sender.send(queue.channels.activities(&own_query));
        }));

        let routing = self.routing.current();
        let mut frozen = None;
        let mut connections = Vec::new();
        for client in receiver.await.unwrap_or_default() {
            let mut connection = client.to_connection();
            if query.hosts.is_some() && routing.place(&connection).is_drained {
                if frozen.is_none() {
                    let barriers = std::slice::from_ref(&self.barrier);
                    let is_current = wait_for_barriers(barriers, BARRIER_TIMEOUT).await;
                    frozen = Some((self.shared.lock().freeze(), is_current));
                }

                if let Some((frozen, is_current)) = &frozen {
                    let globals = frozen.globals();
                    let open =
                        globals.filter(|it| client.may_decide(it) || client.has_branch_in(it));
                    let is_in_doubt = client.awaits_response || !is_current;
                    connection.pending = (open.count() as u64).max(is_in_doubt.into());
                }
            }
            connections.push(connection);
        }
        connections
    }
}
