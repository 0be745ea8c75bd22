//! The registry on the same node, for the roles that forward to it or look services up in it.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::{Arc, OnceLock};

use axum::Router;
use diwan_core_auth::Principal;
use diwan_core_rollout::starter::PlacedService;
use diwan_core_rollout::{Routing, Rules};
use diwan_wire_admin::instances::InstanceConnection;
use diwan_wire_nacos::{Failure, Instance, InstanceRequest, ItemName, Payload, Request};
use tokio::sync::watch;

use crate::{RulesError, Task};

/// The prefix of the Spring Boot starter's routes on the port of the Nacos HTTP API.
pub const STARTER_PATH: &str = "/nacos/diwan/v1";

/// Pushes a message to a Nacos client. Returns false if the connection cannot accept it.
pub type NacosPush = Arc<dyn Fn(Payload) -> bool + Send + Sync>;

/// Pushes a message of the given class to a Nacos client. Returns whether it was acknowledged.
pub type NacosConfirmedPush =
    Arc<dyn Fn(&'static str, serde_json::Value) -> Task<'static, bool> + Send + Sync>;

/// The gRPC connection of a Nacos client.
#[derive(Clone)]
pub struct NacosPeer {
    /// ID of the connection, unique on this node.
    pub connection: u64,
    pub address: SocketAddr,
    /// Name of the client's application, or empty if it has not sent one.
    pub application: String,
    /// Name and version of the client library, or empty if it has not sent them.
    pub agent: String,
    /// The client's reported address and labels.
    pub identity: Arc<InstanceConnection>,
    pub push: NacosPush,
    pub confirmed_push: NacosConfirmedPush,
}

/// The reason why a Nacos client's connection has closed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CloseCause {
    /// The client has closed it, or the cause is unknown.
    Client,
    /// The node has asked the client to connect to another node.
    Moved,
    /// The client did not respond.
    Silence,
}

/// A port of this node that Nacos clients can discover.
#[derive(Clone, Debug)]
pub struct OwnInstance {
    pub namespace: String,
    pub group: String,
    pub service: String,
    pub cluster: String,
    pub host: String,
    pub port: u16,
    /// The warning to log while other servers are registered under the same name.
    pub conflict: &'static str,
    /// Whether this node currently wants clients on that port.
    pub is_offered: watch::Receiver<bool>,
}

/// An instance that a Nacos client has registered.
#[derive(Clone, Debug)]
pub struct RegisteredInstance {
    pub namespace: String,
    pub service: String,
    pub host: String,
    pub port: u16,
    pub metadata: BTreeMap<String, String>,
}

/// This node's registry. Its addresses and its service stay empty if that role is off.
#[derive(Default)]
pub struct LocalRegistry {
    /// Bolt listen address of the registry. It is set before any role starts.
    pub address: OnceLock<SocketAddr>,
    /// Listen address of the Nacos HTTP API. It is set before any role starts, if the node has one.
    pub nacos: OnceLock<SocketAddr>,
    /// The running registry. It is set when the registry has started.
    pub service: OnceLock<Arc<dyn RegistryService>>,
    /// The routes under [`STARTER_PATH`]. They are set before any role starts.
    pub starter_routes: OnceLock<Router>,
}

/// A running registry.
pub trait RegistryService: Send + Sync {
    /// Returns the routes under `/registry/v1/`.
    fn admin_routes(&self) -> Router;

    /// Returns Nacos' naming API over HTTP.
    fn nacos_routes(&self) -> Router;

    /// Handles a naming request that arrived over gRPC.
    fn nacos_request(
        &self,
        peer: NacosPeer,
        caller: Principal,
        request: Request,
    ) -> Task<'_, Result<Payload, Failure>>;

    /// Registers or deregisters a persistent instance.
    fn change_persistent<'a>(
        &'a self,
        caller: &'a Principal,
        request: InstanceRequest,
    ) -> Task<'a, Result<(), Failure>>;

    /// Returns the instances that a caller outside of all lanes would receive, also unhealthy ones.
    fn listed_instances<'a>(
        &'a self,
        caller: &'a Principal,
        service: &'a ItemName,
    ) -> Task<'a, Result<Vec<Instance>, Failure>>;

    /// Returns the names of all services, without a permission check.
    fn service_names(&self) -> Task<'_, Result<Vec<ItemName>, Failure>>;

    /// Removes the instances and subscriptions of a closed gRPC connection.
    fn nacos_closed(&self, connection: u64, cause: CloseCause);

    /// Returns the instances of all Nacos services, including the unhealthy and disabled ones.
    /// Returns `None` while the registry cannot be read.
    fn instances(&self) -> Task<'_, Option<Vec<RegisteredInstance>>>;

    /// Returns the routing with the HTTP services that have an instance outside the base, or `None`
    /// while the registry cannot be read.
    fn placed_services(&self) -> Task<'_, Option<(Arc<Routing>, Vec<PlacedService>)>>;

    /// Lists `instance` until the node stops, but only while all other instances of its service
    /// belong to this cluster.
    fn register_exclusively(&self, instance: OwnInstance);

    /// Waits until this node's routing has all committed changes of the rules.
    fn refresh_routing(&self) -> Task<'_, Result<(), RulesError>>;

    /// Stores `rules` if the stored ones still have `revision`, and refreshes the routing.
    fn replace_rules<'a>(
        &'a self,
        rules: &'a Rules,
        revision: u64,
    ) -> Task<'a, Result<(), RulesError>>;
}
