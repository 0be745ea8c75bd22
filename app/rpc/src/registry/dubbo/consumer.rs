//! The tasks that turn a registry's entries into provider lists.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use serde_json::Value as Json;
use tokio::sync::watch;
use tokio::time::timeout;

use super::governance::{Governance, RuleFeeds, consumer_parameters};
use super::metadata::{self, ENDPOINTS, MetadataInfo, REVISION, ServiceInfo};
use super::store::{Feed, Record, Task, any_of, mapped_applications};
use super::{Levels, RegistryState, SubscriptionTarget, is_dubbo_binding};
use crate::Binding;
use crate::binding::ServiceKey;
use crate::client::Provider;

/// Delay before metadata that could not be read is requested again.
const RETRY_AFTER: Duration = Duration::from_secs(2);
/// Maximum number of instances that are asked for one revision in one round.
const FETCHES_MAX: usize = 2;

/// Keeps a provider list up to date until it has no consumer.
pub(super) async fn maintain_provider_list(
    shared: Arc<RegistryState>,
    subject: SubscriptionTarget,
    list: watch::Sender<Arc<[Provider]>>,
) {
    let lists = || shared.lists.lock();

    let publish = async |records| publish_providers(&shared, &subject, records).await;

    let follow_registry = async {
        match &subject {
            SubscriptionTarget::Service(name) => {
                let governance = lists()
                    .get(&subject)
                    .map(|list| list.governance.clone())
                    .unwrap_or_default();
                follow_service(&shared, ServiceKey::parse(name), &governance, publish).await;
            }
            // Each instance of the application is a REST provider.
            #[cfg(feature = "rest")]
            SubscriptionTarget::Application(name) => {
                let mut instances = shared.store.instances(name);
                loop {
                    if let Some(mut records) = instances.current() {
                        for record in &mut records {
                            record
                                .parameters
                                .insert("protocol".to_owned(), Binding::Rest.scheme().to_owned());
                        }
                        publish(records).await;
                    }
                    instances.changed().await;
                }
            }
        }
    };

    let remove_when_unused = async {
        loop {
            list.closed().await;
            // A new consumer subscribes while it holds this lock.
            let mut lists = lists();
            if list.receiver_count() == 0 {
                return lists.remove(&subject);
            }
        }
    };

    tokio::select! {
        _ = remove_when_unused => {}
        () = follow_registry => {}
    }
}

/// Resolves `records`, and sends the result to the consumers of `subject` if it is the first list
/// or has changed.
async fn publish_providers(
    shared: &RegistryState,
    subject: &SubscriptionTarget,
    records: Vec<Record>,
) {
    // A provider that has registered at both levels appears once.
    let mut providers = BTreeMap::new();
    for record in records {
        if let Some(provider) = resolve_provider(record).await {
            providers
                .entry((provider.addr, provider.binding()))
                .or_insert(provider);
        }
    }

    let providers: Arc<[Provider]> = providers.into_values().collect();
    if providers.iter().any(Provider::prefers_fastjson2) {
        shared.has_seen_fastjson2.send_replace(true);
    }

    if let Some(list) = shared.lists.lock().get_mut(subject) {
        let is_first = !std::mem::replace(&mut list.has_list, true);
        if is_first || *list.sender.borrow() != providers {
            list.sender.send_replace(providers);
        }
    }
}

/// Converts an entry to a provider. Returns `None` if it cannot be called.
pub(super) async fn resolve_provider(record: Record) -> Option<Provider> {
    Binding::from_scheme(record.get("protocol"))?;
    let addr = tokio::net::lookup_host((&*record.host, record.port))
        .await
        .ok()?
        .next()?;

    let default = Provider::new(addr);
    let mut provider = Provider {
        weight: record.get("weight").parse().unwrap_or(default.weight),
        host: record.host,
        attributes: record.parameters,
        ..default
    };

    let warmup = provider
        .dubbo_warmup()
        .filter(|_| is_dubbo_binding(provider.binding()));
    provider.warmup_until = warmup.and_then(|(start, length)| start.checked_add(length));
    Some(provider)
}

fn offers_service(record: &Record, service: ServiceKey<'_>) -> bool {
    ServiceKey::new(
        service.interface,
        record.get("version"),
        record.get("group"),
    ) == service
        && Binding::from_scheme(record.get("protocol")).is_some_and(is_dubbo_binding)
        && record.get("enabled") != "false"
}

