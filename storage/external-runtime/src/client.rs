//! Client for etcd or PostgreSQL behind a common interface.

use std::time::Duration;

use diwan_storage_external_protocol::{Failure, Reply, Request};
use tokio::sync::watch;

use crate::address::Address;
use crate::etcd::Etcd;
use crate::postgres::Postgres;

/// Client that executes requests on an external log store. Cloning is cheap. Requires a Tokio
/// runtime.
#[derive(Clone)]
pub struct Client(Backend);

#[derive(Clone)]
enum Backend {
    Etcd(Etcd),
    Postgres(Postgres),
}

/// Starting point of a log that is copied from elsewhere.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct LogOrigin {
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
            Address::Etcd(address) => Backend::Etcd(Etcd::connect(address, timeout).await?),
            Address::Postgres(address) => {
                Backend::Postgres(Postgres::connect(address, timeout).await?)
            }
        }))
    }

    /// Returns a client for one log, whose writes do not wait for those of other logs.
    pub(crate) fn for_single_log(&self) -> Self {
        Self(match &self.0 {
            Backend::Etcd(etcd) => Backend::Etcd(etcd.clone()),
            Backend::Postgres(postgres) => Backend::Postgres(postgres.with_own_write_session()),
        })
    }

    /// Creates the log if it does not exist and checks its format. The name must not contain
    /// slashes.
    ///
    /// # Errors
    ///
    /// Fails if the log cannot be created or has an unsupported format.
    pub async fn open(&self, log: &str) -> Result<(), Failure> {
        self.open_at(log, LogOrigin::default()).await.map(drop)
    }

    /// Opens a log like `open`, but starts a new log at `origin`. Returns whether the log was
    /// created.
    pub(crate) async fn open_at(&self, log: &str, origin: LogOrigin) -> Result<bool, Failure> {
        match &self.0 {
            Backend::Etcd(etcd) => etcd.open(log, origin).await,
            Backend::Postgres(postgres) => postgres.open(log, origin).await,
        }
    }

    /// Returns whether the log exists.
    ///
    /// # Errors
    ///
    /// Fails if the request to the store fails.
    pub async fn has(&self, log: &str) -> Result<bool, Failure> {
        match &self.0 {
            Backend::Etcd(etcd) => etcd.has_log(log).await,
            Backend::Postgres(postgres) => postgres.has_log(log).await,
        }
    }

    /// Executes a request on an open log.
    ///
    /// # Errors
    ///
    /// See [`Failure`].
    pub async fn call(&self, log: &str, request: Request) -> Result<Reply, Failure> {
        match &self.0 {
            Backend::Etcd(etcd) => etcd.call(log, request).await,
            Backend::Postgres(postgres) => postgres.call(log, request).await,
        }
    }

    /// Returns a receiver that is notified when the log changes. Notifications may be spurious, and
    /// none arrive while the store is unreachable.
    pub fn changes(&self, log: &str) -> watch::Receiver<()> {
        match &self.0 {
            Backend::Etcd(etcd) => etcd.watch_changes(log),
            Backend::Postgres(postgres) => postgres.watch_changes(log),
        }
    }
}
