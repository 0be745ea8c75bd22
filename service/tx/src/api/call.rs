//! Client connections, the resources that they serve, and phase-two calls in flight.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use diwan_net::admission::Reservation;
use diwan_net::{CloseReason, Connection};
use diwan_seata::body::{self, Speech};
use diwan_seata::frame::Kind;
use diwan_seata::{BranchEnd, BranchEnded, BranchStatus, BranchType, Identify, Message};
use tokio::time::Instant;

use super::queue::RequestQueue;

/// Timeout of a call to a resource manager. A timed-out call is retried later, possibly on another
/// connection.
///
/// Source: apache/incubator-seata:common/src/main/java/org/apache/seata/common/DefaultValues.java
/// (`DEFAULT_RPC_RM_REQUEST_TIMEOUT`).
const CALL_TIMEOUT: Duration = Duration::from_secs(15);

/// Delay before a connection is closed in place of a response.
const END_PAUSE: Duration = Duration::from_secs(1);

/// Result of a phase-two call: the branch status, or the reason why there is none.
pub(super) type CallResult = Result<BranchStatus, String>;
type Done = Box<dyn FnOnce(CallResult)>;

struct Pending {
    branch: i64,
    deadline: Instant,
    done: Done,
}

/// A client connection and its registration.
pub(super) struct Channel {
    pub(super) connection: Rc<Connection>,
    /// Encoding of the client's last message, which is also used for calls to the client.
    pub(super) speech: Cell<Speech>,
    client: RefCell<Rc<Client>>,
    pub(super) resources: RefCell<Vec<Rc<str>>>,
    next_id: Cell<i32>,
    pending: RefCell<BTreeMap<i32, Pending>>,
    ends: Cell<bool>,
    /// Number of the client's requests that await a response.
    asked: Cell<usize>,
    /// Whether the last call on this connection timed out. Other connections of the same resource
    /// are then preferred.
    is_silent: Cell<bool>,
}

/// Guard that counts a pending request of a connection and holds its memory reservation.
pub(super) struct Asking {
    channel: Rc<Channel>,
    _reservation: Option<Reservation>,
}

impl Asking {
    pub(super) fn new(channel: &Rc<Channel>, reservation: Option<Reservation>) -> Self {
        channel.asked.set(channel.asked.get() + 1);
        Self {
            channel: channel.clone(),
            _reservation: reservation,
        }
    }
}

impl std::ops::Deref for Asking {
    type Target = Rc<Channel>;

    fn deref(&self) -> &Rc<Channel> {
        &self.channel
    }
}

impl Drop for Asking {
    fn drop(&mut self) {
        self.asked.set(self.asked.get() - 1);
    }
}

/// Identity of the client on a connection.
#[derive(Clone, Debug, Default)]
pub(super) struct Client {
    pub(super) application: String,
    pub(super) group: String,
    /// Client ID, as `application:ip:port`.
    pub(super) id: String,
}

impl Channel {
    pub(super) fn new(connection: Rc<Connection>) -> Rc<Self> {
        Rc::new(Self {
            connection,
            speech: Cell::new(Speech::USUAL),
            client: RefCell::default(),
            resources: RefCell::default(),
            next_id: Cell::new(1),
            pending: RefCell::default(),
            ends: Cell::new(false),
            asked: Cell::new(0),
            is_silent: Cell::new(false),
        })
    }

    /// Closes the connection after [`END_PAUSE`]. The delay lets the client's other requests finish
    /// and keeps it from retrying too soon.
    pub(super) fn end_soon(self: &Rc<Self>) {
        if !self.ends.replace(true) {
            let channel = self.clone();
            tokio::task::spawn_local(async move {
                tokio::time::sleep(END_PAUSE).await;
                channel.connection.close(CloseReason::Requested);
            });
        }
    }

    pub(super) fn identify(&self, identity: Identify) {
        let id = format!("{}:{}", identity.application_id, self.connection.remote());
        *self.client.borrow_mut() = Rc::new(Client {
            application: identity.application_id,
            group: identity.transaction_group,
            id,
        });
    }

    pub(super) fn client(&self) -> Rc<Client> {
        self.client.borrow().clone()
    }

    pub(super) fn write(&self, kind: Kind, speech: Speech, id: i32, message: &Message) {
        self.connection
            .write(|outbox| body::write(outbox.buffer(), kind, speech, id, message));
    }

    fn id(&self) -> i32 {
        let id = self.next_id.get();
        self.next_id.set(id.checked_add(1).unwrap_or(1));
        id
    }

    /// Sends a one-way message.
    pub(super) fn tell(&self, message: &Message) {
        self.write(Kind::Oneway, self.speech.get(), self.id(), message);
    }

    /// Sends a commit or rollback request for a branch. `done` is called exactly once.
    pub(super) fn call(&self, commit: bool, end: BranchEnd, done: Done) {
        let id = self.id();
        let branch = end.branch_id;
        let message = if commit {
            Message::BranchCommit(end)
        } else {
            Message::BranchRollback(end)
        };
        self.write(Kind::Request, self.speech.get(), id, &message);
        let pending = Pending {
            branch,
            deadline: Instant::now() + CALL_TIMEOUT,
            done,
        };
        self.pending.borrow_mut().insert(id, pending);
    }

