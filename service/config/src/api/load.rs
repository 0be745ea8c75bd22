//! The gRPC connections of all nodes: their number, their redirection, and the metrics that their
//! clients report.
//!
//! Sources:
//! alibaba/nacos:core/src/main/java/com/alibaba/nacos/core/service/NacosServerLoaderService.java,
//! alibaba/nacos:config/src/main/java/com/alibaba/nacos/config/server/controller/v3/MetricsControllerV3.java

use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use diwan_core_cold::ColdSort as _;
use diwan_service_role::MoveOrder;
use diwan_wire_nacos::push_payload;
use futures_util::future::join_all;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};

use super::nodes::NodeQuery;
use super::{Configuration, Connection};

/// Time that a client has to report its metrics. It is below the timeout of a [`NodeQuery`].
const CLIENT_METRICS_TIMEOUT: Duration = Duration::from_millis(800);

/// The number of a node's connections.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct NodeLoad {
    /// Name of the node.
    pub(super) node: String,
    /// Address of its Nacos HTTP port.
    pub(super) address: String,
    pub(super) connections: usize,
}

/// An instruction that a node redirect its newest connections.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Redirection {
    /// Name of the node that gives up connections.
    node: String,
    /// Number of connections that it keeps.
    kept: usize,
    /// Address to which the other clients reconnect.
    to: String,
}

/// Pairs the nodes that exceed the average by more than `factor` with those that are as far below
/// it. As in Nacos, a node gives up at most a tenth of its connections at a time.
fn plan_redirections(mut loads: Vec<NodeLoad>, factor: f32) -> Vec<Redirection> {
    let total: usize = loads.iter().map(|load| load.connections).sum();
    let average = (total / loads.len().max(1)) as f32;
    let [low, high] = [1.0 - factor, 1.0 + factor].map(|share| (average * share) as usize);

    loads.cold_sort_by_key(|load| load.connections);
    let busy = loads
        .iter()
        .rev()
        .take_while(|load| load.connections > high);
    let idle = loads.iter().take_while(|load| load.connections < low);
    let redirections = busy.zip(idle).map(|(from, to)| Redirection {
        node: from.node.clone(),
        kept: high.max(from.connections * 9 / 10),
        to: to.address.clone(),
    });
    redirections.collect()
}

/// Makes a client reconnect to `HOST:PORT`, or to the next server in its own list.
pub(super) fn send_connect_reset(connection: &Connection, to: Option<&str>) {
    let Some(session) = connection.session.get() else {
        return;
    };
    let content = match to.and_then(|to| to.rsplit_once(':')) {
        Some((ip, port)) => json!({ "serverIp": ip, "serverPort": port }),
        None => json!({}),
    };
    let request = push_payload("ConnectResetRequest", session.next_push_id(), content);
    // A client whose queue is full has stopped reading, and the idle check closes its stream.
    let _ = session.pushes.try_send(Ok(request));
}

impl Configuration {
    pub(crate) fn connection_count(&self) -> usize {
        self.connections.all().len()
    }

    /// Sends clients to the next server in their own lists, and returns their number. Clients of
    /// locks stay, because a lock belongs to its connection.
    pub(crate) fn reset_connections(&self, order: &MoveOrder) -> usize {
        let connections = self.connections.all();
        let movable = connections.iter().filter(|connection| {
            connection.session.get().is_some_and(|session| {
                let module = session.client.labels.get("module");
                module.is_some_and(|it| it == "config" || it == "naming")
                    && order.allows(&session.identity.host, session.started.elapsed())
                    && !session.is_moved.swap(true, Relaxed)
            })
        });

        let moved = movable.take(order.moves.count);
        moved.map(|it| send_connect_reset(it, None)).count()
    }

    pub(super) fn local_load(&self) -> NodeLoad {
        let identity = self
            .nodes
            .as_ref()
            .map(|nodes| (nodes.name.clone(), nodes.endpoints.nacos.clone()));
        let (node, address) = identity.unwrap_or_default();
        NodeLoad {
            node,
            address,
            connections: self.connection_count(),
        }
    }

