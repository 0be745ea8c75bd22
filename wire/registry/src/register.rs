//! Client requests to publish, subscribe or watch a configuration, and their responses.

use std::collections::BTreeMap;

use diwan_wire_hessian::Hessian;

use crate::push::DataBox;

/// Fields common to all registrations.
///
/// Clients omit many of them. An absent string is `None` in Hessian and empty in protobuf.
#[derive(Clone, Debug, Default, PartialEq, Hessian)]
#[hessian(class = "com.alipay.sofa.registry.core.model.BaseRegister")]
pub struct BaseRegister {
    /// The tenant.
    pub instance_id: Option<String>,
    /// The cell in which the client runs.
    pub zone: Option<String>,
    /// The client's application.
    pub app_name: Option<String>,
    /// Data ID of the published or subscribed service.
    pub data_id: Option<String>,
    /// Group of the service.
    pub group: Option<String>,
    /// ID of the client's process.
    pub process_id: Option<String>,
    /// Registration ID, a UUID.
    pub regist_id: Option<String>,
    /// ID of the client.
    pub client_id: Option<String>,
    /// Full service name: `dataId#@#instanceId#@#group`.
    pub data_info_id: Option<String>,
    /// The client's address.
    pub ip: Option<String>,
    /// The client's port.
    pub port: Option<i32>,
    /// The [`EventType`] as a string.
    pub event_type: Option<String>,
    /// Version, which the client increments on each change of this registration.
    pub version: Option<i64>,
    /// Time of the change by the client's clock, in milliseconds since the Unix epoch.
    pub timestamp: Option<i64>,
    /// Additional attributes, including signatures.
    pub attributes: Option<BTreeMap<String, String>>,
}

/// The operation that a registration requests.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EventType {
    /// Creates or updates the registration.
    Register,
    /// Removes the registration.
    Unregister,
}

impl BaseRegister {
    /// Returns the requested operation. As in SOFARegistry, anything but `UNREGISTER` is a
    /// registration.
    pub fn event(&self) -> EventType {
        match self.event_type.as_deref() {
            Some("UNREGISTER") => EventType::Unregister,
            _ => EventType::Register,
        }
    }
}

/// The range of instances that a subscriber receives.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Scope {
    /// The subscriber's own cell.
    #[default]
    Zone,
    /// The subscriber's own data centre.
    DataCenter,
    /// All data centres.
    Global,
}

impl Scope {
    /// Returns the scope's name on the wire.
    pub fn name(self) -> &'static str {
        match self {
            Self::Zone => "zone",
            Self::DataCenter => "dataCenter",
            Self::Global => "global",
        }
    }

    /// Parses a scope from its name on the wire.
    pub fn from_name(name: &str) -> Option<Self> {
        [Self::Zone, Self::DataCenter, Self::Global]
            .into_iter()
            .find(|scope| scope.name() == name)
    }
}

/// Registration of a publisher, which is an instance of a service.
#[derive(Clone, Debug, Default, PartialEq, Hessian)]
#[hessian(class = "com.alipay.sofa.registry.core.model.PublisherRegister")]
pub struct PublisherRegister {
    /// The published data, usually one address.
    pub data_list: Option<Vec<DataBox>>,
    /// Common registration fields.
    #[hessian(extends)]
    pub base: BaseRegister,
}

/// Registration of a subscriber to a service.
#[derive(Clone, Debug, Default, PartialEq, Hessian)]
#[hessian(class = "com.alipay.sofa.registry.core.model.SubscriberRegister")]
pub struct SubscriberRegister {
    /// The [`Scope`] as a string.
    pub scope: Option<String>,
    /// Compression algorithms that the client accepts, such as `zstd,gzip`.
    pub accept_encoding: Option<String>,
    /// Whether the client accepts [`crate::MultiReceivedData`].
    pub accept_multi: bool,
    /// Common registration fields.
    #[hessian(extends)]
    pub base: BaseRegister,
}

/// Registration of a watcher of a configuration value.
#[derive(Clone, Debug, Default, PartialEq, Hessian)]
#[hessian(class = "com.alipay.sofa.registry.core.model.ConfiguratorRegister")]
pub struct ConfiguratorRegister {
    /// Common registration fields.
    #[hessian(extends)]
    pub base: BaseRegister,
}

/// The response to a registration.
#[derive(Clone, Debug, Default, PartialEq, Hessian)]
#[hessian(class = "com.alipay.sofa.registry.core.model.RegisterResponse")]
pub struct RegisterResponse {
    /// Whether the request was processed. Clients check [`RegisterResponse::refused`] only if this
    /// is true.
    pub success: bool,
    /// Registration ID from the request.
    pub regist_id: Option<String>,
    /// Version from the request. If it differs, the client resends the registration indefinitely.
    pub version: i64,
    /// Whether the registration is permanently rejected, so that the client stops retrying.
    pub refused: bool,
    /// Error message.
    pub message: Option<String>,
}

/// Request for the data centres whose data the client should use.
#[derive(Clone, Debug, Default, PartialEq, Hessian)]
#[hessian(class = "com.alipay.sofa.registry.core.model.SyncConfigRequest")]
pub struct SyncConfigRequest {
    /// The client's data centre.
    pub data_center: Option<String>,
    /// The client's cell.
    pub zone: Option<String>,
}

/// A generic result.
#[derive(Clone, Debug, Default, PartialEq, Hessian)]
#[hessian(class = "com.alipay.sofa.registry.core.model.Result")]
pub struct SyncResult {
    /// Whether the operation succeeded.
    pub success: bool,
    /// Error message.
    pub message: Option<String>,
}

/// The response to a [`SyncConfigRequest`].
#[derive(Clone, Debug, Default, PartialEq, Hessian)]
#[hessian(class = "com.alipay.sofa.registry.core.model.SyncConfigResponse")]
pub struct SyncConfigResponse {
    /// Interval until the client's next request, in milliseconds.
    pub retry_interval: i32,
    /// Data centres whose data the client should use. Empty means all.
    pub available_segments: Option<Vec<String>>,
    /// Result of the request.
    #[hessian(extends)]
    pub result: SyncResult,
}
