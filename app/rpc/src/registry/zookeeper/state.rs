//! State machine for a ZooKeeper session with its nodes and watches, across reconnects.
//!
//! On every connection, all nodes are created and all lists are read again, whether the session is
//! new or resumed. Creating an existing node is harmless, and reading a list sets its watch. No
//! node or watch is therefore lost, and the client sees any changes that it missed while
//! disconnected.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use diwan_zookeeper::{
    Acl, Buffer, ConnectRequest, ConnectResponse, CreateRequest, DeleteRequest, ErrorCode,
    Incoming, PathRequest, Record, ReplyHeader, Request, Response, WatcherEvent, write_packet,
};

use super::super::event::RegistryEvent;
use super::super::state::{
    GuardRule, Instances, ListUpdate, Purpose, RegistId, ServiceLists, Shown,
};
use super::layout;

/// Limits and timeouts of a ZooKeeper client.
#[derive(Clone, Debug)]
pub(super) struct Config {
    pub(super) root: String,
    /// Requested session timeout. The server chooses the actual value.
    pub(super) session_timeout: Duration,
    pub(super) guard: GuardRule,
    /// Time after which the snapshot's list is used if ZooKeeper has returned none.
    pub(super) snapshot_after: Duration,
    /// Delay before retrying a failed request.
    pub(super) retry_after: Duration,
    /// Maximum number of requests in flight.
    pub(super) in_flight_max: usize,
}

/// An outgoing packet.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Packet {
    Connect(ConnectRequest),
    Request(i32, Request),
}

impl Packet {
    pub(super) fn write(&self, out: &mut Vec<u8>) {
        write_packet(out, |out| match self {
            Self::Connect(request) => request.write(out),
            Self::Request(xid, request) => request.write(*xid, out),
        });
    }
}

/// Reason why a connection must be closed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum Broken {
    #[error("{0}")]
    Undecodable(#[from] diwan_zookeeper::DecodeError),
    #[error("received a response to request {came}, expected {awaited:?}")]
    OutOfOrder { came: i32, awaited: Option<i32> },
    #[error("the server did not respond for {0:?}")]
    Silent(Duration),
    #[error("the session has expired")]
    Expired,
    #[error("{0}")]
    Refused(ErrorCode),
}

struct Session {
    id: i64,
    password: Buffer,
    timeout: Duration,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Link {
    Away,
    /// The handshake is in progress.
    Greeting,
    Open,
}

struct Registration {
    service: String,
    wanted: Purpose,
    /// Path of the provider's node or, for a subscriber, of the node whose children are watched.
    path: String,
    /// Whether the registration is being removed.
    ends: bool,
    /// Time at which its next request is due.
    due: Option<Duration>,
}

/// Purpose of a request, which determines how its response is handled.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Aim {
    /// A preparatory request whose response is ignored. The following request reveals any failure.
    Prepare,
    /// Creates a provider's node. Holds the number of consecutive attempts.
    Publish(RegistId, u32),
    /// Checks which session owns an existing provider node.
    Whose(RegistId, u32),
    Withdraw(RegistId),
    List(RegistId),
    /// Watches for the creation of the missing parent node of the providers.
    Appears(RegistId),
}

/// Maximum number of consecutive attempts to create a node before a failure is reported.
const TRIES_MAX: u32 = 3;

pub(super) struct State {
    config: Config,
    registrations: BTreeMap<RegistId, Registration>,
    /// Registrations that are waiting to be sent, ordered by due time.
    due: BTreeSet<(Duration, RegistId)>,
    lists: ServiceLists,
    /// Number of lists read so far, used as the list version.
    lists_read: i64,
    session: Option<Session>,
    /// Highest zxid seen. A server that is behind it rejects the connection, which prevents stale
    /// lists.
    zxid: i64,
    link: Link,
    /// Time at which the last packet was received.
    heard: Duration,
    /// Time at which the last handshake or ping was sent.
    greeted: Duration,
    xid: i32,
    /// Requests in flight, in the order in which the server will respond.
    asked: VecDeque<(i32, Request, Aim)>,
    packets: Vec<Packet>,
    events: Vec<RegistryEvent>,
    ended: Vec<(RegistId, bool)>,
}

