//! The decision logs that a proxy holds: its own, and those adopted from failed proxies until their
//! transactions are resolved.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;

use diwan_storage_external_protocol::{Failure, Owner, Reply, Request, Seen};
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};

use super::decisions::{Decisions, XaTransaction};
use super::disk::OpenError;
use super::shared::{SharedLogs, WORKER_MASK, log_name, open_shared_log};
use super::{Branch, Resolution, TransactionId};

/// Time without a heartbeat after which a log's owner is suspected to have failed. The takeover
/// still waits for the full lease.
const SUSPECT_TIMEOUT: Duration = Duration::from_millis(1_500);
/// Delay between attempts to acquire a log.
const RETRY_DELAY: Duration = Duration::from_millis(500);
/// Timeout for acquiring a log, sufficient if no other proxy competes for it.
const ACQUIRE_TIMEOUT: Duration = Duration::from_secs(6);
const RELEASE_TIMEOUT: Duration = Duration::from_secs(1);

/// All decision logs that one proxy holds.
pub(crate) struct DecisionLogs {
    own: Mutex<Arc<Decisions>>,
    /// Whether the proxy is shutting down and must not acquire another log.
    is_shutting_down: AtomicBool,
    /// Wakes the database monitoring tasks after a log has been adopted.
    pub(crate) adopts: Notify,
    shared: Option<SharedStoreState>,
}

/// State of a proxy that shares a log store with other proxies.
struct SharedStoreState {
    logs: SharedLogs,
    /// Names of the databases on which transactions may have branches.
    databases: Mutex<BTreeSet<String>>,
    adopted: Mutex<Vec<AdoptedLog>>,
    peer_logs: Mutex<BTreeMap<u16, PeerLog>>,
    /// IDs of unowned logs for which prepared branches were found.
    wanted: Mutex<BTreeSet<u64>>,
    /// IDs of logs that turned out to be in a different log store.
    foreign_logs: Mutex<BTreeSet<u64>>,
}

/// A decision log taken over from a failed proxy.
struct AdoptedLog {
    decisions: Arc<Decisions>,
    /// Databases that may still have branches of this log.
    open: BTreeSet<String>,
}

/// Last observed state of another proxy's log.
struct PeerLog {
    seen: Seen,
    since: Instant,
    owner: Option<String>,
}

/// Returns the worker ID that is encoded in a log ID.
fn worker_of(log: u64) -> u16 {
    (log & u64::from(WORKER_MASK)) as u16
}

impl DecisionLogs {
    /// Opens a local decision log in a directory.
    pub(crate) fn on_disk(path: &Path) -> Result<Self, OpenError> {
        Ok(Self::unshared(Decisions::on_disk(path)?))
    }

    /// Wraps a log that is not shared with other proxies.
    pub(crate) fn unshared(own: Decisions) -> Self {
        Self {
            own: Mutex::new(Arc::new(own)),
            is_shutting_down: AtomicBool::new(false),
            adopts: Notify::new(),
            shared: None,
        }
    }

    /// Acquires a log in a shared store, waiting until one is available.
    pub(crate) async fn shared(logs: SharedLogs, databases: BTreeSet<String>) -> Self {
        let own = acquire_log(&logs).await;
        Self {
            own: Mutex::new(own),
            is_shutting_down: AtomicBool::new(false),
            adopts: Notify::new(),
            shared: Some(SharedStoreState {
                logs,
                databases: Mutex::new(databases),
                adopted: Mutex::default(),
                peer_logs: Mutex::default(),
                wanted: Mutex::default(),
                foreign_logs: Mutex::default(),
            }),
        }
    }

    /// Replaces the databases on which transactions may have branches.
    pub(crate) fn set_databases(&self, names: BTreeSet<String>) {
        if let Some(shared) = &self.shared {
            *shared.databases.lock() = names;
        }
    }

    /// Returns the proxy's own log.
    pub(crate) fn own_log(&self) -> Arc<Decisions> {
        self.own.lock().clone()
    }

    /// Starts a transaction in the proxy's own log.
    pub(crate) fn begin(&self) -> XaTransaction {
        self.own_log().begin()
    }

    /// Returns the proxy's own log and all adopted logs.
    pub(crate) fn all_logs(&self) -> Vec<Arc<Decisions>> {
        let mut logs = vec![self.own_log()];
        if let Some(shared) = &self.shared {
            let adopted = shared.adopted.lock();
            logs.extend(
                adopted
                    .iter()
                    .map(|adopted_log| adopted_log.decisions.clone()),
            );
        }
        logs
    }

    /// Returns how to resolve a prepared branch, or `None` if it belongs to a log that this proxy
    /// does not hold.
    pub(crate) fn resolution_for(&self, branch: &Branch) -> Option<Resolution> {
        let logs = self.all_logs();
        let log = logs.iter().find(|log| log.name == branch.log)?;
        Some(log.resolution_for(branch.id))
    }

