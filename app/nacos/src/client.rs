use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use diwan_core_net::Workers;
use diwan_wire_nacos::{ConfigPublish, Instance};
use tokio::sync::{oneshot, watch};
use tokio::time::timeout;

use crate::connection::Connection;
use crate::driver::{Address, ClientState, Work, query_config};
use crate::{NacosError, NacosOptions};

/// The group and name of a configuration or a service. A string converts to a key in
/// `DEFAULT_GROUP`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Key {
    /// The group.
    pub group: String,
    /// The data ID of a configuration, or the name of a service.
    pub name: String,
}

impl Key {
    /// Creates a key.
    pub fn new(group: impl Into<String>, name: impl Into<String>) -> Self {
        Self {
            group: group.into(),
            name: name.into(),
        }
    }
}

impl From<&str> for Key {
    fn from(name: &str) -> Self {
        Self::new("DEFAULT_GROUP", name)
    }
}

impl fmt::Display for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.group, self.name)
    }
}

/// The content of a configuration, or `None` if it does not exist.
pub type ConfigContent = Option<Arc<str>>;

/// A connection to Nacos with its subscriptions and registrations. It is cheap to clone, and stops
/// when the last clone has been dropped.
#[derive(Clone)]
pub struct NacosClient {
    pub(crate) shared: Arc<ClientState>,
    workers: &'static Workers,
    /// The driver stops when this sender is dropped.
    _running: Arc<oneshot::Sender<()>>,
}

impl NacosClient {
    /// Starts connecting in the background. Returns without waiting for the connection.
    ///
    /// # Errors
    ///
    /// Fails if no server is given or the network worker threads cannot be started.
    pub fn start(options: NacosOptions) -> Result<Self, NacosError> {
        if options.servers.is_empty() {
            return Err(NacosError::Setup("no server is given".into()));
        }

        let workers = Workers::shared().map_err(|error| NacosError::Setup(error.to_string()))?;
        let shared = Arc::new(ClientState::new(options));
        let (running, stopped) = oneshot::channel();
        let driver = shared.clone();
        workers.spawn(0, move || async move {
            tokio::select! {
                _ = stopped => drop(driver.connection.send_replace(None)),
                () = driver.run() => {}
            }
        });

        Ok(Self {
            shared,
            workers,
            _running: Arc::new(running),
        })
    }

    /// Returns the client's options.
    pub fn options(&self) -> &NacosOptions {
        &self.shared.options
    }

