//! Sharding of sagas over several logs, each with its own leader.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use super::start::{PlainParams, StartedSaga};
use super::stored_checks::StoredChecks;
use super::{Counts, Host, HostError, SagaView, Start, Summary};
use crate::engine::{Command, Saga, Sagas};
use crate::failure::Superclasses;

/// The hosts of all saga logs. Cheap to clone.
#[derive(Clone)]
pub struct Hosts {
    hosts: Arc<[Host]>,
    /// Whether the first log has confirmed the number of logs.
    agreed: Arc<AtomicBool>,
    pub(super) checks: Arc<StoredChecks>,
    /// Number of signals over HTTP that were not accepted.
    pub(crate) rejected_signals: Arc<AtomicU64>,
}

impl Hosts {
    /// Creates the set from the hosts in log order. There must be at least one, and their number
    /// determines which log a saga belongs to.
    #[must_use]
    pub fn new(hosts: Vec<Host>) -> Self {
        Self {
            hosts: hosts.into(),
            agreed: Arc::default(),
            checks: Arc::default(),
            rejected_signals: Arc::default(),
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
        self.hosts.iter()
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
        let logs = u32::try_from(self.hosts.len()).unwrap_or(u32::MAX);
        self.hosts[0]
            .execute_command(Command::Spread { logs })
            .await?;
        self.agreed.store(true, Relaxed);
        Ok(())
    }

    /// Returns the host of the log to which `key` hashes.
    fn host_for_key(&self, key: &str) -> &Host {
        let [a, b, c, d, ..] = md5::compute(key).0;
        &self.hosts[u32::from_be_bytes([a, b, c, d]) as usize % self.hosts.len()]
    }

    /// Returns the host whose log or archive holds the saga. All are searched, because a saga with
    /// a business key is sharded by that key instead of its ID.
    pub(super) async fn host_holding(&self, id: &str) -> Result<&Host, HostError> {
        if let Some(host) = self.iter().find(|host| host.holds_saga(id)) {
            return Ok(host);
        }

        let mut archived = Vec::new();
        for host in &*self.hosts {
            let ended = host.read_archived_saga(id).await?;
            archived.extend(ended.map(|ended| (ended.saga.started_ms, host)));
        }
        let latest = archived
            .into_iter()
            .max_by_key(|(started_ms, _)| *started_ms);
        Ok(latest.map_or_else(|| self.host_for_key(id), |(_, host)| host))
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

        // An ID that was used again can be in several archives.
        let mut archived = Vec::new();
        for host in &*self.hosts {
            archived.extend(host.find(id).await?);
        }
        Ok(archived
            .into_iter()
            .max_by_key(|view| view.summary.started_ms))
    }

    /// Returns the diagram of a saga's definition. See [`crate::draw::json`].
    ///
    /// # Errors
    ///
    /// Returns an error if an archive cannot be read.
    pub async fn drawing(&self, id: &str) -> Result<Option<serde_json::Value>, HostError> {
        for host in &*self.hosts {
            let sagas = host.shared().lock();
            let machine = sagas
                .find(id)
                .and_then(|saga| sagas.machine(saga.headline().machine));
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
        for host in &*self.hosts {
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
        let plain_params = start.plain_params();
        Ok(self.start_with(start, plain_params, timeout).await?.view)
    }

    pub(super) async fn start_with(
        &self,
        start: Start,
        plain_params: PlainParams,
        timeout: Duration,
    ) -> Result<StartedSaga, HostError> {
        self.agree().await?;
        let key = start.business_key.as_ref();
        let host = key.map_or_else(
            || self.host_for_key(&start.id),
            |key| self.host_for_key(key),
        );
        let candidate =
            |candidate: &Host| !std::ptr::eq(candidate, host) && candidate.knows_saga(&start.id);
        if self.iter().any(candidate) {
            let id = &start.id;
            let message = format!("saga `{id}` already exists with a different business key");
            return Err(HostError::Refused(message));
        }
        host.start_with(start, plain_params, timeout).await
    }

    /// Returns the numbers of sagas and calls in all logs.
    #[must_use]
    pub fn counts(&self) -> Counts {
        self.counts_with_waiting().0
    }

    /// Returns the counts, and the number of root sagas that wait for a signal.
    pub(crate) fn counts_with_waiting(&self) -> (Counts, u64) {
        let mut sum = Counts::default();
        let mut waiting_sum = 0;
        for host in self.iter() {
            let (counts, waiting) = Counts::with_waiting(host.shared());
            sum.living += counts.living;
            sum.running += counts.running;
            sum.stuck += counts.stuck;
            sum.calls += counts.calls;
            waiting_sum += waiting;
        }
        (sum, waiting_sum)
    }

    /// Returns summaries of live sagas from all logs. See [`Host::list`].
    #[must_use]
    pub fn list(&self, limit: usize, filter: impl Fn(&Saga, &Sagas) -> bool) -> Vec<Summary> {
        let mut summaries = Vec::new();
        for host in &*self.hosts {
            summaries.extend(host.list(limit - summaries.len(), &filter));
        }
        summaries
    }

    /// Returns archived sagas from all logs, newest first, and whether there are more. See
    /// [`Host::request_finished`].
    ///
    /// # Errors
    ///
    /// Returns an error if an archive cannot be read.
    pub async fn ended(
        &self,
        limit: usize,
        filter: impl Fn(&Saga, &Sagas) -> bool + Clone + Send + 'static,
    ) -> Result<(Vec<Summary>, bool), HostError> {
        let mut summaries = Vec::new();
        let mut more = false;
        for host in &*self.hosts {
            let (archived, has_more) = host.ended(limit, filter.clone()).await?.unwrap_or_default();
            summaries.extend(archived);
            more |= has_more;
        }

        summaries.sort_by_key(|summary| std::cmp::Reverse(summary.ended_ms));
        more |= summaries.len() > limit;
        summaries.truncate(limit);
        Ok((summaries, more))
    }
}
