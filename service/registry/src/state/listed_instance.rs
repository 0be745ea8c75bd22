//! An instance's published data, read as an identity for lanes, drains and zones.

use std::borrow::Cow;
use std::collections::BTreeMap;

use diwan_core_rollout::{
    APPLICATION_LABEL, FRAMEWORK_LABEL, Framework, Identity, ZONE_LABEL, normalize_host,
};
use diwan_wire_admin::instances::{ConnectionKind, InstanceConnection, ProcessHint};
use diwan_wire_admin::proxies::STATUS_GROUP;
use percent_encoding::percent_decode_str;

use super::edit::{self, Parameter};
use super::ids::{RegistId, ServiceName};

/// Cell (zone) of clients that do not report one.
pub const DEFAULT_CELL: &str = "DEFAULT_ZONE";
/// The start of the IDs of the instances that a node registers for its own ports.
pub const OWN_ID_PREFIX: &str = "diwan#";
const RPC_WEIGHT: &str = "weight";
/// Longer values, such as Dubbo's lists of methods, are not reported as labels.
const LABEL_BYTES_MAX: usize = 128;
/// The labels that are derived from the registration instead of being part of its data.
const DERIVED_LABELS: [&str; 5] = [
    "namespace",
    "service",
    APPLICATION_LABEL,
    FRAMEWORK_LABEL,
    ZONE_LABEL,
];

pub(super) struct ListedInstance<'a> {
    service: &'a ServiceName,
    cell: &'a str,
    data: &'a str,
    host: &'a str,
    port: u16,
}

impl<'a> ListedInstance<'a> {
    /// Returns `None` for a registration that is not an application's address for calls.
    pub(super) fn parse(
        service: &'a ServiceName,
        id: &RegistId,
        cell: &'a str,
        data: &'a str,
    ) -> Option<Self> {
        let is_own = matches!(id, RegistId::Text(text) if text.starts_with(OWN_ID_PREFIX));
        if is_own
            || [STATUS_GROUP, "SOFA.CONFIG"].contains(&&*service.group)
            || service.data_id.starts_with("consumers:")
        {
            return None;
        }

        let (address, _) = edit::split_instance_data(data);
        let authority = address.split('/').next()?;
        let (host, port) = authority.rsplit_once(':')?;
        Some(Self {
            service,
            cell,
            data,
            host,
            port: port.parse().ok()?,
        })
    }

    fn parameter(&self, name: &str) -> Option<Cow<'a, str>> {
        let (_, mut parameters) = edit::split_instance_data(self.data);
        let value = parameters.find_map(|(key, value)| value.filter(|_| key == name))?;
        Some(percent_decode_str(value).decode_utf8_lossy())
    }

    pub(super) fn is_available(&self) -> bool {
        edit::is_available(self.data)
    }

    /// Callers skip an instance whose weight is 0.
    pub(super) fn has_weight(&self) -> bool {
        let is_zero = |name| {
            self.parameter(name)
                .is_some_and(|it| it.parse() == Ok(0.0_f64))
        };
        !(is_zero(edit::WEIGHT) || is_zero(RPC_WEIGHT) && self.is_rpc())
    }

    pub(super) fn is_rpc(&self) -> bool {
        matches!(self.framework(), Framework::Dubbo | Framework::SofaRpc)
    }

    /// Returns whether Dubbo has registered the instance for an application, not an interface.
    pub(super) fn is_dubbo_application(&self) -> bool {
        self.framework() == Framework::Dubbo && !self.service.data_id.starts_with("providers:")
    }

    pub(super) fn framework(&self) -> Framework {
        let source = self.parameter("preserved.register.source");
        if self.service.data_id.starts_with("providers:") || self.data.contains("dubbo.metadata.") {
            Framework::Dubbo
        } else if self.service.group == "SOFA" {
            Framework::SofaRpc
        } else if source.is_some_and(|source| source.starts_with("SPRING")) {
            Framework::SpringCloud
        } else {
            Framework::Other
        }
    }

    /// Returns the parameter that gives the instance `percent` of its weight.
    pub(super) fn scaled_weight(&self, percent: u8) -> (String, Parameter) {
        let is_rpc = self.is_rpc();
        let (name, default) = if is_rpc {
            (RPC_WEIGHT, 100.0)
        } else {
            (edit::WEIGHT, 1.0)
        };

        let weight = self.parameter(name).and_then(|text| text.parse().ok());
        let weight: f64 = weight.unwrap_or(default) * f64::from(percent) / 100.0;
        let weight = if is_rpc { weight.ceil() } else { weight };
        (name.to_owned(), Parameter::Value(weight.to_string()))
    }

    /// One process has one port for each framework and protocol.
    pub(super) fn process_hint(&self) -> ProcessHint {
        let fact = match self.framework() {
            Framework::Dubbo => match self.parameter("protocol") {
                Some(protocol) => format!("port of Dubbo over {protocol}"),
                None => "port of Dubbo".to_owned(),
            },
            Framework::SofaRpc => match self.service.data_id.rsplit_once('@') {
                Some((_, "DEFAULT")) | None => "port of SOFARPC".to_owned(),
                Some((_, protocol)) => format!("port of SOFARPC over {protocol}"),
            },
            Framework::SpringCloud | Framework::Other => "registered port".to_owned(),
        };
        let value = self.port.to_string();
        ProcessHint { fact, value }
    }

    pub(super) fn to_connection(&self) -> InstanceConnection {
        let (_, parameters) = edit::split_instance_data(self.data);
        let mut labels = BTreeMap::new();
        for (name, value) in parameters {
            if let Some(value) = value.filter(|value| value.len() <= LABEL_BYTES_MAX) {
                let value = percent_decode_str(value).decode_utf8_lossy();
                labels.insert(name.to_owned(), value.into_owned());
            }
        }
        for name in DERIVED_LABELS {
            labels.extend(
                self.label(name)
                    .map(|value| (name.to_owned(), value.into_owned())),
            );
        }

        InstanceConnection {
            kind: ConnectionKind::Registration,
            name: self.service.data_id.clone(),
            host: self.host().into_owned(),
            port: Some(self.port),
            group: Some(self.service.group.clone()),
            labels,
            process_hint: Some(self.process_hint()),
            is_available: self.is_available(),
            has_zero_weight: !self.has_weight(),
            is_unhealthy: edit::split_instance_data(self.data)
                .1
                .any(|parameter| parameter == (edit::UNHEALTHY, None)),
            ..InstanceConnection::default()
        }
    }
}

impl Identity for ListedInstance<'_> {
    fn host(&self) -> Cow<'_, str> {
        normalize_host(self.host)
    }

    fn port(&self) -> Option<u16> {
        Some(self.port)
    }

    fn label(&self, name: &str) -> Option<Cow<'_, str>> {
        match name {
            "namespace" if self.service.instance_id == "DEFAULT_INSTANCE_ID" => {
                Some("public".into())
            }
            "namespace" => Some(Cow::from(&self.service.instance_id)),
            "service" => Some(Cow::from(&self.service.data_id)),
            FRAMEWORK_LABEL => Some(self.framework().as_str().into()),
            APPLICATION_LABEL => self.parameter(name).or_else(|| self.parameter("appName")),
            ZONE_LABEL if self.cell != DEFAULT_CELL => {
                self.parameter(name).or(Some(self.cell.into()))
            }
            _ => self.parameter(name),
        }
    }
}
