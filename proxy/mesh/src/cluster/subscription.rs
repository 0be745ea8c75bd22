//! The name of a service in each kind of registry, and the conversion of its entries to hosts.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use diwan_app_nacos::Instance;
use diwan_app_rpc::Binding;
use diwan_app_rpc::client::Provider;
use serde::{Deserialize, Serialize};
use tokio::sync::watch;

use super::{Metadata, Registry};
use crate::config::Section;

/// Interval at which a list is converted again, because warm-up periods end and names move.
const REFRESH_INTERVAL: Duration = Duration::from_secs(10);
/// Larger weights are scaled down, because the round-robin schedule grows with their sum.
const WEIGHT_MAX: u32 = 1000;

#[derive(Clone, Debug, PartialEq)]
pub(super) struct ServiceName {
    pub(super) layout: RegistryLayout,
    pub(super) namespace: String,
    pub(super) group: String,
    /// Empty if each call names its service.
    pub(super) name: String,
}

/// The way in which a framework registers its servers.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum RegistryLayout {
    SofaRegistry,
    SofaInNacos,
    /// The instances of a name, as Spring Cloud registers them.
    Nacos,
    /// The providers of an interface with this binding, at both of Dubbo's levels.
    Dubbo(Binding),
}

impl ServiceName {
    /// Parses the settings with which a `REGISTRY` cluster looks up its service. The name is empty
    /// if a SOFARPC cluster serves whichever service a call names.
    pub(super) fn read(section: &Section<'_>, registry: &Registry) -> Option<Self> {
        let namespace = section.text("namespace");
        let group = section.text("group");
        // A namespace or a group exists only in Nacos, so either one selects that registry.
        let uses_sofa_registry = !registry.addresses.is_empty() && namespace.or(group).is_none();

        let layout = match section.text("discovery") {
            None | Some("sofarpc") if uses_sofa_registry => RegistryLayout::SofaRegistry,
            Some("sofarpc") => RegistryLayout::SofaInNacos,
            None | Some("nacos") => RegistryLayout::Nacos,
            Some("dubbo") => RegistryLayout::Dubbo(Binding::Dubbo),
            Some("triple") => RegistryLayout::Dubbo(Binding::Triple),
            Some(_) => {
                section.error("discovery", "expected nacos, sofarpc, dubbo or triple");
                return None;
            }
        };
        if layout != RegistryLayout::SofaRegistry && registry.nacos.is_none() {
            section.error("type", "needs a registry: add an entry of type registry with `nacos` or `addresses` to `extends`, or use --node");
        }

        let name = match layout {
            RegistryLayout::SofaRegistry | RegistryLayout::SofaInNacos => section.text("service"),
            RegistryLayout::Nacos | RegistryLayout::Dubbo(_) => section.required_text("service"),
        };
        if layout == RegistryLayout::SofaRegistry
            && name.is_some_and(|name| !name.contains(':'))
            && !section.has_value("discovery")
        {
            section.warn("service", "is not a SOFARPC name with a version: set `discovery` to nacos, dubbo, triple or sofarpc");
        }

        let configured_namespace = registry
            .nacos
            .as_ref()
            .map(|nacos| &*nacos.namespace)
            .filter(|name| !name.is_empty());
        let default_namespace = if layout == RegistryLayout::SofaInNacos {
            "sofa-rpc"
        } else {
            "public"
        };
        Some(Self {
            layout,
            namespace: namespace
                .or(configured_namespace)
                .unwrap_or(default_namespace)
                .to_owned(),
            group: group.unwrap_or("DEFAULT_GROUP").to_owned(),
            name: name.unwrap_or_default().to_owned(),
        })
    }

    /// Returns the Nacos name. SOFARPC omits the version from it
    /// (`sofastack/sofa-rpc:registry/registry-nacos/.../NacosRegistryHelper.java`).
    pub(super) fn name_in_nacos(&self) -> String {
        if self.layout != RegistryLayout::SofaInNacos {
            return self.name.clone();
        }

        let mut parts = self.name.splitn(3, ':');
        let parts = [parts.next(), parts.nth(1), Some("DEFAULT")];
        Vec::from_iter(parts.into_iter().flatten()).join(":")
    }

