//! The encoding of a Nacos instance as SOFARegistry data: `ip:port?name=value&...`.
//!
//! The parameters hold the metadata. Those that start with `nacos.` hold the fields that
//! SOFARegistry lacks.

use std::collections::BTreeMap;

use diwan_wire_nacos::Instance;
use percent_encoding::{AsciiSet, CONTROLS, percent_decode_str, utf8_percent_encode};

use super::identity::Endpoint;
use super::names::NacosName;
use crate::state::edit::{self, CLUSTER, DISABLED, Edit, EditTarget, Parameter, UNHEALTHY, WEIGHT};

/// Parameter with an instance ID that the client has chosen.
const ID: &str = "nacos.id";
/// Flag of an IPv6 address that was registered in brackets. Nacos lists an address as it was
/// registered, and Spring Cloud builds a URL from that text.
const BRACKETS: &str = "nacos.brackets";
/// The parameter that SOFARPC uses for the weight.
const SOFA_WEIGHT: &str = "weight";
/// Default weight of a SOFARPC provider. SOFARPC multiplies the provider's weight by the Nacos
/// instance's weight.
const SOFA_DEFAULT_WEIGHT: f64 = 100.0;
/// Characters that must be percent-encoded in a parameter.
const RESERVED: &AsciiSet = &CONTROLS
    .add(b'%')
    .add(b'&')
    .add(b'=')
    .add(b'?')
    .add(b'#')
    .add(b'+');

fn percent_encode_parameter(text: &str) -> String {
    utf8_percent_encode(text, RESERVED).to_string()
}

fn percent_decode_parameter(text: &str) -> String {
    percent_decode_str(text).decode_utf8_lossy().into_owned()
}

/// Returns the parameter for a key of the metadata.
pub(super) fn metadata_parameter(key: &str, value: Option<&str>) -> (String, Parameter) {
    // The escaped dot keeps the key apart from the parameters of this module.
    let name = match key.strip_prefix("nacos.") {
        Some(rest) => format!("nacos%2E{}", percent_encode_parameter(rest)),
        None => percent_encode_parameter(key),
    };
    let value = value.map_or(Parameter::Flag, |value| {
        Parameter::Value(percent_encode_parameter(value))
    });
    (name, value)
}

/// Returns the parameter [`DISABLED`] or [`UNHEALTHY`].
pub(super) fn flag_parameter(name: &str, is_set: bool) -> (String, Parameter) {
    let state = if is_set {
        Parameter::Flag
    } else {
        Parameter::Absent
    };
    (name.to_owned(), state)
}

/// Returns an address without the brackets that may enclose it. Both spellings name one instance.
pub(super) fn bare_ip(ip: &str) -> &str {
    ip.trim_matches(['[', ']'])
}

/// Returns `host:port`, with brackets around an IPv6 address.
pub(super) fn format_address(ip: &str, port: u16) -> String {
    if ip.contains(':') {
        format!("[{}]:{port}", bare_ip(ip))
    } else {
        format!("{ip}:{port}")
    }
}

/// Converts the data of a service that an earlier release mistook for a SOFARPC service.
pub(super) fn without_sofa_weight(data: &str) -> String {
    let weight = edit::split_instance_data(data)
        .1
        .find(|(name, _)| *name == SOFA_WEIGHT);
    let weight = weight
        .and_then(|(_, weight)| weight?.parse().ok())
        .unwrap_or(SOFA_DEFAULT_WEIGHT)
        / SOFA_DEFAULT_WEIGHT;
    let edit = [
        (SOFA_WEIGHT.to_owned(), Parameter::Absent),
        (WEIGHT.to_owned(), Parameter::Value(weight.to_string())),
    ];
    edit::with_edit(data, &edit.into())
}

impl NacosName {
    /// Returns the parameter for the weight of an instance with this metadata.
    pub(super) fn weight_parameter(
        &self,
        weight: f64,
        metadata: &BTreeMap<String, Option<String>>,
    ) -> (String, Parameter) {
        if self.sofa_interface().is_some() {
            let base_weight = metadata
                .get(SOFA_WEIGHT)
                .and_then(|text| text.as_ref()?.parse().ok());
            let weight = (base_weight.unwrap_or(SOFA_DEFAULT_WEIGHT) * weight).round();
            (SOFA_WEIGHT.to_owned(), Parameter::Value(weight.to_string()))
        } else if weight == 1.0 {
            (WEIGHT.to_owned(), Parameter::Absent)
        } else {
            (WEIGHT.to_owned(), Parameter::Value(weight.to_string()))
        }
    }

    /// Returns the instances at an endpoint in the terms of the registry's edits.
    pub(super) fn edit_target(&self, endpoint: &Endpoint) -> EditTarget {
        let is_default = endpoint.cluster == self.default_cluster();
        EditTarget {
            address: format_address(&endpoint.ip, endpoint.port),
            cluster: percent_encode_parameter(if is_default { "" } else { &endpoint.cluster }),
        }
    }

    fn default_id(&self, instance: &Instance) -> String {
        let Instance { ip, port, .. } = instance;
        let cluster = self.cluster_or_default(&instance.cluster_name);
        format!("{ip}#{port}#{cluster}#{}", self.grouped_name())
    }

