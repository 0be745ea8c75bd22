//! Collects the applications' connections from all roles of all nodes.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use bytes::Bytes;
use diwan_core_rollout::{NodeObservation, NodeState, Observation, Routing, socket_prefix};
use diwan_service_role::{Availability, ConnectionQuery};
use diwan_storage_raft::PeerId;
use diwan_storage_runtime::ServiceReply;
use diwan_wire_admin::instances::{ConnectionKind, InstanceConnection};
use diwan_wire_admin::lanes::{LaneProblem, LaneProblemKind as Kind};
use diwan_wire_admin::{ApiError, ErrorCode};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tokio::task::JoinSet;

use super::Rollouts;
use crate::cluster::probe_nodes;

/// Class name of the request for a node's report. Nodes of earlier releases reject it.
const REPORT_CLASS: &str = "diwan.InstanceReport";
const REPORT_TIMEOUT: Duration = Duration::from_secs(2);
const PROBE_TIMEOUT: Duration = Duration::from_millis(300);

/// The clients of one node.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
struct NodeReport {
    /// The revision of the rules that the roles follow, or `None` while they have none.
    revision: Option<u64>,
    socket_prefix: Option<String>,
    connections: Vec<InstanceConnection>,
    /// Release 0.3 omits it.
    silent_sockets: Option<Vec<String>>,
}

#[derive(Debug, thiserror::Error)]
enum ReportError {
    #[error("does not respond")]
    Silent,
    #[error("does not report its clients, and may run an earlier release: {0}")]
    Rejected(String),
}

/// An observation with the nodes whose clients it lacks.
#[derive(Default)]
pub(super) struct ClusterReport {
    pub(super) observation: Observation,
    failures: BTreeMap<String, ReportError>,
    /// A node that responds with release 0.3.
    pub(super) older_node: Option<String>,
}

impl ClusterReport {
    pub(super) fn warnings(&self) -> Vec<String> {
        let failures = self.failures.iter();
        Vec::from_iter(failures.map(|(node, error)| format!("the node {node} {error}")))
    }

    pub(super) fn lane_problems(&self) -> Vec<LaneProblem> {
        let failures = self.failures.iter();
        let missing = failures.map(|(node, error)| Kind::MissingNode.with_detail(node, error));
        let lagging = self.lagging_node().map(|it| Kind::LaggingNode.about(it));
        missing.chain(lagging).collect()
    }

    /// Fails if a running node would ignore new rules.
    pub(super) fn require_support(&self) -> Result<(), ApiError> {
        let mut failures = self.failures.iter();
        match failures.find(|(_, error)| matches!(error, ReportError::Rejected(_))) {
            Some((node, error)) => Err(ApiError::new(
                ErrorCode::NotUpgraded,
                format!("the node {node} {error}"),
            )),
            None => Ok(()),
        }
    }

    pub(super) fn lagging_node(&self) -> Option<&str> {
        let mut nodes = self.observation.nodes.iter();
        Some(&nodes.find(|node| node.state == NodeState::Lagging)?.name)
    }
}

pub(super) fn serve_reports(rollouts: &Rollouts) {
    let runtime = tokio::runtime::Handle::current();
    let own = rollouts.clone();
    let handler = move |request: Bytes, reply: ServiceReply| {
        let rollouts = own.clone();
        runtime.spawn(async move {
            if let Ok(query) = serde_json::from_slice(&request) {
                let report = own_report(&rollouts, &query).await;
                reply.send(serde_json::to_vec(&report).unwrap_or_default().into());
            }
        });
    };
    rollouts.node.serve(REPORT_CLASS, Arc::new(handler));
}

async fn own_report(rollouts: &Rollouts, query: &ConnectionQuery) -> NodeReport {
    // The revision is read first, so that the roles' reports are at least as new.
    let is_loaded = rollouts.routing.is_loaded();
    let revision = is_loaded.then(|| rollouts.routing.current().revision());
    let name = &rollouts.process.name;
    let prefix = socket_prefix(name, rollouts.process.started_ms);

    let mut connections = Vec::new();
    let mut silent_sockets = Vec::new();
    for state in rollouts.roles.iter() {
        let Some(running) = state.running.get() else {
            continue;
        };
        let to_socket = |id| format!("{prefix}{}-{id}", state.role.name);
        for mut connection in running.connections(query).await {
            connection.node.clone_from(name);
            connection.socket = connection.socket.map(to_socket);
            connections.push(connection);
        }
        // This comes second, so that it includes every silent socket that is missing above.
        silent_sockets.extend(running.silent_sockets().await.into_iter().map(to_socket));
    }

    let mut roles = rollouts.roles.iter();
    let is_serving = !rollouts.stopping.load(Relaxed)
        && roles.all(|state| rollouts.view.availability(state.role.logs) == Availability::Serving);
    NodeReport {
        revision,
        socket_prefix: is_serving.then_some(prefix),
        connections,
        silent_sockets: Some(silent_sockets),
    }
}

