//! Connections and requests to other nodes, with one connection per node.

use std::collections::{HashMap, HashSet};
use std::io;
use std::net::{IpAddr, SocketAddr, ToSocketAddrs as _};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use diwan_core_net::Workers;
use diwan_core_net::bolt::{
    Call, CallError, Client, ClientEvent, ClientEvents, ClientOptions, Handler, Incoming,
    OwnedFrame, Peer,
};
use diwan_storage_raft::PeerId;
use diwan_storage_replica::batch;
use diwan_wire_bolt::{FrameWriter, Head, Kind, Status};
use diwan_wire_jraft::{AppendEntriesRequestHeader, Message};
use parking_lot::Mutex;
use tokio::sync::mpsc;

use crate::dial::DialOptions;
use crate::node::Task;
use crate::traffic;

/// Codec byte of JRaft's Bolt frames. The content is encoded by the message class's own serializer.
pub(crate) const CODEC: u8 = 1;

/// Interval at which a member's host name is resolved again. A restarted pod gets a new address,
/// and its old one may be reused by another pod.
const RESOLVE_INTERVAL: Duration = Duration::from_secs(2);
/// Retry interval while a host name does not resolve.
const RESOLVE_RETRY_INTERVAL: Duration = Duration::from_millis(200);

/// Connections to other members.
pub(crate) struct PeerConnections {
    workers: Workers,
    tasks: mpsc::UnboundedSender<Task>,
    clients: HashMap<PeerId, (SocketAddr, Client)>,
    /// Nodes known to be Diwan nodes on their current connection. They support batches.
    diwan_nodes: HashSet<PeerId>,
    dialing: DialOptions,
    /// Nodes whose host name is resolved periodically.
    resolving: HashSet<PeerId>,
}

/// Returns the ID of the node that hosts a member: its address without index and priority.
pub(crate) fn node_of(peer: &PeerId) -> PeerId {
    PeerId::new(peer.host(), peer.port())
}

/// Handler for batches of responses on an outbound connection.
struct ResponseBatchHandler(mpsc::UnboundedSender<Task>);

impl Handler for ResponseBatchHandler {
    fn request(&self, mut incoming: Incoming<'_>) {
        if incoming.frame.class != batch::CLASS.as_bytes() {
            return incoming.responder.send_status(Status::NoProcessor);
        }
        let items: Vec<_> = traffic::decode_batch(incoming.frame.content).collect();
        // The node's thread exits only when the process shuts down.
        let _ = self
            .0
            .send(Box::new(move |node| node.handle_response_batch(items)));
    }
}

/// Error from a request to another node.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum PeerError {
    #[error(transparent)]
    Call(#[from] CallError),
    #[error("cannot resolve the address {0}: {1}")]
    Address(String, String),
    #[error("the address of {0} is still being resolved")]
    Resolving(PeerId),
    #[error("status {0} received instead of a response")]
    Status(u16),
    #[error("{0}")]
    Response(String),
}

impl PeerConnections {
    pub(crate) fn new(
        workers: Workers,
        tasks: mpsc::UnboundedSender<Task>,
        dialing: DialOptions,
    ) -> Self {
        Self {
            workers,
            tasks,
            clients: HashMap::new(),
            diwan_nodes: HashSet::new(),
            dialing,
            resolving: HashSet::new(),
        }
    }

    /// Records whether a node is known to be a Diwan node. The flag is cleared when the connection
    /// breaks.
    pub(crate) fn set_is_diwan(&mut self, node: &PeerId, is_diwan: bool) {
        if is_diwan {
            self.diwan_nodes.insert(node.clone());
        } else {
            self.diwan_nodes.remove(node);
        }
    }

    /// Returns the connection to a member if its node supports batches.
    pub(crate) fn batch_connection(&self, to: &PeerId) -> Option<&Peer> {
        let node = node_of(to);
        let client = self
            .clients
            .get(&node)
            .filter(|_| self.diwan_nodes.contains(&node));
        client.map(|(_, client)| client.peer())
    }

    /// Connects to `node` at `addr`.
    fn connect(&mut self, node: &PeerId, addr: SocketAddr) -> Result<&Client, PeerError> {
        let address_error = |error| PeerError::Address(node.to_string(), error);
        let tls = self
            .dialing
            .tls_for_host(node.host())
            .map_err(|error| address_error(error.to_string()))?;

        let tasks = self.tasks.clone();
        let options = ClientOptions {
            reconnect: (Duration::from_millis(20), Duration::from_millis(500)),
            // TCP doubles its retransmission timeout after each loss. After a 10 s partition, a
            // connection may stall for 10 s more, so detect this quickly and reconnect.
            heartbeat_interval: Duration::from_secs(1),
            heartbeat_timeout: Duration::from_secs(1),
            heartbeat_failures_max: 2,
            tls,
            opening: self
                .dialing
                .handshake_for(&node.to_string(), addr, &self.tasks),
            handler: Some(Arc::new(move || {
                Rc::new(ResponseBatchHandler(tasks.clone()))
            })),
            events: Some(connection_event_handler(node.clone(), self.tasks.clone())),
            ..ClientOptions::default()
        };

        let client = Client::connect_on(&self.workers, 0, addr, options);
        let entry = self.clients.entry(node.clone());
        Ok(&entry.insert_entry((addr, client)).into_mut().1)
    }

