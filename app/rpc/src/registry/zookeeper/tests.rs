//! Tests of a session in virtual time, against a model of a ZooKeeper server.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use diwan_wire_zookeeper::{
    Buffer, ConnectRequest, ConnectResponse, CreateRequest, ErrorCode, Record, ReplyHeader,
    Request, Response, ServerPacket, Stat, WatcherEvent, write_packet,
};
use proptest::prelude::*;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::time::timeout;

use super::super::announcement::Announcement;
use super::super::client::{RegistryClient, RegistryOptions, Servers};
use super::super::event::RegistryEvent;
use super::super::state::{GuardRule, Purpose, RegistId};
use super::ZooKeeper;
use super::connection::Connection;
use super::layout::{node_name, providers_path};
use super::state::{Config, ConnectionError, Packet, SessionStateMachine};
use crate::client::{Discovery, Provider};

const SERVICE: &str = "com.x.Shop:1.0";
const PATH: &str = "/r/sofa-rpc/com.x.Shop/providers";
/// Session timeout that the server grants.
const TIMEOUT: Duration = Duration::from_secs(6);

/// A model of a ZooKeeper server, with the watches of a single connection.
#[derive(Default)]
struct ModelServer {
    /// Each node's owning session, or 0 for a persistent node.
    nodes: BTreeMap<String, i64>,
    zxid: i64,
    sessions: BTreeSet<i64>,
    last_session: i64,
    watched_children: BTreeSet<String>,
    watched: BTreeSet<String>,
    session: i64,
    /// Packets sent to the client.
    sent: Vec<Vec<u8>>,
}

fn parent_path(path: &str) -> &str {
    path.rsplit_once('/').map_or("", |(parent, _)| parent)
}

impl ModelServer {
    fn fire_watches(&mut self, path: &str) {
        for (kind, path, set) in [
            (1, path, &mut self.watched),
            (4, parent_path(path), &mut self.watched_children),
        ] {
            if set.remove(path) {
                let mut packet = Vec::new();
                let path = path.to_owned();
                let event = WatcherEvent {
                    kind,
                    state: 3,
                    path,
                };
                ServerPacket::write_event(&event, &mut packet);
                self.sent.push(packet);
            }
        }
    }

    fn create(&mut self, path: &str, owner: i64) -> Result<Response, ErrorCode> {
        if self.nodes.contains_key(path) {
            return Err(ErrorCode::NODE_EXISTS);
        }
        if !parent_path(path).is_empty() && !self.nodes.contains_key(parent_path(path)) {
            return Err(ErrorCode::NO_NODE);
        }
        self.zxid += 1;
        self.nodes.insert(path.to_owned(), owner);
        self.fire_watches(path);
        Ok(Response::Created(path.to_owned()))
    }

    fn delete(&mut self, path: &str) -> Result<Response, ErrorCode> {
        self.nodes.remove(path).ok_or(ErrorCode::NO_NODE)?;
        self.zxid += 1;
        self.fire_watches(path);
        Ok(Response::Done)
    }

    /// Registers a provider from another client.
    fn add_provider(&mut self, port: u16) {
        let path = format!("{PATH}/{}", node_name(&provider_entry(port)));
        let above: Vec<String> = super::layout::ancestor_paths(&path)
            .map(str::to_owned)
            .collect();
        for above in above {
            let _ = self.create(&above, 0);
        }
        let _ = self.create(&path, -1);
    }

    fn expire(&mut self) {
        let session = self.session;
        let nodes = self.nodes.clone();
        self.sessions.clear();
        let is_of_session = |owner: i64| owner != 0 && owner == session;
        for (path, _) in nodes.iter().filter(|(_, owner)| is_of_session(**owner)) {
            let _ = self.delete(path);
        }
    }

    /// Simulates the loss of all data.
    fn wipe(&mut self) {
        let last_session = self.last_session;
        *self = Self {
            last_session,
            ..Self::default()
        };
    }

