//! The input and output types of the registry state, and its configuration.

use std::sync::Arc;
use std::time::Duration;

use diwan_wire_registry::nodes::Instance;
use diwan_wire_registry::{DataBox, Scope, Version};
use serde::de::DeserializeOwned;

use super::connection::{ConnectionId, PushId};
use super::ids::{RegistId, ServiceName};
use super::ref_time::RefTimeUnit;
use super::service::InstanceList;

/// Limits and timeouts of a registry.
#[derive(Clone, Debug)]
pub struct Config {
    /// Time for which a disconnected client's instances are kept, so that it can reconnect.
    pub grace: Duration,
    /// Minimum delay between two pushes of the same service.
    pub window_min: Duration,
    /// Maximum delay between two pushes of a service that keeps changing.
    pub window_max: Duration,
    /// Time after which an unacknowledged push is sent again.
    pub ack_timeout: Duration,
    /// Maximum number of pushes in flight to one client.
    pub inflight_max: usize,
    /// Maximum bytes of pushes in flight to all clients. Above it, each client gets one push at a
    /// time.
    pub inflight_bytes_max: usize,
    /// Maximum number of registrations per connection.
    pub registrations_max: usize,
    /// Maximum size of one instance's data, in bytes.
    pub data_bytes_max: usize,
    /// Time window over which the shrink guard counts vanished instances.
    pub guard_window: Duration,
    /// Minimum number of vanished instances that triggers the shrink guard. They must also be more
    /// than half of the service's instances.
    pub guard_instances_min: usize,
    /// Maximum time for which the shrink guard retains instances.
    pub guard_max: Duration,
    /// Time without contact after which another node's instances are removed.
    pub lease: Duration,
    /// Maximum interval between heartbeats to the other nodes.
    pub heartbeat_interval: Duration,
    /// Interval at which two nodes compare their digests.
    pub digest_interval: Duration,
    /// Time for which a starting node waits to find other nodes.
    pub start_wait: Duration,
    /// Maximum startup time, after which the node serves clients in any case.
    pub start_max: Duration,
    /// Time after which earlier incarnations of other nodes are forgotten.
    pub forget_after: Duration,
    /// Maximum size of the cache of instance lists built for pushes, in bytes.
    pub list_bytes: usize,
    /// Maximum number of changes kept for replication. A node that lags further gets a full
    /// synchronisation.
    pub changes_max: usize,
    /// Approximate maximum size of a message to another node, in bytes.
    pub message_bytes: usize,
    /// Time for which an operator's edit is kept after its instance has gone. Nacos uses the same.
    pub edit_retention: Duration,
    /// Pause between two health checks of a persistent Nacos instance.
    pub health_interval: Duration,
    /// Random seed for the hash tables, chosen at startup.
    pub seed: u64,
}

impl Default for Config {
    fn default() -> Self {
        Self {
            grace: Duration::from_millis(1500),
            window_min: Duration::from_millis(5),
            window_max: Duration::from_millis(500),
            ack_timeout: Duration::from_secs(3),
            inflight_max: 64,
            inflight_bytes_max: 32 << 20,
            registrations_max: 100_000,
            data_bytes_max: 1 << 20,
            guard_window: Duration::from_secs(10),
            guard_instances_min: 10,
            guard_max: Duration::from_secs(300),
            lease: Duration::from_secs(30),
            heartbeat_interval: Duration::from_millis(250),
            digest_interval: Duration::from_secs(3),
            start_wait: Duration::from_secs(3),
            start_max: Duration::from_secs(30),
            forget_after: Duration::from_secs(600),
            list_bytes: 32 << 20,
            changes_max: 100_000,
            message_bytes: 256 << 10,
            edit_retention: Duration::from_secs(60),
            health_interval: Duration::from_secs(2),
            seed: 0,
        }
    }
}

/// The current time on the node's monotonic clock and wall clock.
#[derive(Clone, Copy, Debug)]
pub struct Now {
    /// Monotonic time.
    pub monotonic: Duration,
    /// Milliseconds since the Unix epoch. Used only for versions.
    pub unix_ms: u64,
}

/// An instance as its client registers it.
#[derive(Clone, Debug)]
pub struct Publication {
    pub service: ServiceName,
    /// Registration ID chosen by the client.
    pub id: RegistId,
    /// Published data, usually the provider's address.
    pub data: Vec<DataBox>,
    /// Cell (zone) in which the instance runs.
    pub cell: String,
    /// The client's version counter for this registration.
    pub version: i64,
    /// Time of the registration on the client's clock, in milliseconds since the Unix epoch.
    pub timestamp: i64,
}

