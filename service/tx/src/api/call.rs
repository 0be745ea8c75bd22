//! A client connection and its phase-two calls in flight.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::rc::Rc;
use std::time::Duration;

use diwan_core_net::admission::Reservation;
use diwan_core_net::{CloseReason, Connection};
use diwan_wire_seata::body::{self, BodyEncoding};
use diwan_wire_seata::frame::Kind;
use diwan_wire_seata::{
    BranchEndRequest, BranchEndResponse, BranchStatus, IdentifyRequest, Message,
};
use tokio::time::Instant;

use super::connections::BegunTransactions;
use super::queue::RequestQueue;
use super::versions::ClientVersion;

/// Timeout of a call to a resource manager. A timed-out call is retried later, possibly on another
/// connection.
///
/// Source: apache/incubator-seata:common/src/main/java/org/apache/seata/common/DefaultValues.java
/// (`DEFAULT_RPC_RM_REQUEST_TIMEOUT`).
const CALL_TIMEOUT: Duration = Duration::from_secs(15);

/// Delay before a connection is closed in place of a response.
const CLOSE_DELAY: Duration = Duration::from_secs(1);

/// Result of a phase-two call.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct CallResult {
    /// The status that the resource manager returned, or `None` if there was no response.
    pub(super) status: Option<BranchStatus>,
    /// The reason of a failure, for operators.
    pub(super) reason: String,
}

impl CallResult {
    pub(super) fn no_response(reason: String) -> Self {
        Self {
            status: None,
            reason,
        }
    }
}

type CallCallback = Box<dyn FnOnce(CallResult)>;

struct PendingCall {
    branch: i64,
    deadline: Instant,
    done: CallCallback,
}

/// A client connection and its registration.
pub(super) struct Channel {
    /// Number of the connection, which this node does not reuse after a restart.
    id: u64,
    pub(super) connection: Rc<Connection>,
    /// Encoding of the client's last message, which is also used for calls to the client.
    pub(super) encoding: Cell<BodyEncoding>,
    client: RefCell<Rc<Client>>,
    pub(super) resources: RefCell<Vec<Rc<str>>>,
    pub(super) begun: RefCell<BegunTransactions>,
    next_id: Cell<i32>,
    pending: RefCell<BTreeMap<i32, PendingCall>>,
    is_closing: Cell<bool>,
    /// Number of the client's requests that await a response.
    pending_requests: Cell<usize>,
    /// Whether the last call on this connection timed out. Other connections of the same resource
    /// are then preferred.
    is_silent: Cell<bool>,
}

/// Guard that counts a pending request of a connection and holds its memory reservation.
pub(super) struct PendingRequestGuard {
    channel: Rc<Channel>,
    _reservation: Option<Reservation>,
}

impl PendingRequestGuard {
    pub(super) fn new(channel: &Rc<Channel>, reservation: Option<Reservation>) -> Self {
        channel
            .pending_requests
            .set(channel.pending_requests.get() + 1);
        Self {
            channel: channel.clone(),
            _reservation: reservation,
        }
    }
}

impl std::ops::Deref for PendingRequestGuard {
    type Target = Rc<Channel>;

    fn deref(&self) -> &Rc<Channel> {
        &self.channel
    }
}

impl Drop for PendingRequestGuard {
    fn drop(&mut self) {
        self.pending_requests.set(self.pending_requests.get() - 1);
    }
}

/// Identity of the client on a connection.
#[derive(Clone, Debug, Default)]
pub(super) struct Client {
    pub(super) application: String,
    pub(super) group: String,
    /// Client ID, as `application:ip:port`.
    pub(super) id: String,
    pub(super) version: ClientVersion,
}

/// Returns the address in a client ID, `application:ip:port`, if the ID is of this application.
pub(super) fn address_in_client_id(id: &str, application: &str) -> Option<SocketAddr> {
    id.strip_prefix(application)?
        .strip_prefix(':')?
        .parse()
        .ok()
}

impl Channel {
    pub(super) fn new(id: u64, connection: Rc<Connection>) -> Rc<Self> {
        Rc::new(Self {
            id,
            connection,
            encoding: Cell::new(BodyEncoding::DEFAULT),
            client: RefCell::default(),
            resources: RefCell::default(),
            begun: RefCell::default(),
            next_id: Cell::new(1),
            pending: RefCell::default(),
            is_closing: Cell::new(false),
            pending_requests: Cell::new(0),
            is_silent: Cell::new(false),
        })
    }

    pub(super) fn id(&self) -> u64 {
        self.id
    }