    fn drop_connection(&mut self) {
        self.sent.clear();
        self.watched.clear();
        self.watched_children.clear();
    }

    /// Handles a handshake. Returns false if the server closes the connection.
    fn handle_handshake(&mut self, request: &ConnectRequest) -> bool {
        if request.last_zxid_seen > self.zxid {
            return false;
        }

        let is_new = request.session_id == 0;
        let is_known = self.sessions.contains(&request.session_id);
        if is_new {
            self.last_session += 1;
            self.sessions.insert(self.last_session);
        }
        self.session = if is_new {
            self.last_session
        } else {
            request.session_id
        };

        let mut response = ConnectResponse::default();
        if is_new || is_known {
            response.timeout_ms = TIMEOUT.as_millis() as i32;
            response.session_id = self.session;
            response.password = Buffer(vec![7; 16]);
        }

        let mut packet = Vec::new();
        response.write(&mut packet);
        self.sent.push(packet);
        true
    }

    /// Executes a request on the model's nodes, and queues the response.
    fn handle_request(&mut self, xid: i32, request: &Request) {
        let result = match request {
            Request::Create(request) => {
                let ephemeral = request.flags == CreateRequest::EPHEMERAL;
                let owner = if ephemeral { self.session } else { 0 };
                self.create(&request.path, owner)
            }
            Request::Delete(request) => self.delete(&request.path),
            Request::Exists(request) => {
                if request.watch {
                    self.watched.insert(request.path.clone());
                }
                let owner = self.nodes.get(&request.path).ok_or(ErrorCode::NO_NODE);
                owner.map(|owner| {
                    Response::Stat(Stat {
                        ephemeral_owner: *owner,
                        ..Stat::default()
                    })
                })
            }
            Request::Children(request) if !self.nodes.contains_key(&request.path) => {
                Err(ErrorCode::NO_NODE)
            }
            Request::Children(request) => {
                if request.watch {
                    self.watched_children.insert(request.path.clone());
                }
                let children = self
                    .nodes
                    .keys()
                    .filter(|node| parent_path(node) == request.path);
                let names = children.map(|node| node[request.path.len() + 1..].to_owned());
                Ok(Response::Children(names.collect(), Stat::default()))
            }
            Request::Ping | Request::Close => Ok(Response::Done),
            Request::GetData(_) | Request::SetData(_) => panic!("SOFARPC's layout has no data"),
        };

        let header = ReplyHeader {
            xid,
            zxid: self.zxid,
            error: result.as_ref().err().map_or(0, |code| code.0),
        };
        let mut packet = Vec::new();
        result.unwrap_or(Response::Done).write(&header, &mut packet);
        self.sent.push(packet);
    }
}

struct Harness {
    state: SessionStateMachine,
    server: ModelServer,
    now: Duration,
    connected: bool,
    requests: Vec<Packet>,
    shown: Vec<String>,
    events: Vec<RegistryEvent>,
    ended: Vec<(RegistId, bool)>,
}

fn provider_entry(port: u16) -> String {
    format!("bolt://127.0.0.1:{port}?version=1.0&uniqueId=")
}

fn regist_id(name: &str) -> RegistId {
    RegistId(name.to_owned())
}

impl Harness {
    fn new() -> Self {
        let config = Config {
            root: "/r".to_owned(),
            session_timeout: Duration::from_secs(9),
            guard: GuardRule::default(),
            snapshot_after: Duration::from_secs(1),
            retry_after: Duration::from_secs(1),
            in_flight_max: 2,
        };
        Self {
            state: SessionStateMachine::new(config, BTreeMap::new()),
            server: ModelServer::default(),
            now: Duration::from_secs(1000),
            connected: false,
            requests: Vec::new(),
            shown: Vec::new(),
            events: Vec::new(),
            ended: Vec::new(),
        }
    }

