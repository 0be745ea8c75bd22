//! The Nacos naming service. It shares the registry's services, so an instance that is registered
//! through either protocol is visible through the other.
//!
//! An instance is kept alive by a connection ([`grpc`]), by heartbeats ([`leases`]) or by the log
//! ([`persistent`]). [`edits`] and [`health`] change how it is listed, and [`lists`] builds what
//! clients see.
//!
//! Source, unless stated otherwise: alibaba/nacos:naming/src/main/java/com/alibaba/nacos/naming.

pub(super) mod catalog;
mod clients;
mod data;
mod edits;
mod error;
mod grpc;
mod health;
mod http;
mod identity;
mod leases;
mod lists;
pub(super) mod method_call;
mod names;
mod own_instances;
mod persistent;
mod placements;
pub(super) mod proxies;
mod service_metrics;
pub(super) mod service_settings;
mod services;
mod store;
mod switches;
mod udp;

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use diwan_service_role::ClusterView;
use diwan_wire_registry::DataBox;
use tokio::time::Instant;

use super::{RegistryContext, RegistryHttp};
use crate::settings::Settings;
use crate::state::{
    Config, ConnectionId, DEFAULT_CELL, Publication, RegistId, ServiceName, Subscription,
};

pub(super) use clients::ClientFilter;
use error::ApiError;
pub(super) use names::NacosName;

/// Interval at which heartbeats, health checks and the expiry of edits are examined.
const TICK: Duration = Duration::from_millis(500);
/// Maximum time for which a request waits for a starting node. The Java client waits for 3 s.
const START_TIMEOUT: Duration = Duration::from_secs(2);
const START_INTERVAL: Duration = Duration::from_millis(20);

/// The state of the naming service, owned by the registry's thread.
pub(super) struct NamingState {
    settings: Settings,
    edit_retention: Duration,
    health_interval: Duration,
    grpc: RefCell<grpc::GrpcClients>,
    leases: RefCell<leases::Leases>,
    udp: RefCell<udp::UdpSubscribers>,
    persistent: RefCell<persistent::PersistentInstances>,
    edits: RefCell<edits::InstanceEdits>,
    services: RefCell<services::StoredServices>,
    switches: RefCell<switches::Switches>,
    own_listings: RefCell<Vec<own_instances::OwnListing>>,
    /// Ports of other nodes that are listed as unhealthy.
    silent_ports: RefCell<BTreeSet<(ServiceName, identity::Endpoint)>>,
}

impl NamingState {
    pub(super) fn new(config: &Config, settings: Settings) -> Self {
        Self {
            settings,
            edit_retention: config.edit_retention,
            health_interval: config.health_interval,
            grpc: RefCell::default(),
            leases: RefCell::default(),
            udp: RefCell::default(),
            persistent: RefCell::default(),
            edits: RefCell::default(),
            services: RefCell::default(),
            switches: RefCell::default(),
            own_listings: RefCell::default(),
            silent_ports: RefCell::default(),
        }
    }
}

impl RegistryHttp {
    /// Starts the periodic work of the naming service on the current runtime. No instance is
    /// checked while `view` is paused.
    pub fn start_nacos(&self, view: Arc<ClusterView>) {
        let http = self.clone();
        diwan_core_cold::spawn(async move {
            let tick = move |shared: &Rc<RegistryContext>| {
                shared.expire_leases();
                shared.expire_udp_subscribers();
                shared.check_silent_providers();
                shared.update_routing();
                shared.update_silent_ports();
                if !view.is_paused() {
                    shared.start_health_checks();
                }
                shared.expired_edits()
            };

            while let Some(expired) = http.registry.run_on_registry_thread(tick.clone()).await {
                if !expired.is_empty() {
                    diwan_core_cold::spawn(http.clone().remove_edits(expired));
                }
                tokio::time::sleep(TICK).await;
            }
        });
    }

    /// Runs `task` on the registry's thread.
    async fn run_on_registry<T: Send + 'static>(
        &self,
        task: impl FnOnce(&Rc<RegistryContext>) -> Result<T, ApiError> + Send + 'static,
    ) -> Result<T, ApiError> {
        let stopped = || ApiError::unavailable("the registry has stopped");
        self.registry
            .run_on_registry_thread(task)
            .await
            .ok_or_else(stopped)?
    }

    /// Runs `task` once this node has the instances of the other nodes. Before that, it would find
    /// incomplete lists, and an error at least makes the client try another node.
    async fn query_when_serving<T: Send + 'static>(
        &self,
        mut task: impl FnOnce(&Rc<RegistryContext>) -> Result<T, ApiError> + Send + 'static,
    ) -> Result<T, ApiError> {
        let deadline = Instant::now() + START_TIMEOUT;
        loop {
            let attempt = self.run_on_registry(|shared| {
                let is_serving = shared.registry.borrow().is_serving();
                Ok(if is_serving {
                    Ok(task(shared))
                } else {
                    Err(task)
                })
            });

            match attempt.await? {
                Ok(result) => return result,
                Err(_) if Instant::now() >= deadline => {
                    let message = "this node is still loading the instances of the other nodes";
                    return Err(ApiError::unavailable(message));
                }
                Err(unused) => task = unused,
            }

            tokio::time::sleep(START_INTERVAL).await;
        }
    }
}

impl RegistryContext {
    /// Publishes an instance. It replaces all earlier registrations with its ID, on every node.
    fn publish_data(
        &self,
        connection: ConnectionId,
        service: &ServiceName,
        id: &RegistId,
        data: String,
    ) -> Result<(), ApiError> {
        let published = self.update_registry(|registry, now| {
            let edition = (0, registry.next_timestamp(service, id, now));
            registry.publish(
                connection,
                build_publication(service, id, data, edition),
                now,
            )
        });
        published.map_err(ApiError::invalid)
    }

    /// Removes an instance from all nodes.
    fn withdraw_instance(&self, connection: ConnectionId, service: &ServiceName, id: &RegistId) {
        self.update_registry(|registry, now| {
            let edition = (0, registry.next_timestamp(service, id, now));
            registry.unpublish(connection, service, id, edition, now);
        });
    }

    fn subscribe(&self, connection: ConnectionId, service: ServiceName) -> Result<(), ApiError> {
        let subscription = Subscription {
            service,
            id: subscription_id(),
            scope: diwan_wire_registry::Scope::Global,
            cell: DEFAULT_CELL.to_owned(),
        };
        let subscribed =
            self.update_registry(|registry, now| registry.subscribe(connection, subscription, now));
        subscribed.map_err(ApiError::invalid)
    }
}

fn subscription_id() -> RegistId {
    RegistId::new("nacos")
}

fn build_publication(
    service: &ServiceName,
    id: &RegistId,
    data: String,
    (version, timestamp): (i64, i64),
) -> Publication {
    Publication {
        service: service.clone(),
        id: id.clone(),
        data: vec![DataBox { data: Some(data) }],
        cell: DEFAULT_CELL.to_owned(),
        version,
        timestamp,
    }
}