    pub(super) fn answered(&self, id: i32, ended: &BranchEnded, queue: &RequestQueue) {
        let pending = self.pending.borrow_mut().remove(&id);
        let Some(pending) = pending.filter(|pending| pending.branch == ended.branch_id) else {
            // The response is late or matches no call.
            return queue.count_malformed();
        };
        self.is_silent.set(false);
        (pending.done)(match &ended.outcome.failure {
            None => Ok(ended.status),
            Some(why) => Err(format!("the resource manager returned an error: {why}")),
        });
    }

    /// Fails the calls that have timed out, and returns the next deadline.
    pub(super) fn expire(&self, now: Instant) -> Option<Instant> {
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
            (expired.done)(Err(format!(
                "the resource manager did not respond within {CALL_TIMEOUT:?}"
            )));
        }
    }

    /// Returns whether the client is waiting for a response.
    pub(super) fn is_at_work(&self) -> bool {
        self.asked.get() > 0
    }

    /// Returns whether the last call on this connection timed out.
    pub(super) fn is_silent(&self) -> bool {
        self.is_silent.get()
    }

    pub(super) fn closed(self: &Rc<Self>, queue: &RequestQueue) {
        queue.remove_resources(self);
        for (_, pending) in std::mem::take(&mut *self.pending.borrow_mut()) {
            (pending.done)(Err(
                "the connection to the resource manager was closed".into()
            ));
        }
    }
}

/// Connections of resource managers, by resource ID.
#[derive(Default)]
pub(super) struct Resources {
    all: RefCell<BTreeMap<Rc<str>, Vec<Rc<Channel>>>>,
}

impl Resources {
    pub(super) fn register(&self, channel: &Rc<Channel>, new: &[Rc<str>]) {
        for resource in new {
            let mut known = channel.resources.borrow_mut();
            if !known.contains(resource) {
                known.push(resource.clone());
                let mut all = self.all.borrow_mut();
                all.entry(resource.clone())
                    .or_default()
                    .push(channel.clone());
            }
        }
    }

    pub(super) fn went(&self, channel: &Rc<Channel>) {
        for resource in std::mem::take(&mut *channel.resources.borrow_mut()) {
            let mut all = self.all.borrow_mut();
            let Some(channels) = all.get_mut(&resource) else {
                continue;
            };
            channels.retain(|one| !Rc::ptr_eq(one, channel));
            if channels.is_empty() {
                all.remove(&resource);
            }
        }
    }

    /// Returns one connection for each resource.
    pub(super) fn each(&self) -> Vec<(Rc<str>, Rc<Channel>)> {
        let all = self.all.borrow();
        let each = all
            .iter()
            .filter_map(|(resource, channels)| Some((resource.clone(), channels.last()?.clone())));
        each.collect()
    }

    /// Selects the connection for a branch's phase-two call.
    ///
    /// Responsive connections are preferred. Among them the order is: the branch's own client, the
    /// same application on the same host, the same application, and for AT any client of the
    /// database.
    ///
    /// Source:
    /// apache/incubator-seata:core/src/main/java/org/apache/seata/core/rpc/netty/ChannelManager.java
    /// (`getChannel`).
    pub(super) fn of(&self, end: &BranchEnd, client: &str) -> Option<Rc<Channel>> {
        let all = self.all.borrow();
        // Clients register resources as a comma-separated list, so an ID that contains commas was
        // registered as several parts.
        let (first, more) = if all.contains_key(&*end.resource_id) {
            (&*end.resource_id, None)
        } else {
            match end.resource_id.split_once(',') {
                Some((first, more)) => (first, Some(more)),
                None => return None,
            }
        };
        let has_all = |channel: &Rc<Channel>| {
            let known = channel.resources.borrow();
            let mut parts = more.into_iter().flat_map(|more| more.split(','));
            parts.all(|part| part.is_empty() || known.iter().any(|one| **one == *part))
        };
        let channels = all.get(first)?.iter().filter(|one| has_all(one));
        let channels: Vec<&Rc<Channel>> = channels.collect();
        if end.branch_type == BranchType::Saga {
            let answers = channels.iter().rfind(|channel| !channel.is_silent());
            return answers.or(channels.last()).copied().cloned();
        }
        let mut parts = client.splitn(2, ':');
        let application = parts.next().unwrap_or_default();
        let address = parts.next().unwrap_or_default();
        let ip = address.rsplit_once(':').map_or("", |(ip, _)| ip);
        let rank = |channel: &Rc<Channel>| {
            let of_application = channel.client.borrow().application == application;
            let remote = channel.connection.remote();
            if of_application && remote.to_string() == address {
                Some(3)
            } else if of_application && remote.ip().to_string() == ip.trim_matches(['[', ']']) {
                Some(2)
            } else if of_application {
                Some(1)
            } else {
                (end.branch_type == BranchType::At).then_some(0)
            }
        };
        let ranked = channels
            .into_iter()
            .filter_map(|channel| Some(((!channel.is_silent(), rank(channel)?), channel)));
        ranked
            .max_by_key(|(rank, _)| *rank)
            .map(|(_, channel)| channel.clone())
    }
}
