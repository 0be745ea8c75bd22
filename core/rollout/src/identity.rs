//! The facts by which a client is assigned to an instance, a lane and a zone.

use std::borrow::Cow;
use std::net::IpAddr;

use diwan_wire_admin::instances::InstanceConnection;

/// The label that names a process. It is required where several processes share an address.
pub const INSTANCE_LABEL: &str = "diwan.instance";
/// The label with an ID that changes when the process restarts.
pub const PROCESS_LABEL: &str = "diwan.process";
/// The label with the address that a configuration client's process registers.
pub const ADDRESS_LABEL: &str = "diwan.address";
/// The label with the further ports of a named process, separated by commas.
pub const PORTS_LABEL: &str = "diwan.ports";
/// The label that the node adds to the members of a lane.
pub const LANE_LABEL: &str = "diwan.lane";
/// The label of a subscriber that receives the instances of all lanes and selects among them.
pub const ROUTES_LANES_LABEL: &str = "diwan.routes-lanes";
/// The label with the [`Framework`] that has made a registration.
pub const FRAMEWORK_LABEL: &str = "diwan.framework";
pub const APPLICATION_LABEL: &str = "application";
pub const ZONE_LABEL: &str = "zone";
/// The header or attachment that marks a request with its lane.
pub const LANE_HEADER: &str = "x-diwan-lane";
/// The name under which the instances and requests outside all lanes appear.
pub const BASE_LANE: &str = "base";

/// The framework that has registered an instance.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Framework {
    Dubbo,
    SofaRpc,
    SpringCloud,
    /// Any other client of the registry.
    Other,
}

impl Framework {
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Dubbo => "Dubbo",
            Self::SofaRpc => "SOFARPC",
            Self::SpringCloud => "Spring Cloud",
            Self::Other => "other",
        }
    }
}

/// A connection or a registration of an application.
pub trait Identity {
    /// Returns the client's address, in the form of [`normalize_host`].
    fn host(&self) -> Cow<'_, str>;

    /// Returns the port on which the client receives calls.
    fn port(&self) -> Option<u16>;

    fn label(&self, name: &str) -> Option<Cow<'_, str>>;
}

impl Identity for InstanceConnection {
    fn host(&self) -> Cow<'_, str> {
        normalize_host(&self.host)
    }

    fn port(&self) -> Option<u16> {
        self.port
    }

    fn label(&self, name: &str) -> Option<Cow<'_, str>> {
        self.labels.get(name).map(Cow::from)
    }
}

/// Returns one spelling for all spellings of an IP address. A host name is left unchanged.
pub fn normalize_host(host: &str) -> Cow<'_, str> {
    if !host.contains(':') {
        return host.into();
    }

    match host.trim_matches(['[', ']']).parse::<IpAddr>() {
        Ok(address) => address.to_canonical().to_string().into(),
        Err(_) => host.into(),
    }
}
