//! Client for etcd or PostgreSQL behind a common interface.

use std::time::Duration;

use diwan_external_protocol::{Failure, Reply, Request};
use tokio::sync::watch;

use crate::address::Address;
use crate::etcd::Etcd;
use crate::postgres::Postgres;

/// Client that executes requests on an external log store. Cloning is cheap. Requires a Tokio
/// runtime.
#[derive(Clone)]
pub struct Client(Engine);

#[derive(Clone)]
enum Engine {
    Etcd(Etcd),
    Postgres(Postgres),
}

/// Starting point of a log that is copied from elsewhere.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Origin {
    /// All terms of the new log are higher than this.
    pub(crate) term: u64,
    /// Number of the first block.
    pub(crate) next: u64,
}

impl Client {
    /// Creates a client for the store at `address`. For PostgreSQL, this connects immediately and
    /// creates the tables.
    ///
    /// A request without a response within `timeout` fails with an unknown outcome.
    ///
    /// # Errors
    ///
    /// Fails if the store is unreachable or its configuration is unsuitable for logs.
    pub async fn connect(address: &Address, timeout: Duration) -> Result<Self, Failure> {
        Ok(Self(match address {
            Address::Etcd(address) => Engine::Etcd(Etcd::connect(address, timeout).await?),
            Address::Postgres(address) => {
                Engine::Postgres(Postgres::connect(address, timeout).await?)
            }
        }))
    }

    /// Returns a client for one log, whose writes do not wait for those of other logs.
    pub(crate) fn of_log(&self) -> Self {
        Self(match &self.0 {
            Engine::Etcd(etcd) => Engine::Etcd(etcd.clone()),
            Engine::Postgres(postgres) => Engine::Postgres(postgres.of_log()),
        })
    }

    /// Creates the log if it does not exist and checks its format. The name must not contain
    /// slashes.
    ///
    /// # Errors
    ///
    /// Fails if the log cannot be created or has an unsupported format.
    pub async fn open(&self, log: &str) -> Result<(), Failure> {
        self.open_at(log, Origin::default()).await.map(drop)
    }

    /// Opens a log like `open`, but starts a new log at `origin`. Returns whether the log was
    /// created.
    pub(crate) async fn open_at(&self, log: &str, origin: Origin) -> Result<bool, Failure> {
        match &self.0 {
            Engine::Etcd(etcd) => etcd.open(log, origin).await,
            Engine::Postgres(postgres) => postgres.open(log, origin).await,
        }
    }

    /// Returns whether the log exists.
    ///
    /// # Errors
    ///
    /// Fails if the request to the store fails.
    pub async fn has(&self, log: &str) -> Result<bool, Failure> {
        match &self.0 {
            Engine::Etcd(etcd) => etcd.has(log).await,
            Engine::Postgres(postgres) => postgres.has(log).await,
        }
    }

    /// Executes a request on an open log.
    ///
    /// # Errors
    ///
    /// See [`Failure`].
    pub async fn call(&self, log: &str, request: Request) -> Result<Reply, Failure> {
        match &self.0 {
            Engine::Etcd(etcd) => etcd.call(log, request).await,
            Engine::Postgres(postgres) => postgres.call(log, request).await,
        }
    }

    /// Returns a receiver that is notified when the log changes. Notifications may be spurious, and
    /// none arrive while the store is unreachable.
    pub fn changes(&self, log: &str) -> watch::Receiver<()> {
        match &self.0 {
            Engine::Etcd(etcd) => etcd.changes(log),
            Engine::Postgres(postgres) => postgres.changes(log),
        }
    }
}
