//! Follows the rules of a service in the registry, and applies them to its calls.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::{Instant, timeout_at};

use super::RegistryState;
use super::rules::{CONDITIONS, OVERRIDES, Rule, Rules, TAGS};
use super::store::{Feed, Parameters, Record, Task};
use crate::binding::ServiceKey;
use crate::client::{Candidates, ListRouter, RoutedCall};
use crate::registry::announcement::local_ip_towards;

/// Time for which a provider list waits for new rules. The registry may lack a configuration store.
const RULE_TIMEOUT: Duration = Duration::from_secs(2);

/// Returns the parameters that rules see for a consumer of `service`.
pub(super) fn consumer_parameters(
    shared: &RegistryState,
    service: ServiceKey<'_>,
    providers: &[Record],
) -> Parameters {
    // Rules name a host by its network address, even if its registry is on loopback.
    let providers = providers
        .iter()
        .filter_map(|provider| Some(SocketAddr::new(provider.host.parse().ok()?, provider.port)));
    let peers = [shared.store.address()]
        .into_iter()
        .chain(providers.map(|provider| provider.to_string()));

    let mut own_addresses = peers.filter_map(|peer| local_ip_towards(&peer).ok());
    let host = own_addresses
        .find(|address| !address.is_loopback())
        .unwrap_or(Ipv4Addr::LOCALHOST.into())
        .to_string();

    let parameters = [
        ("application", &*shared.options.application),
        ("host", &host),
        ("interface", service.interface),
        ("version", service.version.unwrap_or_default()),
        ("group", service.group),
        ("side", "consumer"),
    ];
    let parameters = parameters
        .into_iter()
        .filter(|(_, value)| !value.is_empty());
    parameters
        .map(|(key, value)| (key.to_owned(), value.to_owned()))
        .collect()
}

/// The state that the calls of a service share.
#[derive(Default)]
pub(super) struct Governance {
    pub(super) rules: Rules,
    pub(super) consumer: Parameters,
}

pub(super) struct DubboRouter {
    pub(super) governance: watch::Receiver<Governance>,
    /// The parameters that the application has given to this consumer.
    pub(super) parameters: Arc<Parameters>,
}

impl ListRouter for DubboRouter {
    fn route(&self, call: &RoutedCall<'_>, candidates: &mut Candidates<'_>) {
        let governance = self.governance.borrow();
        if self.parameters.is_empty() {
            return governance
                .rules
                .route(&governance.consumer, call, candidates);
        }

        let mut consumer = governance.consumer.clone();
        consumer.extend(Parameters::clone(&self.parameters));
        governance.rules.route(&consumer, call, candidates);
    }
}

struct RuleFeed {
    feed: Box<dyn Feed<String>>,
    /// The time until which the first version is awaited.
    deadline: Option<Instant>,
    text: String,
    rule: Option<Arc<Rule>>,
}

impl RuleFeed {
    async fn update(&mut self, key: &str) {
        if let Some(deadline) = self.deadline.take() {
            while self.feed.current().is_none() {
                if timeout_at(deadline, self.feed.changed()).await.is_err() {
                    return tracing::warn!(
                        key,
                        "routing without a rule that the registry has not sent"
                    );
                }
            }
        }

        let Some(text) = self.feed.current().filter(|text| *text != self.text) else {
            return;
        };
        match Rule::parse(key, &text) {
            Ok(rule) => {
                tracing::info!(
                    key,
                    is_active = rule.is_some(),
                    "a traffic rule has changed"
                );
                self.rule = rule.map(Arc::new);
            }
            Err(error) => {
                tracing::error!(key, %error, "invalid traffic rule; its previous version stays in effect")
            }
        }
        self.text = text;
    }
}

/// The subscriptions to the rules of one service, by their keys.
#[derive(Default)]
pub(super) struct RuleFeeds(BTreeMap<String, RuleFeed>);

impl RuleFeeds {
    /// Returns the rules of a service that has these providers.
    pub(super) async fn current(
        &mut self,
        shared: &RegistryState,
        service: ServiceKey<'_>,
        providers: &[Record],
    ) -> Rules {
        let keys = rule_keys(&shared.options.application, service, providers);
        // The rules of an application stay while it has no provider, as during its restart.
        for key in &keys {
            self.0.entry(key.clone()).or_insert_with(|| RuleFeed {
                feed: shared.store.rule(key),
                deadline: Some(Instant::now() + RULE_TIMEOUT),
                text: String::new(),
                rule: None,
            });
        }

        for (key, feed) in &mut self.0 {
            feed.update(key).await;
        }

        Rules(
            keys.iter()
                .filter_map(|key| self.0.get(key)?.rule.clone())
                .collect(),
        )
    }

    pub(super) fn changes(&mut self) -> impl Iterator<Item = Task<'_, ()>> {
        self.0.values_mut().map(|rule| rule.feed.changed())
    }
}

/// Returns the keys of the rules in the order in which Dubbo applies them.
fn rule_keys(consumer: &str, service: ServiceKey<'_>, providers: &[Record]) -> Vec<String> {
    let version = service.version.unwrap_or_default();
    let service = format!("{}:{version}:{}", service.interface, service.group);
    let applications = providers.iter().map(|provider| provider.get("application"));
    let applications: BTreeSet<&str> = applications.filter(|name| !name.is_empty()).collect();
    let provider_applications = || {
        applications
            .iter()
            .copied()
            .filter(|name| *name != consumer)
    };

    let tags = applications.iter().map(|name| format!("{name}{TAGS}"));
    let conditions = [&*service]
        .into_iter()
        .chain(provider_applications())
        .chain([consumer]);
    let overrides = provider_applications().chain([consumer, &service]);
    tags.chain(conditions.map(|owner| format!("{owner}{CONDITIONS}")))
        .chain(overrides.map(|owner| format!("{owner}{OVERRIDES}")))
        .collect()
}
