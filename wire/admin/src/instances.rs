//! Application instances: the connections of one process to all roles, and its drain.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// The use that an application makes of a role.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum ConnectionKind {
    /// An instance of a service in the registry.
    #[default]
    Registration,
    /// A client of the registry that subscribes to services.
    Discovery,
    Configuration,
    /// A member of a consumer group.
    Consumer,
    /// An executor of jobs.
    Executor,
    /// A client of the transaction coordinator.
    Transactions,
}

/// One connection or registration of an application.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct InstanceConnection {
    pub kind: ConnectionKind,
    /// The service, consumer group, executor group or application. It can be empty.
    pub name: String,
    /// The address that the client reports, or else the one from which it connects.
    pub host: String,
    /// The port on which the client receives calls.
    pub port: Option<u16>,
    /// The IP address from which the client connects, if it has an open connection.
    pub peer: Option<String>,
    /// The address that a registration's client has, if it has registered another one.
    pub source: Option<String>,
    /// The group of a registration's service.
    pub group: Option<String>,
    /// The metadata or labels that the client reports.
    pub labels: BTreeMap<String, String>,
    /// The node that reports the connection.
    pub node: String,
    /// The ID of the open connection. Null for a client that only sends heartbeats.
    pub socket: Option<String>,
    /// A fact of which one process has only one value, such as its port for one protocol.
    pub process_hint: Option<ProcessHint>,
    /// Whether the client is healthy and enabled, regardless of drains and lanes.
    pub is_available: bool,
    /// Whether the registration has the weight 0, so that callers do not choose it.
    pub has_zero_weight: bool,
    /// Whether the registration has missed its heartbeats or failed its health check.
    pub is_unhealthy: bool,
    /// Whether a drain or a lane keeps the registration out of every list.
    pub is_hidden: bool,
    /// Whether a configuration client has connected before it belonged to its present lane.
    pub has_changed_lane: bool,
    /// Whether the client receives work, and no other client could take that work over.
    pub is_last: bool,
    /// The unfinished work: unacknowledged pushes of the service, queues and unacknowledged messages,
    /// running jobs, or open transactions. It is counted only for a drained instance.
    pub pending: u64,
}

/// Two connections with the same `fact` and different values belong to different processes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct ProcessHint {
    /// A noun such as `Spring Cloud port`.
    pub fact: String,
    pub value: String,
}

/// The connections that belong to one process.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct AppInstance {
    /// The address, or `NAME@ADDRESS` for an instance with the label `diwan.instance`.
    pub id: String,
    pub host: String,
    /// The value of the label `diwan.instance`.
    pub name: Option<String>,
    /// The evidence that several processes share the address. The connections then lack a label.
    pub ambiguity: Option<String>,
    pub lane: Option<String>,
    pub zone: Option<String>,
    pub drain: Option<DrainStatus>,
    pub connections: Vec<InstanceConnection>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct AppInstanceList {
    pub instances: Vec<AppInstance>,
    pub more: bool,
    pub total: Option<usize>,
    /// The nodes whose clients are missing from the list, with the reasons.
    pub warnings: Vec<String>,
}

/// The options of a drain. They are query parameters, so that a hook needs no body.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default, deny_unknown_fields)]
pub struct DrainQuery {
    /// The maximum time for which the request waits. If the instance is not drained by then, the
    /// request fails and the drain continues. Without it, the request returns immediately.
    pub wait_ms: Option<u64>,
    /// The time for which callers cache their lists. The default is the longest that one of the
    /// instance's services needs: 2 s for SOFARPC, 7 s for Dubbo, and 35 s for all others.
    pub cache_ms: Option<u64>,
    /// The time over which the instance's weight rises after its restart.
    pub warm_up_ms: Option<u64>,
    /// Drains the instance even if it is the last one of a service or group, and reports success
    /// even if the drain is incomplete.
    pub force: bool,
    /// Keeps the drain until it is undone, also across restarts.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub hold: bool,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum DrainState {
    /// The instance receives no new work, but some work is unfinished.
    #[default]
    Draining,
    /// The process can be stopped.
    Drained,
    /// The process has stopped. The instance returns when it has started again.
    Stopped,
    /// The instance has returned, and its weight is rising.
    WarmingUp,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct DrainStatus {
    /// The ID of the instance.
    pub instance: String,
    pub state: DrainState,
    pub started_ms: u64,
    /// The reasons why the state is still `draining`.
    pub waiting: Vec<DrainWait>,
    /// The connections that the drain does not cover, and the limits of its knowledge.
    pub warnings: Vec<String>,
    /// Whether the process may receive work over a connection that the warnings name.
    pub is_incomplete: bool,
    /// Whether the drain lasts until it is undone.
    pub is_held: bool,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum DrainWaitKind {
    /// The node `name` has not confirmed the drain.
    #[default]
    Node,
    /// Subscribers have not acknowledged the list of the service `name`.
    Pushes,
    /// The instance still holds queues or messages of the consumer group `name`.
    Messages,
    Jobs,
    Transactions,
    /// Callers may still have a cached list. The count is the remaining time in seconds.
    CallerCaches,
}

/// One thing for which a drain waits.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct DrainWait {
    pub kind: DrainWaitKind,
    pub name: String,
    pub count: u64,
}

impl ConnectionKind {
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Registration => "registration",
            Self::Discovery => "discovery",
            Self::Configuration => "configuration",
            Self::Consumer => "consumer",
            Self::Executor => "executor",
            Self::Transactions => "transactions",
        }
    }
}

impl DrainState {
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Draining => "draining",
            Self::Drained => "drained",
            Self::Stopped => "stopped",
            Self::WarmingUp => "warming up",
        }
    }
}

impl DrainStatus {
    /// Explains why an incomplete drain is no success.
    pub fn describe_incompleteness(&self) -> String {
        format!(
            "{} may still receive work: {}. Name each process with the label diwan.instance, drain \
             the other address too, or force the drain",
            self.instance,
            self.warnings.join("; ")
        )
    }

    /// Lists what the drain waits for, in one line.
    pub fn describe_waiting(&self) -> String {
        let describe = |DrainWait { kind, name, count }: &DrainWait| match kind {
            DrainWaitKind::Node => format!("the node {name}"),
            DrainWaitKind::Pushes => format!("subscribers of {name} ({count})"),
            DrainWaitKind::Messages => format!("queues and messages of {name} ({count})"),
            DrainWaitKind::Jobs => format!("running jobs of {name} ({count})"),
            DrainWaitKind::Transactions => format!("open transactions of {name} ({count})"),
            DrainWaitKind::CallerCaches => format!("the callers' caches ({count} s)"),
        };
        Vec::from_iter(self.waiting.iter().map(describe)).join(", ")
    }
}
