//! Tracking of the other nodes and of whether their broker ports are reachable.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::net::{TcpStream, lookup_host};
use tokio::time::{sleep, timeout};

use super::MessageLog;
use crate::state::Addresses;

/// Interval between reachability probes of the other nodes.
const PROBE_INTERVAL: Duration = Duration::from_secs(1);
const PEER_TIMEOUT: Duration = Duration::from_millis(300);
const CLOSE_TIMEOUT: Duration = Duration::from_millis(50);

/// Broker addresses that failed the last reachability probe.
#[derive(Default)]
pub(super) struct UnreachablePeers(Mutex<BTreeSet<String>>);

/// A node without a majority accepts a connection, but closes it immediately.
async fn accepts_clients(address: &str) -> bool {
    let Ok(Ok(connection)) = timeout(PEER_TIMEOUT, TcpStream::connect(address)).await else {
        return false;
    };
    timeout(CLOSE_TIMEOUT, connection.peek(&mut [0]))
        .await
        .is_err()
}

impl MessageLog {
    /// Returns the other members and their client addresses, with reachable nodes first.
    pub(super) fn other_members(&self) -> Vec<(String, Addresses)> {
        let own_name = &self.settings().node;
        let nodes = self.state().lock().nodes().clone();
        let members = self.settings().members.borrow().clone();
        let is_other = |node: &String| node != own_name && members.contains(node);
        let mut nodes: Vec<_> = nodes
            .into_iter()
            .filter(|(node, _)| is_other(node))
            .collect();

        let unreachable = self.0.unreachable_peers.0.lock();
        nodes.sort_by_key(|(_, addresses)| unreachable.contains(&addresses.broker));
        nodes
    }

    /// Returns false on a standby.
    pub(super) fn is_voter(&self) -> bool {
        let settings = self.settings();
        settings.members.borrow().contains(&settings.node)
    }

    /// Returns whether a node's broker port passed the last reachability probe.
    pub(super) fn is_reachable(&self, addresses: &Addresses) -> bool {
        let unreachable = self.0.unreachable_peers.0.lock();
        !unreachable.contains(&addresses.broker)
    }

    /// Returns whether this node should handle requests that clients send to every node. It does so
    /// if it is the leader or the leader is unreachable.
    pub(super) fn is_primary_responder(&self) -> bool {
        let leader = self.leader();
        let mut others = self.other_members().into_iter();
        let leading_member = others.find(|(node, _)| Some(node) == leader.as_ref());
        leading_member.is_none_or(|(_, addresses)| !self.is_reachable(&addresses))
    }

    /// Returns the address of this node's broker port that its offset message IDs contain.
    async fn resolve_own_address(&self) -> Option<SocketAddr> {
        let address = self.settings().advertised.broker.clone();

        // An ID holds an IP address, so a host name is resolved. IPv4 addresses sort first.
        let resolved = timeout(PROBE_INTERVAL, lookup_host(address)).await.ok()?;
        resolved.ok()?.min()
    }

    /// Periodically probes the other nodes and updates the address used in offset message IDs.
    pub(super) async fn probe_peers(self) {
        loop {
            if let Some(address) = self.resolve_own_address().await {
                *self.0.store_host.lock() = address;
            }

            let others = self.other_members();
            for (node, addresses) in &others {
                // A load balancer can accept connections for a node that is down.
                let is_reachable =
                    accepts_clients(&addresses.broker).await && self.has_connection_to(node).await;
                let mut unreachable = self.0.unreachable_peers.0.lock();
                if is_reachable {
                    unreachable.remove(&addresses.broker)
                } else {
                    unreachable.insert(addresses.broker.clone())
                };
            }

            let is_alone = self.settings().members.borrow().len() < 2;
            sleep(if is_alone {
                PROBE_INTERVAL * 10
            } else {
                PROBE_INTERVAL
            })
            .await;
        }
    }
}
