//! Lists the instances that lanes and drains affect, for the Spring Boot starter.

use std::sync::Arc;

use diwan_core_rollout::Routing;
use diwan_core_rollout::starter::{Member, PlacedService};
use diwan_wire_nacos::Instance;

use super::RegistryHttp;
use super::names::NacosName;

impl RegistryHttp {
    pub(crate) async fn list_placed_services(&self) -> Option<(Arc<Routing>, Vec<PlacedService>)> {
        let placed = self.query_when_serving(|shared| {
            let registry = shared.registry.borrow();
            let services = registry.placed_services().map(|(service, instances)| {
                let name = NacosName::from_service(service);
                let instances = instances.into_iter().filter_map(|(data, candidate)| {
                    Some((to_member(name.decode_instance(&data)?), candidate))
                });
                PlacedService {
                    instances: instances.collect(),
                    namespace: name.namespace_id().to_owned(),
                    group: name.group,
                    name: name.service,
                }
            });

            let services = Vec::from_iter(services);
            Ok((registry.routing().clone(), services))
        });
        placed.await.ok()
    }
}

fn to_member(instance: Instance) -> Member {
    let metadata = instance.metadata.into_iter();
    Member {
        ip: instance.ip,
        port: instance.port,
        weight: instance.weight,
        cluster: instance.cluster_name,
        metadata: metadata
            .filter_map(|(key, value)| Some((key, value?)))
            .collect(),
    }
}