    /// Returns the load of each node that responds, sorted by address.
    pub(super) async fn cluster_loads(&self) -> Vec<NodeLoad> {
        let mut loads: Vec<NodeLoad> = self.collect_responses(&NodeQuery::Load).await;
        loads.push(self.local_load());
        loads.cold_sort_by(|left, right| left.address.cmp(&right.address));
        loads
    }

    /// Executes the redirection that names this node, if there is one. Returns whether there is.
    pub(super) fn apply_local_redirection(&self, redirections: &[Redirection]) -> bool {
        let name = self.nodes.as_ref().map(|nodes| &nodes.name);
        let Some(local) = redirections
            .iter()
            .find(|redirection| Some(&redirection.node) == name)
        else {
            return false;
        };
        for connection in self.connections.all().iter().skip(local.kept) {
            send_connect_reset(connection, Some(&local.to));
        }
        true
    }

    /// Moves connections from busy to idle nodes. Returns false if a busy node does not respond.
    pub(super) async fn rebalance(&self, factor: f32) -> bool {
        let mut loads = self.cluster_loads().await;
        if let Some(nodes) = &self.nodes {
            // A standby is idle, but must not receive clients.
            loads.retain(|load| nodes.voters.borrow().contains(&load.node));
        }

        let redirections = plan_redirections(loads, factor);
        let mut executed: Vec<bool> = self
            .collect_responses(&NodeQuery::Redirect(redirections.clone()))
            .await;
        executed.push(self.apply_local_redirection(&redirections));
        executed
            .into_iter()
            .filter(|is_executed| *is_executed)
            .count()
            == redirections.len()
    }

    /// Requests the metrics of this node's configuration clients at `ip`. With a `key` in Nacos'
    /// notation, they include the value that each client holds. A client that does not respond in
    /// time is omitted.
    pub(super) async fn local_client_metrics(
        &self,
        ip: &str,
        key: Option<&str>,
    ) -> Map<String, Value> {
        let keys = key.into_iter().flat_map(|key| {
            ["cacheData", "snapshotData"].map(|kind| json!({ "type": kind, "key": key }))
        });
        let request = json!({ "metricsKeys": Vec::from_iter(keys) });

        let connections = self.connections.all();
        let sessions = connections.iter().filter_map(|item| item.session.get());
        let responses = sessions
            .filter(|item| item.client.ip == ip)
            .filter(|item| {
                item.client
                    .labels
                    .get("module")
                    .is_none_or(|item| item != "naming")
            })
            .map(|item| {
                item.request(
                    "ClientConfigMetricRequest",
                    &request,
                    CLIENT_METRICS_TIMEOUT,
                )
            });

        let mut metrics = Map::new();
        for mut response in join_all(responses).await.into_iter().flatten() {
            if let Some(Value::Object(reported)) = response.remove("metrics") {
                metrics.extend(reported);
            }
        }
        metrics
    }

    /// Like [`Self::local_client_metrics`], but for the clients of all nodes.
    pub(super) async fn client_metrics(&self, ip: &str, key: Option<&str>) -> Map<String, Value> {
        let query = NodeQuery::ClientMetrics(ip.to_owned(), key.map(str::to_owned));
        let (local, remote): (_, Vec<Map<_, _>>) = tokio::join!(
            self.local_client_metrics(ip, key),
            self.collect_responses(&query)
        );
        remote.into_iter().flatten().chain(local).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_busiest_node_redirects_to_the_idlest() {
        for (counts, expected) in [
            (&[100, 0, 50][..], &[(0, 90, 1)][..]),
            (&[10, 60, 90, 0], &[(2, 81, 3), (1, 54, 0)]),
            (&[105, 100, 95], &[]),
            (&[1, 0, 0], &[]),
            (&[], &[]),
        ] {
            let loads = counts
                .iter()
                .enumerate()
                .map(|(index, &connections)| NodeLoad {
                    node: format!("node {index}"),
                    address: format!("host{index}:8848"),
                    connections,
                });
            let expected = expected.iter().map(|&(from, kept, to)| Redirection {
                node: format!("node {from}"),
                kept,
                to: format!("host{to}:8848"),
            });
            assert_eq!(
                plan_redirections(loads.collect(), 0.1),
                Vec::from_iter(expected)
            );
        }
    }
}
