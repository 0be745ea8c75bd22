//! Override rules, which change the parameters of providers
//! (`apache/dubbo:dubbo-cluster/.../configurator/{AbstractConfigurator,parser/ConfigParser}.java`).

use diwan_core_document::{Node, Value};

use super::matching::{ANY_HOST, ParameterMatch, StringMatch, matches_address, matches_glob};
use super::tags::{FORCE_TAG, TAG};
use super::{Parameters, Record, RuleError, flag_at, items_at, scalar_text, text_at, texts_at};
use crate::client::OVERRIDE_PREFIX;

/// The parameters that identify a provider, which no rule changes.
const IDENTITY_PARAMETERS: [&str; 6] = [
    "application",
    "enabled",
    "group",
    "protocol",
    "side",
    "version",
];

pub(in super::super) struct OverrideRule {
    /// The application to whose side the rule applies. It is `None` for the rule of a service.
    application: Option<String>,
    items: Vec<OverrideItem>,
}

struct OverrideItem {
    is_for_consumer: bool,
    /// The hosts of that side. An empty list admits every value, as do the following ones.
    addresses: Vec<String>,
    provider_addresses: Vec<String>,
    applications: Vec<StringMatch>,
    services: Vec<StringMatch>,
    condition: ParameterMatch,
    parameters: Parameters,
}

impl OverrideItem {
    /// Parses one item of an override rule's `configs` list.
    fn parse(node: &Node) -> Result<Self, RuleError> {
        let Some(Value::Map(entries)) = node.get("parameters").map(|child| &child.value) else {
            return Err(RuleError::at_node(node, "expected `parameters`"));
        };
        let parameters = entries
            .iter()
            .filter_map(|entry| Some((entry.key.clone(), scalar_text(&entry.node)?)));

        // Version 2.7 has lists in the item, and version 3 has conditions under `match`.
        let condition = node.get("match");
        // Both closures merge the two forms. `cird` is Dubbo's own spelling of CIDR.
        let addresses = |list: &str, key: &str| {
            let address = condition.and_then(|child| child.get(key));
            let pattern = ["cird", "wildcard", "exact"]
                .iter()
                .find_map(|kind| text_at(address?, kind));
            texts_at(node, list).into_iter().chain(pattern).collect()
        };

        let names = |list: &str, key: &str| {
            let exact = texts_at(node, list).into_iter().map(|name| {
                Ok(if name == "*" {
                    StringMatch::Any
                } else {
                    StringMatch::Exact(name)
                })
            });
            let alternatives = condition
                .and_then(|child| child.get(key))
                .map_or(&[][..], |child| items_at(child, "oneof"));
            exact
                .chain(alternatives.iter().map(StringMatch::parse))
                .collect::<Result<Vec<_>, _>>()
        };

        Ok(Self {
            is_for_consumer: match text_at(node, "side").as_deref() {
                Some(side @ ("consumer" | "provider")) => side == "consumer",
                _ => {
                    return Err(RuleError::at_node(
                        node,
                        "`side` must be consumer or provider",
                    ));
                }
            },
            addresses: addresses("addresses", "address"),
            provider_addresses: addresses("providerAddresses", "providerAddress"),
            applications: names("applications", "app")?,
            services: names("services", "service")?,
            condition: condition
                .map(|child| ParameterMatch::parse(child, "param"))
                .transpose()?
                .unwrap_or_default(),
            parameters: parameters
                .filter(|(key, _)| !IDENTITY_PARAMETERS.contains(&&**key))
                .collect(),
        })
    }

    /// Returns whether a parameter of this item is a tag of the calls, and not of the providers.
    fn is_call_tag(&self, key: &str) -> bool {
        self.is_for_consumer && [TAG, FORCE_TAG].contains(&key)
    }