impl State {
    pub(super) fn new(config: Config, snapshot: BTreeMap<String, Instances>) -> Self {
        let lists = ServiceLists::new(config.guard, config.snapshot_after, snapshot);
        Self {
            config,
            registrations: BTreeMap::new(),
            due: BTreeSet::new(),
            lists,
            lists_read: 0,
            session: None,
            zxid: 0,
            link: Link::Away,
            heard: Duration::ZERO,
            greeted: Duration::ZERO,
            xid: 0,
            asked: VecDeque::new(),
            packets: Vec::new(),
            events: Vec::new(),
            ended: Vec::new(),
        }
    }

    /// Adds a publisher or subscriber. `id` must be new.
    pub(super) fn register(&mut self, id: RegistId, service: &str, wanted: Purpose, now: Duration) {
        let mut path = layout::providers(&self.config.root, service);
        match &wanted {
            Purpose::Publish(data) => {
                path.push('/');
                path.push_str(&layout::node_name(data));
            }
            Purpose::Subscribe => self.lists.add(&id, service, now),
        }
        let registration = Registration {
            service: service.to_owned(),
            wanted,
            path,
            ends: false,
            due: None,
        };
        self.registrations.insert(id.clone(), registration);
        self.schedule(&id, now);
    }

    /// Ends a publisher. While disconnected, its node remains until the client reconnects or the
    /// session expires.
    pub(super) fn unregister(&mut self, id: &RegistId, now: Duration) {
        let Some(registration) = self.registrations.get_mut(id) else {
            return self.ended.push((id.clone(), false));
        };
        if std::mem::replace(&mut registration.ends, true) {
            return;
        }
        if self.link != Link::Open {
            self.ended.push((id.clone(), false));
        }
        self.schedule(id, now);
    }

    /// Handles a new TCP connection by starting the session handshake.
    pub(super) fn opened(&mut self, now: Duration) {
        self.link = Link::Greeting;
        self.heard_or_expired(now);
        let (session_id, password) = match &self.session {
            Some(session) => (session.id, session.password.clone()),
            None => (0, Buffer(vec![0; 16])),
        };
        let timeout_ms = self.config.session_timeout.as_millis();
        self.greeted = now;
        self.packets.push(Packet::Connect(ConnectRequest {
            protocol_version: 0,
            last_zxid_seen: self.zxid,
            timeout_ms: i32::try_from(timeout_ms).unwrap_or(i32::MAX),
            session_id,
            password,
            read_only: false,
        }));
    }

    /// Handles a lost connection. The provider lists are kept.
    pub(super) fn closed(&mut self) {
        self.link = Link::Away;
        self.asked.clear();
        self.packets.clear();
        self.lists.disconnected();
        let ends = |(id, one): (&RegistId, &Registration)| one.ends.then(|| (id.clone(), false));
        self.ended
            .extend(self.registrations.iter().filter_map(ends));
    }

    /// Handles a received packet.
    ///
    /// # Errors
    ///
    /// An error means that the connection must be closed.
    pub(super) fn received(&mut self, packet: &[u8], now: Duration) -> Result<(), Broken> {
        if self.link != Link::Open {
            let greeting = ConnectResponse::decode(packet)?;
            return self.greeted(greeting, now);
        }
        self.heard = now;
        match Incoming::decode(packet)? {
            Incoming::Event(event) => self.changed(&event, now),
            Incoming::Reply(header) => {
                self.zxid = self.zxid.max(header.zxid);
                if header.xid != Request::PING_XID {
                    return self.answered(&header, packet, now);
                }
            }
        }
        Ok(())
    }

    fn greeted(&mut self, greeting: ConnectResponse, now: Duration) -> Result<(), Broken> {
        let timeout = u64::try_from(greeting.timeout_ms).unwrap_or_default();
        if timeout == 0 || greeting.session_id == 0 {
            self.expired();
            return Err(Broken::Expired);
        }
        self.heard = now;
        self.link = Link::Open;
        self.session = Some(Session {
            id: greeting.session_id,
            password: greeting.password,
            timeout: Duration::from_millis(timeout),
        });
        self.lists.connected();
        let ids: Vec<RegistId> = self.registrations.keys().cloned().collect();
        for id in ids {
            self.schedule(&id, now);
        }
        Ok(())
    }

