//! The metrics of single services, labelled with their names in Nacos' terms.

use diwan_core_metrics::Readings;
use diwan_wire_admin::proxies::STATUS_GROUP;

use super::RegistryHttp;
use super::catalog::SETTINGS_GROUP;
use super::names::NacosName;
use crate::state::ServiceName;

/// Maximum number of series of each metric. The meter would merge further series into one.
const SERVICES_MAX: usize = 1_000;
/// The number of services whose instances are counted in one turn of the registry's thread.
const SERVICES_PER_TURN: usize = 50;
/// Maximum size of a monitored service's name. An alert with very long labels would make its rule
/// fail for all services.
const NAME_BYTES_MAX: usize = 1_024;

fn is_monitored(name: &ServiceName) -> bool {
    let bytes = name.data_id.len() + name.instance_id.len() + name.group.len();
    bytes <= NAME_BYTES_MAX && name.group != SETTINGS_GROUP && name.group != STATUS_GROUP
}

fn add_series(readings: &Readings, metric: &str, help: &str, service: &ServiceName, value: usize) {
    let name = NacosName::from_service(service);
    let labels = [
        ("namespace", name.namespace_id()),
        ("group", &name.group),
        ("service", &name.service),
    ];
    readings.add(metric, help, &labels, value as f64);
}

impl RegistryHttp {
    /// Adds the available instances and the waiting subscribers of each service to `readings`.
    pub(crate) async fn record_service_metrics(&self, readings: &Readings) {
        let selection = self.registry.run_on_registry_thread(|context| {
            let registry = context.registry.borrow();
            registry.monitored_services(SERVICES_MAX, is_monitored)
        });
        let services = selection.await.unwrap_or_default();

        for names in services.published.chunks(SERVICES_PER_TURN) {
            let owned_names = names.to_vec();
            let counts = self.registry.run_on_registry_thread(move |context| {
                let registry = context.registry.borrow();
                Vec::from_iter(
                    owned_names
                        .iter()
                        .map(|name| registry.available_instance_count(name)),
                )
            });
            for (name, count) in names.iter().zip(counts.await.unwrap_or_default()) {
                let help =
                    "Available instances of a service that has had one since the node started";
                add_series(
                    readings,
                    "diwan_registry_service_instances",
                    help,
                    name,
                    count,
                );
            }
        }

        for (name, count) in &services.awaited {
            let help = "This node's subscribers of a service that has no available instance";
            add_series(
                readings,
                "diwan_registry_service_waiting_subscribers",
                help,
                name,
                *count,
            );
        }

        let help = "Series of single services that are omitted, because there are too many";
        readings.add(
            "diwan_registry_service_series_omitted",
            help,
            &[],
            services.omitted as f64,
        );
    }
}