    fn publish(&mut self, port: u16) {
        let purpose = Purpose::Publish(provider_entry(port));
        self.state
            .register(regist_id(&port.to_string()), SERVICE, purpose, self.now);
    }

    fn subscribe(&mut self) {
        self.state
            .register(regist_id("list"), SERVICE, Purpose::Subscribe, self.now);
    }

    fn connect(&mut self) {
        self.connected = true;
        self.state.on_opened(self.now);
        self.pump();
    }

    fn drop_connection(&mut self) {
        self.connected = false;
        self.state.on_closed();
        self.server.drop_connection();
        self.pump();
    }

    /// Exchanges packets between client and server until both are idle.
    fn pump(&mut self) {
        self.pump_some(usize::MAX);
    }

    fn pump_some(&mut self, steps_max: usize) {
        for _ in 0..steps_max {
            if self.state.advance(self.now).is_err() {
                return self.drop_connection();
            }

            for packet in self.state.take_packets() {
                assert!(self.connected, "{packet:?}");
                match &packet {
                    Packet::Connect(request) => {
                        if !self.server.handle_handshake(request) {
                            self.requests.push(packet);
                            return self.drop_connection();
                        }
                    }
                    Packet::Request(xid, request) => self.server.handle_request(*xid, request),
                }
                self.requests.push(packet);
            }

            self.collect_output();
            if !self.connected || self.server.sent.is_empty() {
                break;
            }

            let packet = self.server.sent.remove(0);
            if self.state.on_packet(&packet, self.now).is_err() {
                return self.drop_connection();
            }
        }

        self.collect_output();
    }

    fn collect_output(&mut self) {
        for shown in self.state.take_changed_lists() {
            self.shown = shown.instances;
        }
        self.events.extend(self.state.take_events());
        self.ended.extend(self.state.take_ended());
    }

    /// Advances time and processes deadlines. A disconnected client reconnects every second.
    fn advance_time(&mut self, time: Duration) {
        let end = self.now + time;
        while self.now < end {
            let next = self.state.next_deadline().unwrap_or(end);
            let step = self.now + Duration::from_secs(1);
            self.now = next
                .clamp(self.now + Duration::from_millis(1), step)
                .min(end);
            self.pump();
            if !self.connected {
                self.connect();
            }
        }
    }

    fn owner(&self, port: u16) -> Option<i64> {
        let path = format!("{PATH}/{}", node_name(&provider_entry(port)));
        self.server.nodes.get(&path).copied()
    }

    fn listed(&self) -> Vec<String> {
        let children = self
            .server
            .nodes
            .keys()
            .filter(|node| parent_path(node) == PATH);
        let names: Vec<String> = children
            .map(|node| node[PATH.len() + 1..].to_owned())
            .collect();
        super::layout::select_instances(&names, SERVICE)
    }

    fn count_events(&self, is_match: impl Fn(&RegistryEvent) -> bool) -> usize {
        self.events.iter().filter(|event| is_match(event)).count()
    }
}

#[test]
fn published_provider_is_listed_until_it_is_unregistered() {
    let mut harness = Harness::new();
    assert_eq!(providers_path("/r", SERVICE), PATH);
    harness.subscribe();
    harness.publish(1);
    harness.connect();

    // The first list was empty, but it was not applied immediately.
    assert_eq!(harness.shown, [provider_entry(1)]);
    assert_eq!(harness.owner(1), Some(harness.server.session));
    assert_eq!(harness.server.nodes["/r/sofa-rpc"], 0);

    harness.server.add_provider(2);
    harness.pump();
    assert_eq!(harness.shown, [provider_entry(1), provider_entry(2)]);

    let id = regist_id("1");
    harness.state.unregister(&id, harness.now);
    harness.pump();
    assert_eq!(harness.ended, [(id, true)]);
    assert_eq!(harness.shown, [provider_entry(2)]);
    assert_eq!(harness.state.publisher_count(), 0);
}