    /// Handles a watch event by reading the list again, which also sets a new watch.
    fn changed(&mut self, event: &WatcherEvent, now: Duration) {
        let watches =
            |one: &Registration| one.wanted == Purpose::Subscribe && one.path == event.path;
        let all = self.registrations.iter();
        let ids: Vec<RegistId> = all
            .filter(|(_, one)| watches(one))
            .map(|(id, _)| id.clone())
            .collect();
        for id in ids {
            self.schedule(&id, now);
        }
    }

    fn answered(
        &mut self,
        header: &ReplyHeader,
        packet: &[u8],
        now: Duration,
    ) -> Result<(), Broken> {
        let awaited = self.asked.front().map(|(xid, ..)| *xid);
        let came = header.xid;
        let next = self.asked.pop_front().filter(|(xid, ..)| *xid == came);
        let Some((_, request, aim)) = next else {
            return Err(Broken::OutOfOrder { came, awaited });
        };
        let answer = match header.code() {
            ErrorCode::OK => Ok(Response::decode(request.op(), packet)?),
            ErrorCode::SESSION_EXPIRED => {
                self.expired();
                return Err(Broken::Expired);
            }
            code @ ErrorCode::SESSION_MOVED => return Err(Broken::Refused(code)),
            code => Err(code),
        };
        match aim {
            Aim::Prepare => {}
            Aim::Publish(id, tries) => self.published(&id, tries, answer, now),
            Aim::Whose(id, tries) => self.on_owner(&id, tries, answer, now),
            Aim::Withdraw(id) => match answer {
                Ok(_) | Err(ErrorCode::NO_NODE) => self.remove(&id, true),
                Err(code) => self.failed(&id, code, now),
            },
            Aim::List(id) => match answer {
                Ok(Response::Children(names, _)) => self.listed(&id, &names, now),
                Ok(_) => {}
                Err(ErrorCode::NO_NODE) => self.ask_about(id, Aim::Appears),
                Err(code) => self.failed(&id, code, now),
            },
            Aim::Appears(id) => match answer {
                // The node was created in the meantime.
                Ok(_) => self.schedule(&id, now),
                Err(ErrorCode::NO_NODE) => self.listed(&id, &[], now),
                Err(code) => self.failed(&id, code, now),
            },
        }
        Ok(())
    }

    fn published(
        &mut self,
        id: &RegistId,
        tries: u32,
        answer: Result<Response, ErrorCode>,
        now: Duration,
    ) {
        let Some(registration) = self.registrations.get(id).filter(|one| !one.ends) else {
            return;
        };
        match answer {
            Ok(_) => self.registered(id),
            Err(ErrorCode::NO_NODE) if tries < TRIES_MAX => {
                let path = registration.path.clone();
                for above in layout::above(&path) {
                    self.ask(create(above, false), Aim::Prepare);
                }
                self.ask(create(&path, true), Aim::Publish(id.clone(), tries + 1));
            }
            Err(ErrorCode::NODE_EXISTS) if tries < TRIES_MAX => {
                self.ask_about(id.clone(), |id| Aim::Whose(id, tries));
            }
            Err(code) => self.failed(id, code, now),
        }
    }

    /// Recreates a node that belongs to another session, because it would be deleted when that
    /// session expires.
    fn on_owner(
        &mut self,
        id: &RegistId,
        tries: u32,
        answer: Result<Response, ErrorCode>,
        now: Duration,
    ) {
        let Some(registration) = self.registrations.get(id).filter(|one| !one.ends) else {
            return;
        };
        let ours = self.session.as_ref().map(|session| session.id);
        match answer {
            Ok(Response::Stat(stat)) if Some(stat.ephemeral_owner) == ours => self.registered(id),
            Ok(_) | Err(ErrorCode::NO_NODE) => {
                let path = registration.path.clone();
                self.ask(delete(&path), Aim::Prepare);
                self.ask(create(&path, true), Aim::Publish(id.clone(), tries + 1));
            }
            Err(code) => self.failed(id, code, now),
        }
    }

