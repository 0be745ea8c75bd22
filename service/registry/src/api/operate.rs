//! Admin queries and actions. They are encoded as JSON and run on this node or are forwarded to
//! other nodes.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::rc::Rc;

use bytes::Bytes;
use diwan_core_cold::ColdSort as _;
use diwan_wire_admin::registry::{RegistryNode, RegistryPeer};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tokio::task::JoinSet;

use super::http::RegistryHttp;
use super::nacos::ClientFilter;
use super::{Handle, RegistryContext};
use crate::state::{Counts, NodeState, ServiceName};

/// Class name of the admin requests between registry nodes.
pub const OPERATE_CLASS: &str = "diwan.RegistryOperate";

/// Error from running an admin request on one node.
#[derive(Debug, thiserror::Error)]
pub(super) enum NodeRequestError {
    #[error("node {0} is not a member of the registry")]
    NotAMember(String),
    #[error("{0}")]
    Transport(String),
    #[error(transparent)]
    Json(#[from] serde_json::Error),
}

/// An admin query or action for one node.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum AdminRequest {
    /// Returns the node's counters and its view of the other nodes.
    Status,
    /// Lists the services whose names contain a string, up to a limit, and reports whether there
    /// are more.
    Services(String, usize),
    /// Resolves an abbreviated service name to the matching services.
    Meant(String),
    /// Lists this node's subscribers of a service.
    Subscribers(ServiceName),
    /// Lists the recent pushes of a service.
    PushHistory(ServiceName),
    /// Lists the instances of a service that this node's clients have published.
    Publishers(ServiceName),
    /// Returns the checksum of each slot.
    SlotSums,
    /// Lists the instances in a slot.
    Slot(u8),
    /// Lists the services whose instances the shrink guard retains.
    Guarded,
    /// Releases the instances of a service that the shrink guard retains.
    Release(ServiceName),
    /// Removes the instances of the clients at these addresses, once.
    ClientsOff(BTreeSet<IpAddr>),
    /// Closes the connections of the clients at these addresses, so that they register again.
    ClientsOpen(BTreeSet<IpAddr>),
    /// Lists this node's Nacos clients.
    NacosClients(ClientFilter),
}

/// Summary of a registry node's state.
#[derive(Clone, Debug, Default)]
pub struct RegistryStatus {
    /// Counts of connections, registrations and pushes.
    pub counts: Counts,
    /// Number of rejected registrations.
    pub rejected_registrations: u64,
    /// Number of malformed client requests.
    pub malformed_requests: u64,
    /// State of each other node.
    pub nodes: Vec<NodeState>,
}

/// Maximum number of guarded services in one response.
const GUARDED_MAX: usize = 10_000;

impl RegistryContext {
    fn status(&self) -> RegistryStatus {
        let registry = self.registry.borrow();
        RegistryStatus {
            counts: registry.counts(self.now()),
            rejected_registrations: self.rejected_registrations.get(),
            malformed_requests: self.malformed_requests.get(),
            nodes: registry.nodes(),
        }
    }

    /// Executes an admin request against this node's registry, and returns the result as JSON.
    fn execute_admin_request(&self, request: AdminRequest) -> Value {
        match request {
            AdminRequest::Status => {
                let status = self.status();
                json!(RegistryNode {
                    counts: status.counts,
                    refused: status.rejected_registrations,
                    malformed_requests: status.malformed_requests,
                    nodes: status.nodes.iter().map(describe_peer).collect(),
                })
            }
            AdminRequest::Services(text, limit) => {
                json!(self.registry.borrow().services(&text, limit, self.now()))
            }
            AdminRequest::Meant(text) => {
                json!(self.registry.borrow().resolve_abbreviated_name(&text))
            }
            AdminRequest::Subscribers(name) => json!(self.registry.borrow().subscribers(&name)),
            AdminRequest::PushHistory(name) => json!(self.registry.borrow().push_history(&name)),
            AdminRequest::Publishers(name) => {
                let instances = self.registry.borrow().instances(&name);
                let local_instances = instances
                    .into_iter()
                    .filter(|instance| instance.state != "elsewhere");
                json!(local_instances.collect::<Vec<_>>())
            }
            AdminRequest::NacosClients(filter) => json!(self.nacos_clients(&filter)),
            AdminRequest::SlotSums => json!(self.registry.borrow().slot_sums()),
            AdminRequest::Slot(slot) => json!(self.registry.borrow().slot_instances(slot)),
            AdminRequest::Guarded => {
                let now = self.now();
                let guarded = self.registry.borrow().guarded_services(now).into_iter();
                json!(guarded.take(GUARDED_MAX).collect::<Vec<_>>())
            }
            AdminRequest::Release(name) => {
                json!(self.update_registry(|registry, now| {
                    registry.release_guarded_instances(&name, now)
                }))
            }
            AdminRequest::ClientsOff(ips) => {
                self.update_registry(|registry, now| registry.remove_instances_from(&ips, now));
                Value::Bool(true)
            }
            AdminRequest::ClientsOpen(ips) => {
                self.update_registry(|registry, _| registry.close_connections_from(&ips));
                Value::Bool(true)
            }
        }
    }
}

