//! State machine for a ZooKeeper session with its nodes and watches, across reconnects.
//!
//! On every connection, all nodes are created and all lists are read again, whether the session is
//! new or resumed. Creating an existing node is harmless, and reading a list sets its watch. No
//! node or watch is therefore lost, and the client sees any changes that it missed while
//! disconnected.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use diwan_wire_zookeeper::{
    Acl, Buffer, ConnectRequest, ConnectResponse, CreateRequest, DeleteRequest, ErrorCode,
    PathRequest, Record, ReplyHeader, Request, Response, ServerPacket, WatcherEvent, write_packet,
};

use super::super::event::RegistryEvent;
use super::super::state::{
    DeliverableList, GuardRule, Instances, ListUpdate, Purpose, RegistId, ServiceLists,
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
pub(super) enum ConnectionError {
    #[error("{0}")]
    Undecodable(#[from] diwan_wire_zookeeper::DecodeError),
    #[error("received a response to request {received}, expected {expected:?}")]
    OutOfOrder {
        received: i32,
        expected: Option<i32>,
    },
    #[error("the server did not respond for {0:?}")]
    Timeout(Duration),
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
enum LinkState {
    Closed,
    /// The handshake is in progress.
    Handshaking,
    Open,
}

struct Registration {
    service: String,
    purpose: Purpose,
    /// Path of the provider's node or, for a subscriber, of the node whose children are watched.
    path: String,
    /// Whether the registration is being removed.
    is_ending: bool,
    /// Time at which its next request is due.
    due: Option<Duration>,
}

/// Purpose of a request, which determines how its response is handled.
#[derive(Clone, Debug, PartialEq, Eq)]
enum RequestPurpose {
    /// A preparatory request whose response is ignored. The following request reveals any failure.
    Prepare,
    /// Creates a provider's node. Holds the number of consecutive attempts.
    Publish(RegistId, u32),
    /// Checks which session owns an existing provider node.
    CheckOwner(RegistId, u32),
    Withdraw(RegistId),
    List(RegistId),
    /// Watches for the creation of the missing parent node of the providers.
    WatchParent(RegistId),
}

/// Maximum number of consecutive attempts to create a node before a failure is reported.
const TRIES_MAX: u32 = 3;

pub(super) struct SessionStateMachine {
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
    link: LinkState,
    /// Time at which the last packet was received.
    last_received: Duration,
    /// Time at which the last handshake or ping was sent.
    last_pinged: Duration,
    xid: i32,
    /// Requests in flight, in the order in which the server will respond.
    in_flight: VecDeque<(i32, Request, RequestPurpose)>,
    packets: Vec<Packet>,
    events: Vec<RegistryEvent>,
    ended: Vec<(RegistId, bool)>,
}

impl SessionStateMachine {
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
            link: LinkState::Closed,
            last_received: Duration::ZERO,
            last_pinged: Duration::ZERO,
            xid: 0,
            in_flight: VecDeque::new(),
            packets: Vec::new(),
            events: Vec::new(),
            ended: Vec::new(),
        }
    }

    /// Adds a publisher or subscriber. `id` must be new.
    pub(super) fn register(
        &mut self,
        id: RegistId,
        service: &str,
        purpose: Purpose,
        now: Duration,
    ) {
        let mut path = layout::providers_path(&self.config.root, service);
        match &purpose {
            Purpose::Publish(data) => {
                path.push('/');
                path.push_str(&layout::node_name(data));
            }
            Purpose::Subscribe => self.lists.add(&id, service, now),
        }

        let registration = Registration {
            service: service.to_owned(),
            purpose,
            path,
            is_ending: false,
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
        if std::mem::replace(&mut registration.is_ending, true) {
            return;
        }
        if self.link != LinkState::Open {
            self.ended.push((id.clone(), false));
        }
        self.schedule(id, now);
    }

    /// Handles a new TCP connection by starting the session handshake.
    pub(super) fn on_opened(&mut self, now: Duration) {
        self.link = LinkState::Handshaking;
        self.expire_if_overdue(now);

        let (session_id, password) = match &self.session {
            Some(session) => (session.id, session.password.clone()),
            None => (0, Buffer(vec![0; 16])),
        };
        let timeout_ms = self.config.session_timeout.as_millis();
        self.last_pinged = now;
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
    pub(super) fn on_closed(&mut self) {
        self.link = LinkState::Closed;
        self.in_flight.clear();
        self.packets.clear();
        self.lists.on_disconnected();
        let ends = |(id, candidate): (&RegistId, &Registration)| {
            candidate.is_ending.then(|| (id.clone(), false))
        };
        self.ended
            .extend(self.registrations.iter().filter_map(ends));
    }

    /// Handles a received packet.
    ///
    /// # Errors
    ///
    /// An error means that the connection must be closed.
    pub(super) fn on_packet(
        &mut self,
        packet: &[u8],
        now: Duration,
    ) -> Result<(), ConnectionError> {
        if self.link != LinkState::Open {
            let handshake = ConnectResponse::decode(packet)?;
            return self.on_handshake_response(handshake, now);
        }

        self.last_received = now;
        match ServerPacket::decode(packet)? {
            ServerPacket::Event(event) => self.on_watch_event(&event, now),
            ServerPacket::Reply(header) => {
                self.zxid = self.zxid.max(header.zxid);
                if header.xid != Request::PING_XID {
                    return self.on_response(&header, packet, now);
                }
            }
        }
        Ok(())
    }

    fn on_handshake_response(
        &mut self,
        handshake: ConnectResponse,
        now: Duration,
    ) -> Result<(), ConnectionError> {
        let timeout = u64::try_from(handshake.timeout_ms).unwrap_or_default();
        if timeout == 0 || handshake.session_id == 0 {
            self.expire_session();
            return Err(ConnectionError::Expired);
        }

        self.last_received = now;
        self.link = LinkState::Open;
        self.session = Some(Session {
            id: handshake.session_id,
            password: handshake.password,
            timeout: Duration::from_millis(timeout),
        });

        self.lists.on_connected();
        let ids: Vec<RegistId> = self.registrations.keys().cloned().collect();
        for id in ids {
            self.schedule(&id, now);
        }
        Ok(())
    }

    /// Handles a watch event by reading the list again, which also sets a new watch.
    fn on_watch_event(&mut self, event: &WatcherEvent, now: Duration) {
        let watches = |candidate: &Registration| {
            candidate.purpose == Purpose::Subscribe && candidate.path == event.path
        };
        let entries = self.registrations.iter();
        let ids: Vec<RegistId> = entries
            .filter(|(_, candidate)| watches(candidate))
            .map(|(id, _)| id.clone())
            .collect();
        for id in ids {
            self.schedule(&id, now);
        }
    }

    /// Handles the response to the oldest request in flight, because ZooKeeper responds in order.
    fn on_response(
        &mut self,
        header: &ReplyHeader,
        packet: &[u8],
        now: Duration,
    ) -> Result<(), ConnectionError> {
        let expected_xid = self.in_flight.front().map(|(xid, ..)| *xid);
        let received_xid = header.xid;
        let next = self
            .in_flight
            .pop_front()
            .filter(|(xid, ..)| *xid == received_xid);
        let Some((_, request, request_purpose)) = next else {
            return Err(ConnectionError::OutOfOrder {
                received: received_xid,
                expected: expected_xid,
            });
        };

        // An error of the session ends the connection. Other errors concern only the request.
        let result = match header.code() {
            ErrorCode::OK => Ok(Response::decode(request.op(), packet)?),
            ErrorCode::SESSION_EXPIRED => {
                self.expire_session();
                return Err(ConnectionError::Expired);
            }
            code @ ErrorCode::SESSION_MOVED => return Err(ConnectionError::Refused(code)),
            code => Err(code),
        };

        match request_purpose {
            RequestPurpose::Prepare => {}
            RequestPurpose::Publish(id, tries) => self.on_create_response(&id, tries, result, now),
            RequestPurpose::CheckOwner(id, tries) => self.on_owner(&id, tries, result, now),
            RequestPurpose::Withdraw(id) => match result {
                Ok(_) | Err(ErrorCode::NO_NODE) => self.remove(&id, true),
                Err(code) => self.retry_after_failure(&id, code, now),
            },
            RequestPurpose::List(id) => match result {
                Ok(Response::Children(names, _)) => self.on_children(&id, &names, now),
                Ok(_) => {}
                // Only `exists` can watch a node that does not exist yet.
                Err(ErrorCode::NO_NODE) => self.send_exists(id, RequestPurpose::WatchParent),
                Err(code) => self.retry_after_failure(&id, code, now),
            },
            RequestPurpose::WatchParent(id) => match result {
                // The node was created in the meantime.
                Ok(_) => self.schedule(&id, now),
                Err(ErrorCode::NO_NODE) => self.on_children(&id, &[], now),
                Err(code) => self.retry_after_failure(&id, code, now),
            },
        }

        Ok(())
    }

    fn on_create_response(
        &mut self,
        id: &RegistId,
        tries: u32,
        result: Result<Response, ErrorCode>,
        now: Duration,
    ) {
        let Some(registration) = self
            .registrations
            .get(id)
            .filter(|candidate| !candidate.is_ending)
        else {
            return;
        };

        match result {
            Ok(_) => self.report_registered(id),
            Err(ErrorCode::NO_NODE) if tries < TRIES_MAX => {
                let path = registration.path.clone();
                for ancestor in layout::ancestor_paths(&path) {
                    self.send_request(create_request(ancestor, false), RequestPurpose::Prepare);
                }
                self.send_request(
                    create_request(&path, true),
                    RequestPurpose::Publish(id.clone(), tries + 1),
                );
            }
            Err(ErrorCode::NODE_EXISTS) if tries < TRIES_MAX => {
                self.send_exists(id.clone(), |id| RequestPurpose::CheckOwner(id, tries));
            }
            Err(code) => self.retry_after_failure(id, code, now),
        }
    }

    /// Recreates a node that belongs to another session, because it would be deleted when that
    /// session expires.
    fn on_owner(
        &mut self,
        id: &RegistId,
        tries: u32,
        result: Result<Response, ErrorCode>,
        now: Duration,
    ) {
        let Some(registration) = self
            .registrations
            .get(id)
            .filter(|candidate| !candidate.is_ending)
        else {
            return;
        };

        let own_session_id = self.session.as_ref().map(|session| session.id);
        match result {
            Ok(Response::Stat(stat)) if Some(stat.ephemeral_owner) == own_session_id => {
                self.report_registered(id)
            }
            Ok(_) | Err(ErrorCode::NO_NODE) => {
                let path = registration.path.clone();
                self.send_request(delete_request(&path), RequestPurpose::Prepare);
                self.send_request(
                    create_request(&path, true),
                    RequestPurpose::Publish(id.clone(), tries + 1),
                );
            }
            Err(code) => self.retry_after_failure(id, code, now),
        }
    }

    fn report_registered(&mut self, id: &RegistId) {
        if let Some(registration) = self.registrations.get(id) {
            let service = registration.service.clone();
            let regist_id = id.0.clone();
            self.events
                .push(RegistryEvent::Registered { service, regist_id });
        }
    }

    fn on_children(&mut self, id: &RegistId, names: &[String], now: Duration) {
        let Some(registration) = self.registrations.get(id) else {
            return;
        };
        self.lists_read += 1;
        let update = ListUpdate {
            segment: String::new(),
            version: self.lists_read,
            instances: layout::select_instances(names, &registration.service),
        };
        self.lists.on_list(id, update, now, &mut self.events);
    }

    /// Reports a failed request and schedules a retry.
    fn retry_after_failure(&mut self, id: &RegistId, code: ErrorCode, now: Duration) {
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
    pub(super) fn advance(&mut self, now: Duration) -> Result<(), ConnectionError> {
        self.lists.advance(now, &mut self.events);
        match self.link {
            LinkState::Closed => self.expire_if_overdue(now),
            LinkState::Handshaking | LinkState::Open if self.read_deadline() <= now => {
                return Err(ConnectionError::Timeout(self.read_timeout()));
            }
            LinkState::Open if self.ping_at() <= now => {
                self.last_pinged = now;
                self.packets
                    .push(Packet::Request(Request::PING_XID, Request::Ping));
            }
            LinkState::Handshaking | LinkState::Open => {}
        }

        self.send_due(now);
        Ok(())
    }

    fn send_due(&mut self, now: Duration) {
        while self.may_send() {
            match self.due.first() {
                Some((due_at, _)) if *due_at <= now => {}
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
            let (request, request_purpose) = match (&registration.purpose, registration.is_ending) {
                (Purpose::Publish(_), true) => {
                    (delete_request(&path), RequestPurpose::Withdraw(id))
                }
                (Purpose::Publish(_), false) => {
                    (create_request(&path, true), RequestPurpose::Publish(id, 1))
                }
                (Purpose::Subscribe, _) => {
                    let watched = PathRequest { path, watch: true };
                    (Request::Children(watched), RequestPurpose::List(id))
                }
            };

            self.send_request(request, request_purpose);
        }
    }

    /// Drains the outgoing packets, in order.
    pub(super) fn take_packets(&mut self) -> Vec<Packet> {
        std::mem::take(&mut self.packets)
    }

    /// Returns true if a session is established on the current connection.
    pub(super) fn is_open(&self) -> bool {
        self.link == LinkState::Open
    }

    /// Closes the session, which deletes all of its provider nodes.
    pub(super) fn close(&mut self) {
        if self.is_open() {
            self.send_request(Request::Close, RequestPurpose::Prepare);
        }
    }

    /// Drains the provider lists that must be delivered to consumers.
    pub(super) fn take_changed_lists(&mut self) -> Vec<DeliverableList> {
        self.lists.take_changed_lists(&mut self.events)
    }

    /// Returns the provider lists of the subscribed services.
    pub(super) fn lists(&mut self) -> &mut ServiceLists {
        &mut self.lists
    }

    /// Drains the pending events.
    pub(super) fn take_events(&mut self) -> Vec<RegistryEvent> {
        std::mem::take(&mut self.events)
    }

    /// Drains the ended registrations, each with a flag for whether the server confirmed the
    /// removal.
    pub(super) fn take_ended(&mut self) -> Vec<(RegistId, bool)> {
        std::mem::take(&mut self.ended)
    }

    /// Returns the number of active publishers.
    pub(super) fn publisher_count(&self) -> usize {
        let publishes = |candidate: &&Registration| {
            candidate.purpose != Purpose::Subscribe && !candidate.is_ending
        };
        self.registrations.values().filter(publishes).count()
    }

    /// Returns the next time at which the state machine has work to do.
    pub(super) fn next_deadline(&self) -> Option<Duration> {
        let due = self.due.first().filter(|_| self.may_send());
        let link = match self.link {
            LinkState::Closed => self.session_deadline(),
            LinkState::Handshaking => Some(self.read_deadline()),
            LinkState::Open => Some(self.read_deadline().min(self.ping_at())),
        };
        let due = due.map(|(due_at, _)| *due_at);
        let deadlines = [due, link, self.lists.next_deadline()];
        deadlines.into_iter().flatten().min()
    }

    fn may_send(&self) -> bool {
        self.link == LinkState::Open && self.in_flight.len() < self.config.in_flight_max
    }

    /// Returns the negotiated session timeout, or the requested one before the handshake.
    fn timeout(&self) -> Duration {
        let session = self.session.as_ref();
        session.map_or(self.config.session_timeout, |session| session.timeout)
    }

    /// Returns the read timeout. It leaves time to reach another server before the session expires
    /// (`ClientCnxn.readTimeout`).
    fn read_timeout(&self) -> Duration {
        self.timeout() * 2 / 3
    }

    fn read_deadline(&self) -> Duration {
        // During the handshake, the timeout starts when the request is sent.
        let since = if self.link == LinkState::Handshaking {
            self.last_pinged
        } else {
            self.last_received
        };
        since + self.read_timeout()
    }

    fn ping_at(&self) -> Duration {
        self.last_pinged + self.timeout() / 3
    }

    /// Expires the session locally if no server has responded within its lifetime, and resets the
    /// zxid. Otherwise a server that has lost its data would reject this client forever for having
    /// seen a newer zxid.
    fn expire_if_overdue(&mut self, now: Duration) {
        if self.session_deadline().is_some_and(|end| end <= now) {
            self.expire_session();
            self.zxid = 0;
        }
    }

    /// Returns the time at which a disconnected session is considered expired. As in ZooKeeper's
    /// Java client, this is 4/3 of the session timeout.
    fn session_deadline(&self) -> Option<Duration> {
        let has_history = self.session.is_some() || self.zxid != 0;
        has_history.then(|| self.last_received + self.timeout() * 4 / 3)
    }

    fn expire_session(&mut self) {
        if self.session.take().is_some() {
            self.events.push(RegistryEvent::SessionExpired);
        }
    }

    fn schedule(&mut self, id: &RegistId, due_at: Duration) {
        let Some(registration) = self.registrations.get_mut(id) else {
            return;
        };
        if let Some(before) = registration.due.replace(due_at) {
            self.due.remove(&(before, id.clone()));
        }
        self.due.insert((due_at, id.clone()));
    }

    fn remove(&mut self, id: &RegistId, is_confirmed: bool) {
        if let Some(registration) = self.registrations.remove(id)
            && let Some(due_at) = registration.due
        {
            self.due.remove(&(due_at, id.clone()));
        }
        self.lists.remove(id);
        self.ended.push((id.clone(), is_confirmed));
    }

    fn send_exists(
        &mut self,
        id: RegistId,
        request_purpose: impl FnOnce(RegistId) -> RequestPurpose,
    ) {
        if let Some(registration) = self.registrations.get(&id) {
            let path = registration.path.clone();
            let watch = registration.purpose == Purpose::Subscribe;
            self.send_request(
                Request::Exists(PathRequest { path, watch }),
                request_purpose(id),
            );
        }
    }

    fn send_request(&mut self, request: Request, request_purpose: RequestPurpose) {
        self.xid = self.xid.checked_add(1).unwrap_or(1);
        self.in_flight
            .push_back((self.xid, request.clone(), request_purpose));
        self.packets.push(Packet::Request(self.xid, request));
    }
}

fn create_request(path: &str, provider: bool) -> Request {
    // sofastack/sofa-rpc:.../zk/ZookeeperRegistry.java: PROVIDER_ONLINE.
    let data = if provider { vec![1] } else { Vec::new() };
    Request::Create(CreateRequest {
        path: path.to_owned(),
        data: Buffer(data),
        acl: vec![Acl::open_to_anyone()],
        flags: if provider {
            CreateRequest::EPHEMERAL
        } else {
            0
        },
    })
}

fn delete_request(path: &str) -> Request {
    Request::Delete(DeleteRequest {
        path: path.to_owned(),
        version: -1,
    })
}