    fn applies(&self, owner: Option<&str>, consumer: &Parameters, provider: &Record) -> bool {
        let consumer_value = |key: &str| consumer.get(key).map_or("", String::as_str);
        let (application, host, port) = if self.is_for_consumer {
            (consumer_value("application"), consumer_value("host"), 0)
        } else {
            (provider.get("application"), &*provider.host, provider.port)
        };

        let admits_name = |names: &[StringMatch], name: &str| {
            names.is_empty() || names.iter().any(|wanted| wanted.matches(Some(name)))
        };
        let admits_address = |patterns: &[String], host: &str, port: u16| {
            let matches = |pattern: &String| {
                matches_address(pattern, host, port) || matches_glob(pattern, host)
            };
            patterns.is_empty() || patterns.iter().any(matches)
        };
        let parameter = |key: &str| {
            consumer
                .get(key)
                .filter(|_| self.is_for_consumer)
                .or(provider.parameters.get(key))
        };

        owner.is_none_or(|owner| owner == application)
            && admits_name(&self.applications, application)
            && admits_name(&self.services, &service_key(consumer))
            && admits_address(&self.addresses, host, port)
            && admits_address(&self.provider_addresses, &provider.host, provider.port)
            && self.condition.matches(parameter)
    }
}

/// Returns `[group/]interface[:version]`.
fn service_key(consumer: &Parameters) -> String {
    let [group, interface, version] =
        ["group", "interface", "version"].map(|key| consumer.get(key));
    let group = group.map(|group| format!("{group}/")).unwrap_or_default();
    let version = version
        .map(|version| format!(":{version}"))
        .unwrap_or_default();
    format!("{group}{}{version}", interface.map_or("", String::as_str))
}

impl OverrideRule {
    /// Parses the rule of `owner`, which is an application or `interface:version:group`.
    pub(super) fn parse(owner: &str, root: &Node) -> Result<Self, RuleError> {
        let is_enabled = |item: &&Node| {
            let has_own_switch = text_at(item, "type").is_some_and(|kind| kind != "general");
            flag_at(if has_own_switch { item } else { root }, "enabled").unwrap_or(true)
        };
        let enabled = items_at(root, "configs").iter().filter(is_enabled);
        let mut items = enabled
            .map(OverrideItem::parse)
            .collect::<Result<Vec<_>, _>>()?;

        // An item for particular hosts takes precedence.
        items.sort_by_key(|item| {
            item.addresses
                .iter()
                .any(|address| !address.starts_with(ANY_HOST))
        });
        let application = (!owner.contains(':')).then(|| owner.to_owned());
        Ok(Self { application, items })
    }

    /// Returns the names of the parameters that the rule sets.
    pub(super) fn keys(&self) -> impl Iterator<Item = &str> {
        let keys = self.items.iter().flat_map(|item| item.parameters.keys());
        keys.map(String::as_str)
    }

    /// Sets the tag of a consumer's calls.
    pub(super) fn tag_calls(&self, consumer: &mut Parameters) {
        for item in &self.items {
            if item.applies(self.application.as_deref(), consumer, &Record::default()) {
                let parameters = item.parameters.clone().into_iter();
                consumer.extend(parameters.filter(|(key, _)| item.is_call_tag(key)));
            }
        }
    }

    /// Changes a provider's parameters. The provider itself ignores the items for consumers.
    pub(super) fn apply(&self, consumer: &Parameters, provider: &mut Record) {
        let is_provider_side = consumer.get("side").is_some_and(|side| side == "provider");

        for item in self
            .items
            .iter()
            .filter(|item| !(is_provider_side && item.is_for_consumer))
        {
            if !item.applies(self.application.as_deref(), consumer, provider) {
                continue;
            }

            let parameters = item.parameters.iter();
            for (key, value) in parameters.filter(|(key, _)| !item.is_call_tag(key)) {
                provider.parameters.insert(key.clone(), value.clone());
                if item.is_for_consumer && key.ends_with("timeout") {
                    provider
                        .parameters
                        .insert(format!("{OVERRIDE_PREFIX}{key}"), value.clone());
                }
            }
        }
    }
}
