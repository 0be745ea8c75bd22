//! Mapping of service names and instances between Nacos and SOFARegistry.

use std::collections::BTreeMap;

use diwan_auth::{Denied, Principal, Readable, Resource, Scope, Writable};
use diwan_nacos::{Code, Failure, Instance};
use percent_encoding::{AsciiSet, CONTROLS, percent_decode_str, utf8_percent_encode};

use crate::state::ServiceName;

const DEFAULT_GROUP: &str = "DEFAULT_GROUP";
const DEFAULT_CLUSTER: &str = "DEFAULT";
/// Group of SOFARPC services in SOFARegistry.
const SOFA: &str = "SOFA";
/// Version suffix of SOFARPC service names in SOFARegistry. SOFARPC always uses this version, and
/// omits it in Nacos.
const SOFA_VERSION: &str = ":1.0";
/// Nacos cluster in which SOFARPC looks up providers.
const SOFA_CLUSTER: &str = "default-cluster";
/// Nacos namespace that SOFARPC uses by default.
const SOFA_NAMESPACE: &str = "sofa-rpc";
/// Default weight of a SOFARPC provider. SOFARPC multiplies the provider's weight by the Nacos
/// instance's weight.
const SOFA_WEIGHT: f64 = 100.0;
/// Characters that must be percent-encoded in an instance's parameters.
const MEANING: &AsciiSet = &CONTROLS
    .add(b'%')
    .add(b'&')
    .add(b'=')
    .add(b'?')
    .add(b'#')
    .add(b'+');
/// Parameter that stores an instance's Nacos weight. The `nacos.*` parameters hold fields that
/// SOFARegistry lacks.
const WEIGHT: &str = "nacos.weight";
const CLUSTER: &str = "nacos.cluster";
const DISABLED: &str = "nacos.disabled";
const UNHEALTHY: &str = "nacos.unhealthy";

/// A service name in Nacos terms.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Name {
    /// Namespace, or empty for the public namespace.
    pub namespace: String,
    /// Namespace as the client spells it. Pushes must use this spelling, because the client looks
    /// up its subscriptions by it.
    pub asked_namespace: String,
    pub group: String,
    pub service: String,
}

fn namespace(text: &str) -> &str {
    if text == "public" { "" } else { text }
}

fn group(text: &str) -> &str {
    if text.is_empty() { DEFAULT_GROUP } else { text }
}

impl Resource for Name {
    fn scope(&self) -> Scope<'_> {
        // SOFARegistry calls the public namespace `DEFAULT_INSTANCE_ID`.
        let is_public = self.namespace == "DEFAULT_INSTANCE_ID";
        Scope::Group {
            namespace: if is_public { "" } else { &self.namespace },
            group: &self.group,
        }
    }
}

fn forbidden(denied: Denied) -> Failure {
    Failure::new(Code::Forbidden, denied)
}

impl Name {
    /// Authorises reading this service. Without a service name, it authorises listing the group.
    pub(super) fn readable(self, caller: &Principal) -> Result<Readable<Self>, Failure> {
        caller.read(self).map_err(forbidden)
    }

    /// Authorises changing this service or its instances.
    pub(super) fn writable(self, caller: &Principal) -> Result<Writable<Self>, Failure> {
        let name = caller.write(self).map_err(forbidden)?;
        // The log stores the name as one string. It must not be read back as another namespace's.
        let service = name.to_service();
        if ServiceName::parse(&service.to_string()) != service {
            let why = "a namespace or service name must not contain #@#";
            return Err(Failure::new(Code::BadParameter, why));
        }
        Ok(name)
    }

    /// Builds a name from a client's parameters. The service name may include the group, as
    /// `group@@service`.
    pub fn new(asked_namespace: &str, asked_group: &str, service: &str) -> Self {
        let (asked_group, service) = service.split_once("@@").unwrap_or((asked_group, service));
        Self {
            namespace: namespace(asked_namespace).to_owned(),
            asked_namespace: asked_namespace.to_owned(),
            group: group(asked_group).to_owned(),
            service: service.to_owned(),
        }
    }

