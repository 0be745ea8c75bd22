//! The interface between a node and its roles.
//!
//! A service crate exports one [`RoleDescriptor`], and the node lists it in its table of roles.
//! The node reads the role's settings, calls [`Role::prepare`], opens the logs, and then starts the
//! role. A role reaches the node only through [`Node`], so it depends on neither Raft nor another
//! service.

mod advertised;
mod cluster;
mod cluster_view;
mod descriptor;
mod epoch;
mod local_config;
mod local_metrics;
mod local_registry;
mod local_routing;
mod node;
mod notifier;
mod own_traces;
mod port;
pub mod read_barrier;
mod role;
pub mod secrets;
pub mod settings;
mod timed_work;

pub use advertised::AdvertisedAddresses;
pub use cluster::{Cluster, Handler, Reply, RetainedEntries};
pub use cluster_view::{Availability, ClusterView, SettingsByNode};
pub use descriptor::RoleDescriptor;
pub use epoch::Epoch;
pub use local_config::{ConfigDetails, ConfigService, ConfigValue, LiveRelease, LocalConfig};
pub use local_metrics::{
    LocalMetrics, MetricsService, OwnMetrics, SamplesError, TimeZoneSource, export_origin,
};
pub use local_registry::{
    CloseCause, LocalRegistry, NacosConfirmedPush, NacosPeer, NacosPush, OwnInstance,
    RegisteredInstance, RegistryService, STARTER_PATH,
};
pub use local_routing::{ConnectionQuery, LocalRouting, MoveOrder, RulesError};
pub use node::{Node, ServiceLog, Storage};
pub use notifier::{
    Alarm, DELIVERY_BACKOFF, DELIVERY_PERIOD, DeliveryError, Email, MailService, Notifier,
    deliver_with_retries,
};
pub use own_traces::{AttributeValue, FinishedSpan, OwnTraces};
pub use port::{
    AuditHook, ChangeFailed, Listeners, PathRewrite, PortKind, TlsSupport, WithoutMajority,
    reject_while_suspended,
};
pub use role::{LogSpec, Prepared, Role, RoleError, Running, Start, Task};
pub use timed_work::{Agenda, TimedWork};
