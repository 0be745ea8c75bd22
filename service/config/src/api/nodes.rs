//! Queries to all nodes. Clients connect to any node, so a list of watchers needs every node's part.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use diwan_core_auth::{Principal, Readable};
use diwan_core_cold::ColdSort as _;
use diwan_storage_service_host::Caller;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tokio::sync::watch;
use tokio::task::JoinSet;

use super::load::Redirection;
use super::{Configuration, Endpoints};
use crate::state::{Client, Key};

/// Class name of the inter-node request that lists a configuration's watchers.
pub const WATCHERS_CLASS: &str = "diwan.ConfigWatchers";
/// Class name of the inter-node request [`NodeQuery`]. Nodes of earlier releases reject it.
pub const NODE_CLASS: &str = "diwan.ConfigNode";

#[derive(Serialize, Deserialize)]
pub(super) enum NodeQuery {
    /// Returns the node's [`Endpoints`].
    Endpoints,
    /// Returns the keys and MD5s that the node's clients at this IP address watch.
    WatchedBy(String),
    /// Returns the number of the node's gRPC connections.
    Load,
    /// Executes the redirection that names the node, and returns whether there is one.
    Redirect(Vec<Redirection>),
    /// Returns the metrics of the node's clients at this IP address, for an optional configuration.
    ClientMetrics(String, Option<String>),
    /// Returns the IDs of the keys in the node's file.
    SecretKeys,
    /// Returns whether the session with this ID is connected to the node.
    HasSession(u64),
}

/// This node's identity in the cluster and its transport to the other nodes.
#[derive(Clone)]
pub struct ClusterNodes {
    /// Name of this node.
    pub name: String,
    /// Names of all nodes, updated when the membership changes.
    pub names: watch::Receiver<Vec<String>>,
    /// Names of the nodes that are not standbys. Clients are sent only to these.
    pub voters: watch::Receiver<Vec<String>>,
    /// Sends [`WATCHERS_CLASS`] requests to the other nodes.
    pub caller: Arc<dyn Caller>,
    /// Sends [`NODE_CLASS`] requests to the other nodes.
    pub node_caller: Arc<dyn Caller>,
    /// Addresses at which clients reach this node.
    pub endpoints: Endpoints,
    /// Whether clients that request the list of servers are given the other nodes.
    pub lists_peers: bool,
}

impl ClusterNodes {
    /// Sends `query` to all other nodes concurrently, and returns each node's name and response.
    pub(super) async fn query_others<T: DeserializeOwned + Send + 'static>(
        &self,
        caller: &dyn Caller,
        query: &impl Serialize,
    ) -> Vec<(String, Result<T, String>)> {
        let names = self.names.borrow().clone();
        self.query_nodes(names, caller, query).await
    }

    /// Like [`Self::query_others`], but omits the standbys.
    pub(super) async fn query_other_voters<T: DeserializeOwned + Send + 'static>(
        &self,
        query: &NodeQuery,
    ) -> Vec<(String, Result<T, String>)> {
        let names = self.voters.borrow().clone();
        self.query_nodes(names, &*self.node_caller, query).await
    }

    async fn query_nodes<T: DeserializeOwned + Send + 'static>(
        &self,
        names: Vec<String>,
        caller: &dyn Caller,
        query: &impl Serialize,
    ) -> Vec<(String, Result<T, String>)> {
        let query = Bytes::from(serde_json::to_vec(query).unwrap_or_default());
        let mut calls = JoinSet::new();
        for name in names.into_iter().filter(|name| *name != self.name) {
            let call = caller.request(&name, query.clone());
            calls.spawn(async move {
                let response = call
                    .await
                    .map_err(|error| error.to_string())
                    .and_then(|response| {
                        serde_json::from_slice(&response).map_err(|error| error.to_string())
                    });
                (name, response)
            });
        }

        calls.join_all().await
    }
}

/// A client that watches a configuration, as reported by one node to another.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct ReportedWatcher {
    pub(super) ip: String,
    pub(super) application: String,
    pub(super) labels: BTreeMap<String, String>,
    pub(super) md5: String,
    /// Time since a polling client's last request, in milliseconds. `None` for a connected client.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) age_ms: Option<u64>,
}

impl ReportedWatcher {
    pub(super) fn client(&self) -> Client {
        Client {
            ip: self.ip.clone(),
            application: self.application.clone(),
            labels: self.labels.clone(),
        }
    }
}

/// Each node's name with its watchers, or with the error from querying that node.
pub(super) type WatchersByNode = Vec<(String, Result<Vec<ReportedWatcher>, String>)>;

impl Configuration {
    /// Makes watcher listings also query `nodes`.
    #[must_use]
    pub fn with_nodes(mut self, nodes: ClusterNodes) -> Self {
        self.nodes = Some(nodes);
        self
    }

    fn local_watchers(&self, key: &Key) -> Vec<ReportedWatcher> {
        let watching = self
            .watchers()
            .clients_watching(key)
            .into_iter()
            .map(|watcher| ReportedWatcher {
                ip: watcher.client.ip,
                application: watcher.client.application,
                labels: watcher.client.labels,
                md5: self.listed_md5(key, watcher.md5),
                age_ms: None,
            });

        let polling =
            self.polling_clients
                .clients_polling(key)
                .into_iter()
                .map(|(client, md5, age)| ReportedWatcher {
                    ip: client.ip,
                    application: client.application,
                    labels: client.labels,
                    md5: self.listed_md5(key, md5),
                    age_ms: Some(u64::try_from(age.as_millis()).unwrap_or(u64::MAX)),
                });

        watching.chain(polling).collect()
    }

