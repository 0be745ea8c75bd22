//! The lists of services and instances that clients and operators see.
//!
//! Source: `utils/ServiceUtil.java`

use std::collections::{BTreeMap, BTreeSet};

use diwan_core_auth::{Principal, Readable};
use diwan_core_rollout::Viewpoint;
use diwan_wire_nacos::{Failure, Instance, ItemName, ServiceInfo, Timeouts};

use super::identity::{Endpoint, RegistrationKind};
use super::names::NacosName;
use super::{RegistryContext, RegistryHttp};
use crate::state::RegistId;

/// The part of a service that a client asks for.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Selection {
    /// Comma-separated cluster names, or empty for all clusters.
    pub(super) clusters: String,
    pub(super) healthy_only: bool,
}

impl RegistryHttp {
    pub(crate) async fn list_instances_of(
        &self,
        caller: &Principal,
        service: &ItemName,
    ) -> Result<Vec<Instance>, Failure> {
        let name = NacosName::new(&service.namespace, &service.group, &service.name)
            .authorize_read(caller)?;
        let list = self.query_when_serving(move |shared| {
            Ok(shared.service_info(&name, &Selection::default(), &Viewpoint::default()))
        });
        Ok(list.await?.hosts)
    }

    pub(crate) async fn list_all_services(&self) -> Result<Vec<ItemName>, Failure> {
        let names = self.query_when_serving(|shared| Ok(shared.service_names(|_| true)));
        let to_item = |name: NacosName| ItemName {
            namespace: name.namespace_id().to_owned(),
            group: name.group,
            name: name.service,
        };
        Ok(names.await?.into_iter().map(to_item).collect())
    }
}

impl RegistryContext {
    /// Returns all instances of a service with their edits, including the disabled ones.
    pub(super) fn hosts(&self, name: &Readable<NacosName>) -> Vec<Instance> {
        let registry = self.registry.borrow();
        self.decode_hosts(name, registry.edited_instances(&name.to_service()))
    }

    fn decode_hosts(&self, name: &NacosName, instances: Vec<(&RegistId, String)>) -> Vec<Instance> {
        let service = name.to_service();

        let persistent = self.nacos.persistent.borrow();
        let interval_ms = self.nacos.switches.borrow().client_beat_interval;

        // An endpoint can be registered twice, for example by its application and by a mirror of
        // another registry. The registration that is most likely to work is listed.
        let mut best: BTreeMap<Endpoint, (_, Instance)> = BTreeMap::new();
        for (id, data) in instances {
            let Some(mut host) = name.decode_instance(&data) else {
                continue;
            };
            host.ephemeral =
                !RegistrationKind::Persistent.owns_id(id) && !persistent.contains(&service, id);
            host.timeouts = Some(Timeouts::of(&host.metadata, interval_ms));
            let rank = (
                host.enabled,
                host.healthy,
                !RegistrationKind::Heartbeat.owns_id(id),
            );
            let endpoint = Endpoint::from_instance(name, &host);
            if best
                .get(&endpoint)
                .is_none_or(|(best_rank, _)| *best_rank < rank)
            {
                best.insert(endpoint, (rank, host));
            }
        }

        best.into_values().map(|(_, host)| host).collect()
    }

    /// Returns the list for a client that looks for instances to call.
    pub(super) fn service_info(
        &self,
        name: &Readable<NacosName>,
        selection: &Selection,
        viewpoint: &Viewpoint,
    ) -> ServiceInfo {
        let clusters = selection.clusters.trim();
        let is_in_clusters = |host: &Instance| {
            clusters.is_empty()
                || clusters
                    .split(',')
                    .any(|cluster| cluster == host.cluster_name)
        };
        let is_wanted = |data: &str| {
            clusters.is_empty()
                || name
                    .decode_instance(data)
                    .is_some_and(|it| is_in_clusters(&it))
        };

        let service = name.to_service();
        let registry = self.registry.borrow();
        let mut hosts = self.decode_hosts(
            name,
            registry.routed_instances(&service, viewpoint, is_wanted),
        );
        drop(registry);
        hosts.retain(|host| {
            host.enabled && (host.healthy || !selection.healthy_only) && is_in_clusters(host)
        });

        // As in Nacos, only a service that was created or changed explicitly has a threshold.
        let settings = self.nacos.services.borrow().get(&service).cloned();
        let is_protected = settings.is_some_and(|settings| settings.is_protected(&hosts));
        for host in &mut hosts {
            host.healthy |= is_protected;
        }

        ServiceInfo {
            name: name.service.clone(),
            group_name: name.group.clone(),
            clusters: selection.clusters.clone(),
            cache_millis: self.nacos.switches.borrow().default_push_cache_millis,
            hosts,
            last_ref_time: self.registry.borrow_mut().ref_time(&service, self.now()),
            reach_protection_threshold: is_protected,
            valid: true,
            ..ServiceInfo::default()
        }
    }

    /// Returns the list for an HTTP client. Such a client expects the group in the name, and polls
    /// more often because UDP pushes may not reach it.
    pub(super) fn polled_service_info(
        &self,
        name: &Readable<NacosName>,
        selection: &Selection,
        viewpoint: &Viewpoint,
    ) -> ServiceInfo {
        ServiceInfo {
            name: name.grouped_name(),
            cache_millis: self.nacos.switches.borrow().default_cache_millis,
            ..self.service_info(name, selection, viewpoint)
        }
    }

    /// Returns the services that have instances or were created explicitly, and that are `filter`.
    pub(super) fn service_names(&self, filter: impl Fn(&NacosName) -> bool) -> BTreeSet<NacosName> {
        let registry = self.registry.borrow();
        let services = self.nacos.services.borrow();
        let names = registry.published_services().chain(services.names());
        names.map(NacosName::from_service).filter(filter).collect()
    }

    /// Returns the names of the services in a group.
    pub(super) fn service_names_in_group(&self, group: &Readable<NacosName>) -> Vec<String> {
        let names = self
            .service_names(|name| name.namespace == group.namespace && name.group == group.group);
        names.into_iter().map(|name| name.service).collect()
    }

    /// Returns whether a service has instances or was created explicitly.
    pub(super) fn has_service(&self, name: &Readable<NacosName>) -> bool {
        let service = name.to_service();
        self.nacos.services.borrow().get(&service).is_some()
            || !self.registry.borrow().edited_instances(&service).is_empty()
    }
}

/// Returns one page of `items`. The first page has the number 1.
pub(super) fn page_slice<T>(items: &[T], number: usize, size: usize) -> &[T] {
    let start = number.saturating_sub(1).saturating_mul(size);
    let rest = items.get(start..).unwrap_or_default();
    &rest[..size.min(rest.len())]
}
