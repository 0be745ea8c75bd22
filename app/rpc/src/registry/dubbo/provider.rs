//! The registration of a server's services.

use std::collections::BTreeMap;
use std::future::pending;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use diwan_core_clock::unix_ms;
use diwan_core_timer::Backoff;
use parking_lot::Mutex;
use serde_json::json;
use tokio::sync::oneshot;

use super::governance::RuleFeeds;
use super::metadata::{
    ENDPOINTS, LOCAL_METADATA, MetadataInfo, REVISION, SERVICE_URL, STORAGE, ServiceInfo, VERSION,
};
use super::store::{Parameters, Record, RegistrationGuard, any_of};
use super::{DubboRegistry, Levels, RegistryState};
use crate::SetupError;
use crate::binding::ServiceKey;
use crate::client::run_on_worker;
use crate::registry::Announcement;
use crate::server::{ListedPublication, Registrar};

const MAPPING_BACKOFF: (Duration, Duration) = (Duration::from_millis(100), Duration::from_secs(5));
/// Interval at which a mapping is checked. It is lost if the registry loses its data.
const MAPPING_INTERVAL: Duration = Duration::from_secs(60);

const PREFERENCE: &str = "prefer.serialization";

type Address = (String, u16);

/// The application-level entry of each server, by its address.
#[derive(Default)]
pub(super) struct Exports(Mutex<BTreeMap<Address, Export>>);

#[derive(Default)]
struct Export {
    services: BTreeMap<String, ServiceInfo>,
    /// The time of the first registration, at which the warm-up starts.
    start_ms: Option<u64>,
    /// Keeps the instance registered and its metadata available.
    current: Option<(RegistrationGuard, Arc<MetadataInfo>)>,
}

impl RegistryState {
    /// Changes the services of an instance, and registers it with its new revision.
    fn update_instance(
        &self,
        address: &Address,
        change: impl FnOnce(&mut BTreeMap<String, ServiceInfo>),
    ) {
        let mut exports = self.exported.0.lock();
        let export = exports.entry(address.clone()).or_default();
        change(&mut export.services);
        // Dropping the export also deregisters the instance.
        if export.services.is_empty() {
            exports.remove(address);
            return;
        }

        let application = &self.options.application;
        let protocol = self.options.binding.scheme();
        let port = address.1;

        // The revision is a hash of the services, so instances with the same services share it.
        let revision = format!(
            "{:x}",
            md5::compute(json!([application, export.services]).to_string())
        );
        let metadata = MetadataInfo {
            app: application.clone(),
            revision: revision.clone(),
            services: export.services.clone(),
        };
        let metadata = LOCAL_METADATA.insert(application, &revision, metadata);

        // Tell consumers how to reach the metadata service of this instance.
        let metadata_service_url = json!({"protocol": protocol, "port": port.to_string(), "version": VERSION, "dubbo": "2.0.2", "prefer.serialization": "hessian2"});
        let parameters = [
            (REVISION, revision),
            (STORAGE, "local".to_owned()),
            (
                "timestamp",
                export.start_ms.get_or_insert_with(unix_ms).to_string(),
            ),
            (SERVICE_URL, metadata_service_url.to_string()),
            (
                ENDPOINTS,
                json!([{"port": port, "protocol": protocol}]).to_string(),
            ),
        ];

        let instance = Record {
            host: address.0.clone(),
            port,
            parameters: parameters
                .into_iter()
                .map(|(key, value)| (key.to_owned(), value))
                .collect(),
        };
        export.current = Some((
            self.store.register_instance(application, instance),
            metadata,
        ));
    }