impl Publication {
    /// Builds a publication from a stored instance.
    pub fn new(service: ServiceName, id: RegistId, instance: Instance) -> Self {
        let items = instance.items.into_iter();
        Self {
            service,
            id,
            data: items.map(|item| DataBox { data: item.data }).collect(),
            cell: instance.cell,
            version: instance.version,
            timestamp: instance.timestamp,
        }
    }
}

/// A subscriber as its client registers it.
#[derive(Clone, Debug)]
pub struct Subscription {
    pub service: ServiceName,
    /// Registration ID chosen by the client.
    pub id: RegistId,
    /// Scope of the subscription: the subscriber's zone, its data centre, or global.
    pub scope: Scope,
    /// Cell (zone) in which the subscriber runs.
    pub cell: String,
}

/// Reason why a registration is rejected. The client does not retry it.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Rejection {
    /// The connection has the maximum number of registrations.
    #[error("this connection has reached the limit of {limit} registrations")]
    TooMany { limit: usize },
    /// The instance's data exceeds the maximum size.
    #[error("the instance's data is too large: {bytes} bytes, maximum {limit}")]
    TooLarge {
        /// Actual size, in bytes.
        bytes: usize,
        /// Maximum size, in bytes.
        limit: usize,
    },
    /// The connection is unknown or already closed.
    #[error("the connection is closed")]
    NoConnection,
}

/// A push that must be sent to a client and acknowledged.
#[derive(Clone, Debug)]
pub struct OutgoingPush {
    pub connection: ConnectionId,
    /// ID by which the acknowledgement refers to this push.
    pub push: PushId,
    pub service: Arc<ServiceName>,
    pub content: PushContent,
    /// IDs of the connection's registrations that the push is for.
    pub registrations: Vec<RegistId>,
}

/// The payload of a push.
#[derive(Clone, Debug)]
pub enum PushContent {
    /// The instances of a service.
    Instances {
        /// Version of the instance list.
        version: Version,
        /// Scope of the subscribers.
        scope: Scope,
        /// Cell (zone) of the subscribers.
        cell: Arc<str>,
        instances: Arc<InstanceList>,
    },
    /// The value of a watched setting.
    Setting(Setting),
}

impl PushContent {
    /// Returns the approximate size of the push, in bytes.
    pub(super) fn size_bytes(&self) -> usize {
        match self {
            Self::Instances { instances, .. } => instances.bytes,
            Self::Setting(setting) => 256 + setting.value.as_ref().map_or(0, |value| value.len()),
        }
    }

    /// Returns the version of the pushed data.
    pub fn version(&self) -> Version {
        match self {
            Self::Instances { version, .. } => *version,
            Self::Setting(setting) => setting.version,
        }
    }
}

/// A setting's value and version, as pushed to clients.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Setting {
    /// Version of the value. Clients accept only a newer version than they have.
    pub version: Version,
    /// The value, or `None` if it was never set or was removed.
    pub value: Option<Arc<str>>,
}

impl Setting {
    /// Parses the value as JSON. A missing or empty value yields the default.
    ///
    /// # Errors
    ///
    /// The value is not valid JSON for `T`.
    pub fn json<T: Default + DeserializeOwned>(&self) -> Result<T, serde_json::Error> {
        match self.value.as_deref() {
            None | Some("") => Ok(T::default()),
            Some(text) => serde_json::from_str(text),
        }
    }
}

/// An instance change to record in the journal.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JournalChange {
    pub service: Arc<ServiceName>,
    pub id: RegistId,
    /// The instance, or `None` if it was removed.
    pub instance: Option<Instance>,
}

/// The identity and recovered state with which a node starts.
#[derive(Clone, Debug)]
pub struct StartState {
    /// Name of this node.
    pub node: String,
    /// Incarnation number, higher than that of every earlier start.
    pub epoch: u64,
    /// Address at which clients connect to this node, as `ip:port`.
    pub address: String,
    /// Names of the other nodes.
    pub nodes: Vec<String>,
    /// Instances that were published when the node last stopped.
    pub recovered: Vec<Publication>,
    /// Value of [`Registry::version`] when the node last stopped.
    pub version: Version,
    /// Value of [`Registry::ref_time_unit`] when the node last stopped.
    pub ref_time_unit: RefTimeUnit,
}