async fn fetch_report(
    rollouts: &Rollouts,
    node: &String,
    hosts: Option<BTreeSet<String>>,
) -> Result<NodeReport, ReportError> {
    let is_own = *node == rollouts.process.name;
    let query = ConnectionQuery {
        omits_copies: hosts.is_none() && !is_own,
        includes_sources: hosts.is_some(),
        hosts,
    };
    if is_own {
        return Ok(own_report(rollouts, &query).await);
    }

    let peer: PeerId = node.parse().map_err(|_| ReportError::Silent)?;
    let request = serde_json::to_vec(&query).unwrap_or_default();
    let response = rollouts
        .node
        .call(peer, REPORT_CLASS, request.into(), REPORT_TIMEOUT);
    let reason = match response.await {
        Ok(response) => match serde_json::from_slice(&response) {
            Ok(report) => return Ok(report),
            Err(error) => error.to_string(),
        },
        Err(error) => error.to_string(),
    };

    let probes = probe_nodes(&rollouts.node, [node], PROBE_TIMEOUT).await;
    if probes.values().any(Result::is_ok) {
        Err(ReportError::Rejected(reason))
    } else {
        Err(ReportError::Silent)
    }
}

/// Returns the nodes that may have clients, which standbys do not.
async fn serving_nodes(rollouts: &Rollouts) -> BTreeSet<String> {
    let members = BTreeSet::from_iter(rollouts.cluster.all_members().await);
    let mut nodes = &members - &rollouts.monitor.own_report().standbys();
    nodes.insert(rollouts.process.name.clone());
    nodes
}

/// Sends an empty request to the other nodes that have clients. A failed one yields `None`.
pub(super) async fn query_other_nodes<T: DeserializeOwned>(
    rollouts: &Rollouts,
    class: &'static str,
) -> Vec<Option<T>> {
    let mut requests = JoinSet::new();
    for name in serving_nodes(rollouts).await {
        if name != rollouts.process.name {
            let node = rollouts.node.clone();
            requests.spawn(async move {
                let response = node.call(name.parse().ok()?, class, Bytes::new(), REPORT_TIMEOUT);
                response.await.ok()
            });
        }
    }

    let responses = requests.join_all().await.into_iter();
    Vec::from_iter(responses.map(|response| serde_json::from_slice(&response?).ok()))
}

/// Returns the connections at `hosts`, or at all addresses.
pub(super) async fn observe_cluster(
    rollouts: &Rollouts,
    routing: &Routing,
    hosts: Option<BTreeSet<String>>,
) -> ClusterReport {
    let mut requests = JoinSet::new();
    for node in serving_nodes(rollouts).await {
        let rollouts = rollouts.clone();
        let hosts = hosts.clone();
        requests.spawn(async move {
            let report = fetch_report(&rollouts, &node, hosts).await;
            (node, report)
        });
    }

    let mut cluster = ClusterReport::default();
    let mut connections = Vec::new();
    for (name, result) in BTreeMap::from_iter(requests.join_all().await) {
        let state = match &result {
            Ok(report) if report.revision >= Some(routing.revision()) => NodeState::Current,
            Ok(_) | Err(ReportError::Rejected(_)) => NodeState::Lagging,
            Err(ReportError::Silent) => NodeState::Silent,
        };
        if result.as_ref().is_ok_and(|it| it.silent_sockets.is_none()) {
            cluster.older_node = Some(name.clone());
        }
        let report = result.unwrap_or_else(|error| {
            cluster.failures.insert(name.clone(), error);
            NodeReport::default()
        });

        connections.extend(report.connections);
        cluster.observation.nodes.push(NodeObservation {
            name,
            state,
            socket_prefix: report.socket_prefix,
            silent_sockets: report.silent_sockets.unwrap_or_default(),
        });
    }

    cluster.observation.connections = merge_copies(connections);
    cluster
}

/// Merges the reports that several nodes have made of the same registration or executor.
fn merge_copies(mut connections: Vec<InstanceConnection>) -> Vec<InstanceConnection> {
    // The copy from the client's own node comes first, because only that one has the socket.
    connections.sort_by_cached_key(|it| {
        (
            it.kind,
            it.host.clone(),
            it.port,
            it.name.clone(),
            it.labels.clone(),
            it.socket.is_none(),
        )
    });

    connections.dedup_by(|copy, kept| {
        let is_copy = copy.socket.is_none()
            && (copy.kind, &copy.host, copy.port, &copy.name, &copy.labels)
                == (kept.kind, &kept.host, kept.port, &kept.name, &kept.labels);
        if is_copy {
            kept.is_last |= copy.is_last;
            kept.pending = match kept.kind {
                // Each node pushes to its own subscribers.
                ConnectionKind::Registration => kept.pending + copy.pending,
                _ => kept.pending.max(copy.pending),
            };
        }
        is_copy
    });
    connections
}