    /// Closes the connection after [`CLOSE_DELAY`]. The delay lets the client's other requests
    /// finish and keeps it from retrying too soon.
    pub(super) fn close_after_delay(self: &Rc<Self>) {
        if !self.is_closing.replace(true) {
            let channel = self.clone();
            tokio::task::spawn_local(async move {
                tokio::time::sleep(CLOSE_DELAY).await;
                channel.connection.close(CloseReason::Requested);
            });
        }
    }

    pub(super) fn identify(&self, identity: IdentifyRequest) {
        let id = format!("{}:{}", identity.application_id, self.connection.remote());
        *self.client.borrow_mut() = Rc::new(Client {
            application: identity.application_id,
            group: identity.transaction_group,
            id,
            version: ClientVersion::parse(&identity.version),
        });
    }

    pub(super) fn client(&self) -> Rc<Client> {
        self.client.borrow().clone()
    }

    pub(super) fn write(&self, kind: Kind, encoding: BodyEncoding, id: i32, message: &Message) {
        self.connection.write(|outbox| {
            body::write_message_frame(outbox.buffer(), kind, encoding, id, message)
        });
    }

    fn next_message_id(&self) -> i32 {
        let id = self.next_id.get();
        self.next_id.set(id.checked_add(1).unwrap_or(1));
        id
    }

    /// Sends a one-way message.
    pub(super) fn send_oneway(&self, message: &Message) {
        self.write(
            Kind::Oneway,
            self.encoding.get(),
            self.next_message_id(),
            message,
        );
    }

    /// Sends a commit or rollback request for a branch. `done` is called exactly once.
    pub(super) fn call_branch(&self, commit: bool, end: BranchEndRequest, done: CallCallback) {
        let id = self.next_message_id();
        let branch = end.branch_id;
        let message = if commit {
            Message::BranchCommit(end)
        } else {
            Message::BranchRollback(end)
        };

        self.write(Kind::Request, self.encoding.get(), id, &message);
        let pending = PendingCall {
            branch,
            deadline: Instant::now() + CALL_TIMEOUT,
            done,
        };
        self.pending.borrow_mut().insert(id, pending);
    }

    pub(super) fn on_call_response(
        &self,
        id: i32,
        ended: &BranchEndResponse,
        queue: &RequestQueue,
    ) {
        self.is_silent.set(false);
        let pending = self.pending.borrow_mut().remove(&id);
        let Some(pending) = pending.filter(|pending| pending.branch == ended.branch_id) else {
            // The response is late or matches no call. An XA branch would not repeat it.
            if ended.outcome.failure.is_none() && !self.client().version.hides_unknown_xa_branch() {
                queue.confirmations.add(ended.branch_id, ended.status);
            }
            return queue.count_malformed();
        };

        (pending.done)(match &ended.outcome.failure {
            None => CallResult {
                status: Some(ended.status),
                reason: String::new(),
            },
            Some(reason) => CallResult {
                status: Some(BranchStatus::Unknown),
                reason: format!("the resource manager returned an error: {reason:.500}"),
            },
        });
    }

    /// Fails the calls that have timed out, and returns the next deadline.
    pub(super) fn expire_calls(&self, now: Instant) -> Option<Instant> {
        loop {
            let mut pending = self.pending.borrow_mut();
            // Deadlines increase with IDs, so the first entry expires first.
            let first = pending.first_entry()?;
            if first.get().deadline > now {
                return Some(first.get().deadline);
            }

            let expired = first.remove();
            drop(pending);
            self.is_silent.set(true);
            (expired.done)(CallResult::no_response(format!(
                "the resource manager did not respond within {CALL_TIMEOUT:?}"
            )));
        }
    }

    /// Returns whether the client has registered a resource. Clients register a comma-separated
    /// list, so an ID that contains commas was registered as several parts.
    pub(super) fn serves(&self, resource: &str) -> bool {
        let registered = self.resources.borrow();
        let mut parts = resource.split(',').filter(|part| !part.is_empty());
        parts.all(|part| registered.iter().any(|candidate| **candidate == *part))
    }

    /// Returns whether the client is waiting for a response.
    pub(super) fn has_pending_requests(&self) -> bool {
        self.pending_requests.get() > 0
    }

    /// Returns whether the last call on this connection timed out.
    pub(super) fn is_silent(&self) -> bool {
        self.is_silent.get()
    }

    pub(super) fn on_closed(self: &Rc<Self>, queue: &RequestQueue) {
        queue.remove_resources(self);
        for (_, pending) in std::mem::take(&mut *self.pending.borrow_mut()) {
            (pending.done)(CallResult::no_response(
                "the connection to the resource manager was closed".into(),
            ));
        }
    }
}
