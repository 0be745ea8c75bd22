//! The stored settings of services and of their clusters. A service with settings exists even
//! without instances.

use std::collections::BTreeMap;

use diwan_core_auth::Writable;
use diwan_wire_nacos::{Instance, MCP_ENDPOINTS_GROUP};
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::error::ApiError;
use super::health::Checker;
use super::names::NacosName;
use super::{RegistryContext, RegistryHttp, store};
use crate::state::{ServiceName, Setting};

pub(super) const SERVICES_GROUP: &str = "nacos.service";
pub(super) const CLUSTERS_GROUP: &str = "nacos.cluster";

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(super) struct ServiceSettings {
    pub(super) protect_threshold: f64,
    pub(super) metadata: BTreeMap<String, String>,
    pub(super) ephemeral: bool,
}

impl ServiceSettings {
    /// Returns whether so few of `hosts` are healthy that they could not carry the whole load.
    pub(super) fn is_protected(&self, hosts: &[Instance]) -> bool {
        let healthy = hosts.iter().filter(|host| host.healthy).count();
        !hosts.is_empty() && healthy as f64 / hosts.len() as f64 <= self.protect_threshold.max(0.0)
    }
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(super) struct ClusterSettings {
    pub(super) checker: Checker,
    /// Port for health checks, unless they use each instance's own port.
    pub(super) port: u16,
    pub(super) uses_instance_port: bool,
    pub(super) metadata: BTreeMap<String, String>,
}

/// The default for the fixed addresses of MCP servers, which a node need not be able to reach.
///
/// Source: alibaba/nacos:ai/src/main/java/com/alibaba/nacos/ai/service/McpEndpointOperationService.java
static UNCHECKED_CLUSTER: ClusterSettings = ClusterSettings {
    checker: Checker::None,
    port: 80,
    uses_instance_port: true,
    metadata: BTreeMap::new(),
};

impl Default for ClusterSettings {
    fn default() -> Self {
        let mut settings = UNCHECKED_CLUSTER.clone();
        settings.checker = Checker::default();
        settings
    }
}

impl ClusterSettings {
    pub(super) fn check_port(&self, instance_port: u16) -> u16 {
        if self.uses_instance_port {
            instance_port
        } else {
            self.port
        }
    }
}

#[derive(Default)]
pub(super) struct StoredServices {
    /// The settings of each service, with the name under which they are stored.
    settings: BTreeMap<ServiceName, (ServiceName, ServiceSettings)>,
    clusters: BTreeMap<ServiceName, BTreeMap<String, ClusterSettings>>,
}

impl StoredServices {
    pub(super) fn names(&self) -> impl Iterator<Item = &ServiceName> {
        self.settings.keys()
    }

    pub(super) fn get(&self, service: &ServiceName) -> Option<&ServiceSettings> {
        self.settings.get(service).map(|(_, settings)| settings)
    }

    /// Returns the name of the setting that has, or would have, a service's settings.
    pub(super) fn setting_name(&self, service: &ServiceName) -> ServiceName {
        match self.settings.get(service) {
            Some((name, _)) => name.clone(),
            None => store::setting_name(SERVICES_GROUP, service, "service"),
        }
    }

    pub(super) fn cluster(&self, service: &ServiceName, cluster: &str) -> Option<&ClusterSettings> {
        let stored = self
            .clusters
            .get(service)
            .and_then(|clusters| clusters.get(cluster));
        stored.or_else(|| (service.group == MCP_ENDPOINTS_GROUP).then_some(&UNCHECKED_CLUSTER))
    }
}

impl RegistryHttp {
    /// Stores a service's settings. `None` deletes them together with those of its clusters.
    pub(super) async fn set_service(
        &self,
        name: &Writable<NacosName>,
        settings: Option<ServiceSettings>,
    ) -> Result<(), ApiError> {
        let service = name.to_service();
        let names = self.run_on_registry(move |shared| {
            let services = shared.nacos.services.borrow();
            let clusters = services.clusters.get(&service).into_iter().flatten();
            let clusters =
                clusters.map(|(cluster, _)| store::setting_name(CLUSTERS_GROUP, &service, cluster));
            Ok((
                services.setting_name(&service),
                clusters.collect::<Vec<_>>(),
            ))
        });

        let (setting, clusters) = names.await?;
        if settings.is_none() {
            for cluster in &clusters {
                self.update_setting(cluster, |_| Ok(None)).await?;
            }
        }

        let value = settings.map(|settings| json!(settings).to_string());
        self.update_setting(&setting, |_| Ok(value.clone())).await
    }

    pub(super) async fn set_cluster(
        &self,
        name: &Writable<NacosName>,
        cluster: &str,
        settings: &ClusterSettings,
    ) -> Result<(), ApiError> {
        let setting = store::setting_name(CLUSTERS_GROUP, &name.to_service(), cluster);
        self.update_setting(&setting, |_| Ok(Some(json!(settings).to_string())))
            .await
    }
}

impl RegistryContext {
    pub(super) fn load_service(&self, name: &ServiceName, setting: Option<&Setting>) {
        let service =
            NacosName::from_stored_service(&ServiceName::parse(&name.data_id)).to_service();
        let stored_settings = &mut self.nacos.services.borrow_mut().settings;
        if let Some(settings) = store::parse_setting(name, store::setting_value(setting)) {
            stored_settings.insert(service.clone(), (name.clone(), settings));
        } else if stored_settings
            .get(&service)
            .is_some_and(|(stored, _)| stored == name)
        {
            stored_settings.remove(&service);
        }
        // The protection threshold may have changed.
        self.update_registry(|registry, now| registry.refresh(&service, now));
    }

    pub(super) fn load_cluster(&self, name: &ServiceName, setting: Option<&Setting>) {
        let service = ServiceName::parse(&name.data_id);
        let mut services = self.nacos.services.borrow_mut();
        let clusters = services.clusters.entry(service.clone()).or_default();
        match store::parse_setting(name, store::setting_value(setting)) {
            Some(settings) => clusters.insert(name.instance_id.clone(), settings),
            None => clusters.remove(&name.instance_id),
        };

        drop(services);
        self.reset_unchecked_health(&service, &name.instance_id);
    }
}
