//! Pushes over UDP, for clients of Nacos 1.x. Such a client subscribes by naming its UDP port
//! whenever it polls an instance list.
//!
//! Sources: `push/UdpPushService.java`;
//! alibaba/nacos@1.4.6:client/src/main/java/com/alibaba/nacos/client/naming/core/PushReceiver.java

use std::collections::{BTreeMap, HashMap};
use std::io::{self, Write as _};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::rc::Rc;
use std::time::Duration;

use diwan_core_auth::Readable;
use flate2::Compression;
use flate2::write::GzEncoder;
use serde_json::{Value, json};
use tokio::net::UdpSocket;

use super::RegistryContext;
use super::clients::{ClientKind, ClientView, address_id};
use super::lists::Selection;
use super::names::NacosName;
use crate::state::{ConnectionId, OutgoingPush};

/// Time without a poll after which a subscription ends. The Java client backs off to one poll a
/// minute while a service is empty.
const SUBSCRIPTION_EXPIRY: Duration = Duration::from_secs(90);
/// Maximum number of subscriptions. Further clients only poll.
const SUBSCRIBERS_MAX: usize = 100_000;
const PUSH_ATTEMPTS_MAX: usize = 3;
const ACK_TIMEOUT: Duration = Duration::from_secs(1);
/// Size from which a push is compressed, in bytes.
const COMPRESSED_BYTES_MIN: usize = 1024;
const ACK_BYTES_MAX: usize = 512;
/// Number of low bits of a push's ID that count the subscriber's pushes. The others are its
/// connection ID.
const SEQUENCE_BITS: u32 = 8;

/// The receiver of pushes, with the list that it asks for.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct UdpSubscription {
    pub(super) address: SocketAddr,
    pub(super) name: Readable<NacosName>,
    pub(super) selection: Selection,
}

struct UdpSubscriber {
    subscription: UdpSubscription,
    application: String,
    agent: String,
    polled_at: Duration,
    polled_ms: u64,
    sequence: u8,
    /// ID of the newest push, until it is acknowledged.
    pending: Option<u64>,
}

/// The UDP subscribers of this node, each with a virtual connection.
#[derive(Default)]
pub(super) struct UdpSubscribers {
    connections: BTreeMap<UdpSubscription, ConnectionId>,
    subscribers: HashMap<ConnectionId, UdpSubscriber>,
    /// The sockets that have been needed so far, by local address.
    sockets: BTreeMap<IpAddr, Rc<UdpSocket>>,
}

impl UdpSubscribers {
    pub(super) fn client_views(&self) -> impl Iterator<Item = ClientView> {
        self.subscribers.values().map(|subscriber| {
            let UdpSubscription {
                address,
                name,
                selection,
            } = &subscriber.subscription;
            let ip = address.ip().to_string();
            ClientView {
                id: address_id(&ip, address.port(), true),
                kind: ClientKind::Ephemeral,
                ip,
                port: address.port(),
                application: subscriber.application.clone(),
                agent: subscriber.agent.clone(),
                updated_ms: subscriber.polled_ms,
                published: Vec::new(),
                subscribed: vec![(NacosName::clone(name), selection.clusters.clone())],
            }
        })
    }

    fn is_pending(&self, connection: ConnectionId, id: u64) -> bool {
        let subscriber = self.subscribers.get(&connection);
        subscriber.is_some_and(|subscriber| subscriber.pending == Some(id))
    }

    fn acknowledge(&mut self, packet: &[u8]) -> Option<()> {
        let ack: Value = serde_json::from_slice(packet).ok()?;
        let id_value = &ack["lastRefTime"];
        let id = id_value
            .as_u64()
            .or_else(|| id_value.as_str()?.parse().ok())?;
        let subscriber = self
            .subscribers
            .get_mut(&ConnectionId(id >> SEQUENCE_BITS))?;
        subscriber
            .pending
            .take_if(|pending| *pending == id)
            .map(drop)
    }
}

/// Returns the address for a client's pushes, or `None` if it must not receive any. The client
/// names its IP address, because the request may have passed a load balancer.
pub(super) fn push_address(peer: SocketAddr, client_ip: &str, port: u16) -> Option<SocketAddr> {
    let peer = peer.ip().to_canonical();
    let ip = match client_ip.parse().map(|ip: IpAddr| ip.to_canonical()) {
        // A remote client must not direct packets at this host's local services.
        Ok(ip) if !ip.is_loopback() || peer.is_loopback() => ip,
        _ => peer,
    };
    let is_host = !ip.is_multicast() && !ip.is_unspecified() && ip != Ipv4Addr::BROADCAST;
    (port != 0 && is_host).then_some(SocketAddr::new(ip, port))
}

fn encode_push_packet(id: u64, list: &str) -> io::Result<Vec<u8>> {
    let text = json!({ "type": "dom", "data": list, "lastRefTime": id }).to_string();
    if text.len() < COMPRESSED_BYTES_MIN {
        return Ok(text.into_bytes());
    }
    let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
    encoder.write_all(text.as_bytes())?;
    encoder.finish()
}