    /// Splits a SOFARPC service name of the form `interface[:id]:PROTOCOL` into `interface[:id]`
    /// and the protocol. Returns `None` for other services.
    fn sofa(&self) -> Option<(&str, &str)> {
        let (interface, protocol) = self.service.rsplit_once(':')?;
        let is_protocol = !protocol.is_empty()
            && protocol
                .bytes()
                .all(|byte| byte.is_ascii_uppercase() || byte.is_ascii_digit());
        let is_sofa = is_protocol
            && !interface.starts_with("providers:")
            && !interface.starts_with("consumers:");
        let is_open = self.namespace.is_empty() || self.namespace == SOFA_NAMESPACE;
        (is_sofa && is_open && self.group == DEFAULT_GROUP).then_some((interface, protocol))
    }

    /// Converts the name to its SOFARegistry form.
    pub fn to_service(&self) -> ServiceName {
        match self.sofa() {
            Some((interface, protocol)) => {
                let (interface, id) = match interface.split_once(':') {
                    Some((interface, id)) => (interface, format!(":{id}")),
                    None => (interface, String::new()),
                };
                let data_id = format!("{interface}{SOFA_VERSION}{id}@{protocol}");
                ServiceName::new(&data_id, None, Some(SOFA))
            }
            None => ServiceName::new(&self.service, Some(&self.namespace), Some(&self.group)),
        }
    }

    /// Converts a SOFARegistry service name to its Nacos form.
    pub fn of(service: &ServiceName) -> Self {
        let sofa = service
            .data_id
            .rsplit_once('@')
            .filter(|_| service.group == SOFA);
        let (group, name) = match sofa {
            Some((interface, protocol)) => {
                let interface = interface.replacen(SOFA_VERSION, "", 1);
                (DEFAULT_GROUP, format!("{interface}:{protocol}"))
            }
            None => (&*service.group, service.data_id.clone()),
        };
        let namespace = match &*service.instance_id {
            "DEFAULT_INSTANCE_ID" => "",
            namespace => namespace,
        };
        Self::new(namespace, group, &name)
    }

    /// Encodes a Nacos instance as SOFARegistry data: `ip:port?name=value&...`.
    pub fn write(&self, instance: &Instance) -> String {
        let mut parameters: Vec<(&str, Option<String>)> = instance
            .metadata
            .iter()
            .map(|(name, value)| (&**name, value.clone()))
            .collect();
        if self.sofa().is_some() {
            let own = instance
                .metadata
                .get("weight")
                .and_then(|text| text.as_ref()?.parse().ok());
            let weight = own.unwrap_or(SOFA_WEIGHT) * instance.weight;
            parameters.retain(|(name, _)| *name != "weight");
            parameters.push(("weight", Some(weight.round().to_string())));
        } else if instance.weight != 1.0 {
            parameters.push((WEIGHT, Some(instance.weight.to_string())));
        }
        let cluster = &*instance.cluster_name;
        if !cluster.is_empty() && cluster != self.cluster() {
            parameters.push((CLUSTER, Some(cluster.to_owned())));
        }
        for (name, is_so) in [
            (DISABLED, !instance.enabled),
            (UNHEALTHY, !instance.healthy),
        ] {
            if is_so {
                parameters.push((name, None));
            }
        }
        let host = if instance.ip.contains(':') {
            format!("[{}]", instance.ip.trim_matches(['[', ']']))
        } else {
            instance.ip.clone()
        };
        let mut text = format!("{host}:{}", instance.port);
        for (place, (name, value)) in parameters.into_iter().enumerate() {
            text.push(if place == 0 { '?' } else { '&' });
            text.extend(utf8_percent_encode(name, MEANING));
            if let Some(value) = value {
                text.push('=');
                text.extend(utf8_percent_encode(&value, MEANING));
            }
        }
        text
    }