    fn service_parameters(
        &self,
        service: ServiceKey<'_>,
        announcement: &Announcement,
    ) -> Parameters {
        let ms = |time: Duration| time.as_millis().to_string();
        let texts = [
            ("application", &*self.options.application),
            ("interface", service.interface),
            ("version", service.version.unwrap_or_default()),
            ("group", service.group),
            ("side", "provider"),
            ("dubbo", "2.0.2"),
            ("serialization", "hessian2"),
            ("weight", &announcement.weight.to_string()),
            ("timeout", &announcement.timeout.map(ms).unwrap_or_default()),
            // Dubbo's default is ten minutes.
            (
                "warmup",
                &ms(announcement
                    .warmup
                    .map(|warmup| warmup.time)
                    .unwrap_or_default()),
            ),
        ];

        let standard = texts
            .into_iter()
            .filter(|(_, value)| !value.is_empty())
            .map(|(key, value)| (key.to_owned(), value.to_owned()));
        announcement
            .attributes
            .clone()
            .into_iter()
            .chain(standard)
            .collect()
    }

    /// Keeps this application in the mapping of an interface.
    async fn keep_mapping(&self, interface: &str) {
        let mut backoff = Backoff::new(MAPPING_BACKOFF.0, MAPPING_BACKOFF.1);
        loop {
            let wait = match self
                .store
                .add_mapping(interface, &self.options.application)
                .await
            {
                Ok(()) => {
                    backoff.reset();
                    MAPPING_INTERVAL
                }
                Err(error) => {
                    tracing::warn!(
                        interface,
                        error = error.to_string(),
                        "failed to add this application to a mapping; retrying"
                    );
                    backoff.next_delay()
                }
            };

            tokio::time::sleep(wait).await;
        }
    }
}

impl Registrar for DubboRegistry {
    /// Registers a service, and starts a task that keeps its entry up to date until the returned
    /// publication is dropped.
    fn publish_listing(
        &self,
        service: &str,
        has_fastjson2: bool,
        announcement: &Announcement,
        addr: SocketAddr,
    ) -> Result<Box<dyn ListedPublication>, SetupError> {
        let shared = &self.shared;
        let mut parameters = shared.service_parameters(ServiceKey::parse(service), announcement);
        let follows_peers = has_fastjson2 && !parameters.contains_key(PREFERENCE);
        let serializations = if has_fastjson2 {
            "hessian2,fastjson2"
        } else {
            "hessian2"
        };
        parameters
            .entry(PREFERENCE.to_owned())
            .or_insert(serializations.to_owned());

        let entry = Arc::new(ServiceEntry {
            shared: shared.clone(),
            service: service.to_owned(),
            address: announcement.advertised_address(addr, &shared.store.address())?,
            start_ms: unix_ms(),
            registration: Mutex::new(Some(None)),
        });
        entry.register(parameters.clone());

        // Dropping `running` completes `stopped`, which ends the task.
        let (running, stopped) = oneshot::channel::<()>();
        let maintained = entry.clone();
        shared.workers.spawn(0, move || async move {
            tokio::select! {
                _ = stopped => {}
                () = maintained.keep_parameters(parameters, follows_peers) => {}
                () = maintained.keep_mapping() => {}
            }
        });

        Ok(Box::new(ListedService {
            entry,
            _running: running,
        }))
    }
}

/// The entries of one service at both levels.
struct ServiceEntry {
    shared: Arc<RegistryState>,
    service: String,
    address: Address,
    start_ms: u64,
    /// The interface-level entry, if there is one. The outer `None` means that the service has been
    /// deregistered.
    registration: Mutex<Option<Option<RegistrationGuard>>>,
}

