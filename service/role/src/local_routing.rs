//! The lanes, drains and zones on this node, which the registry derives and all roles follow.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use diwan_core_rollout::{ClientMoves, Routing, normalize_host};
use serde::{Deserialize, Serialize};
use tokio::sync::{SetOnce, watch};

/// The current [`Routing`]. It stays empty if the registry is off.
#[derive(Default)]
pub struct LocalRouting {
    current: watch::Sender<Arc<Routing>>,
    loaded: SetOnce<()>,
}

impl LocalRouting {
    pub fn current(&self) -> Arc<Routing> {
        self.current.borrow().clone()
    }

    pub fn watch(&self) -> watch::Receiver<Arc<Routing>> {
        self.current.subscribe()
    }

    pub fn publish(&self, routing: Arc<Routing>) {
        self.current.send_replace(routing);
        let _ = self.loaded.set(());
    }

    /// Returns whether the registry has read the stored rules.
    pub fn is_loaded(&self) -> bool {
        self.loaded.initialized()
    }

    pub(crate) async fn until_loaded(&self) {
        self.loaded.wait().await;
    }
}

/// Selects the connections that a role reports.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct ConnectionQuery {
    /// The addresses of interest, or `None` for all.
    pub hosts: Option<BTreeSet<String>>,
    /// Whether to omit what every node has a copy of, such as the registrations on other nodes.
    pub omits_copies: bool,
    /// Whether to add the registrations of other addresses that clients at `hosts` have made.
    pub includes_sources: bool,
}

impl ConnectionQuery {
    pub fn includes_host(&self, host: &str) -> bool {
        let hosts = self.hosts.as_ref();
        hosts.is_none_or(|hosts| hosts.contains(&*normalize_host(host)))
    }
}

/// Selects the clients that a role asks to connect to another node.
#[derive(Clone, Debug)]
pub struct MoveOrder {
    pub moves: ClientMoves,
    /// The addresses of drained instances. A drain would take a closed connection for a stop.
    pub spared_hosts: BTreeSet<String>,
}

impl MoveOrder {
    pub fn allows(&self, host: &str, connection_age: Duration) -> bool {
        connection_age > self.moves.age_min && !self.spared_hosts.contains(&*normalize_host(host))
    }
}

/// Error from reading or storing the rules of the routing.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RulesError {
    #[error("the lanes and drains have changed meanwhile")]
    Conflict,
    #[error("the lanes and drains would exceed 1 MiB")]
    TooLarge,
    /// A change may or may not have been stored.
    #[error("the registry's log is unavailable: {0}")]
    Unavailable(String),
}
