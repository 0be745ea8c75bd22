//! Finds a participant: at a fixed address, in the node's registry, or in a Dubbo or Spring Cloud
//! registry.

use std::net::{Ipv4Addr, SocketAddr};
use std::path::Path;
use std::time::Duration;

use axum::BoxError;
use diwan_app_generic::parse_service;
use diwan_app_nacos::{NacosClient, NacosOptions};
use diwan_app_rpc::registry::{
    DubboOptions, DubboRegistry, RegistryClient, RegistryOptions, Servers, ZooKeeper,
};
use diwan_app_rpc::{Binding, Consumer};
use diwan_service_role::LocalRegistry;
use diwan_service_role::secrets::read_password_file;
use diwan_service_role::settings::ConfigError;
use parking_lot::Mutex;

use super::http::ParticipantTls;
use crate::failure;

const APPLICATION: &str = "diwan-saga";

/// Error from creating the consumer of a service.
#[derive(Debug, thiserror::Error)]
pub(super) enum LocateError {
    #[error("`{0}` has an unsupported scheme")]
    UnsupportedScheme(String),
    #[error(transparent)]
    Tls(#[from] super::http::HostTlsError),
    #[error(
        "cannot locate service `{0}`: it has no address, and this node does not run the registry"
    )]
    NoRegistry(String),
    #[error(
        "cannot locate service `{0}`: it has no address, this node has no Nacos port, and saga.discovery is not set"
    )]
    NoDiscovery(String),
    /// The client of a registry cannot be started.
    #[error(transparent)]
    RegistryClient(BoxError),
    #[error("{0}")]
    Consumer(String),
}

/// Returns the binding of a `ServiceType` or of a URL's scheme.
pub(super) fn binding_of(name: &str) -> Option<Binding> {
    match name.to_ascii_lowercase().as_str() {
        "springbean" | "sofarpc" | "sofa" => Some(Binding::Bolt),
        "triple" => Some(Binding::Triple),
        "http" | "https" => Some(Binding::Rest),
        scheme => Binding::from_scheme(scheme),
    }
}

/// Returns the binding whose exceptions a call over `binding` raises.
pub(super) fn exception_binding(binding: Binding) -> failure::Binding {
    match binding {
        Binding::Bolt => failure::Binding::Bolt,
        Binding::Rest => failure::Binding::Http,
        _ => failure::Binding::Dubbo,
    }
}

/// The settings `saga.discovery` and `saga.discovery_login_file`.
#[derive(Clone, Default)]
pub(super) struct DiscoverySettings {
    url: String,
    login: Option<(String, String)>,
}

impl DiscoverySettings {
    pub(super) fn read(url: &str, login_file: Option<&Path>) -> Result<Self, ConfigError> {
        let problem = match url.split_once("://") {
            None if url.is_empty() => None,
            Some(("nacos", _)) => url
                .parse::<NacosOptions>()
                .err()
                .map(|error| error.to_string()),
            Some(("zookeeper", _)) => url
                .parse::<ZooKeeper>()
                .err()
                .map(|error| error.to_string()),
            _ => Some("use nacos://HOST:PORT or zookeeper://HOST:PORT".to_owned()),
        };

        if let Some(problem) = problem {
            return Err(ConfigError(format!("saga.discovery: {problem}")));
        }
        Ok(Self {
            url: url.to_owned(),
            login: read_password_file("saga.discovery_login_file", login_file)?
                .0
                .into_iter()
                .next(),
        })
    }
}

impl std::fmt::Debug for DiscoverySettings {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.url)
    }
}

/// A located service.
pub(super) struct LocatedService {
    pub(super) interface: String,
    pub(super) consumer: Consumer,
    /// Whether the binding is Dubbo2 or Triple.
    pub(super) is_dubbo: bool,
    /// The path that precedes each route of an HTTP service. It is `None` for other services.
    pub(super) http_prefix: Option<String>,
}

pub(super) struct Locator {
    /// Bolt address of this node's registry.
    pub(super) registry: Option<SocketAddr>,
    discovery: DiscoverySettings,
    tls: ParticipantTls,
    /// The clients are created on first use, because the node's registry starts after its sagas.
    bolt: Mutex<Option<RegistryClient>>,
    dubbo: Mutex<Option<DubboRegistry>>,
}

fn get_or_start_client<T: Clone>(
    slot: &Mutex<Option<T>>,
    start: impl FnOnce() -> Result<T, BoxError>,
) -> Result<T, LocateError> {
    let mut slot = slot.lock();
    let client = slot
        .take()
        .map_or_else(start, Ok)
        .map_err(LocateError::RegistryClient)?;
    Ok(slot.insert(client).clone())
}

