use std::collections::HashMap;
use std::fmt;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use diwan_core_clock::unix_ms;
use diwan_core_net::Workers;
use diwan_core_net::bolt::ClientOptions;
use diwan_core_random::random;
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::{mpsc, oneshot, watch};

use super::announcement::Announcement;
use super::driver::Driver;
use super::event::{RegistryEvents, RegistryStats};
use super::input::Input;
use super::state::{GuardRule, Identity, Purpose, RegistId};
use super::zookeeper::{self, ZooKeeper};
use crate::SetupError;
use crate::client::{Discovery, Provider};

/// The type and addresses of a registry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Servers {
    /// HTTP endpoints (`host:9603`) that return the list of registry servers. They are queried in
    /// order.
    Ask(Vec<String>),
    /// Fixed addresses of registry servers (`host:9600`).
    Fixed(Vec<String>),
    /// A ZooKeeper ensemble, which is SOFARPC's default registry.
    ZooKeeper(ZooKeeper),
}

/// Options of a [`RegistryClient`].
#[derive(Clone)]
pub struct RegistryOptions {
    /// The type and addresses of the registry.
    pub servers: Servers,
    /// This application's name.
    pub app: Option<String>,
    /// The zone (cell) of this process. Consumers in a zone prefer providers of the same zone, if
    /// there are any. Ignored with ZooKeeper.
    pub zone: String,
    /// The tenant ID. Ignored with ZooKeeper.
    pub instance_id: Option<String>,
    /// File that caches the latest provider lists, for starting while the registry is unreachable.
    /// Each process needs its own file.
    pub snapshot: Option<PathBuf>,
    /// Time after subscribing at which the snapshot's list is used, if the registry has not sent
    /// one.
    pub snapshot_after: Duration,
    /// Maximum time for which calls wait for the first provider list before they fail with
    /// [`ErrorKind::NoList`](crate::ErrorKind::NoList).
    pub first_list_timeout: Duration,
    /// Protection against provider lists that shrink sharply after a reconnect.
    pub guard: GuardRule,
    /// Options of the registry connection: TLS, heartbeats and limits. The handler, events and
    /// connection count are overridden. ZooKeeper connections always use plain TCP.
    pub connection: ClientOptions,
    /// Callback for registry events.
    pub events: Option<RegistryEvents>,
}

impl RegistryOptions {
    /// Returns the default options for the given registry.
    pub fn new(servers: Servers) -> Self {
        Self {
            servers,
            app: None,
            zone: "DEFAULT_ZONE".to_owned(),
            instance_id: None,
            snapshot: None,
            snapshot_after: Duration::from_secs(1),
            first_list_timeout: Duration::from_secs(5),
            guard: GuardRule::default(),
            connection: ClientOptions::default(),
            events: None,
        }
    }

    pub(super) fn identity(&self) -> Identity {
        Identity {
            app: self.app.clone(),
            zone: self.zone.clone(),
            instance_id: self.instance_id.clone(),
        }
    }
}

impl fmt::Debug for RegistryOptions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RegistryOptions")
            .field("servers", &self.servers)
            .field("app", &self.app)
            .field("zone", &self.zone)
            .field("instance_id", &self.instance_id)
            .field("snapshot", &self.snapshot)
            .finish_non_exhaustive()
    }
}

/// The provider list of one service, as published to consumers.
pub(super) struct PublishedList {
    pub(super) sender: watch::Sender<Arc<[Provider]>>,
    /// Whether a list has been published at least once.
    pub(super) has_list: bool,
}

/// The provider lists of all subscribed services.
#[derive(Clone, Default)]
pub(super) struct ProviderLists(Arc<Mutex<HashMap<String, PublishedList>>>);

impl ProviderLists {
    pub(super) fn lock(&self) -> MutexGuard<'_, HashMap<String, PublishedList>> {
        self.0.lock()
    }
}

/// A registry client, which maintains a connection and all publications and subscriptions on it.
/// Cheap to clone.
///
/// After the last handle is dropped, the client keeps running as long as a consumer or a published
/// service needs it.
#[derive(Clone)]
pub struct RegistryClient {
    shared: Arc<ClientState>,
}

struct ClientState {
    inputs: mpsc::UnboundedSender<Input>,
    lists: ProviderLists,
    stats: Arc<RegistryStats>,
    first_list_timeout: Duration,
    app: Option<String>,
    /// The first configured registry address.
    registry: String,
    is_zookeeper: bool,
}

impl Drop for ClientState {
    fn drop(&mut self) {
        let _ = self.inputs.send(Input::Abandoned);
    }
}

impl RegistryClient {
    /// Reads the snapshot and starts connecting in the background. Returns without waiting for the
    /// connection.
    ///
    /// # Errors
    ///
    /// Fails if no registry address is given or the network worker threads cannot be started.
    pub fn start(options: RegistryOptions) -> Result<Self, SetupError> {
        let addrs = match &options.servers {
            Servers::Ask(addrs) | Servers::Fixed(addrs) => addrs,
            Servers::ZooKeeper(zookeeper) => &zookeeper.servers,
        };
        let Some(registry) = addrs.first().cloned() else {
            return Err(SetupError::Address {
                url: String::new(),
                problem: "a registry needs at least one address".to_owned(),
            });
        };

        let (inputs, input_receiver) = mpsc::unbounded_channel();
        let lists = ProviderLists::default();
        let stats = Arc::new(RegistryStats::default());
        let shared = ClientState {
            inputs: inputs.clone(),
            lists: lists.clone(),
            stats: stats.clone(),
            first_list_timeout: options.first_list_timeout,
            app: options.app.clone(),
            registry,
            is_zookeeper: matches!(options.servers, Servers::ZooKeeper(_)),
        };

        let workers = Workers::shared().map_err(|error| SetupError::Io {
            addr: shared.registry.clone(),
            error,
        })?;
        // One driver task owns the connection. The client communicates with it through `inputs`.
        if let Servers::ZooKeeper(ensemble) = options.servers.clone() {
            let driver = zookeeper::Driver::new(ensemble, &options, inputs, lists, stats);
            workers.spawn(0, move || driver.run(input_receiver));
        } else {
            let driver = Driver::new(options, inputs, lists, stats);
            workers.spawn(0, move || driver.run(input_receiver));
        }

        Ok(Self {
            shared: Arc::new(shared),
        })
    }