impl RegistryContext {
    /// Starts or renews a subscription.
    pub(super) fn subscribe_udp(
        &self,
        subscription: UdpSubscription,
        application: &str,
        agent: &str,
    ) {
        let now = self.now();
        let udp = &mut *self.nacos.udp.borrow_mut();
        let existing = udp.connections.get(&subscription);
        if let Some(subscriber) =
            existing.and_then(|connection| udp.subscribers.get_mut(connection))
        {
            (subscriber.polled_at, subscriber.polled_ms) = (now.monotonic, now.unix_ms);
            return;
        }

        if udp.subscribers.len() >= SUBSCRIBERS_MAX {
            return;
        }

        let connection = self.allocate_connection_id();
        self.update_registry(|registry, _| {
            registry.connected_from(connection, subscription.address);
            registry.mark_as_polling(connection);
        });
        // The first subscription of a connection is within all limits.
        let _ = self.subscribe(connection, subscription.name.to_service());

        udp.connections.insert(subscription.clone(), connection);
        let subscriber = UdpSubscriber {
            subscription,
            application: format!("{application:.128}"),
            agent: format!("{agent:.128}"),
            polled_at: now.monotonic,
            polled_ms: now.unix_ms,
            sequence: 0,
            pending: None,
        };
        udp.subscribers.insert(connection, subscriber);
    }

    pub(super) fn expire_udp_subscribers(&self) {
        let now = self.now().monotonic;
        let udp = &mut *self.nacos.udp.borrow_mut();
        for (connection, expired) in udp
            .subscribers
            .extract_if(|_, subscriber| subscriber.polled_at + SUBSCRIPTION_EXPIRY < now)
        {
            udp.connections.remove(&expired.subscription);
            self.update_registry(|registry, now| registry.handle_disconnect(connection, now));
        }
    }

    /// Sends a push if its connection belongs to a UDP subscriber. Returns false otherwise.
    pub(in crate::api) fn push_over_udp(self: &Rc<Self>, outgoing: &OutgoingPush) -> bool {
        let connection = outgoing.connection;
        let mut udp = self.nacos.udp.borrow_mut();
        let Some(subscriber) = udp.subscribers.get_mut(&connection) else {
            return false;
        };

        subscriber.sequence = subscriber.sequence.wrapping_add(1);
        let id = connection.0 << SEQUENCE_BITS | u64::from(subscriber.sequence);
        subscriber.pending = Some(id);

        let subscription = &subscriber.subscription;
        let viewpoint = self.registry.borrow().viewpoint(connection);
        let list =
            self.polled_service_info(&subscription.name, &subscription.selection, &viewpoint);
        let list = json!(list).to_string();
        let shared = self.clone();
        let address = subscription.address;
        tokio::task::spawn_local(async move {
            if let Err(error) = shared.deliver_list(connection, address, id, list).await {
                tracing::debug!(%address, %error, "cannot push an instance list over UDP");
            }
        });

        // The client's next poll makes up for a lost push, so the registry need not repeat it.
        self.update_registry(|registry, now| {
            registry.acknowledge_push(connection, outgoing.push, true, now)
        });
        true
    }

    /// Sends a list until it is acknowledged or outdated. The Java client would accept an outdated
    /// one.
    async fn deliver_list(
        self: &Rc<Self>,
        connection: ConnectionId,
        address: SocketAddr,
        id: u64,
        list: String,
    ) -> io::Result<()> {
        let packet = encode_push_packet(id, &list)?;
        drop(list);
        let socket = self.udp_socket(address.ip())?;

        for _ in 0..PUSH_ATTEMPTS_MAX {
            if !self.nacos.udp.borrow().is_pending(connection, id) {
                break;
            }
            socket.send_to(&packet, address).await?;
            tokio::time::sleep(ACK_TIMEOUT).await;
        }
        Ok(())
    }

    /// Returns the socket for a receiver. A node with only local clients opens no port to the
    /// network.
    fn udp_socket(self: &Rc<Self>, receiver: IpAddr) -> io::Result<Rc<UdpSocket>> {
        let local: IpAddr = match (receiver.is_ipv4(), receiver.is_loopback()) {
            (true, true) => Ipv4Addr::LOCALHOST.into(),
            (true, false) => Ipv4Addr::UNSPECIFIED.into(),
            (false, true) => Ipv6Addr::LOCALHOST.into(),
            (false, false) => Ipv6Addr::UNSPECIFIED.into(),
        };

        let sockets = &mut self.nacos.udp.borrow_mut().sockets;
        if let Some(socket) = sockets.get(&local) {
            return Ok(socket.clone());
        }

        let socket = std::net::UdpSocket::bind((local, 0))?;
        socket.set_nonblocking(true)?;
        let socket = Rc::new(UdpSocket::from_std(socket)?);
        sockets.insert(local, socket.clone());

        let shared = self.clone();
        let reader = socket.clone();
        tokio::task::spawn_local(async move {
            let mut buffer = [0; ACK_BYTES_MAX];
            while let Ok(length) = reader.recv(&mut buffer).await {
                shared.nacos.udp.borrow_mut().acknowledge(&buffer[..length]);
            }
        });

        Ok(socket)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn udp_pushes_are_sent_only_to_unicast_addresses() {
        for (peer, client_ip, expected) in [
            ("192.0.2.1:9", "192.0.2.7", Some("192.0.2.7:5000")),
            ("192.0.2.1:9", "", Some("192.0.2.1:5000")),
            ("192.0.2.1:9", "127.0.0.1", Some("192.0.2.1:5000")),
            ("192.0.2.1:9", "::ffff:127.0.0.1", Some("192.0.2.1:5000")),
            ("192.0.2.1:9", "224.0.0.1", None),
            ("192.0.2.1:9", "0.0.0.0", None),
        ] {
            let address = push_address(peer.parse().unwrap(), client_ip, 5000);
            assert_eq!(
                address.map(|address| address.to_string()).as_deref(),
                expected
            );
        }
    }
}