    fn registered(&mut self, id: &RegistId) {
        if let Some(registration) = self.registrations.get(id) {
            let (service, regist_id) = (registration.service.clone(), id.0.clone());
            self.events
                .push(RegistryEvent::Registered { service, regist_id });
        }
    }

    fn listed(&mut self, id: &RegistId, names: &[String], now: Duration) {
        let Some(registration) = self.registrations.get(id) else {
            return;
        };
        self.lists_read += 1;
        let told = ListUpdate {
            segment: String::new(),
            version: self.lists_read,
            instances: layout::instances(names, &registration.service),
        };
        self.lists.on_list(id, told, now, &mut self.events);
    }

    /// Reports a failed request and schedules a retry.
    fn failed(&mut self, id: &RegistId, code: ErrorCode, now: Duration) {
        if let Some(registration) = self.registrations.get(id) {
            self.events.push(RegistryEvent::NotRegistered {
                service: registration.service.clone(),
                regist_id: id.0.clone(),
                reason: code.to_string(),
            });
            self.schedule(id, now + self.config.retry_after);
        }
    }

    /// Processes expired deadlines.
    ///
    /// # Errors
    ///
    /// An error means that the connection must be closed.
    pub(super) fn advance(&mut self, now: Duration) -> Result<(), Broken> {
        self.lists.advance(now, &mut self.events);
        match self.link {
            Link::Away => self.heard_or_expired(now),
            Link::Greeting | Link::Open if self.silence_ends() <= now => {
                return Err(Broken::Silent(self.wait_max()));
            }
            Link::Open if self.ping_at() <= now => {
                self.greeted = now;
                self.packets
                    .push(Packet::Request(Request::PING_XID, Request::Ping));
            }
            Link::Greeting | Link::Open => {}
        }
        self.send_due(now);
        Ok(())
    }

    fn send_due(&mut self, now: Duration) {
        while self.may_send() {
            match self.due.first() {
                Some((at, _)) if *at <= now => {}
                _ => break,
            }
            let Some((_, id)) = self.due.pop_first() else {
                break;
            };
            let Some(registration) = self.registrations.get_mut(&id) else {
                continue;
            };
            registration.due = None;
            let path = registration.path.clone();
            let (request, aim) = match (&registration.wanted, registration.ends) {
                (Purpose::Publish(_), true) => (delete(&path), Aim::Withdraw(id)),
                (Purpose::Publish(_), false) => (create(&path, true), Aim::Publish(id, 1)),
                (Purpose::Subscribe, _) => {
                    let watched = PathRequest { path, watch: true };
                    (Request::Children(watched), Aim::List(id))
                }
            };
            self.ask(request, aim);
        }
    }

    /// Drains the outgoing packets, in order.
    pub(super) fn packets(&mut self) -> Vec<Packet> {
        std::mem::take(&mut self.packets)
    }

    /// Returns true if a session is established on the current connection.
    pub(super) fn is_open(&self) -> bool {
        self.link == Link::Open
    }

    /// Closes the session, which deletes all of its provider nodes.
    pub(super) fn close(&mut self) {
        if self.is_open() {
            self.ask(Request::Close, Aim::Prepare);
        }
    }

    /// Drains the provider lists that must be delivered to consumers.
    pub(super) fn shown(&mut self) -> Vec<Shown> {
        self.lists.shown(&mut self.events)
    }

    /// Returns the provider lists of the subscribed services.
    pub(super) fn lists(&mut self) -> &mut ServiceLists {
        &mut self.lists
    }

    /// Drains the pending events.
    pub(super) fn events(&mut self) -> Vec<RegistryEvent> {
        std::mem::take(&mut self.events)
    }

    /// Drains the ended registrations, each with a flag for whether the server confirmed the
    /// removal.
    pub(super) fn ended(&mut self) -> Vec<(RegistId, bool)> {
        std::mem::take(&mut self.ended)
    }

    /// Returns the number of active publishers.
    pub(super) fn publishers(&self) -> usize {
        let publishes = |one: &&Registration| one.wanted != Purpose::Subscribe && !one.ends;
        self.registrations.values().filter(publishes).count()
    }

