//! The naming clients of all nodes, as Nacos' API describes them to operators.
//!
//! Source: `core/v2/client`

use std::collections::BTreeMap;

use diwan_core_cold::ColdSort as _;
use serde::{Deserialize, Serialize};

use super::identity::Endpoint;
use super::names::NacosName;
use super::{RegistryContext, RegistryHttp};
use crate::api::operate::AdminRequest;
use crate::state::ServiceName;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum ClientKind {
    /// A gRPC connection.
    Connection,
    /// An address with heartbeat instances or UDP subscriptions.
    Ephemeral,
    /// An address with persistent instances.
    Persistent,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(in crate::api) struct ClientView {
    pub(super) id: String,
    pub(super) kind: ClientKind,
    pub(super) ip: String,
    pub(super) port: u16,
    pub(super) application: String,
    pub(super) agent: String,
    /// Time of the client's last request, or 0 for a persistent one.
    pub(super) updated_ms: u64,
    pub(super) published: Vec<(NacosName, Endpoint)>,
    /// The subscribed services, each with its selection of clusters.
    pub(super) subscribed: Vec<(NacosName, String)>,
}

/// Selects clients.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(in crate::api) enum ClientFilter {
    /// All clients, without their instances and subscriptions.
    All,
    Id(String),
    /// The clients of a service, with only their instances and subscriptions of that service.
    Service(ServiceName),
}

/// Returns the ID of a client that is identified by an address.
pub(super) fn address_id(ip: &str, port: u16, is_ephemeral: bool) -> String {
    format!("{ip}:{port}#{is_ephemeral}")
}

impl ClientView {
    /// Describes the client of an instance that has no connection.
    pub(super) fn for_publisher(name: NacosName, endpoint: Endpoint, is_ephemeral: bool) -> Self {
        Self {
            id: address_id(&endpoint.ip, endpoint.port, is_ephemeral),
            kind: if is_ephemeral {
                ClientKind::Ephemeral
            } else {
                ClientKind::Persistent
            },
            ip: endpoint.ip.clone(),
            port: endpoint.port,
            application: String::new(),
            agent: String::new(),
            updated_ms: 0,
            published: vec![(name, endpoint)],
            subscribed: Vec::new(),
        }
    }

    fn apply_filter(mut self, filter: &ClientFilter) -> Option<Self> {
        match filter {
            ClientFilter::All => (self.published, self.subscribed) = Default::default(),
            ClientFilter::Id(id) if *id == self.id => {}
            ClientFilter::Id(_) => return None,
            ClientFilter::Service(service) => {
                self.published
                    .retain(|(name, _)| name.to_service() == *service);
                self.subscribed
                    .retain(|(name, _)| name.to_service() == *service);
                if self.published.is_empty() && self.subscribed.is_empty() {
                    return None;
                }
            }
        }
        Some(self)
    }
}

impl RegistryContext {
    /// Returns this node's clients. A client without a connection appears once for each instance
    /// and subscription.
    pub(in crate::api) fn nacos_clients(&self, filter: &ClientFilter) -> Vec<ClientView> {
        let nacos = &self.nacos;
        let grpc = nacos.grpc.borrow();
        let leases = nacos.leases.borrow();
        let udp = nacos.udp.borrow();
        let persistent = nacos.persistent.borrow();
        let views = grpc
            .client_views()
            .chain(leases.client_views())
            .chain(udp.client_views())
            .chain(persistent.client_views());
        views
            .filter_map(|client| client.apply_filter(filter))
            .collect()
    }
}

impl RegistryHttp {
    /// Returns the clients of all nodes that respond, in the order of their IDs.
    pub(super) async fn clients(&self, filter: ClientFilter) -> Vec<ClientView> {
        let mut merged: BTreeMap<String, ClientView> = BTreeMap::new();
        for (node, response) in self
            .run_on_all_nodes(AdminRequest::NacosClients(filter))
            .await
        {
            let parse =
                |clients| serde_json::from_value(clients).map_err(|error| error.to_string());
            let clients: Vec<ClientView> = response.and_then(parse).unwrap_or_else(|error| {
                tracing::warn!(
                    node,
                    error,
                    "the list of Nacos clients omits those of a node"
                );
                Vec::new()
            });
            for client in clients {
                if let Some(existing) = merged.get_mut(&client.id) {
                    existing.updated_ms = existing.updated_ms.max(client.updated_ms);
                    existing.published.extend(client.published);
                    existing.subscribed.extend(client.subscribed);
                } else {
                    merged.insert(client.id.clone(), client);
                }
            }
        }

        for client in merged.values_mut() {
            client.published.cold_sort();
            client.published.dedup();
            client.subscribed.cold_sort();
            client.subscribed.dedup();
        }

        merged.into_values().collect()
    }
}