    pub(crate) fn spawn<F: Future<Output = ()> + 'static>(
        &self,
        make_future: impl FnOnce() -> F + Send + 'static,
    ) {
        self.workers.spawn(0, make_future);
    }

    /// Runs `work` on the worker, within the client's timeout.
    pub(crate) async fn run_with_timeout<T: Send + 'static>(
        &self,
        work: impl AsyncFnOnce(&ClientState) -> Result<T, NacosError> + Send + 'static,
    ) -> Result<T, NacosError> {
        let shared = self.shared.clone();
        let (sender, outcome) = oneshot::channel();
        self.spawn(move || async move {
            let outcome = timeout(shared.options.timeout, work(&shared)).await;
            let _ = sender.send(outcome.unwrap_or_else(|_| Err(shared.lock().last_error.clone())));
        });
        outcome
            .await
            .unwrap_or_else(|_| Err(NacosError::Unavailable("the client has stopped".into())))
    }

    /// Reads a configuration from the server.
    ///
    /// # Errors
    ///
    /// Fails if the server is unavailable or rejects the request.
    pub async fn get(&self, key: impl Into<Key>) -> Result<ConfigContent, NacosError> {
        let key = key.into();
        self.run_with_timeout(async move |shared| {
            query_config(&wait_for_connection(shared).await, &shared.options, &key).await
        })
        .await
    }

    /// Creates or replaces a configuration.
    ///
    /// # Errors
    ///
    /// Fails if the server is unavailable or rejects the request.
    pub async fn publish(&self, key: impl Into<Key>, content: &str) -> Result<(), NacosError> {
        self.publish_with_cas(key.into(), content, None).await
    }

    /// Like [`publish`](Self::publish), but fails unless the current content is `expected`.
    ///
    /// # Errors
    ///
    /// Also fails with [`NacosError::Rejected`] if the configuration has changed.
    pub async fn replace(
        &self,
        key: impl Into<Key>,
        expected: Option<&str>,
        content: &str,
    ) -> Result<(), NacosError> {
        // No content has this checksum, and a server ignores it for a new configuration.
        let md5 = expected.map_or_else(
            || "0".to_owned(),
            |content| format!("{:x}", md5::compute(content)),
        );
        self.publish_with_cas(key.into(), content, Some(md5)).await
    }

    async fn publish_with_cas(
        &self,
        key: Key,
        content: &str,
        cas_md5: Option<String>,
    ) -> Result<(), NacosError> {
        let request = ConfigPublish {
            data_id: key.name,
            group: key.group,
            tenant: self.options().namespace.clone(),
            content: content.to_owned(),
            cas_md5,
            addition_map: BTreeMap::new(),
        };

        self.run_with_timeout(async move |shared| {
            wait_for_connection(shared)
                .await
                .request("ConfigPublishRequest", &request)
                .await
                .map(drop)
        })
        .await
    }

    /// Follows a configuration for as long as the client runs. The value is `None` until the server
    /// has responded.
    pub fn subscribe_config(&self, key: impl Into<Key>) -> watch::Receiver<Option<ConfigContent>> {
        let key = key.into();
        let mut state = self.shared.lock();
        if !state.configs.contains_key(&key) {
            self.shared.schedule(&mut state, Work::Config(key.clone()));
        }
        state.configs.entry(key).or_default().subscribe()
    }

    /// Follows the instances of a service for as long as the client runs. The value is `None` until
    /// the server has responded. It includes unhealthy and disabled instances.
    pub fn subscribe_service(
        &self,
        key: impl Into<Key>,
    ) -> watch::Receiver<Option<Arc<[Instance]>>> {
        let key = key.into();
        let mut state = self.shared.lock();
        if !state.services.contains_key(&key) {
            self.shared
                .schedule(&mut state, Work::Subscribe(key.clone()));
        }
        state.services.entry(key).or_default().instances.subscribe()
    }

    /// Registers an instance until the returned value is dropped. It replaces an earlier
    /// registration of the same service and address.
    pub fn register(&self, key: impl Into<Key>, instance: Instance) -> Registration {
        let key = key.into();
        let id = diwan_core_random::random();
        let mut state = self.shared.lock();
        let address = (instance.ip.clone(), instance.port);
        state
            .instances
            .entry(key.clone())
            .or_default()
            .insert(address.clone(), (id, instance));
        self.shared
            .schedule(&mut state, Work::Register(key.clone()));

        Registration {
            client: self.clone(),
            key,
            address,
            id,
        }
    }

    /// Waits until the server has confirmed all registrations and deregistrations so far.
    ///
    /// # Errors
    ///
    /// Fails if that takes longer than the client's timeout.
    pub async fn flush(&self) -> Result<(), NacosError> {
        self.run_with_timeout(async |shared| {
            let _ = shared
                .unconfirmed
                .subscribe()
                .wait_for(|keys| keys.is_empty())
                .await;
            Ok(())
        })
        .await
    }
}

async fn wait_for_connection(shared: &ClientState) -> Connection {
    let mut connections = shared.connection.subscribe();
    loop {
        if let Some(connection) = connections.borrow_and_update().clone() {
            return connection;
        }
        // `shared` owns the sender, so this cannot fail.
        let _ = connections.changed().await;
    }
}

/// A registered instance. Dropping this value deregisters it.
pub struct Registration {
    client: NacosClient,
    key: Key,
    address: Address,
    id: u64,
}

impl Drop for Registration {
    fn drop(&mut self) {
        let mut state = self.client.shared.lock();
        if let Some(instances) = state.instances.get_mut(&self.key)
            && instances
                .get(&self.address)
                .is_some_and(|(id, _)| *id == self.id)
        {
            instances.remove(&self.address);
            self.client
                .shared
                .schedule(&mut state, Work::Register(self.key.clone()));
        }
    }
}