    /// Handles another node's request for this node's watchers of a configuration. Returns `None`
    /// if the request is malformed.
    pub fn handle_watchers_query(&self, content: &[u8]) -> Option<Bytes> {
        let key: Key = serde_json::from_slice(content).ok()?;
        serde_json::to_vec(&self.local_watchers(&key))
            .ok()
            .map(Bytes::from)
    }

    /// Handles another node's [`NODE_CLASS`] request. Returns `None` if the request is malformed.
    pub async fn handle_node_query(&self, content: &[u8]) -> Option<Bytes> {
        let response = match serde_json::from_slice(content).ok()? {
            NodeQuery::Endpoints if self.gate.check_configurations().is_err() => return None,
            NodeQuery::Endpoints => serde_json::to_vec(&self.nodes.as_ref()?.endpoints),
            NodeQuery::WatchedBy(ip) => serde_json::to_vec(&self.locally_watched_by(&ip)),
            NodeQuery::SecretKeys => {
                // A file that cannot be read is logged, and leaves the previous keys in use.
                let _ = self.reload_keys();
                serde_json::to_vec(&Vec::from_iter(self.keyring().ids()))
            }
            NodeQuery::HasSession(id) => serde_json::to_vec(&self.has_local_session(id)),
            NodeQuery::Load => serde_json::to_vec(&self.local_load()),
            NodeQuery::Redirect(redirections) => {
                serde_json::to_vec(&self.apply_local_redirection(&redirections))
            }
            NodeQuery::ClientMetrics(ip, key) => {
                serde_json::to_vec(&self.local_client_metrics(&ip, key.as_deref()).await)
            }
        };
        response.ok().map(Bytes::from)
    }

    /// Sends `query` to the other nodes, and returns the responses that arrive in time.
    pub(super) async fn collect_responses<T: DeserializeOwned + Send + 'static>(
        &self,
        query: &NodeQuery,
    ) -> Vec<T> {
        let Some(nodes) = &self.nodes else {
            return Vec::new();
        };
        let results = nodes.query_others(&*nodes.node_caller, query).await;
        results.into_iter().flat_map(|(_, result)| result).collect()
    }

    fn locally_watched_by(&self, ip: &str) -> Vec<(Key, String)> {
        let mut watched = self.watchers().watched_by(ip);
        watched.extend(self.polling_clients.watched_by(ip));
        for (key, md5) in &mut watched {
            *md5 = self.listed_md5(key, std::mem::take(md5));
        }
        watched
    }

    /// Returns the configurations that the clients at `ip` watch on any node that responds, with
    /// their MD5s. Those that `caller` may not read are omitted.
    pub(crate) async fn watched_by(&self, caller: &Principal, ip: &str) -> Vec<(Key, String)> {
        let mut watched = self.locally_watched_by(ip);
        let others: Vec<Vec<_>> = self
            .collect_responses(&NodeQuery::WatchedBy(ip.to_owned()))
            .await;
        watched.extend(others.into_iter().flatten());
        watched.retain(|(key, _)| caller.may_read(key));
        watched
    }

    /// Queries all nodes concurrently for the watchers of a configuration.
    pub(super) async fn watchers_on_all_nodes(&self, key: &Readable<Key>) -> WatchersByNode {
        let Some(nodes) = &self.nodes else {
            return vec![(String::new(), Ok(self.local_watchers(key)))];
        };
        let mut by_node = nodes.query_others(&*nodes.caller, &**key).await;
        by_node.push((nodes.name.clone(), Ok(self.local_watchers(key))));
        by_node.cold_sort_by(|(watcher, _), (right, _)| watcher.cmp(right));
        keep_newest_reports(&mut by_node);
        by_node
    }
}

/// Keeps only the most recent report of each polling client. Such a client may poll a different
/// node each time.
fn keep_newest_reports(by_node: &mut WatchersByNode) {
    let name = |watcher: &ReportedWatcher| (watcher.ip.clone(), watcher.application.clone());
    let mut newest: BTreeMap<(String, String), u64> = BTreeMap::new();
    for watcher in by_node
        .iter()
        .flat_map(|(_, report)| report.iter().flatten())
    {
        if let Some(age) = watcher.age_ms {
            let age_min = newest.entry(name(watcher)).or_insert(age);
            *age_min = age.min(*age_min);
        }
    }
    for seen in by_node
        .iter_mut()
        .filter_map(|(_, report)| report.as_mut().ok())
    {
        seen.retain(|watcher| {
            watcher.age_ms.is_none() || watcher.age_ms.as_ref() == newest.get(&name(watcher))
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_newest_report_of_a_polling_client_is_kept() {
        let seen = |ip: &str, md5: &str, age_ms| ReportedWatcher {
            ip: ip.to_owned(),
            md5: md5.to_owned(),
            age_ms,
            ..ReportedWatcher::default()
        };

        let mut by_node = vec![
            ("a".to_owned(), Ok(vec![seen("1", "old", Some(50))])),
            ("b".to_owned(), Err("away".to_owned())),
            (
                "c".to_owned(),
                Ok(vec![
                    seen("1", "new", Some(7)),
                    seen("1", "connected", None),
                ]),
            ),
        ];

        keep_newest_reports(&mut by_node);
        let remaining = by_node
            .iter()
            .flat_map(|(_, report)| report.iter().flatten());
        let remaining: Vec<&str> = remaining.map(|watcher| &*watcher.md5).collect();
        assert_eq!(remaining, ["new", "connected"]);
    }
}