#[test]
fn list_follows_the_first_and_the_last_provider() {
    let mut harness = Harness::new();
    harness.subscribe();
    harness.connect();

    harness.advance_time(Duration::from_secs(2));
    let emptied =
        |event: &RegistryEvent| matches!(event, RegistryEvent::ListChanged { instances: 0, .. });
    assert_eq!(
        harness.count_events(emptied),
        1,
        "consumers receive the empty list"
    );

    harness.server.add_provider(1);
    harness.pump();
    assert_eq!(harness.shown, [provider_entry(1)]);

    let _ = harness
        .server
        .delete(&format!("{PATH}/{}", node_name(&provider_entry(1))));
    harness.pump();
    assert_eq!(harness.count_events(emptied), 2);
}

#[test]
fn resumed_session_sees_missed_changes() {
    let mut harness = Harness::new();
    harness.subscribe();
    harness.publish(1);
    harness.connect();
    let session = harness.server.session;

    harness.drop_connection();
    harness.server.add_provider(2);
    assert_eq!(harness.shown, [provider_entry(1)], "the list stays");
    harness.now += Duration::from_secs(3);

    harness.connect();
    assert_eq!(harness.shown, [provider_entry(1), provider_entry(2)]);
    assert_eq!(
        (harness.server.session, harness.owner(1)),
        (session, Some(session))
    );

    // The watch has also been restored.
    harness.server.add_provider(3);
    harness.pump();
    assert_eq!(harness.shown.len(), 3);
}

#[test]
fn expired_session_is_replaced_and_nodes_are_recreated() {
    let mut harness = Harness::new();
    harness.subscribe();
    harness.publish(1);
    harness.connect();
    let before = harness.server.session;

    harness.server.expire();
    harness.drop_connection();
    assert_eq!(harness.owner(1), None);

    harness.advance_time(Duration::from_secs(2));
    assert_ne!(harness.server.session, before);
    assert_eq!(harness.owner(1), Some(harness.server.session));
    assert_eq!(
        harness.count_events(|event| *event == RegistryEvent::SessionExpired),
        1
    );
    assert_eq!(harness.shown, [provider_entry(1)]);
}

#[test]
fn node_of_an_earlier_session_is_recreated() {
    let mut harness = Harness::new();
    harness.server.add_provider(1);
    assert_eq!(harness.owner(1), Some(-1));
    harness.publish(1);
    harness.connect();
    assert_eq!(harness.owner(1), Some(harness.server.session));
}

#[test]
fn wiped_server_is_accepted_after_the_session_expires() {
    let mut harness = Harness::new();
    for port in 2..9 {
        harness.server.add_provider(port);
    }
    harness.subscribe();
    harness.publish(1);
    harness.connect();
    assert_eq!(harness.shown.len(), 8);

    harness.server.wipe();
    harness.drop_connection();
    harness.advance_time(TIMEOUT);
    assert!(
        !harness.state.is_open(),
        "it refuses who has seen more than it has"
    );

    harness.advance_time(TIMEOUT);
    assert_eq!(harness.owner(1), Some(harness.server.session));
    assert_eq!(
        harness.shown.len(),
        8,
        "the other providers may still be registering"
    );

    harness.advance_time(GuardRule::default().hold);
    assert_eq!(harness.shown, [provider_entry(1)]);
}

#[test]
fn pings_keep_the_session_and_an_unresponsive_server_times_out() {
    let mut harness = Harness::new();
    harness.connect();
    harness.requests.clear();
    harness.advance_time(Duration::from_secs(60));
    let pings = harness.requests.iter();
    let pings =
        pings.filter(|packet| **packet == Packet::Request(Request::PING_XID, Request::Ping));
    assert_eq!((pings.count(), harness.connected), (30, true));

    let silence = TIMEOUT * 2 / 3;
    harness.now += silence;
    assert_eq!(
        harness.state.advance(harness.now),
        Err(ConnectionError::Timeout(silence))
    );

    // The handshake also has a timeout.
    let mut harness = Harness::new();
    harness.state.on_opened(harness.now);
    harness.state.take_packets();
    let wait_max = harness.state.next_deadline().unwrap();
    assert_eq!(wait_max - harness.now, Duration::from_secs(6));
    assert!(harness.state.advance(wait_max).is_err());
}

