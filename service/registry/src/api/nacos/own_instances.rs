//! Instances that a node registers for its own ports, such as that of the transaction coordinator.

use std::collections::BTreeSet;
use std::time::Duration;

use diwan_service_role::OwnInstance;
use diwan_wire_nacos::Instance;
use tokio::sync::watch;

use super::identity::{Endpoint, RegistrationKind};
use super::names::NacosName;
use super::{RegistryContext, data};
use crate::api::Handle;
use crate::state::{RegistId, ServiceName};

/// Maximum number of times that a stopping node checks whether the other nodes have received the
/// removal of its instances.
const WITHDRAWAL_CHECKS_MAX: usize = 25;
const WITHDRAWAL_CHECK_INTERVAL: Duration = Duration::from_millis(10);
/// Time without a heartbeat after which another node's port is listed as unhealthy. Its clients can
/// use any other node, so they need not wait for the lease.
const SILENCE_MAX: Duration = Duration::from_millis(1_500);

pub(super) struct OwnListing {
    name: NacosName,
    service: ServiceName,
    instance: Instance,
    conflict_message: &'static str,
    is_offered: watch::Receiver<bool>,
    /// The revision of the service that was last examined.
    revision: Option<u64>,
    has_conflict: bool,
}

impl Handle {
    /// Lists one of this node's ports while all other instances of the service belong to this
    /// cluster.
    pub fn register_exclusively(&self, own_instance: OwnInstance) {
        let name = NacosName::new(
            &own_instance.namespace,
            &own_instance.group,
            &own_instance.service,
        );
        let listing = OwnListing {
            service: name.to_service(),
            name,
            instance: Instance {
                ip: own_instance.host,
                port: own_instance.port,
                cluster_name: own_instance.cluster,
                ..Instance::default()
            },
            conflict_message: own_instance.conflict,
            is_offered: own_instance.is_offered.clone(),
            revision: None,
            has_conflict: false,
        };

        let add = move |shared: &std::rc::Rc<RegistryContext>| {
            shared.nacos.own_listings.borrow_mut().push(listing)
        };
        let _ = self.tasks.send(Box::new(add));

        let mut is_offered = own_instance.is_offered;
        let tasks = self.tasks.clone();
        tokio::spawn(async move {
            while is_offered.changed().await.is_ok() {
                let _ = tasks.send(Box::new(|shared| shared.list_own_instances_again()));
            }
        });
    }

    /// Removes this node's own instances, so that they do not stay listed for a whole lease.
    pub(in crate::api) async fn withdraw_own_instances(&self) {
        let withdrawn = self.run_on_registry_thread(|shared| {
            let listings = shared.nacos.own_listings.take();
            for listing in &listings {
                shared.withdraw_instance(
                    shared.local_connection(),
                    &listing.service,
                    &listing.id(),
                );
            }
            listings.len()
        });

        if withdrawn.await.unwrap_or(0) == 0 {
            return;
        }

        for _ in 0..WITHDRAWAL_CHECKS_MAX {
            let nodes = self
                .run_on_registry_thread(|shared| shared.registry.borrow().nodes())
                .await;
            if nodes
                .iter()
                .flatten()
                .all(|node| !node.serving || node.behind == 0)
            {
                return;
            }
            tokio::time::sleep(WITHDRAWAL_CHECK_INTERVAL).await;
        }
    }
}

impl OwnListing {
    fn id(&self) -> RegistId {
        RegistrationKind::Own.registration_id(&self.instance)
    }

    /// Returns the addresses among `instances` that no node of this cluster has registered.
    fn foreign_addresses(&self, instances: &[(&RegistId, String)]) -> Vec<String> {
        let addresses = |is_own: bool| -> BTreeSet<String> {
            let selected = instances
                .iter()
                .filter(|(id, _)| RegistrationKind::Own.owns_id(id) == is_own);
            let hosts = selected.filter_map(|(_, data)| self.name.decode_instance(data));
            hosts
                .map(|host| data::format_address(&host.ip, host.port))
                .collect()
        };

        let mut own_addresses = addresses(true);
        own_addresses.insert(data::format_address(&self.instance.ip, self.instance.port));
        addresses(false)
            .difference(&own_addresses)
            .cloned()
            .collect()
    }
}

