//! Sharding of sagas over several logs, each with its own leader.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;

use super::stored_checks::StoredChecks;
use super::{Counts, Host, HostError, SagaView, Start, Summary};
use crate::engine::{Command, Saga, Sagas};
use crate::failure::Superclasses;

/// The hosts of all saga logs. Cheap to clone.
#[derive(Clone)]
pub struct Hosts {
    all: Arc<[Host]>,
    /// Whether the first log has confirmed the number of logs.
    agreed: Arc<AtomicBool>,
    pub(super) checks: Arc<StoredChecks>,
}

impl Hosts {
    /// Creates the set from the hosts in log order. There must be at least one, and their number
    /// determines which log a saga belongs to.
    #[must_use]
    pub fn new(all: Vec<Host>) -> Self {
        Self {
            all: all.into(),
            agreed: Arc::default(),
            checks: Arc::default(),
        }
    }

    /// Sets the superclasses with which definitions are checked. They should be those that the
    /// invoker reports.
    #[must_use]
    pub fn with_superclasses(self, superclasses: Superclasses) -> Self {
        Self {
            checks: Arc::new(StoredChecks::new(superclasses)),
            ..self
        }
    }

    /// Iterates over the hosts in log order.
    pub fn iter(&self) -> impl Iterator<Item = &Host> {
        self.all.iter()
    }

    /// Verifies that the cluster uses the same number of logs as this node. Otherwise a repeated
    /// start would miss the existing saga.
    ///
    /// # Errors
    ///
    /// Returns an error if the numbers differ or the first log is unavailable.
    pub async fn agree(&self) -> Result<(), HostError> {
        if self.agreed.load(Relaxed) {
            return Ok(());
        }
        let logs = u32::try_from(self.all.len()).unwrap_or(u32::MAX);
        self.all[0].carry_out(Command::Spread { logs }).await?;
        self.agreed.store(true, Relaxed);
        Ok(())
    }

    /// Returns the host of the log to which `key` hashes.
    fn of(&self, key: &str) -> &Host {
        let [a, b, c, d, ..] = md5::compute(key).0;
        &self.all[u32::from_be_bytes([a, b, c, d]) as usize % self.all.len()]
    }

    /// Returns the host whose log or archive holds the saga. All are searched, because a saga with
    /// a business key is sharded by that key instead of its ID.
    pub(super) async fn with(&self, id: &str) -> Result<&Host, HostError> {
        if let Some(host) = self.iter().find(|host| host.lives(id)) {
            return Ok(host);
        }
        for host in &*self.all {
            if host.archived(id).await?.is_some() {
                return Ok(host);
            }
        }
        Ok(self.of(id))
    }

    /// Returns a saga that is live or in one of this node's archives.
    ///
    /// # Errors
    ///
    /// Returns an error if an archive cannot be read.
    pub async fn find(&self, id: &str) -> Result<Option<SagaView>, HostError> {
        if let Some(view) = self.iter().find_map(|host| host.get(id)) {
            return Ok(Some(view));
        }
        for host in &*self.all {
            if let Some(view) = host.find(id).await? {
                return Ok(Some(view));
            }
        }
        Ok(None)
    }

    /// Returns the diagram of a saga's definition. See [`crate::draw::json`].
    ///
    /// # Errors
    ///
    /// Returns an error if an archive cannot be read.
    pub async fn drawing(&self, id: &str) -> Result<Option<serde_json::Value>, HostError> {
        for host in &*self.all {
            let sagas = host.shared().lock();
            let machine = sagas.get(id).and_then(|saga| sagas.machine(saga.machine));
            if let Some(machine) = machine.cloned() {
                drop(sagas);
                return Ok(Some(crate::draw::json(&machine)));
            }
        }
        let Some(view) = self.find(id).await? else {
            return Ok(None);
        };
        let Some(host) = self.iter().next() else {
            return Ok(None);
        };
        let sagas = host.shared().lock();
        let machine = sagas.latest_machine(&view.tenant, &view.machine).cloned();
        drop(sagas);
        Ok(machine.map(|machine| crate::draw::json(&machine)))
    }

    /// Registers a saga definition in all logs. Running sagas keep the definition that they started
    /// with.
    ///
    /// # Errors
    ///
    /// Returns an error if the definition is invalid or a log did not accept it. The call is safe
    /// to retry.
    pub async fn define(&self, tenant: &str, text: &str) -> Result<(), HostError> {
        self.agree().await?;
        for host in &*self.all {
            host.define(tenant.to_owned(), text.to_owned()).await?;
        }
        Ok(())
    }

    /// Starts a saga in the log that it belongs to. See [`Host::start`].
    ///
    /// # Errors
    ///
    /// Returns an error if the saga is rejected or the log did not accept the command.
    pub async fn start(&self, start: Start, timeout: Duration) -> Result<SagaView, HostError> {
        self.agree().await?;
        let key = start.business_key.as_ref();
        let host = key.map_or_else(|| self.of(&start.id), |key| self.of(key));
        let other = |other: &Host| !std::ptr::eq(other, host) && other.lives(&start.id);
        if self.iter().any(other) {
            let id = &start.id;
            let why = format!("saga `{id}` already exists with a different business key");
            return Err(HostError::Refused(why));
        }
        host.start(start, timeout).await
    }

    /// Returns the numbers of sagas and calls in all logs.
    #[must_use]
    pub fn counts(&self) -> Counts {
        self.iter()
            .map(Host::counts)
            .fold(Counts::default(), |sum, one| Counts {
                living: sum.living + one.living,
                running: sum.running + one.running,
                stuck: sum.stuck + one.stuck,
                calls: sum.calls + one.calls,
            })
    }

    /// Returns summaries of live sagas from all logs. See [`Host::list`].
    #[must_use]
    pub fn list(&self, limit: usize, is: impl Fn(&Saga, &Sagas) -> bool) -> Vec<Summary> {
        let mut all = Vec::new();
        for host in &*self.all {
            all.extend(host.list(limit - all.len(), &is));
        }
        all
    }

    /// Returns archived sagas from all logs, newest first, and whether there are more. See
    /// [`Host::ended`].
    ///
    /// # Errors
    ///
    /// Returns an error if an archive cannot be read.
    pub async fn ended(
        &self,
        limit: usize,
        is: impl Fn(&Saga, &Sagas) -> bool + Clone + Send + 'static,
    ) -> Result<(Vec<Summary>, bool), HostError> {
        let (mut all, mut more) = (Vec::new(), false);
        for host in &*self.all {
            let (found, has_more) = host.ended(limit, is.clone()).await?.unwrap_or_default();
            all.extend(found);
            more |= has_more;
        }
        all.sort_by_key(|one| std::cmp::Reverse(one.ended_ms));
        more |= all.len() > limit;
        all.truncate(limit);
        Ok((all, more))
    }
}