impl ServiceEntry {
    fn key(&self) -> ServiceKey<'_> {
        ServiceKey::parse(&self.service)
    }

    /// Returns `[group/]interface[:version]:protocol`, by which Java looks a service up.
    fn metadata_name(&self) -> String {
        let key = self.key();
        let group = if key.group.is_empty() {
            String::new()
        } else {
            format!("{}/", key.group)
        };
        let version = key
            .version
            .map(|version| format!(":{version}"))
            .unwrap_or_default();
        format!(
            "{group}{}{version}:{}",
            key.interface, self.shared.options.binding
        )
    }

    /// Registers the service, or replaces its parameters.
    fn register(&self, parameters: Parameters) {
        let mut registration = self.registration.lock();
        let Some(guard) = &mut *registration else {
            return;
        };
        let key = self.key();
        let options = &self.shared.options;

        if options.levels != Levels::Application {
            let extra = [
                ("protocol", options.binding.scheme()),
                ("path", key.interface),
                ("category", "providers"),
                ("timestamp", &self.start_ms.to_string()),
            ];
            let extra = extra.map(|(key, value)| (key.to_owned(), value.to_owned()));
            let record = Record {
                host: self.address.0.clone(),
                port: self.address.1,
                parameters: parameters.clone().into_iter().chain(extra).collect(),
            };
            *guard = Some(self.shared.store.register_provider(key, record));
        }

        if options.levels != Levels::Interface {
            let info = ServiceInfo {
                name: key.interface.to_owned(),
                group: Some(key.group.to_owned()).filter(|group| !group.is_empty()),
                version: key.version.map(str::to_owned),
                protocol: options.binding.scheme().to_owned(),
                port: self.address.1.into(),
                path: key.interface.to_owned(),
                params: parameters,
            };
            let insert =
                |services: &mut BTreeMap<_, _>| drop(services.insert(self.metadata_name(), info));
            self.shared.update_instance(&self.address, insert);
        }
    }

    fn deregister(&self) {
        let mut registration = self.registration.lock();
        *registration = None;
        self.shared.update_instance(&self.address, |services| {
            drop(services.remove(&self.metadata_name()))
        });
    }

    /// Registers the service again when an override rule changes its parameters.
    ///
    /// With `follows_peers`, it also asks consumers for fastjson2 once a Java provider that this process
    /// calls does so. Hessian is more exact, but that of Dubbo 3.2 fails on ordinary values of the JDK.
    async fn keep_parameters(&self, configured: Parameters, follows_peers: bool) {
        let mut has_seen_fastjson2 = self.shared.has_seen_fastjson2.subscribe();
        let mut rule_feeds = RuleFeeds::default();
        let mut registered = configured.clone();

        loop {
            let mut record = Record {
                host: self.address.0.clone(),
                port: self.address.1,
                parameters: configured.clone(),
            };

            if *has_seen_fastjson2.borrow_and_update() && follows_peers {
                record
                    .parameters
                    .insert(PREFERENCE.to_owned(), "fastjson2,hessian2".to_owned());
            }

            let rules = rule_feeds.current(&self.shared, self.key(), &[]).await;
            rules.apply_overrides(&configured, &mut record);

            if record.parameters != registered {
                tracing::info!(
                    service = self.service,
                    "registering with changed parameters"
                );
                registered = record.parameters;
                self.register(registered.clone());
            }
            tokio::select! {
                _ = has_seen_fastjson2.changed() => {}
                () = any_of(rule_feeds.changes().collect()) => {}
            }
        }
    }

    async fn keep_mapping(&self) {
        if self.shared.options.levels != Levels::Interface {
            self.shared.keep_mapping(self.key().interface).await;
        }
        pending().await
    }
}

struct ListedService {
    entry: Arc<ServiceEntry>,
    /// Keeps the task that maintains the entry running.
    _running: oneshot::Sender<()>,
}

impl ListedPublication for ListedService {
    fn published_address(&self) -> Address {
        self.entry.address.clone()
    }

    fn end(self: Box<Self>) -> Pin<Box<dyn Future<Output = bool> + Send>> {
        let shared = self.entry.shared.clone();
        drop(self);
        Box::pin(async move {
            run_on_worker(move || async move { shared.store.flush().await })
                .await
                .unwrap_or(false)
        })
    }
}

impl Drop for ListedService {
    fn drop(&mut self) {
        self.entry.deregister();
    }
}