    /// Resolves a member's address on a blocking thread and connects to it, unless a connection
    /// exists.
    pub(crate) async fn resolve_and_connect(&mut self, to: &PeerId) -> Result<(), PeerError> {
        let node = node_of(to);
        if !self.clients.contains_key(&node) {
            let addrs = resolve_in_background(&node).await?;
            self.connect(&node, addrs[0])?;
        }
        Ok(())
    }

    /// Updates the resolved addresses of a node. Returns whether a connection to an outdated
    /// address was replaced.
    pub(crate) fn update_addresses(&mut self, node: &PeerId, addrs: &[SocketAddr]) -> bool {
        let old = self.clients.get(node).map(|(addr, _)| *addr);
        let is_current = old.is_some_and(|old| addrs.contains(&old));
        let Some(&new) = addrs.first().filter(|_| !is_current) else {
            return false;
        };
        if let Err(error) = self.connect(node, new) {
            tracing::debug!(%error, "cannot connect to a member");
            return false;
        }
        old.inspect(|old| tracing::info!(%node, %old, %new, "a member's address has changed"))
            .is_some()
    }

    /// Sends `message` to a member.
    pub(crate) fn call(
        &mut self,
        to: &PeerId,
        message: &Message,
        timeout: Duration,
    ) -> Result<Call, PeerError> {
        let timeout_ms = i32::try_from(timeout.as_millis()).unwrap_or(i32::MAX);
        self.send_frame(to, timeout, |frame, id| {
            let mut writer = FrameWriter::begin(
                frame,
                Head::request(id, CODEC, timeout_ms),
                message.class().as_bytes(),
            );
            if let Message::AppendEntriesRequest(request) = message {
                writer.header(|header| write_append_header(request, header));
            }
            message.encode(writer.content());
            writer
                .finish()
                .map_err(|error| CallError::Unsendable(error.to_string()))
        })
    }

    /// Sends `content` to a member's handler for `class`.
    pub(crate) fn call_service(
        &mut self,
        to: &PeerId,
        class: &str,
        content: &[u8],
        timeout: Duration,
    ) -> Result<Call, PeerError> {
        self.send_frame(to, timeout, |frame, id| {
            let timeout_ms = i32::try_from(timeout.as_millis()).unwrap_or(i32::MAX);
            let head = Head::request(id, CODEC, timeout_ms);
            let mut writer = FrameWriter::begin(frame, head, class.as_bytes());
            writer.content().extend_from_slice(content);
            let written = writer.finish();
            written.map_err(|error| CallError::Unsendable(error.to_string()))
        })
    }

    /// Sends a frame to a member. A host name is resolved in the background, and sending fails
    /// until that completes.
    pub(crate) fn send_frame(
        &mut self,
        to: &PeerId,
        timeout: Duration,
        write: impl FnOnce(&mut Vec<u8>, u32) -> Result<(), CallError>,
    ) -> Result<Call, PeerError> {
        let node = node_of(to);

        let client = match (self.clients.get(&node), literal_address(&node)) {
            (Some((_, client)), _) => client,
            (None, Some(addr)) => self.connect(&node, addr)?,
            (None, None) => {
                if self.resolving.insert(node.clone()) {
                    tokio::task::spawn_local(resolve_periodically(node, self.tasks.clone()));
                }
                return Err(PeerError::Resolving(to.clone()));
            }
        };
        Ok(client.peer().call(timeout, write))
    }
}

/// Writes the frame header of an append request, from which a JRaft server reads the group and the
/// member IDs.
fn write_append_header(request: &diwan_wire_jraft::AppendEntriesRequest, out: &mut Vec<u8>) {
    use prost::Message as _;
    let header = AppendEntriesRequestHeader {
        group_id: request.group_id.clone(),
        server_id: request.server_id.clone(),
        peer_id: request.peer_id.clone(),
    };
    // Encoding into a `Vec` cannot fail.
    let _ = header.encode(out);
}

