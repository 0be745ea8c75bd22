//! Services and their instances.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::message::or_default;

/// An instance of a service.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Instance {
    /// Instance ID: `ip#port#cluster#group@@service`. gRPC clients omit it, and the Python client
    /// rejects null.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub instance_id: Option<String>,
    /// IP address of the instance.
    #[serde(deserialize_with = "or_default")]
    pub ip: String,
    /// Port of the instance.
    pub port: u16,
    /// Relative load-balancing weight. The default is 1.
    pub weight: f64,
    /// Whether the instance is healthy.
    pub healthy: bool,
    /// Whether the instance may receive traffic. An operator can disable it.
    pub enabled: bool,
    /// Whether the instance is removed when its client disconnects.
    pub ephemeral: bool,
    /// Name of the Nacos cluster that the instance belongs to.
    #[serde(deserialize_with = "or_default")]
    pub cluster_name: String,
    /// Grouped service name, `group@@service`. Set once the instance is registered.
    #[serde(deserialize_with = "or_default")]
    pub service_name: String,
    /// Metadata of the instance.
    #[serde(deserialize_with = "or_default")]
    pub metadata: BTreeMap<String, Option<String>>,
}

impl Default for Instance {
    fn default() -> Self {
        Self {
            instance_id: None,
            ip: String::new(),
            port: 0,
            weight: 1.0,
            healthy: true,
            enabled: true,
            ephemeral: true,
            cluster_name: String::new(),
            service_name: String::new(),
            metadata: BTreeMap::new(),
        }
    }
}

/// A service with its instances, as sent to clients.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct ServiceInfo {
    /// Service name, without the group.
    pub name: String,
    /// Group of the service.
    pub group_name: String,
    /// Clusters that the client requested.
    pub clusters: String,
    /// Time for which a polling client caches the list, in milliseconds.
    pub cache_millis: u64,
    /// Instances of the service.
    pub hosts: Vec<Instance>,
    /// Version that increases with every change. Clients ignore a list that is not newer than their
    /// own.
    pub last_ref_time: u64,
    /// Unused.
    pub checksum: String,
    /// Whether all instances are listed, and not only healthy ones.
    #[serde(rename = "allIPs")]
    pub all_ips: bool,
    /// Whether unhealthy instances are listed as healthy because there are too few others.
    pub reach_protection_threshold: bool,
    /// Whether the service information is valid.
    pub valid: bool,
}

/// Returns the grouped service name, `group@@service`.
pub fn grouped_name(group: &str, service: &str) -> String {
    format!("{group}@@{service}")
}