impl RegistryContext {
    /// Applies a change of the members. The ports of a former member are unlisted immediately. Its
    /// clients' instances stay for a lease, so that those clients can move to another node.
    pub(in crate::api) fn change_members(&self, members: Vec<String>) {
        self.update_registry(|registry, now| {
            let current = registry
                .nodes()
                .into_iter()
                .map(|peer| peer.node.to_string());
            let former: Vec<String> = current.filter(|node| !members.contains(node)).collect();
            for listing in &*self.nacos.own_listings.borrow() {
                registry.remove_owned_by(
                    &listing.service,
                    &former,
                    |id| RegistrationKind::Own.owns_id(id),
                    now,
                );
            }
            registry.set_nodes(members, now);
        });
    }

    /// Lists the ports of unresponsive nodes as unhealthy until their heartbeats resume.
    /// Like the result of a health check, this is not replicated.
    pub(super) fn update_silent_ports(&self) {
        let now = self.now();
        let mut silent = BTreeSet::new();
        for OwnListing { name, service, .. } in &*self.nacos.own_listings.borrow() {
            let registry = self.registry.borrow();
            for (id, data) in registry.edited_instances(service) {
                if RegistrationKind::Own.owns_id(id)
                    && registry.is_owner_silent(service, id, SILENCE_MAX, now)
                    && let Some(instance) = name.decode_instance(&data)
                {
                    silent.insert((service.clone(), Endpoint::from_instance(name, &instance)));
                }
            }
        }

        let previous = self.nacos.silent_ports.replace(silent.clone());
        for (service, endpoint) in previous.symmetric_difference(&silent) {
            self.apply_edit(service, endpoint);
        }
    }

    /// Makes this node examine its instances again after a restriction has changed.
    pub(in crate::api) fn list_own_instances_again(&self) {
        for listing in &mut *self.nacos.own_listings.borrow_mut() {
            listing.revision = None;
        }
        self.wake.notify_one();
    }

    /// Lists or removes this node's own instances after their services have changed. It runs before
    /// pushes are built, so no push from this node lists its instance next to a foreign one.
    pub(in crate::api) fn update_own_instances(&self) {
        for listing in &mut *self.nacos.own_listings.borrow_mut() {
            let service = &listing.service;
            let registry = self.registry.borrow();
            if !registry.is_serving() || listing.revision == Some(registry.revision(service)) {
                continue;
            }

            let id = listing.id();
            let foreign = listing.foreign_addresses(&registry.edited_instances(service));
            let holder = registry
                .registration(service, &id)
                .map(|registration| registration.holder);
            drop(registry);

            let is_wanted = foreign.is_empty() && *listing.is_offered.borrow();
            if is_wanted && holder != Some(crate::state::Holder::Connection) {
                let data = listing.name.encode_instance(&listing.instance);
                if let Err(error) = self.publish_data(self.local_connection(), service, &id, data) {
                    tracing::warn!(%error, %service, "cannot list this node in the registry");
                }
            } else if !is_wanted && holder.is_some() {
                self.withdraw_instance(self.local_connection(), service, &id);
            }

            let name = listing.name.grouped_name();
            match (listing.has_conflict, foreign.is_empty()) {
                (false, false) => {
                    tracing::warn!(service = name, ?foreign, "{}", listing.conflict_message)
                }
                (true, true) => tracing::info!(service = name, "this node is listed again"),
                _ => {}
            }

            listing.has_conflict = !foreign.is_empty();
            listing.revision = Some(self.registry.borrow().revision(service));
        }
    }
}
