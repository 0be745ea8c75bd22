//! Dubbo's service discovery.
//!
//! At the interface level, each provider of a service has its own entry. At the application level,
//! each process has one entry. A mapping then lists the applications that provide an interface, and
//! a process describes its services through its metadata service.
//!
//! Source: `apache/dubbo:dubbo-registry` and `dubbo-metadata`.

mod consumer;
mod governance;
mod metadata;
#[cfg(feature = "nacos")]
mod nacos;
mod provider;
mod rules;
mod session;
mod settings;
mod store;
mod zookeeper;

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use diwan_core_net::Workers;
use parking_lot::Mutex;
use tokio::sync::watch;

use super::{Announcement, ZooKeeper};
use crate::client::{Discovery, Provider, Routing};
use crate::server::Published;
use crate::{Binding, ServerBuilder, SetupError};
use governance::{DubboRouter, Governance};
use metadata::MetadataService;
pub use settings::DubboSettings;
use store::{Parameters, Store};

/// The levels of discovery in which a [`DubboRegistry`] takes part.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Levels {
    /// One entry for each service and provider, as in Dubbo 2.
    Interface,
    /// One entry for each process, as in Dubbo 3.
    Application,
    /// Providers register at both levels, and consumers use the providers of both.
    #[default]
    Both,
}

/// Options of a [`DubboRegistry`].
#[derive(Clone, Debug)]
pub struct DubboOptions {
    /// Name of this application. It must differ from the names of applications with other services.
    pub application: String,
    /// The levels of discovery.
    pub levels: Levels,
    /// The binding that this process's services are registered with: Dubbo2 or Triple. A consumer
    /// uses the providers of every binding that it supports.
    pub binding: Binding,
    /// The Nacos group of the entries. Ignored with ZooKeeper.
    pub group: String,
    /// Maximum time for which calls wait for the first provider list.
    pub first_list_timeout: Duration,
}

impl DubboOptions {
    /// Returns the default options for an application: both levels, and Dubbo2.
    pub fn new(application: impl Into<String>) -> Self {
        Self {
            application: application.into(),
            levels: Levels::default(),
            binding: Binding::Dubbo,
            group: "DEFAULT_GROUP".to_owned(),
            first_list_timeout: Duration::from_secs(5),
        }
    }
}

/// A registry in Dubbo's layout. Consumers use it as a [`Discovery`], and a server registers in it
/// with [`ServerBuilder::register_dubbo`].
///
/// It is cheap to clone, and keeps running as long as a consumer or a server needs it.
#[derive(Clone)]
pub struct DubboRegistry {
    shared: Arc<RegistryState>,
    /// The parameters of the consumers that use this handle.
    parameters: Arc<Parameters>,
}

struct RegistryState {
    store: Box<dyn Store>,
    options: DubboOptions,
    workers: &'static Workers,
    /// The provider lists that have consumers, by what they list.
    lists: Mutex<HashMap<SubscriptionTarget, ProviderList>>,
    exported: provider::Exports,
    metadata: metadata::MetadataCache,
    /// Whether a provider that this process calls has asked for fastjson2.
    has_seen_fastjson2: watch::Sender<bool>,
}

#[derive(Clone, PartialEq, Eq, Hash)]
enum SubscriptionTarget {
    /// The providers of a service, by its unique name.
    Service(String),
    /// The instances of an application, as HTTP servers.
    #[cfg(feature = "rest")]
    Application(String),
}

struct ProviderList {
    sender: watch::Sender<Arc<[Provider]>>,
    governance: watch::Sender<Governance>,
    has_list: bool,
}

impl DubboRegistry {
    /// Uses Diwan or Nacos, through a client that may also serve other purposes.
    ///
    /// # Errors
    ///
    /// Fails if the options are invalid or the network worker threads cannot be started.
    #[cfg(feature = "nacos")]
    pub fn nacos(
        client: &diwan_app_nacos::NacosClient,
        options: DubboOptions,
    ) -> Result<Self, SetupError> {
        let client = client.clone();
        let group = options.group.clone();
        Self::new(|_| Box::new(nacos::NacosStore { client, group }), options)
    }

    /// Uses a ZooKeeper ensemble. Returns without waiting for the connection.
    ///
    /// # Errors
    ///
    /// Fails if the options are invalid or the network worker threads cannot be started.
    pub fn zookeeper(ensemble: ZooKeeper, options: DubboOptions) -> Result<Self, SetupError> {
        Self::new(
            |workers| Box::new(zookeeper::ZooKeeperStore::start(ensemble, workers)),
            options,
        )
    }

