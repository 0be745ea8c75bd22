//! Queries to all nodes. Clients connect to any node, so a list of watchers needs every node's part.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use diwan_auth::{Principal, Readable};
use diwan_service_host::Caller;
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
}

/// This node's identity in the cluster and its transport to the other nodes.
#[derive(Clone)]
pub struct Nodes {
    /// Name of this node.
    pub name: String,
    /// Names of all nodes, updated when the membership changes.
    pub all: watch::Receiver<Vec<String>>,
    /// Sends [`WATCHERS_CLASS`] requests to the other nodes.
    pub caller: Arc<dyn Caller>,
    /// Sends [`NODE_CLASS`] requests to the other nodes.
    pub node_caller: Arc<dyn Caller>,
    /// Addresses at which clients reach this node.
    pub endpoints: Endpoints,
    /// Whether clients that request the list of servers are given the other nodes.
    pub lists_peers: bool,
}

impl Nodes {
    /// Sends `query` to all other nodes concurrently, and returns each node's name and response.
    pub(super) async fn query_others<T: DeserializeOwned + Send + 'static>(
        &self,
        caller: &dyn Caller,
        query: &impl Serialize,
    ) -> Vec<(String, Result<T, String>)> {
        let query = Bytes::from(serde_json::to_vec(query).unwrap_or_default());
        let mut calls = JoinSet::new();
        let others: Vec<String> = self.all.borrow().clone();
        for name in others.into_iter().filter(|name| *name != self.name) {
            let call = caller.request(&name, query.clone());
            calls.spawn(async move {
                let response = call.await.map_err(|error| error.to_string());
                let response = response.and_then(|response| {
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
pub(super) struct Seen {
    pub(super) ip: String,
    pub(super) application: String,
    pub(super) labels: BTreeMap<String, String>,
    pub(super) md5: String,
    /// Time since a polling client's last request, in milliseconds. `None` for a connected client.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) age_ms: Option<u64>,
}

impl Seen {
    pub(super) fn client(&self) -> Client {
        Client {
            ip: self.ip.clone(),
            application: self.application.clone(),
            labels: self.labels.clone(),
        }
    }
}

/// Each node's name with its watchers, or with the error from querying that node.
pub(super) type Everywhere = Vec<(String, Result<Vec<Seen>, String>)>;

impl Configuration {
    /// Makes watcher listings also query `nodes`.
    #[must_use]
    pub fn among(mut self, nodes: Nodes) -> Self {
        self.nodes = Some(nodes);
        self
    }

    fn seen(&self, key: &Key) -> Vec<Seen> {
        let watching = self.watchers().of(key).into_iter().map(|one| Seen {
            ip: one.client.ip,
            application: one.client.application,
            labels: one.client.labels,
            md5: one.md5,
            age_ms: None,
        });
        let visitors = self.visitors.of(key).into_iter();
        let visitors = visitors.map(|(client, md5, age)| Seen {
            ip: client.ip,
            application: client.application,
            labels: client.labels,
            md5,
            age_ms: Some(u64::try_from(age.as_millis()).unwrap_or(u64::MAX)),
        });
        watching.chain(visitors).collect()
    }

    /// Handles another node's request for this node's watchers of a configuration. Returns `None`
    /// if the request is malformed.
    pub fn asked(&self, content: &[u8]) -> Option<Bytes> {
        let key: Key = serde_json::from_slice(content).ok()?;
        serde_json::to_vec(&self.seen(&key)).ok().map(Bytes::from)
    }

    /// Handles another node's [`NODE_CLASS`] request. Returns `None` if the request is malformed.
    pub async fn handle_node_query(&self, content: &[u8]) -> Option<Bytes> {
        let response = match serde_json::from_slice(content).ok()? {
            NodeQuery::Endpoints if self.gate.check_configurations().is_err() => return None,
            NodeQuery::Endpoints => serde_json::to_vec(&self.nodes.as_ref()?.endpoints),
            NodeQuery::WatchedBy(ip) => serde_json::to_vec(&self.watched_here(&ip)),
            NodeQuery::Load => serde_json::to_vec(&self.load_here()),
            NodeQuery::Redirect(all) => serde_json::to_vec(&self.redirect_here(&all)),
            NodeQuery::ClientMetrics(ip, key) => {
                serde_json::to_vec(&self.client_metrics_here(&ip, key.as_deref()).await)
            }
        };
        response.ok().map(Bytes::from)
    }

    /// Sends `query` to the other nodes, and returns the responses that arrive in time.
    pub(super) async fn responses<T: DeserializeOwned + Send + 'static>(
        &self,
        query: &NodeQuery,
    ) -> Vec<T> {
        let Some(nodes) = &self.nodes else {
            return Vec::new();
        };
        let all = nodes.query_others(&*nodes.node_caller, query).await;
        all.into_iter().flat_map(|(_, it)| it).collect()
    }

    fn watched_here(&self, ip: &str) -> Vec<(Key, String)> {
        [self.watchers().watched_by(ip), self.visitors.watched_by(ip)].concat()
    }

    /// Returns the configurations that the clients at `ip` watch on any node that responds, with
    /// their MD5s. Those that `caller` may not read are omitted.
    pub(super) async fn watched_by(&self, caller: &Principal, ip: &str) -> Vec<(Key, String)> {
        let mut all = self.watched_here(ip);
        let others: Vec<Vec<_>> = self.responses(&NodeQuery::WatchedBy(ip.to_owned())).await;
        all.extend(others.into_iter().flatten());
        all.retain(|(key, _)| caller.may_read(key));
        all
    }

    /// Queries all nodes concurrently for the watchers of a configuration.
    pub(super) async fn watching(&self, key: &Readable<Key>) -> Everywhere {
        let Some(nodes) = &self.nodes else {
            return vec![(String::new(), Ok(self.seen(key)))];
        };
        let mut all = nodes.query_others(&*nodes.caller, &**key).await;
        all.push((nodes.name.clone(), Ok(self.seen(key))));
        all.sort_by(|(one, _), (other, _)| one.cmp(other));
        keep_newest(&mut all);
        all
    }
}

/// Keeps only the most recent report of each polling client. Such a client may poll a different
/// node each time.
fn keep_newest(all: &mut Everywhere) {
    let name = |one: &Seen| (one.ip.clone(), one.application.clone());
    let mut newest: BTreeMap<(String, String), u64> = BTreeMap::new();
    for one in all.iter().flat_map(|(_, said)| said.iter().flatten()) {
        if let Some(age) = one.age_ms {
            let known = newest.entry(name(one)).or_insert(age);
            *known = age.min(*known);
        }
    }
    for seen in all.iter_mut().filter_map(|(_, said)| said.as_mut().ok()) {
        seen.retain(|one| one.age_ms.is_none() || one.age_ms.as_ref() == newest.get(&name(one)));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn of_a_client_that_asks_many_nodes_the_last_one_is_believed() {
        let seen = |ip: &str, md5: &str, age_ms| Seen {
            ip: ip.to_owned(),
            md5: md5.to_owned(),
            age_ms,
            ..Seen::default()
        };
        let mut all = vec![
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
        keep_newest(&mut all);
        let left = all.iter().flat_map(|(_, said)| said.iter().flatten());
        let left: Vec<&str> = left.map(|one| &*one.md5).collect();
        assert_eq!(left, ["new", "connected"]);
    }
}