#[test]
fn deregistration_while_disconnected_completes_after_reconnect() {
    let mut harness = Harness::new();
    harness.publish(1);
    harness.connect();
    harness.drop_connection();
    harness.state.unregister(&regist_id("1"), harness.now);
    harness.pump();
    assert_eq!(harness.ended, [(regist_id("1"), false)]);
    harness.connect();
    assert_eq!(harness.owner(1), None);
    assert_eq!(harness.ended.last(), Some(&(regist_id("1"), true)));
}

#[test]
fn unexpected_responses_close_the_connection() {
    let mut harness = Harness::new();
    harness.connect();

    let mut packet = Vec::new();
    let header = ReplyHeader {
        xid: 99,
        ..ReplyHeader::default()
    };
    Response::Done.write(&header, &mut packet);
    assert_eq!(
        harness.state.on_packet(&packet, harness.now),
        Err(ConnectionError::OutOfOrder {
            received: 99,
            expected: None
        })
    );

    let error = harness
        .state
        .on_packet(&[1, 2, 3], harness.now)
        .unwrap_err();
    assert!(error.to_string().contains("at byte 0"), "{error}");
}

#[derive(Clone, Debug)]
enum Fault {
    /// Closes the connection after this many packets.
    Cut(usize),
    Expire,
    Wipe,
    AddProvider(u16),
    RemoveProvider(u16),
    Publish,
    Unpublish(u16),
    AdvanceTime(u64),
}

fn any_fault() -> impl Strategy<Value = Fault> {
    prop_oneof![
        4 => (0..9_usize).prop_map(Fault::Cut),
        1 => Just(Fault::Expire),
        1 => Just(Fault::Wipe),
        2 => (50..60_u16).prop_map(Fault::AddProvider),
        2 => (50..60_u16).prop_map(Fault::RemoveProvider),
        2 => Just(Fault::Publish),
        1 => (1..9_u16).prop_map(Fault::Unpublish),
        4 => (0..9_000_u64).prop_map(Fault::AdvanceTime),
    ]
}

proptest! {
    /// After any sequence of faults has settled, the live session holds exactly the active
    /// publications, and the provider list matches the server.
    #[test]
    fn state_converges_after_any_fault_sequence(faults in proptest::collection::vec(any_fault(), 0..40)) {
        let mut harness = Harness::new();
        harness.subscribe();
        let mut published = BTreeSet::new();
        let mut next_port = 1;

        for fault in faults {
            match fault {
                Fault::Cut(after) => {
                    harness.pump_some(after);
                    harness.drop_connection();
                }
                Fault::Expire => {
                    harness.server.expire();
                    harness.drop_connection();
                }
                Fault::Wipe => {
                    harness.server.wipe();
                    harness.drop_connection();
                }
                Fault::AddProvider(port) => harness.server.add_provider(port),
                Fault::RemoveProvider(port) => {
                    let _ = harness.server.delete(&format!("{PATH}/{}", node_name(&provider_entry(port))));
                }
                Fault::Publish => {
                    harness.publish(next_port);
                    published.insert(next_port);
                    next_port += 1;
                }
                Fault::Unpublish(port) => {
                    if published.remove(&port) {
                        harness.state.unregister(&regist_id(&port.to_string()), harness.now);
                    }
                }
                Fault::AdvanceTime(ms) => harness.advance_time(Duration::from_millis(ms)),
            }
        }

        // The client learns of an expired session when it reconnects.
        harness.drop_connection();
        harness.advance_time(Duration::from_secs(90));

        for port in 1..next_port {
            let owner = published.contains(&port).then_some(harness.server.session);
            prop_assert_eq!(harness.owner(port), owner, "{}", port);
        }
        prop_assert_eq!(&harness.shown, &harness.listed());
        prop_assert_eq!(harness.state.publisher_count(), published.len());
    }

    #[test]
    fn arbitrary_packets_cause_no_panic(packets: Vec<Vec<u8>>, greeted: bool) {
        let mut world = Harness::new();
        world.subscribe();
        world.publish(1);
        world.state.on_opened(world.now);
        if greeted {
            world.connect();
        }
        for packet in packets {
            let _ = world.state.on_packet(&packet, world.now);
            let _ = world.state.advance(world.now);
        }
    }
}