    fn cluster(&self) -> &'static str {
        match self.sofa() {
            Some(_) => SOFA_CLUSTER,
            None => DEFAULT_CLUSTER,
        }
    }

    /// Decodes the output of [`Name::write`] or a SOFARPC provider URL. Returns `None` if `text` is
    /// not an address.
    pub fn read(&self, text: &str) -> Option<Instance> {
        let (address, parameters) = text.split_once('?').unwrap_or((text, ""));
        let address = address.split_once("://").map_or(address, |(_, rest)| rest);
        let (ip, port) = address.rsplit_once(':')?;
        let decoded = |text: &str| percent_decode_str(text).decode_utf8_lossy().into_owned();
        let pairs = parameters.split('&').filter(|pair| !pair.is_empty());
        let mut metadata: BTreeMap<String, Option<String>> = pairs
            .map(|pair| match pair.split_once('=') {
                Some((name, value)) => (decoded(name), Some(decoded(value))),
                None => (decoded(pair), None),
            })
            .collect();
        let (parameter, whole) = match self.sofa() {
            Some(_) => ("weight", SOFA_WEIGHT),
            None => (WEIGHT, 1.0),
        };
        let weight = metadata.remove(parameter).flatten();
        let weight: Option<f64> = weight.and_then(|text| text.parse().ok());
        if let Some((interface, protocol)) = self.sofa() {
            // In SOFARegistry these values are part of the service name, so provider URLs omit
            // them. SOFARPC expects them in the Nacos metadata
            // (sofastack/sofa-rpc:core/api/src/main/java/com/alipay/sofa/rpc/registry/utils/RegistryUtils.java,
            // `matchProviderInfos`).
            let (interface, id) = interface.split_once(':').unwrap_or((interface, ""));
            let protocol = match protocol {
                "DEFAULT" => "bolt".to_owned(),
                other => other.to_ascii_lowercase(),
            };
            for (name, value) in [
                ("interface", interface),
                ("uniqueId", id),
                ("protocol", &protocol),
            ] {
                let known = metadata.entry(name.to_owned()).or_default();
                known.get_or_insert_with(|| value.to_owned());
            }
        }
        let cluster = metadata.remove(CLUSTER).flatten();
        Some(Instance {
            ip: ip.trim_matches(['[', ']']).to_owned(),
            port: port.trim_end_matches('/').parse().ok()?,
            weight: weight.map_or(1.0, |weight| weight / whole),
            enabled: metadata.remove(DISABLED).is_none(),
            healthy: metadata.remove(UNHEALTHY).is_none(),
            cluster_name: cluster.unwrap_or_else(|| self.cluster().to_owned()),
            service_name: super::full_name(self),
            metadata,
            ..Instance::default()
        })
    }
}

/// Returns an instance's registration ID. It does not depend on the connection, so it is stable
/// across reconnects.
pub(super) fn id(instance: &Instance) -> String {
    let Instance {
        ip,
        port,
        cluster_name,
        ..
    } = instance;
    format!("nacos#{ip}#{port}#{cluster_name}")
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]

    use proptest::prelude::*;

    use super::*;

    #[test]
    fn a_service_of_sofarpc_has_the_name_that_it_has_at_each() {
        for (nacos, sofa) in [
            ("com.x.Echo:DEFAULT", "com.x.Echo:1.0@DEFAULT"),
            ("com.x.Echo:blue:REST", "com.x.Echo:1.0:blue@REST"),
        ] {
            let name = Name::new("public", "", nacos);
            let service = name.to_service();
            assert_eq!(service, ServiceName::new(sofa, None, Some("SOFA")));
            assert_eq!(Name::of(&service).service, nacos);
        }
        for name in ["orders", "providers:com.x.Echo:1.0:", "a@@b"] {
            let name = Name::new("team", "g", name);
            let back = Name::of(&name.to_service());
            assert_eq!(
                (back.group, back.service, back.namespace),
                (name.group, name.service, name.namespace)
            );
        }
    }

    #[test]
    fn a_provider_of_sofarpc_is_an_instance() {
        let name = Name::new("", "", "com.x.Echo:DEFAULT");
        let instance = name
            .read("bolt://10.0.0.1:12200?p=1&weight=50&app_name=shop")
            .unwrap();
        assert_eq!(
            (&*instance.ip, instance.port, instance.weight),
            ("10.0.0.1", 12200, 0.5)
        );
        assert_eq!(instance.cluster_name, "default-cluster");
        assert_eq!(instance.metadata["app_name"].as_deref(), Some("shop"));
        assert_eq!(name.read("nonsense"), None);
    }

    proptest! {
        #[test]
        fn instances_come_back(port: u16, weight in 0.0..10.0_f64, metadata in prop::collection::btree_map("[^.]*", prop::option::of(".*"), 0..4), enabled: bool) {
            let name = Name::new("", "g", "orders");
            let instance = Instance { ip: "::1".into(), port, weight, metadata, enabled, cluster_name: "east".into(), service_name: "g@@orders".into(), ..Instance::default() };
            let mut should = instance.clone();
            // An empty name without a value cannot be encoded.
            if should.metadata.get("") == Some(&None) {
                should.metadata.remove("");
            }
            prop_assert_eq!(name.read(&name.write(&instance)).unwrap(), should);
        }
    }
}
