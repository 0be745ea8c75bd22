//! Cluster-wide listing of a configuration's watchers. Clients connect to any node, so every node
//! is queried.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use diwan_auth::Readable;
use diwan_service_host::Caller;
use serde::{Deserialize, Serialize};
use tokio::sync::watch;
use tokio::task::JoinSet;

use super::Configuration;
use crate::state::{Client, Key};

/// Class name of the inter-node request that lists a configuration's watchers.
pub const WATCHERS_CLASS: &str = "diwan.ConfigWatchers";

/// This node's identity in the cluster and its transport to the other nodes.
#[derive(Clone)]
pub struct Nodes {
    /// Name of this node.
    pub name: String,
    /// Names of all nodes, updated when the membership changes.
    pub all: watch::Receiver<Vec<String>>,
    /// Sends requests to the other nodes.
    pub caller: Arc<dyn Caller>,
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

    /// Queries all nodes concurrently for the watchers of a configuration.
    pub(super) async fn watching(&self, key: &Readable<Key>) -> Everywhere {
        let Some(nodes) = &self.nodes else {
            return vec![(String::new(), Ok(self.seen(key)))];
        };
        let question = Bytes::from(serde_json::to_vec(&**key).unwrap_or_default());
        let mut asked = JoinSet::new();
        let others: Vec<String> = nodes.all.borrow().clone();
        for name in others.into_iter().filter(|name| *name != nodes.name) {
            let called = nodes.caller.request(&name, question.clone());
            asked.spawn(async move {
                let answer = called.await.map_err(|error| error.to_string());
                let answer = answer.and_then(|answer| {
                    serde_json::from_slice(&answer).map_err(|error| error.to_string())
                });
                (name, answer)
            });
        }
        let mut all = asked.join_all().await;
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
