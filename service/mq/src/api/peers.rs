//! Tracking of the other nodes and of whether their broker ports are reachable.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use tokio::net::{TcpStream, lookup_host};
use tokio::time::{sleep, timeout};

use super::Messages;
use crate::state::Addresses;

/// Interval between reachability probes of the other nodes.
const EVERY: Duration = Duration::from_secs(1);
const PEER_TIMEOUT: Duration = Duration::from_millis(300);
const CLOSE_TIMEOUT: Duration = Duration::from_millis(50);

/// Broker addresses that failed the last reachability probe.
#[derive(Default)]
pub(super) struct Silent(Mutex<BTreeSet<String>>);

/// A node without a majority accepts a connection, but closes it immediately.
async fn accepts_clients(address: &str) -> bool {
    let Ok(Ok(connection)) = timeout(PEER_TIMEOUT, TcpStream::connect(address)).await else {
        return false;
    };
    timeout(CLOSE_TIMEOUT, connection.peek(&mut [0]))
        .await
        .is_err()
}

impl Messages {
    /// Returns the other members and their client addresses, with reachable nodes first.
    pub(super) fn others(&self) -> Vec<(String, Addresses)> {
        let own = &self.settings().node;
        let nodes = self.state().lock().nodes().clone();
        let members = self.settings().members.borrow().clone();
        let is_other = |node: &String| node != own && members.contains(node);
        let mut nodes: Vec<_> = nodes
            .into_iter()
            .filter(|(node, _)| is_other(node))
            .collect();
        let silent = self.0.silent.0.lock();
        let silent = silent.unwrap_or_else(PoisonError::into_inner);
        nodes.sort_by_key(|(_, at)| silent.contains(&at.broker));
        nodes
    }

    /// Returns whether a node's broker port passed the last reachability probe.
    pub(super) fn answers(&self, at: &Addresses) -> bool {
        let silent = self.0.silent.0.lock();
        let silent = silent.unwrap_or_else(PoisonError::into_inner);
        !silent.contains(&at.broker)
    }

    /// Returns whether this node should handle requests that clients send to every node. It does so
    /// if it is the leader or the leader is unreachable.
    pub(super) fn is_asked_first(&self) -> bool {
        let leader = self.leader();
        let mut others = self.others().into_iter();
        let leads = others.find(|(node, _)| Some(node) == leader.as_ref());
        leads.is_none_or(|(_, at)| !self.answers(&at))
    }

    /// Returns the broker address of the member whose name sorts first. Every node uses it in
    /// offset message IDs, so a message has the same ID on all nodes.
    async fn first_host(&self) -> Option<SocketAddr> {
        let first = self.settings().members.borrow().iter().min().cloned()?;
        let address = self.state().lock().nodes().get(&first)?.broker.clone();

        // An ID holds an IP address, so a host name is resolved. IPv4 addresses sort first.
        let resolved = timeout(EVERY, lookup_host(address)).await.ok()?;
        resolved.ok()?.min()
    }

    /// Periodically probes the other nodes and updates the address used in offset message IDs.
    pub(super) async fn look_for_others(self) {
        loop {
            if let Some(first) = self.first_host().await {
                let host = self.0.store_host.lock();
                *host.unwrap_or_else(PoisonError::into_inner) = first;
            }
            let others = self.others();
            for (_, at) in &others {
                let answers = accepts_clients(&at.broker).await;
                let silent = self.0.silent.0.lock();
                let mut silent = silent.unwrap_or_else(PoisonError::into_inner);
                if answers {
                    silent.remove(&at.broker)
                } else {
                    silent.insert(at.broker.clone())
                };
            }
            let is_alone = self.settings().members.borrow().len() < 2;
            sleep(if is_alone { EVERY * 10 } else { EVERY }).await;
        }
    }
}
