//! Services and instances in Nacos' terms, and calls of their methods, below `/registry/v1`.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::Value;

#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct CatalogQuery {
    /// Selects a namespace. `public` is the default namespace.
    pub namespace: Option<String>,
    pub group: Option<String>,
    /// Selects the services that have no healthy, enabled instance.
    pub unavailable: bool,
    /// `name`, `namespace`, `group`, `instances`, `healthy` or `subscribers`. The prefix `-`
    /// reverses the order.
    pub sort: String,
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct CatalogService {
    /// The full name, which the parameter `service` of other routes accepts.
    pub service: String,
    pub namespace: String,
    pub group: String,
    pub name: String,
    pub instances: usize,
    /// The number of instances that are healthy and enabled.
    pub healthy: usize,
    /// The number of this node's subscribers.
    pub subscribers: usize,
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Catalog {
    pub services: Vec<CatalogService>,
    pub more: bool,
    pub total: Option<usize>,
    /// The namespaces that have a service, regardless of the filter.
    pub namespaces: Vec<String>,
}

/// An instance as clients see it, with an operator's edit applied.
#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Endpoint {
    pub ip: String,
    pub port: u16,
    pub cluster: String,
    pub weight: f64,
    pub enabled: bool,
    pub healthy: bool,
    /// Whether a drain or a lane keeps the instance from the callers.
    pub withheld: bool,
    pub ephemeral: bool,
    pub metadata: BTreeMap<String, String>,
    /// Whether an operator has edited the instance.
    pub edited: bool,
    /// The keys of `metadata` that an operator has set.
    pub edited_metadata: BTreeMap<String, String>,
    /// The value for `expected_version`. It changes with an operator's edits, not with the health.
    pub version: u64,
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct EndpointList {
    /// The full name of the service.
    pub service: String,
    pub namespace: String,
    pub group: String,
    pub name: String,
    /// Whether this is a SOFARPC service, whose methods `/registry/v1/call` can call.
    pub callable: bool,
    pub endpoints: Vec<Endpoint>,
    pub more: bool,
    pub total: Option<usize>,
}

#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct EndpointQuery {
    pub ip: String,
    pub port: u16,
    /// The instance's cluster. It is needed only if the address is in several clusters.
    pub cluster: Option<String>,
}

/// A change of an instance. Omitted fields keep their values.
#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default, deny_unknown_fields)]
pub struct EditEndpoint {
    pub enabled: Option<bool>,
    /// A weight from 0 to 10,000.
    pub weight: Option<f64>,
    /// Replaces the keys that an operator has set. They take precedence over the registered keys.
    pub metadata: Option<BTreeMap<String, String>>,
    /// Discards earlier edits first.
    pub reset: bool,
}

#[derive(Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct CallQuery {
    /// The method's name, or `name(type,...)` with Java types.
    pub method: String,
    /// Selects a registered instance. The default is the first healthy, enabled one.
    pub ip: Option<String>,
    pub port: Option<u16>,
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default, deny_unknown_fields)]
pub struct CallMethod {
    pub arguments: Vec<Value>,
    /// Maximum time to wait for the response. The default is 3 s, and the maximum 60 s.
    pub timeout_ms: Option<u64>,
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct CallResult {
    /// The instance that was called.
    pub address: String,
    pub duration_us: u64,
    /// The returned value. Null if the method threw an exception.
    pub value: Value,
    pub exception: Option<CallException>,
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct CallException {
    /// The Java class and the message.
    pub message: String,
    pub stack: Vec<String>,
}

/// The settings of a service in Nacos' terms.
#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct ServiceProtection {
    /// If at most this fraction of the instances is healthy, clients receive all instances.
    pub protect_threshold: f64,
    /// The value for `expected_version` in a change of the threshold.
    pub version: u64,
    /// The health check of each cluster that has instances.
    pub clusters: BTreeMap<String, HealthCheck>,
}

/// The check of a cluster's persistent instances.
#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct HealthCheck {
    /// Nacos' `healthChecker`: `type` is `TCP`, `HTTP` or `NONE`. `HTTP` also has `path`, `headers`
    /// and `expectedResponseCode`.
    pub checker: Value,
    /// The port to check. 0 selects each instance's own port.
    pub port: u16,
    /// The value for `expected_version` in a change of this check.
    pub version: u64,
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default, deny_unknown_fields)]
pub struct PutProtection {
    /// A fraction from 0 to 1. If omitted, it keeps its value.
    pub protect_threshold: Option<f64>,
}

/// A change of a cluster's health check. Omitted fields keep their values.
#[derive(Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct PutHealthCheck {
    pub cluster: String,
    pub checker: Option<Value>,
    pub port: Option<u16>,
}