/// Returns the handler for connection events of a node. A repeated connection failure is logged
/// only if its reason changes.
fn connection_event_handler(node: PeerId, tasks: mpsc::UnboundedSender<Task>) -> ClientEvents {
    let last_reason = Mutex::new(String::new());
    Arc::new(move |event| {
        let mut last_reason = last_reason.lock();
        match event {
            ClientEvent::Connected(_) => last_reason.clear(),
            ClientEvent::ConnectFailed(_, reason) => {
                if *last_reason != *reason {
                    last_reason.clone_from(reason);
                    tracing::warn!(%node, reason, "cannot connect to a member");
                }
            }
            ClientEvent::Closed(..) => {
                let node = node.clone();
                let _ = tasks.send(Box::new(move |local_node| {
                    local_node.handle_connection_loss(&node)
                }));
            }
        }
    })
}

/// Returns a member's socket address if its host is an IP address.
pub(crate) fn literal_address(peer: &PeerId) -> Option<SocketAddr> {
    let ip: IpAddr = peer.host().trim_matches(['[', ']']).parse().ok()?;
    Some(SocketAddr::new(ip, peer.port()))
}

/// Resolves a host name periodically and reports the addresses until the node stops.
async fn resolve_periodically(name: PeerId, tasks: mpsc::UnboundedSender<Task>) {
    while !tasks.is_closed() {
        let pause = match resolve_in_background(&name).await {
            Ok(addrs) => {
                let name = name.clone();
                let _ = tasks.send(Box::new(move |node| {
                    node.handle_resolved_addresses(&name, &addrs)
                }));
                RESOLVE_INTERVAL
            }
            Err(error) => {
                tracing::debug!(%error, "cannot resolve a member's host name");
                RESOLVE_RETRY_INTERVAL
            }
        };
        tokio::time::sleep(pause).await;
    }
}

/// Calls `resolve_blocking` on a blocking thread.
pub(crate) async fn resolve_in_background(peer: &PeerId) -> Result<Vec<SocketAddr>, PeerError> {
    let name = peer.clone();
    let resolved = tokio::task::spawn_blocking(move || resolve_blocking(&name)).await;
    resolved
        .unwrap_or_else(|error| Err(io::Error::other(error)))
        .map_err(|error| PeerError::Address(peer.to_string(), error.to_string()))
}

/// Resolves a member's host name to at least one address. Blocks during the lookup.
pub(crate) fn resolve_blocking(peer: &PeerId) -> io::Result<Vec<SocketAddr>> {
    let host = peer.host().trim_matches(['[', ']']);
    let addresses: Vec<SocketAddr> = (host, peer.port()).to_socket_addrs()?.collect();
    if addresses.is_empty() {
        Err(io::Error::other("the host name has no addresses"))
    } else {
        Ok(addresses)
    }
}

/// Waits for the response frame of a call and checks its status.
pub(crate) async fn await_response_frame(call: Call) -> Result<OwnedFrame, PeerError> {
    let response = call.await?;
    match response.frame().head.kind {
        Kind::Response { status } if status != Status::Success.code() => {
            Err(PeerError::Status(status))
        }
        _ => Ok(response),
    }
}

/// Waits for the response to a call and decodes it as a JRaft message.
pub(crate) async fn await_response(call: Call) -> Result<Message, PeerError> {
    let response = await_response_frame(call).await?;
    let frame = response.frame();
    Message::decode(frame.class, Bytes::copy_from_slice(frame.content))
        .map_err(|error| PeerError::Response(error.to_string()))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "a test")]
    use diwan_wire_jraft::PingRequest;
    use tokio::task::LocalSet;

    use super::*;

    #[tokio::test]
    async fn host_name_is_resolved_in_the_background_and_tracked() {
        let (tasks, mut resolutions) = mpsc::unbounded_channel();
        let workers = Workers::start("test", Some(1)).unwrap();
        let mut peers = PeerConnections::new(workers, tasks, DialOptions::default());
        let peer = PeerId::new("localhost", 1);
        let ping = Message::PingRequest(PingRequest { send_timestamp: 1 });

        let call = |peers: &mut PeerConnections| {
            let call = peers.call(&peer, &ping, Duration::from_secs(1));
            call.map(drop)
        };

        let still_resolving = Err(PeerError::Resolving(peer.clone()));
        let local = LocalSet::new();
        local
            .run_until(async {
                assert_eq!(call(&mut peers), still_resolving);
                assert_eq!(call(&mut peers), still_resolving);
                assert!(resolutions.recv().await.is_some());
                assert!(resolutions.try_recv().is_err(), "looked up twice");

                let [old, new] = [1, 2].map(|last| SocketAddr::from(([127, 0, 0, last], 1)));
                assert!(!peers.update_addresses(&peer, &[old]));
                assert_eq!(call(&mut peers), Ok(()));
                // The addresses of a name may be returned in any order.
                assert!(!peers.update_addresses(&peer, &[new, old]));
                assert!(peers.update_addresses(&peer, &[new]));
            })
            .await;
    }
}