    /// Returns the key under which the hosts are saved. It must be the same in later releases.
    pub(super) fn state_key(&self) -> String {
        let layout = match self.layout {
            RegistryLayout::SofaRegistry | RegistryLayout::SofaInNacos => "sofarpc",
            RegistryLayout::Nacos => "nacos",
            RegistryLayout::Dubbo(binding) => binding.scheme(),
        };
        ["hosts", layout, &self.namespace, &self.group, &self.name].join("\n")
    }
}

/// A host that a registry lists.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct ListedHost {
    pub(super) name: String,
    pub(super) address: SocketAddr,
    pub(super) weight: u32,
    pub(super) metadata: Metadata,
}

pub(super) enum Subscription {
    Providers(watch::Receiver<Arc<[Provider]>>),
    Instances(watch::Receiver<Option<Arc<[Instance]>>>),
}

impl Subscription {
    /// Waits until the registry has sent a new list.
    pub(super) async fn changed(&mut self) {
        let is_open = match self {
            Self::Providers(list) => list.changed().await.is_ok(),
            Self::Instances(list) => {
                list.changed().await.is_ok() && list.wait_for(Option::is_some).await.is_ok()
            }
        };
        if !is_open {
            std::future::pending::<()>().await;
        }
    }

    pub(super) async fn changed_or_outdated(&mut self) {
        let _ = tokio::time::timeout(REFRESH_INTERVAL, self.changed()).await;
    }

    /// Returns the hosts that may receive requests. A name that does not resolve keeps the address
    /// that it has in `previous_hosts`.
    pub(super) async fn hosts(
        &self,
        layout: RegistryLayout,
        previous_hosts: &[ListedHost],
    ) -> Vec<ListedHost> {
        let mut hosts = Vec::new();
        match self {
            Self::Providers(list) => hosts.extend(
                list.borrow()
                    .iter()
                    .filter_map(|provider| host_from_provider(provider, layout)),
            ),
            Self::Instances(list) => {
                let instances = list.borrow().clone().unwrap_or_default();
                for instance in instances
                    .iter()
                    .filter(|instance| instance.healthy && instance.enabled)
                {
                    hosts.extend(host_from_instance(instance, layout, previous_hosts).await);
                }
            }
        }

        hosts.retain(|host| host.weight > 0);
        let divisor = hosts
            .iter()
            .map(|host| host.weight.div_ceil(WEIGHT_MAX))
            .max()
            .unwrap_or(1);
        hosts
            .iter_mut()
            .for_each(|host| host.weight = host.weight.div_ceil(divisor));
        hosts
    }
}

fn host_from_provider(provider: &Provider, layout: RegistryLayout) -> Option<ListedHost> {
    let weight = match layout {
        RegistryLayout::Dubbo(binding) if provider.binding() != binding => return None,
        // Dubbo's weight grows continuously during a warm-up, and each change would reconnect.
        RegistryLayout::Dubbo(_) => provider.weight,
        _ => provider.weight_at(SystemTime::now()),
    };

    Some(ListedHost {
        name: provider.host.clone(),
        address: provider.addr,
        weight,
        metadata: provider.attributes.clone(),
    })
}

async fn host_from_instance(
    instance: &Instance,
    layout: RegistryLayout,
    previous_hosts: &[ListedHost],
) -> Option<ListedHost> {
    let resolved =
        tokio::net::lookup_host((instance.ip.trim_matches(['[', ']']), instance.port)).await;
    let previous_address = || {
        previous_hosts
            .iter()
            .find(|host| host.name == instance.ip)
            .map(|host| (host.address.ip(), instance.port).into())
    };
    let address = resolved
        .ok()
        .and_then(Iterator::min)
        .or_else(previous_address)?;

    let entries = instance.metadata.iter();
    let metadata: Metadata = entries
        .filter_map(|(key, value)| Some((key.clone(), value.clone()?)))
        .collect();

    // Nacos' default weight of 1 corresponds to SOFARPC's default of 100.
    let metadata_weight = metadata
        .get("weight")
        .filter(|_| layout == RegistryLayout::SofaInNacos && instance.weight == 1.0);

    let weight = metadata_weight
        .and_then(|text| text.parse().ok())
        .unwrap_or((instance.weight * 100.0).ceil() as u32);

    Some(ListedHost {
        name: instance.ip.clone(),
        address,
        weight,
        metadata,
    })
}