    /// Validates the options, and creates the registry on the store that `store` starts.
    fn new(
        store: impl FnOnce(&Workers) -> Box<dyn Store>,
        options: DubboOptions,
    ) -> Result<Self, SetupError> {
        let application = options.application.clone();
        let invalid = |reason: &str| {
            Err(SetupError::Address {
                url: application.clone(),
                problem: reason.to_owned(),
            })
        };

        if application.is_empty()
            || !application
                .chars()
                .all(|letter| letter.is_ascii_alphanumeric() || "-_.".contains(letter))
        {
            return invalid(
                "the name of an application consists of letters, digits, `-`, `_` and `.`",
            );
        }
        if !is_dubbo_binding(options.binding) {
            return invalid("Dubbo's discovery needs the binding Dubbo2 or Triple");
        }

        let workers = Workers::shared().map_err(|error| SetupError::Io {
            addr: application.clone(),
            error,
        })?;
        let shared = Arc::new(RegistryState {
            store: store(workers),
            options,
            workers,
            lists: Mutex::default(),
            exported: provider::Exports::default(),
            metadata: metadata::MetadataCache::default(),
            has_seen_fastjson2: watch::Sender::default(),
        });

        Ok(Self {
            shared,
            parameters: Arc::default(),
        })
    }

    /// Returns a handle whose consumers have these parameters. `dubbo.tag` and `dubbo.force.tag`
    /// apply to all their calls, and condition rules can test any parameter.
    pub fn with_parameters(&self, parameters: impl IntoIterator<Item = (String, String)>) -> Self {
        Self {
            shared: self.shared.clone(),
            parameters: Arc::new(parameters.into_iter().collect()),
        }
    }

    /// Returns a discovery of HTTP applications, such as those of Spring Cloud. A consumer's
    /// interface is the name of the application, whose instances become REST providers.
    #[cfg(feature = "rest")]
    pub fn http_applications(&self) -> impl Discovery + use<> {
        HttpApplications(self.clone())
    }

    fn subscribe_list(&self, subject: SubscriptionTarget) -> watch::Receiver<Arc<[Provider]>> {
        let mut lists = self.shared.lists.lock();

        let list = lists.entry(subject.clone()).or_insert_with(|| {
            let shared = self.shared.clone();
            let sender = watch::Sender::default();
            let unused = sender.clone();
            self.shared.workers.spawn(0, move || {
                consumer::maintain_provider_list(shared, subject, unused)
            });
            ProviderList {
                sender,
                governance: watch::Sender::default(),
                has_list: false,
            }
        });

        let mut receiver = list.sender.subscribe();
        if list.has_list {
            receiver.mark_changed();
        }
        receiver
    }
}

fn is_dubbo_binding(binding: Binding) -> bool {
    matches!(binding.scheme(), "dubbo" | "tri")
}

impl Discovery for DubboRegistry {
    fn subscribe(&self, service: &str) -> watch::Receiver<Arc<[Provider]>> {
        self.subscribe_list(SubscriptionTarget::Service(service.to_owned()))
    }

    fn first_list_timeout(&self) -> Option<Duration> {
        Some(self.shared.options.first_list_timeout)
    }

    fn routing(&self, service: &str) -> Option<Routing> {
        let lists = self.shared.lists.lock();
        let list = lists.get(&SubscriptionTarget::Service(service.to_owned()))?;
        Some(Routing(Arc::new(DubboRouter {
            governance: list.governance.subscribe(),
            parameters: self.parameters.clone(),
        })))
    }
}

#[cfg(feature = "rest")]
struct HttpApplications(DubboRegistry);

#[cfg(feature = "rest")]
impl Discovery for HttpApplications {
    fn subscribe(&self, service: &str) -> watch::Receiver<Arc<[Provider]>> {
        let application = crate::binding::ServiceKey::parse(service).interface;
        self.0
            .subscribe_list(SubscriptionTarget::Application(application.to_owned()))
    }

    fn first_list_timeout(&self) -> Option<Duration> {
        self.0.first_list_timeout()
    }
}

impl ServerBuilder {
    /// Also registers the services in a Dubbo registry, and serves them over its binding. Each
    /// service is registered once its health checks pass, and deregistered when
    /// [`Server::stop`](crate::Server::stop) begins.
    pub fn register_dubbo(mut self, registry: &DubboRegistry, announcement: Announcement) -> Self {
        let options = &registry.shared.options;
        if options.levels != Levels::Interface {
            self = self.publish_internal(
                Published::from(MetadataService(options.application.clone()))
                    .unique_id(&options.application),
            );
        }
        self.bindings(&[options.binding])
            .register_in(Arc::new(registry.clone()), announcement)
    }
}