/// Discovers the providers of a service, applies the governance rules and publishes the result.
/// This repeats whenever something changes in the registry, and never returns.
async fn follow_service(
    shared: &RegistryState,
    service: ServiceKey<'_>,
    governance: &watch::Sender<Governance>,
    publish: impl AsyncFn(Vec<Record>),
) {
    // Interface-level discovery lists the providers directly. Application-level discovery maps the
    // interface to applications, and follows their instances.
    let levels = shared.options.levels;
    let mut providers = (levels != Levels::Application).then(|| shared.store.providers(service));
    let mut mapping =
        (levels != Levels::Interface).then(|| shared.store.mapping(service.interface));
    let mut instances: BTreeMap<String, Box<dyn Feed<Vec<Record>>>> = BTreeMap::new();
    // These references keep the metadata in the cache.
    let mut metadata_in_use = Vec::new();
    let mut has_published = false;
    let mut rule_feeds = RuleFeeds::default();

    loop {
        // A feed yields `None` until the registry has responded. A disabled level counts as empty.
        let interface_records = providers
            .as_mut()
            .map_or(Some(Vec::new()), |providers| providers.current());
        let applications = mapping
            .as_mut()
            .map_or(Some(String::new()), |mapping| mapping.current());

        let mut round = DiscoveryRound {
            is_complete: interface_records.is_some() && applications.is_some(),
            records: interface_records.unwrap_or_default(),
            ..DiscoveryRound::default()
        };

        let applications = applications.unwrap_or_default();
        instances
            .retain(|followed, _| mapped_applications(&applications).any(|name| name == followed));
        for name in mapped_applications(&applications) {
            let feed = instances
                .entry(name.to_owned())
                .or_insert_with(|| shared.store.instances(name));
            match feed.current() {
                Some(instances) => {
                    round
                        .add_instances(shared, service.interface, name, &instances)
                        .await
                }
                None => round.is_complete = false,
            }
        }

        round
            .records
            .retain(|record| offers_service(record, service));
        // The first list must not be empty only because a part of the registry has not responded.
        has_published |= !round.records.is_empty() || round.is_complete && !round.has_failed;

        // Override rules can change or disable a provider. The consumers route with the other
        // rules.
        let consumer = consumer_parameters(shared, service, &round.records);
        let rules = rule_feeds.current(shared, service, &round.records).await;
        for record in &mut round.records {
            rules.apply_overrides(&consumer, record);
        }
        round
            .records
            .retain(|record| record.get("disabled") != "true");
        let consumer = rules.tag_calls(consumer);
        governance.send_replace(Governance { rules, consumer });

        if has_published {
            publish(round.records).await;
        }
        // Replace the references of the previous round with those of this one.
        metadata_in_use.splice(.., round.metadata);

        let feeds = providers
            .iter_mut()
            .chain(instances.values_mut())
            .map(|feed| feed.changed());
        let changes: Vec<Task<'_, ()>> = feeds
            .chain(mapping.as_mut().map(|feed| feed.changed()))
            .chain(rule_feeds.changes())
            .collect();

        // Wait for the next change. After a failure, also retry when nothing changes.
        let wait_max = if round.has_failed {
            RETRY_AFTER
        } else {
            Duration::MAX
        };
        let _ = timeout(wait_max, any_of(changes)).await;
    }
}

/// One pass over the entries of a service.
#[derive(Default)]
struct DiscoveryRound {
    records: Vec<Record>,
    metadata: Vec<Arc<MetadataInfo>>,
    /// Whether the registry has sent every list.
    is_complete: bool,
    /// Whether some metadata could not be read.
    has_failed: bool,
}

impl DiscoveryRound {
    /// Adds the providers of an interface among the instances of an application.
    async fn add_instances(
        &mut self,
        shared: &RegistryState,
        interface: &str,
        application: &str,
        instances: &[Record],
    ) {
        // Instances with the same revision have the same metadata, which is loaded only once.
        let mut revisions: BTreeMap<&str, Vec<&Record>> = BTreeMap::new();
        // The revision of an instance without services is 0.
        for instance in instances
            .iter()
            .filter(|instance| !["", "0"].contains(&instance.get(REVISION)))
        {
            revisions
                .entry(instance.get(REVISION))
                .or_default()
                .push(instance);
        }

        for (revision, instances) in revisions {
            let Some(metadata) = load_metadata(shared, application, revision, &instances).await
            else {
                self.has_failed = true;
                continue;
            };

            for service in metadata
                .services
                .values()
                .filter(|service| service.name == interface)
            {
                self.records.extend(
                    instances
                        .iter()
                        .map(|instance| interface_level_record(application, instance, service)),
                );
            }
            self.metadata.push(metadata);
        }
    }
}

async fn load_metadata(
    shared: &RegistryState,
    application: &str,
    revision: &str,
    instances: &[&Record],
) -> Option<Arc<MetadataInfo>> {
    if let Some(cached) = shared.metadata.get(application, revision) {
        return Some(cached);
    }

    let first = diwan_core_random::random() as usize % instances.len();
    for instance in instances
        .iter()
        .cycle()
        .skip(first)
        .take(FETCHES_MAX.min(instances.len()))
    {
        match metadata::fetch_metadata(&*shared.store, application, instance).await {
            Ok(metadata) => return Some(shared.metadata.insert(application, revision, metadata)),
            Err(error) => tracing::warn!(
                application,
                host = instance.host,
                error = error.to_string(),
                "failed to read the metadata of an instance"
            ),
        }
    }
    None
}

/// Returns the entry that a service of an instance would have at the interface level.
fn interface_level_record(application: &str, instance: &Record, service: &ServiceInfo) -> Record {
    let endpoint = || {
        let endpoints: Vec<Json> = serde_json::from_str(instance.get(ENDPOINTS)).ok()?;
        let endpoint = endpoints
            .iter()
            .find(|endpoint| endpoint["protocol"] == *service.protocol)?;
        endpoint["port"].as_u64()?.try_into().ok()
    };

    let service_parameters = [
        ("protocol", Some(&service.protocol)),
        ("version", service.version.as_ref()),
        ("group", service.group.as_ref()),
    ];
    let service_parameters = service_parameters
        .into_iter()
        .filter_map(|(key, value)| Some((key.to_owned(), value?.clone())));

    // Some parameters, such as the start time, belong to the instance. Its weight is Nacos' own.
    let mut parameters = instance.parameters.clone();
    parameters.retain(|key, _| ![REVISION, "weight"].contains(&&**key));
    parameters.insert("application".to_owned(), application.to_owned());
    parameters.extend(service.params.clone().into_iter().chain(service_parameters));

    Record {
        host: instance.host.clone(),
        port: u16::try_from(service.port)
            .ok()
            .filter(|port| *port > 0)
            .or_else(endpoint)
            .unwrap_or(instance.port),
        parameters,
    }
}