    /// Records that a database has confirmed the commit of a branch.
    pub(crate) fn confirm_branch(&self, branch: &Branch, database: &str) {
        if let Some(log) = self.all_logs().iter().find(|log| log.name == branch.log) {
            log.confirm_branch(branch.id, database);
        }
    }

    /// Returns the unfinished transactions of all logs, each with the databases that have yet to
    /// commit.
    pub(crate) fn open_transactions(&self) -> Vec<(TransactionId, Vec<String>)> {
        let logs = self.all_logs();
        logs.iter()
            .flat_map(|log| log.open_transactions())
            .collect()
    }

    /// Returns whether a branch belongs to another log in the shared store, whose current or next
    /// owner will resolve it. If that log has no owner, schedules it for adoption.
    pub(crate) fn belongs_to_peer(&self, branch: &Branch) -> bool {
        let Some(shared) = &self.shared else {
            return false;
        };
        if shared.foreign_logs.lock().contains(&branch.log) {
            return false;
        }

        let worker = worker_of(branch.log);
        let is_owned = match shared.peer_logs.lock().get(&worker) {
            Some(peer_log) => peer_log.owner.is_some(),
            None => return false,
        };
        if !is_owned {
            shared.wanted.lock().insert(branch.log);
        }
        true
    }

    /// Records that recovery has swept `database` for `log`. An adopted log is released once no
    /// database has unfinished branches of it.
    pub(super) fn record_sweep(&self, log: &Arc<Decisions>, database: &str) {
        let Some(shared) = &self.shared else {
            return;
        };
        let mut adopted = shared.adopted.lock();
        for adopted_log in adopted.iter_mut() {
            if Arc::ptr_eq(&adopted_log.decisions, log) && log.unfinished(database).is_empty() {
                adopted_log.open.remove(database);
            }
        }
    }

    /// Removes decisions that are no longer needed from all logs.
    pub(crate) fn forget_expired(&self, swept_at: impl Fn(&str) -> Instant) {
        self.all_logs()
            .iter()
            .for_each(|log| log.forget_expired(&swept_at));
    }

    /// Waits until a local log fails, after which only a restart can determine its decisions. Never
    /// returns for shared logs.
    pub(crate) async fn wait_for_failure(&self) -> String {
        match self.shared {
            None => self.own_log().wait_for_failure().await,
            Some(_) => std::future::pending().await,
        }
    }

    /// Acquires a new log whenever the proxy loses its own, until shutdown.
    pub(crate) async fn reacquire_when_lost(&self) {
        let Some(shared) = &self.shared else {
            return;
        };
        loop {
            let own = self.own_log();
            let reason = own.wait_for_failure().await;
            drop(own);
            if self.is_shutting_down.load(Relaxed) {
                return;
            }

            tracing::warn!(
                reason,
                "this proxy lost its decision log and is acquiring another one"
            );
            let new = acquire_log(&shared.logs).await;
            *self.own.lock() = new;
        }
    }

    /// Checks the other proxies' logs once. Adopts the logs of failed proxies and releases adopted
    /// logs that have no unfinished transactions.
    pub(crate) async fn check_peer_logs(&self) -> Result<(), Failure> {
        let Some(shared) = &self.shared else {
            return Ok(());
        };

        shared.release_finished().await;
        // The logs are acquired concurrently, each with its own timeout.
        let mut opening = JoinSet::new();
        for worker in 0..=WORKER_MASK {
            if worker == shared.own_worker(self) || shared.has_adopted(worker) {
                continue;
            }
            let name = log_name(worker);
            // Logs are created in worker ID order, so there are none after the first gap.
            if !shared.logs.exists(&name).await? {
                break;
            }
            let Some(former_owner) = shared.adoption_candidate(worker, &name).await? else {
                continue;
            };
            let logs = shared.logs.clone();
            opening.spawn(async move {
                let opened = timeout(
                    ACQUIRE_TIMEOUT,
                    open_shared_log(&logs, worker, former_owner),
                )
                .await;
                // A log that could not be acquired in time is tried again by a later check.
                (worker, opened.ok().flatten())
            });
        }

        while let Some(opened) = opening.join_next().await {
            if let Ok((worker, Some(opened))) = opened {
                tracing::info!(
                    worker,
                    "adopted the decision log of a stopped proxy to recover its transactions"
                );
                shared.adopt(worker, Arc::new(Decisions::new(opened)));
                self.adopts.notify_waiters();
            }
        }
        Ok(())
    }

    /// Releases all logs to other proxies.
    pub(crate) async fn release_all(&self) {
        self.is_shutting_down.store(true, Relaxed);
        if self.shared.is_some() {
            for log in self.all_logs() {
                let _ = timeout(RELEASE_TIMEOUT, log.release()).await;
            }
        }
    }
}

