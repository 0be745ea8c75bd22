//! The registration of a server's services.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use diwan_clock::unix_ms;
use serde_json::json;
use tokio::sync::oneshot;

use super::metadata::{
    ENDPOINTS, MetadataInfo, OWN, REVISION, SERVICE_URL, STORAGE, ServiceInfo, VERSION,
};
use super::store::{Guard, Parameters, Record};
use super::{DubboRegistry, Levels, Shared};
use crate::SetupError;
use crate::binding::ServiceKey;
use crate::client::on_worker;
use crate::registry::Announcement;
use crate::server::{Listed, Registrar};

const MAPPING_BACKOFF: (Duration, Duration) = (Duration::from_millis(50), Duration::from_secs(5));
/// Interval at which a mapping is checked. It is lost if the registry loses its data.
const MAPPING_INTERVAL: Duration = Duration::from_secs(60);

type Address = (String, u16);

/// The application-level entry of each server, by its address.
#[derive(Default)]
pub(super) struct Exports(Mutex<BTreeMap<Address, Export>>);

#[derive(Default)]
struct Export {
    services: BTreeMap<String, ServiceInfo>,
    /// Keeps the instance registered and its metadata available.
    current: Option<(Guard, Arc<MetadataInfo>)>,
}

impl Shared {
    /// Changes the services of an instance, and registers it with its new revision.
    fn export(&self, address: &Address, change: impl FnOnce(&mut BTreeMap<String, ServiceInfo>)) {
        let mut exports = self
            .exported
            .0
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        let export = exports.entry(address.clone()).or_default();
        change(&mut export.services);
        if export.services.is_empty() {
            exports.remove(address);
            return;
        }
        let (application, protocol, port) = (
            &self.options.application,
            self.options.binding.scheme(),
            address.1,
        );
        let revision = format!(
            "{:x}",
            md5::compute(json!([application, export.services]).to_string())
        );
        let metadata = MetadataInfo {
            app: application.clone(),
            revision: revision.clone(),
            services: export.services.clone(),
        };
        let metadata = OWN.insert(application, &revision, metadata);
        let url = json!({"protocol": protocol, "port": port.to_string(), "version": VERSION, "dubbo": "2.0.2", "prefer.serialization": "hessian2"});
        let parameters = [
            (REVISION, revision),
            (STORAGE, "local".to_owned()),
            (SERVICE_URL, url.to_string()),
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

    fn parameters(&self, service: ServiceKey<'_>, announcement: &Announcement) -> Parameters {
        let ms = |time: Duration| time.as_millis().to_string();
        let texts = [
            ("application", &*self.options.application),
            ("interface", service.interface),
            ("version", service.version.unwrap_or_default()),
            ("group", service.group),
            ("side", "provider"),
            ("dubbo", "2.0.2"),
            ("serialization", "hessian2"),
            ("prefer.serialization", "hessian2"),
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
        let own = texts.into_iter().filter(|(_, value)| !value.is_empty());
        let own = own.map(|(key, value)| (key.to_owned(), value.to_owned()));
        announcement
            .attributes
            .clone()
            .into_iter()
            .chain(own)
            .collect()
    }

    /// Keeps this application in the mapping of an interface.
    async fn keep_mapping(&self, interface: &str) {
        let mut backoff = MAPPING_BACKOFF.0;
        loop {
            let wait = match self
                .store
                .add_mapping(interface, &self.options.application)
                .await
            {
                Ok(()) => {
                    backoff = MAPPING_BACKOFF.0;
                    MAPPING_INTERVAL
                }
                Err(error) => {
                    tracing::warn!(
                        interface,
                        error,
                        "failed to add this application to a mapping; retrying"
                    );
                    backoff = (backoff * 2).min(MAPPING_BACKOFF.1);
                    backoff
                }
            };
            tokio::time::sleep(wait).await;
        }
    }
}

impl Registrar for DubboRegistry {
    fn list(
        &self,
        service: &str,
        announcement: &Announcement,
        addr: SocketAddr,
    ) -> Result<Box<dyn Listed>, SetupError> {
        let (shared, key) = (&self.0, ServiceKey::parse(service));
        let address = announcement.place(addr, &shared.store.address())?;
        let (parameters, protocol) = (
            shared.parameters(key, announcement),
            shared.options.binding.scheme(),
        );
        let mut listed = ListedService {
            shared: shared.clone(),
            address: address.clone(),
            _provider: None,
            export: None,
        };
        if shared.options.levels != Levels::Application {
            let more = [
                ("protocol", protocol),
                ("path", key.interface),
                ("category", "providers"),
                ("timestamp", &unix_ms().to_string()),
            ];
            let more = more.map(|(key, value)| (key.to_owned(), value.to_owned()));
            let (host, port) = address.clone();
            let parameters = parameters.clone().into_iter().chain(more).collect();
            listed._provider = Some(shared.store.register_provider(
                key,
                Record {
                    host,
                    port,
                    parameters,
                },
            ));
        }
        if shared.options.levels != Levels::Interface {
            let info = ServiceInfo {
                name: key.interface.to_owned(),
                group: Some(key.group.to_owned()).filter(|group| !group.is_empty()),
                version: key.version.map(str::to_owned),
                protocol: protocol.to_owned(),
                port: address.1.into(),
                path: key.interface.to_owned(),
                params: parameters,
            };
            // Java looks a service up by `[group/]interface[:version]:protocol`.
            let group = info
                .group
                .as_ref()
                .map(|group| format!("{group}/"))
                .unwrap_or_default();
            let version = key
                .version
                .map(|version| format!(":{version}"))
                .unwrap_or_default();
            let name = format!("{group}{}{version}:{protocol}", key.interface);
            shared.export(&address, |services| {
                drop(services.insert(name.clone(), info))
            });
            let (running, stopped) = oneshot::channel::<()>();
            let (mapper, interface) = (shared.clone(), key.interface.to_owned());
            shared.workers.spawn(0, move || async move {
                tokio::select! {
                    _ = stopped => {}
                    () = mapper.keep_mapping(&interface) => {}
                }
            });
            listed.export = Some((name, running));
        }
        Ok(Box::new(listed))
    }
}

struct ListedService {
    shared: Arc<Shared>,
    address: Address,
    /// The interface-level entry.
    _provider: Option<Guard>,
    /// The name of the service in the metadata, and the handle of the task that keeps its mapping.
    export: Option<(String, oneshot::Sender<()>)>,
}

impl Listed for ListedService {
    fn place(&self) -> Address {
        self.address.clone()
    }

    fn end(self: Box<Self>) -> Pin<Box<dyn Future<Output = bool> + Send>> {
        let shared = self.shared.clone();
        drop(self);
        Box::pin(async move {
            on_worker(move || async move { shared.store.flush().await })
                .await
                .unwrap_or(false)
        })
    }
}

impl Drop for ListedService {
    fn drop(&mut self) {
        if let Some((name, _)) = &self.export {
            self.shared
                .export(&self.address, |services| drop(services.remove(name)));
        }
    }
}