impl Locator {
    pub(super) fn new(
        local: &LocalRegistry,
        mut discovery: DiscoverySettings,
        tls: ParticipantTls,
    ) -> Self {
        if let Some(mut nacos) = local
            .nacos
            .get()
            .copied()
            .filter(|_| discovery.url.is_empty())
        {
            if nacos.ip().is_unspecified() {
                nacos.set_ip(Ipv4Addr::LOCALHOST.into());
            }
            discovery.url = format!("nacos://{nacos}");
        }

        Self {
            registry: local.address.get().copied(),
            discovery,
            tls,
            bolt: Mutex::default(),
            dubbo: Mutex::default(),
        }
    }

    /// Connects to the service `name`, which is `interface[:version[:group]]` or the name of an HTTP
    /// application. The prefix `scheme://host:port/` gives it a binding and an address, and
    /// `scheme:///` only a binding. The default is Bolt.
    pub(super) fn locate(&self, name: &str) -> Result<LocatedService, LocateError> {
        let mut binding = Binding::Bolt;
        let mut authority = "";
        let mut service = name;
        if let Some((scheme, rest)) = name.split_once("://") {
            binding = binding_of(scheme)
                .ok_or_else(|| LocateError::UnsupportedScheme(name.to_owned()))?;
            (authority, service) = rest.split_once('/').unwrap_or((rest, ""));
        }

        // An HTTPS host name with a dot and without a port is an address, not an application.
        let is_secure = name.to_ascii_lowercase().starts_with("https://");
        let with_default_port = format!("{authority}:443");
        if is_secure && authority.contains('.') && !authority.contains(':') {
            authority = &with_default_port;
        }

        let mut http_prefix = None;
        if binding == Binding::Rest {
            // As in Spring Cloud, a host without a port is the name of an application.
            let path;
            (service, path) = if authority.is_empty() {
                service.split_once('/').unwrap_or((service, ""))
            } else {
                (authority, service)
            };
            authority = if service.contains(':') { service } else { "" };
            // Normalize the path, so that it has no empty segments and no trailing slash.
            http_prefix = Some(
                path.split('/')
                    .filter(|part| !part.is_empty())
                    .flat_map(|part| ["/", part])
                    .collect(),
            );
            service = service.split(':').next().unwrap_or_default();
        }

        let (service, query) = service.split_once('?').unwrap_or((service, ""));
        let (interface, mut options) = parse_service(service, binding);
        options.connection.reconnect = (Duration::from_millis(10), Duration::from_secs(1));
        if is_secure {
            options.connection.tls = Some(self.tls.for_host(interface)?);
        }

        // Without an address, the binding selects the registry in which the service is discovered.
        let consumer = match binding {
            _ if !authority.is_empty() => Consumer::direct(
                interface,
                &format!("{binding}://{authority}?{query}"),
                options,
            ),
            Binding::Bolt => Consumer::discovered(interface, &self.bolt_registry(name)?, options),
            Binding::Rest => Consumer::discovered(
                interface,
                &self.dubbo_registry(name)?.http_applications(),
                options,
            ),
            _ => {
                let pairs = query.split('&').filter_map(|pair| pair.split_once('='));
                let parameters = pairs.map(|(key, value)| (key.to_owned(), value.to_owned()));
                let registry = self.dubbo_registry(name)?.with_parameters(parameters);
                Consumer::discovered(interface, &registry, options)
            }
        };

        Ok(LocatedService {
            interface: interface.to_owned(),
            consumer: consumer.map_err(|error| LocateError::Consumer(error.to_string()))?,
            is_dubbo: exception_binding(binding) == failure::Binding::Dubbo,
            http_prefix,
        })
    }

    fn bolt_registry(&self, name: &str) -> Result<RegistryClient, LocateError> {
        let registry = self
            .registry
            .ok_or_else(|| LocateError::NoRegistry(name.to_owned()))?;
        get_or_start_client(&self.bolt, || {
            let options = RegistryOptions {
                app: Some(APPLICATION.to_owned()),
                ..RegistryOptions::new(Servers::Fixed(vec![registry.to_string()]))
            };
            Ok(RegistryClient::start(options)?)
        })
    }

    fn dubbo_registry(&self, name: &str) -> Result<DubboRegistry, LocateError> {
        let url = &self.discovery.url;
        let options = DubboOptions::new(APPLICATION);
        if url.is_empty() {
            return Err(LocateError::NoDiscovery(name.to_owned()));
        }

        get_or_start_client(&self.dubbo, || {
            if url.starts_with("zookeeper:") {
                return Ok(DubboRegistry::zookeeper(url.parse()?, options)?);
            }
            let mut nacos: NacosOptions = url.parse()?;
            (nacos.login, nacos.application) =
                (self.discovery.login.clone(), APPLICATION.to_owned());
            Ok(DubboRegistry::nacos(&NacosClient::start(nacos)?, options)?)
        })
    }
}