impl SharedStoreState {
    fn own_worker(&self, logs: &DecisionLogs) -> u16 {
        let number = logs.own_log().number;
        number.map_or(u16::MAX, |number| number.worker)
    }

    fn has_adopted(&self, worker: u16) -> bool {
        let adopted = self.adopted.lock();
        let mut numbers = adopted
            .iter()
            .filter_map(|adopted_log| adopted_log.decisions.number);
        numbers.any(|number| number.worker == worker)
    }

    /// Returns `Some` if a log should be adopted, because its owner is unresponsive or because it
    /// has prepared branches and no owner. The inner value is the owner to replace.
    async fn adoption_candidate(
        &self,
        worker: u16,
        name: &str,
    ) -> Result<Option<Option<String>>, Failure> {
        let Reply::Head(head) = self.logs.call(name, Request::Look).await? else {
            return Ok(None);
        };

        let owner = head
            .owner
            .as_deref()
            .map(str::parse::<Owner>)
            .and_then(Result::ok)
            .map(|owner| owner.name);
        let mut peer_logs = self.peer_logs.lock();
        let peer_log = peer_logs.entry(worker).or_insert_with(|| PeerLog {
            seen: head.seen,
            since: Instant::now(),
            owner: None,
        });

        // Measure the time since the last observed change on the local clock, so that clock skew
        // between proxies does not matter.
        if peer_log.seen != head.seen {
            peer_log.seen = head.seen;
            peer_log.since = Instant::now();
        }
        peer_log.owner.clone_from(&owner);
        let is_unresponsive = peer_log.since.elapsed() >= SUSPECT_TIMEOUT;
        drop(peer_logs);

        let mut wanted = self.wanted.lock();
        let should_adopt = match &owner {
            // The current owner resolves the log's open branches.
            Some(_) => {
                wanted.retain(|name| worker_of(*name) != worker);
                is_unresponsive
            }
            None => wanted.iter().any(|name| worker_of(*name) == worker),
        };
        Ok(should_adopt.then_some(owner))
    }

    fn adopt(&self, worker: u16, decisions: Arc<Decisions>) {
        let mut wanted = self.wanted.lock();
        let wanted_ids: Vec<u64> = wanted.iter().copied().collect();
        for name in wanted_ids
            .into_iter()
            .filter(|name| worker_of(*name) == worker)
        {
            wanted.remove(&name);
            // The branch's log has the same worker ID but a different log ID, so it is in another
            // store.
            if name != decisions.name {
                self.foreign_logs.lock().insert(name);
            }
        }

        self.peer_logs.lock().remove(&worker);
        // An undecided transaction has no record in the log, so every database must be swept for
        // its branches.
        self.adopted.lock().push(AdoptedLog {
            decisions,
            open: self.databases.lock().clone(),
        });
    }

    /// Releases adopted logs that are fully recovered, and drops those that were lost to another
    /// proxy.
    async fn release_finished(&self) {
        let mut finished = Vec::new();
        self.adopted.lock().retain(|adopted_log| {
            let is_finished = adopted_log.open.is_empty() || adopted_log.decisions.has_failed();
            if is_finished {
                finished.push(adopted_log.decisions.clone());
            }
            !is_finished
        });
        for log in finished {
            let _ = timeout(RELEASE_TIMEOUT, log.release()).await;
        }
    }
}

/// Acquires the first unowned log, creating one if necessary. Retries until it succeeds.
async fn acquire_log(logs: &SharedLogs) -> Arc<Decisions> {
    let mut last_reason = String::new();
    loop {
        match try_acquire_log(logs).await {
            Ok(Some(own)) => return Arc::new(own),
            Ok(None) => {
                tracing::warn!(
                    "no decision log is available: the limit of {} proxies has been reached",
                    WORKER_MASK + 1
                );
            }
            Err(failure) => {
                let reason = failure.to_string();
                if reason != last_reason {
                    tracing::warn!(reason, "failed to acquire a decision log; will retry");
                    last_reason = reason;
                }
            }
        }

        sleep(RETRY_DELAY).await;
    }
}

async fn try_acquire_log(logs: &SharedLogs) -> Result<Option<Decisions>, Failure> {
    for worker in 0..=WORKER_MASK {
        let name = log_name(worker);
        logs.open(&name).await?;
        let Reply::Head(head) = logs.call(&name, Request::Look).await? else {
            continue;
        };
        if head.owner.is_some() {
            continue;
        }
        if let Ok(Some(opened)) =
            timeout(ACQUIRE_TIMEOUT, open_shared_log(logs, worker, None)).await
        {
            return Ok(Some(Decisions::new(opened)));
        }
    }
    Ok(None)
}