    /// Returns the event counters.
    pub fn stats(&self) -> &Arc<RegistryStats> {
        &self.shared.stats
    }

    /// Publishes a service that listens on `addr`, until the returned value is dropped.
    ///
    /// A [`Server`](crate::Server) publishes its own services. Use this method to register on
    /// behalf of another process.
    ///
    /// # Errors
    ///
    /// Fails if `addr` is a wildcard address and no local address routes to the registry.
    pub fn publish(
        &self,
        service: &str,
        announcement: &Announcement,
        addr: SocketAddr,
    ) -> Result<Publication, SetupError> {
        let (host, port) = announcement.advertised_address(addr, &self.shared.registry)?;
        let app = self.shared.app.as_deref();
        let data = if self.shared.is_zookeeper {
            let address = (host.as_str(), port);
            zookeeper::provider_url(announcement, service, address, app, unix_ms())
        } else {
            announcement.format_entry(&host, port, app, unix_ms())
        };

        let id = new_registration_id();
        let _ = self.shared.inputs.send(Input::Register {
            id: id.clone(),
            service: service.to_owned(),
            purpose: Purpose::Publish(data),
        });

        Ok(Publication {
            id,
            service: service.to_owned(),
            address: (host, port),
            registry: self.clone(),
        })
    }
}

impl Discovery for RegistryClient {
    fn subscribe(&self, service: &str) -> watch::Receiver<Arc<[Provider]>> {
        let mut lists = self.shared.lists.lock();
        let listed = lists.entry(service.to_owned()).or_insert_with(|| {
            let _ = self.shared.inputs.send(Input::Register {
                id: new_registration_id(),
                service: service.to_owned(),
                purpose: Purpose::Subscribe,
            });
            PublishedList {
                sender: watch::Sender::new(Arc::default()),
                has_list: false,
            }
        });

        let mut receiver = listed.sender.subscribe();
        if listed.has_list {
            receiver.mark_changed();
        }
        receiver
    }

    fn first_list_timeout(&self) -> Option<Duration> {
        Some(self.shared.first_list_timeout)
    }
}

/// A registered service. Dropping this value deregisters it.
pub struct Publication {
    id: RegistId,
    service: String,
    /// Host and port, as published.
    address: (String, u16),
    registry: RegistryClient,
}

impl Publication {
    /// Deregisters the service and waits until the registry pushes a list without it. Other
    /// subscribers get that list at about the same time.
    ///
    /// Returns false immediately if the registry is not connected.
    pub fn end(self) -> impl Future<Output = bool> + Send + use<> {
        let mut list = self.registry.subscribe(&self.service);
        let (done_sender, done_receiver) = oneshot::channel();
        self.unregister(Some(done_sender));
        let address = self.address.clone();

        async move {
            if !done_receiver.await.unwrap_or(false) {
                return false;
            }
            let is_gone = |providers: &Arc<[Provider]>| {
                let mut addresses = providers
                    .iter()
                    .map(|provider| (provider.host.as_str(), provider.addr.port()));
                !addresses.any(|(host, port)| (host, port) == (address.0.as_str(), address.1))
            };

            // An error means that the registry client has stopped.
            if list.changed().await.is_ok() {
                let _ = list.wait_for(is_gone).await;
            }
            true
        }
    }

    /// Returns the published host and port.
    pub(crate) fn published_address(&self) -> (String, u16) {
        self.address.clone()
    }

    fn unregister(&self, done_sender: Option<oneshot::Sender<bool>>) {
        let id = self.id.clone();
        let input = Input::Unregister { id, done_sender };
        let _ = self.registry.shared.inputs.send(input);
    }
}

impl Drop for Publication {
    fn drop(&mut self) {
        // Has no effect if the service is already deregistered.
        self.unregister(None);
    }
}

/// Generates a registration ID, which is a version 4 UUID.
fn new_registration_id() -> RegistId {
    let bits = (u128::from(random()) << 64) | u128::from(random());
    let bits = (bits & !(0xf << 76) & !(0x3 << 62)) | (0x4 << 76) | (0x2 << 62);
    let hex = format!("{bits:032x}");
    RegistId(format!(
        "{}-{}-{}-{}-{}",
        &hex[..8],
        &hex[8..12],
        &hex[12..16],
        &hex[16..20],
        &hex[20..]
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ids_are_uuids_and_differ() {
        let first = new_registration_id().0;
        let second = new_registration_id().0;
        assert_ne!(first, second);
        assert_eq!(first.len(), 36);
        assert_eq!(&first[14..15], "4");
        assert!("89ab".contains(&first[19..20]), "{first}");
    }

    #[test]
    fn a_registry_needs_an_address() {
        let options = RegistryOptions::new(Servers::Ask(Vec::new()));
        assert!(RegistryClient::start(options).is_err());
    }
}