/// Serves one connection until `cut` changes.
async fn serve_connection(
    server: &mut ModelServer,
    stream: TcpStream,
    mut cut: watch::Receiver<u32>,
) {
    server.drop_connection();
    let mut connection = Connection::new(stream.peer_addr().unwrap(), stream);
    cut.mark_unchanged();
    let mut greeted = false;

    loop {
        let moved = tokio::select! {
            moved = connection.flush_and_read() => moved,
            _ = cut.changed() => return,
        };
        if moved.is_err() {
            return;
        }

        let handled: Result<(), diwan_wire_zookeeper::DecodeError> =
            connection.drain_packets(|packet| {
                if std::mem::replace(&mut greeted, true) {
                    let (xid, request) = Request::decode(packet).unwrap();
                    server.handle_request(xid, &request);
                } else {
                    assert!(server.handle_handshake(&ConnectRequest::decode(packet).unwrap()));
                }
                Ok(())
            });
        handled.unwrap();

        for packet in server.sent.drain(..) {
            write_packet(connection.write_buffer(), |out| out.extend(&packet));
        }
    }
}

#[tokio::test]
async fn list_is_delivered_over_sockets_and_survives_reconnects() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let ensemble: ZooKeeper = format!("zookeeper://{}/r", listener.local_addr().unwrap())
        .parse()
        .unwrap();
    let (cut, cuts) = watch::channel(0);

    // The server starts with a provider on port 2, and gains one on port 3 while the client is
    // disconnected.
    tokio::spawn(async move {
        let mut server = ModelServer::default();
        server.add_provider(2);
        while let Ok((stream, _)) = listener.accept().await {
            serve_connection(&mut server, stream, cuts.clone()).await;
            server.add_provider(3);
        }
    });

    let client = RegistryClient::start(RegistryOptions::new(Servers::ZooKeeper(ensemble))).unwrap();
    let wait_for_ports = async |expected_ports: &[u16]| {
        let mut list = client.subscribe(SERVICE);
        let has_expected_ports = |providers: &Arc<[Provider]>| {
            let mut ports: Vec<u16> = providers
                .iter()
                .map(|provider| provider.addr.port())
                .collect();
            ports.sort_unstable();
            ports == expected_ports
        };
        let wait = timeout(Duration::from_secs(20), list.wait_for(has_expected_ports)).await;
        drop(wait.unwrap().unwrap());
    };

    // The client's own provider, on port 1, appears in the list.
    let addr = "127.0.0.1:1".parse().unwrap();
    let published = client
        .publish(SERVICE, &Announcement::default(), addr)
        .unwrap();
    wait_for_ports(&[1, 2]).await;

    // After a reconnect, the client has kept its node and has noticed the new provider.
    cut.send_replace(1);
    wait_for_ports(&[1, 2, 3]).await;

    assert!(published.end().await);
    wait_for_ports(&[2, 3]).await;

    let stats: BTreeMap<_, _> = client.stats().snapshot().into_iter().collect();
    assert_eq!((stats["connected"], stats["lost"]), (2, 1));
    assert_eq!(stats["sessions_expired"], 0);
}