    /// Returns the next time at which the state machine has work to do.
    pub(super) fn next_deadline(&self) -> Option<Duration> {
        let due = self.due.first().filter(|_| self.may_send());
        let link = match self.link {
            Link::Away => self.life_ends(),
            Link::Greeting => Some(self.silence_ends()),
            Link::Open => Some(self.silence_ends().min(self.ping_at())),
        };
        let due = due.map(|(at, _)| *at);
        let all = [due, link, self.lists.next_deadline()];
        all.into_iter().flatten().min()
    }

    fn may_send(&self) -> bool {
        self.link == Link::Open && self.asked.len() < self.config.in_flight_max
    }

    /// Returns the negotiated session timeout, or the requested one before the handshake.
    fn timeout(&self) -> Duration {
        let session = self.session.as_ref();
        session.map_or(self.config.session_timeout, |session| session.timeout)
    }

    /// Returns the read timeout. It leaves time to reach another server before the session expires
    /// (`ClientCnxn.readTimeout`).
    fn wait_max(&self) -> Duration {
        self.timeout() * 2 / 3
    }

    fn silence_ends(&self) -> Duration {
        // During the handshake, the timeout starts when the request is sent.
        let since = if self.link == Link::Greeting {
            self.greeted
        } else {
            self.heard
        };
        since + self.wait_max()
    }

    fn ping_at(&self) -> Duration {
        self.greeted + self.timeout() / 3
    }

    /// Expires the session locally if no server has responded within its lifetime, and resets the
    /// zxid. Otherwise a server that has lost its data would reject this client forever for having
    /// seen a newer zxid.
    fn heard_or_expired(&mut self, now: Duration) {
        if self.life_ends().is_some_and(|end| end <= now) {
            self.expired();
            self.zxid = 0;
        }
    }

    /// Returns the time at which a disconnected session is considered expired. As in ZooKeeper's
    /// Java client, this is 4/3 of the session timeout.
    fn life_ends(&self) -> Option<Duration> {
        let any = self.session.is_some() || self.zxid != 0;
        any.then(|| self.heard + self.timeout() * 4 / 3)
    }

    fn expired(&mut self) {
        if self.session.take().is_some() {
            self.events.push(RegistryEvent::SessionExpired);
        }
    }

    fn schedule(&mut self, id: &RegistId, at: Duration) {
        let Some(registration) = self.registrations.get_mut(id) else {
            return;
        };
        if let Some(before) = registration.due.replace(at) {
            self.due.remove(&(before, id.clone()));
        }
        self.due.insert((at, id.clone()));
    }

    fn remove(&mut self, id: &RegistId, told: bool) {
        if let Some(registration) = self.registrations.remove(id)
            && let Some(at) = registration.due
        {
            self.due.remove(&(at, id.clone()));
        }
        self.lists.remove(id);
        self.ended.push((id.clone(), told));
    }

    fn ask_about(&mut self, id: RegistId, aim: impl FnOnce(RegistId) -> Aim) {
        if let Some(registration) = self.registrations.get(&id) {
            let path = registration.path.clone();
            let watch = registration.wanted == Purpose::Subscribe;
            self.ask(Request::Exists(PathRequest { path, watch }), aim(id));
        }
    }

    fn ask(&mut self, request: Request, aim: Aim) {
        self.xid = self.xid.checked_add(1).unwrap_or(1);
        self.asked.push_back((self.xid, request.clone(), aim));
        self.packets.push(Packet::Request(self.xid, request));
    }
}

fn create(path: &str, provider: bool) -> Request {
    // sofastack/sofa-rpc:.../zk/ZookeeperRegistry.java: PROVIDER_ONLINE.
    let data = if provider { vec![1] } else { Vec::new() };
    Request::Create(CreateRequest {
        path: path.to_owned(),
        data: Buffer(data),
        acl: vec![Acl::open()],
        flags: if provider {
            CreateRequest::EPHEMERAL
        } else {
            0
        },
    })
}

fn delete(path: &str) -> Request {
    Request::Delete(DeleteRequest {
        path: path.to_owned(),
        version: -1,
    })
}