fn describe_peer(node: &NodeState) -> RegistryPeer {
    RegistryPeer {
        node: node.node.to_string(),
        serving: node.serving,
        synced: node.synced,
        behind: node.behind,
        ahead_ms: node.ahead_ms,
    }
}

impl Handle {
    /// Returns a summary of this node's state.
    pub async fn status(&self) -> RegistryStatus {
        self.run_on_registry_thread(|context| context.status())
            .await
            .unwrap_or_default()
    }

    /// Handles an admin request from another node and passes the response to `respond`. A malformed
    /// request gets no response.
    pub fn handle_admin_request(
        &self,
        content: &Bytes,
        respond: impl FnOnce(Bytes) + Send + 'static,
    ) {
        match serde_json::from_slice::<AdminRequest>(content) {
            Ok(request) => {
                let _ = self
                    .tasks
                    .send(Box::new(move |context: &Rc<RegistryContext>| {
                        respond(context.execute_admin_request(request).to_string().into());
                    }));
            }
            Err(error) => {
                tracing::warn!(%error, "ignored a malformed admin request from another registry node")
            }
        }
    }

    pub(super) async fn run_locally(&self, request: AdminRequest) -> Value {
        let response =
            self.run_on_registry_thread(move |context| context.execute_admin_request(request));
        response.await.unwrap_or(Value::Null)
    }
}

/// Each node's name with its response, or with the error from querying it.
pub(super) type NodeResponses = Vec<(String, Result<Value, String>)>;

impl RegistryHttp {
    /// Returns this node's name.
    pub(super) fn own_name(&self) -> String {
        let nodes = self.nodes.as_ref();
        nodes.map_or_else(
            || self.registry.addr().to_string(),
            |nodes| nodes.name.clone(),
        )
    }

    /// Returns the names of all nodes, starting with this one.
    pub(super) fn node_names(&self) -> Vec<String> {
        let local_name = self.own_name();
        let mut names = vec![local_name.clone()];
        if let Some(nodes) = &self.nodes {
            let others = nodes.members.borrow();
            names.extend(others.iter().filter(|name| **name != local_name).cloned());
        }
        names
    }

    /// Runs an admin request on one node.
    pub(super) async fn run_on_node(
        &self,
        node: &str,
        request: &AdminRequest,
    ) -> Result<Value, NodeRequestError> {
        if node == self.own_name() {
            return Ok(self.registry.run_locally(request.clone()).await);
        }

        let Some(nodes) = &self.nodes else {
            return Err(NodeRequestError::NotAMember(node.to_owned()));
        };
        if !nodes.members.borrow().iter().any(|name| name == node) {
            return Err(NodeRequestError::NotAMember(node.to_owned()));
        }

        let content = serde_json::to_vec(request)?;
        let response = nodes
            .caller
            .request(node, content.into())
            .await
            .map_err(|error| NodeRequestError::Transport(error.to_string()))?;
        Ok(serde_json::from_slice(&response)?)
    }

    /// Runs an admin request on all nodes concurrently.
    pub(super) async fn run_on_all_nodes(&self, request: AdminRequest) -> NodeResponses {
        let mut requests = JoinSet::new();
        for (index, node) in self.node_names().into_iter().enumerate() {
            let http = self.clone();
            let request = request.clone();
            requests.spawn(async move {
                let result = http.run_on_node(&node, &request).await;
                (index, node, result.map_err(|error| error.to_string()))
            });
        }

        let mut result = requests.join_all().await;
        result.cold_sort_by_key(|(index, ..)| *index);
        result
            .into_iter()
            .map(|(_, node, result)| (node, result))
            .collect()
    }
}