    /// Encodes an instance of this service.
    pub(super) fn encode_instance(&self, instance: &Instance) -> String {
        let endpoint = Endpoint::from_instance(self, instance);
        let EditTarget { address, cluster } = self.edit_target(&endpoint);

        let metadata = instance.metadata.iter();
        let mut parameters: Edit = metadata
            .map(|(key, value)| metadata_parameter(key, value.as_deref()))
            .collect();
        parameters.extend([
            self.weight_parameter(instance.weight, &instance.metadata),
            flag_parameter(DISABLED, !instance.enabled),
            flag_parameter(UNHEALTHY, !instance.healthy),
            flag_parameter(BRACKETS, instance.ip.starts_with('[')),
        ]);

        let id = instance.instance_id.as_deref().unwrap_or_default();
        let is_default_id = id == self.default_id(instance);
        let id = percent_encode_parameter(if is_default_id { "" } else { id });
        for (name, value) in [(CLUSTER, cluster), (ID, id)] {
            if !value.is_empty() {
                parameters.insert(name.to_owned(), Parameter::Value(value));
            }
        }

        edit::with_edit(&address, &parameters)
    }

    /// Decodes the output of [`NacosName::encode_instance`] or a SOFARPC provider URL. Returns
    /// `None` if `data` is not an address.
    pub(super) fn decode_instance(&self, data: &str) -> Option<Instance> {
        let (address, parameters) = edit::split_instance_data(data);
        let (ip, port) = address.rsplit_once(':')?;

        let mut instance = Instance {
            ip: bare_ip(ip).to_owned(),
            port: port.parse().ok()?,
            cluster_name: self.default_cluster().to_owned(),
            service_name: self.grouped_name(),
            ..Instance::default()
        };

        let sofa = self.sofa_interface();
        let parse_number = |text: &str| text.parse().ok().filter(|weight: &f64| weight.is_finite());
        // Some parameters are fields of the instance, and all others are its metadata.
        for (name, value) in parameters {
            match (name, value) {
                (DISABLED, None) => instance.enabled = false,
                (UNHEALTHY, None) => instance.healthy = false,
                (BRACKETS, None) => instance.ip = format!("[{}]", bare_ip(ip)),
                (CLUSTER, Some(cluster)) => {
                    instance.cluster_name = percent_decode_parameter(cluster)
                }
                (ID, Some(id)) => instance.instance_id = Some(percent_decode_parameter(id)),
                (WEIGHT, Some(weight)) => instance.weight = parse_number(weight).unwrap_or(1.0),
                (SOFA_WEIGHT, Some(weight)) if sofa.is_some() => {
                    instance.weight =
                        parse_number(weight).map_or(1.0, |weight| weight / SOFA_DEFAULT_WEIGHT);
                }
                _ => drop(instance.metadata.insert(
                    percent_decode_parameter(name),
                    value.map(percent_decode_parameter),
                )),
            }
        }

        if let Some((interface, id)) = sofa {
            // In SOFARegistry these values are part of the service name, so provider URLs omit
            // them. SOFARPC expects them in the Nacos metadata
            // (sofastack/sofa-rpc:core/api/src/main/java/com/alipay/sofa/rpc/registry/utils/RegistryUtils.java,
            // `matchProviderInfos`).
            for (key, value) in [
                ("interface", interface),
                ("uniqueId", id),
                ("protocol", "bolt"),
            ] {
                let entry = instance.metadata.entry(key.to_owned()).or_default();
                entry.get_or_insert_with(|| value.to_owned());
            }
        }

        if instance.instance_id.is_none() {
            instance.instance_id = Some(self.default_id(&instance));
        }

        Some(instance)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn sofarpc_provider_url_decodes_to_an_instance() {
        let name = NacosName::new("", "", "com.x.Echo:DEFAULT");
        let instance = name
            .decode_instance("bolt://127.0.0.1:12200?p=1&weight=50&app_name=shop")
            .unwrap();
        assert_eq!(
            (&*instance.ip, instance.port, instance.weight),
            ("127.0.0.1", 12200, 0.5)
        );
        assert_eq!(instance.cluster_name, "default-cluster");
        assert_eq!(instance.metadata["app_name"].as_deref(), Some("shop"));
        assert_eq!(name.decode_instance("nonsense"), None);
    }

    proptest! {
        #[test]
        fn an_instance_survives_its_encoding(
            port: u16,
            weight in 0.0..10.0_f64,
            metadata in prop::collection::btree_map(
                ".+|nacos\\.(weight|disabled|cluster|id|brackets)",
                prop::option::of(".*"),
                0..4,
            ),
            id in ".+",
            ip in r"::1|\[::1\]|127\.0\.0\.1",
            enabled: bool,
        ) {
            let name = NacosName::new("", "g", "orders");
            let instance = Instance {
                instance_id: Some(id),
                ip,
                port,
                weight,
                metadata,
                enabled,
                cluster_name: "east".into(),
                service_name: "g@@orders".into(),
                ..Instance::default()
            };
            prop_assert_eq!(name.decode_instance(&name.encode_instance(&instance)).unwrap(), instance);
        }
    }
}
