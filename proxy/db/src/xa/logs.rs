//! The decision logs that a proxy holds: its own, and those adopted from failed proxies until their
//! transactions are resolved.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use diwan_external_protocol::{Failure, Owner, Reply, Request, Seen};
use tokio::sync::Notify;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};

use super::decisions::{Decisions, Undecided};
use super::disk::OpenError;
use super::shared::{SharedLogs, WORKER_MASK, log_name, open};
use super::{Branch, Resolution, TransactionId};

/// Time without a heartbeat after which a log's owner is suspected to have failed. The takeover
/// still waits for the full lease.
const SUSPICIOUS: Duration = Duration::from_millis(1_500);
/// Delay between attempts to acquire a log.
const PAUSE: Duration = Duration::from_millis(500);
/// Timeout for acquiring a log, sufficient if no other proxy competes for it.
const TAKE_WITHIN: Duration = Duration::from_secs(6);
const LEAVE_WITHIN: Duration = Duration::from_secs(1);

/// All decision logs that one proxy holds.
pub(crate) struct Logs {
    own: Mutex<Arc<Decisions>>,
    /// Whether the proxy is shutting down and must not acquire another log.
    is_left: AtomicBool,
    /// Wakes the database monitoring tasks after a log has been adopted.
    pub(crate) adopts: Notify,
    shared: Option<Shared>,
}

/// State of a proxy that shares a log store with other proxies.
struct Shared {
    logs: SharedLogs,
    /// Names of the databases on which transactions may have branches.
    databases: Mutex<BTreeSet<String>>,
    adopted: Mutex<Vec<Adopted>>,
    neighbours: Mutex<BTreeMap<u16, Neighbour>>,
    /// IDs of unowned logs for which prepared branches were found.
    wanted: Mutex<BTreeSet<u64>>,
    /// IDs of logs that turned out to be in a different log store.
    strange: Mutex<BTreeSet<u64>>,
}

/// A decision log taken over from a failed proxy.
struct Adopted {
    decisions: Arc<Decisions>,
    /// Databases that may still have branches of this log.
    open: BTreeSet<String>,
}

/// Last observed state of another proxy's log.
struct Neighbour {
    seen: Seen,
    since: Instant,
    owner: Option<String>,
}

/// Returns the worker ID that is encoded in a log ID.
fn worker_of(log: u64) -> u16 {
    (log & u64::from(WORKER_MASK)) as u16
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Logs {
    /// Opens a local decision log in a directory.
    pub(crate) fn on_disk(path: &Path) -> Result<Self, OpenError> {
        Ok(Self::alone(Decisions::on_disk(path)?))
    }

    /// Wraps a log that is not shared with other proxies.
    pub(crate) fn alone(own: Decisions) -> Self {
        Self {
            own: Mutex::new(Arc::new(own)),
            is_left: AtomicBool::new(false),
            adopts: Notify::new(),
            shared: None,
        }
    }

    /// Acquires a log in a shared store, waiting until one is available.
    pub(crate) async fn shared(logs: SharedLogs, databases: BTreeSet<String>) -> Self {
        let own = join(&logs).await;
        Self {
            own: Mutex::new(own),
            is_left: AtomicBool::new(false),
            adopts: Notify::new(),
            shared: Some(Shared {
                logs,
                databases: Mutex::new(databases),
                adopted: Mutex::default(),
                neighbours: Mutex::default(),
                wanted: Mutex::default(),
                strange: Mutex::default(),
            }),
        }
    }

    /// Replaces the databases on which transactions may have branches.
    pub(crate) fn set_databases(&self, names: BTreeSet<String>) {
        if let Some(shared) = &self.shared {
            *lock(&shared.databases) = names;
        }
    }

    /// Returns the proxy's own log.
    pub(crate) fn own(&self) -> Arc<Decisions> {
        lock(&self.own).clone()
    }

    /// Starts a transaction in the proxy's own log.
    pub(crate) fn begin(&self) -> Undecided {
        self.own().begin()
    }

    /// Returns the proxy's own log and all adopted logs.
    pub(crate) fn all(&self) -> Vec<Arc<Decisions>> {
        let mut all = vec![self.own()];
        if let Some(shared) = &self.shared {
            let adopted = lock(&shared.adopted);
            all.extend(adopted.iter().map(|one| one.decisions.clone()));
        }
        all
    }

    /// Returns how to resolve a prepared branch, or `None` if it belongs to a log that this proxy
    /// does not hold.
    pub(crate) fn fate(&self, branch: &Branch) -> Option<Resolution> {
        let all = self.all();
        let log = all.iter().find(|log| log.name == branch.log)?;
        Some(log.fate(branch.id))
    }

    /// Records that a database has confirmed the commit of a branch.
    pub(crate) fn finish(&self, branch: &Branch, database: &str) {
        if let Some(log) = self.all().iter().find(|log| log.name == branch.log) {
            log.finish(branch.id, database);
        }
    }

    /// Returns the unfinished transactions of all logs, each with the databases that have yet to
    /// commit.
    pub(crate) fn open_transactions(&self) -> Vec<(TransactionId, Vec<String>)> {
        let all = self.all();
        all.iter().flat_map(|log| log.open_transactions()).collect()
    }

    /// Returns whether a branch belongs to another log in the shared store, whose current or next
    /// owner will resolve it. If that log has no owner, schedules it for adoption.
    pub(crate) fn is_of_neighbour(&self, branch: &Branch) -> bool {
        let Some(shared) = &self.shared else {
            return false;
        };
        if lock(&shared.strange).contains(&branch.log) {
            return false;
        }
        let worker = worker_of(branch.log);
        let is_owned = match lock(&shared.neighbours).get(&worker) {
            Some(neighbour) => neighbour.owner.is_some(),
            None => return false,
        };
        if !is_owned {
            lock(&shared.wanted).insert(branch.log);
        }
        true
    }

    /// Records that recovery has swept `database` for `log`. An adopted log is released once no
    /// database has unfinished branches of it.
    pub(super) fn swept(&self, log: &Arc<Decisions>, database: &str) {
        let Some(shared) = &self.shared else {
            return;
        };
        let mut adopted = lock(&shared.adopted);
        for one in adopted.iter_mut() {
            if Arc::ptr_eq(&one.decisions, log) && log.unfinished(database).is_empty() {
                one.open.remove(database);
            }
        }
    }

    /// Removes decisions that are no longer needed from all logs.
    pub(crate) fn tidy(&self, swept_at: impl Fn(&str) -> Instant) {
        self.all().iter().for_each(|log| log.tidy(&swept_at));
    }

    /// Waits until a local log fails, after which only a restart can determine its decisions. Never
    /// returns for shared logs.
    pub(crate) async fn failed(&self) -> String {
        match self.shared {
            None => self.own().failed().await,
            Some(_) => std::future::pending().await,
        }
    }

    /// Acquires a new log whenever the proxy loses its own, until shutdown.
    pub(crate) async fn keep_own(&self) {
        let Some(shared) = &self.shared else {
            return;
        };
        loop {
            let own = self.own();
            let why = own.failed().await;
            drop(own);
            if self.is_left.load(Relaxed) {
                return;
            }
            tracing::warn!(
                why,
                "this proxy lost its decision log and is acquiring another one"
            );
            let new = join(&shared.logs).await;
            *lock(&self.own) = new;
        }
    }

    /// Checks the other proxies' logs once. Adopts the logs of failed proxies and releases adopted
    /// logs that have no unfinished transactions.
    pub(crate) async fn look_around(&self) -> Result<(), Failure> {
        let Some(shared) = &self.shared else {
            return Ok(());
        };
        shared.leave_finished().await;
        let mut opening = JoinSet::new();
        for worker in 0..=WORKER_MASK {
            if worker == shared.own_worker(self) || shared.has_adopted(worker) {
                continue;
            }
            let name = log_name(worker);
            // Logs are created in worker ID order, so there are none after the first gap.
            if !shared.logs.has(&name).await? {
                break;
            }
            let Some(former_owner) = shared.to_be_taken(worker, &name).await? else {
                continue;
            };
            let logs = shared.logs.clone();
            opening.spawn(async move {
                let opened = timeout(TAKE_WITHIN, open(&logs, worker, former_owner)).await;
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
    pub(crate) async fn leave(&self) {
        self.is_left.store(true, Relaxed);
        if self.shared.is_some() {
            for log in self.all() {
                let _ = timeout(LEAVE_WITHIN, log.leave()).await;
            }
        }
    }
}

impl Shared {
    fn own_worker(&self, logs: &Logs) -> u16 {
        let number = logs.own().number;
        number.map_or(u16::MAX, |number| number.worker)
    }

    fn has_adopted(&self, worker: u16) -> bool {
        let adopted = lock(&self.adopted);
        let mut numbers = adopted.iter().filter_map(|one| one.decisions.number);
        numbers.any(|number| number.worker == worker)
    }

    /// Returns `Some` if a log should be adopted, because its owner is unresponsive or because it
    /// has prepared branches and no owner. The inner value is the owner to replace.
    async fn to_be_taken(
        &self,
        worker: u16,
        name: &str,
    ) -> Result<Option<Option<String>>, Failure> {
        let Reply::Head(head) = self.logs.call(name, Request::Look).await? else {
            return Ok(None);
        };
        let owner = head.owner.as_deref().map(str::parse::<Owner>);
        let owner = owner.and_then(Result::ok).map(|owner| owner.name);
        let mut neighbours = lock(&self.neighbours);
        let neighbour = neighbours.entry(worker).or_insert_with(|| Neighbour {
            seen: head.seen,
            since: Instant::now(),
            owner: None,
        });
        // Measure the time since the last observed change on the local clock, so that clock skew
        // between proxies does not matter.
        if neighbour.seen != head.seen {
            neighbour.seen = head.seen;
            neighbour.since = Instant::now();
        }
        neighbour.owner.clone_from(&owner);
        let is_silent = neighbour.since.elapsed() >= SUSPICIOUS;
        drop(neighbours);
        let mut wanted = lock(&self.wanted);
        let is_taken = match &owner {
            // The current owner resolves the log's open branches.
            Some(_) => {
                wanted.retain(|name| worker_of(*name) != worker);
                is_silent
            }
            None => wanted.iter().any(|name| worker_of(*name) == worker),
        };
        Ok(is_taken.then_some(owner))
    }

    fn adopt(&self, worker: u16, decisions: Arc<Decisions>) {
        let mut wanted = lock(&self.wanted);
        let own: Vec<u64> = wanted.iter().copied().collect();
        for name in own.into_iter().filter(|name| worker_of(*name) == worker) {
            wanted.remove(&name);
            // The branch's log has the same worker ID but a different log ID, so it is in another
            // store.
            if name != decisions.name {
                lock(&self.strange).insert(name);
            }
        }
        lock(&self.neighbours).remove(&worker);
        // An undecided transaction has no record in the log, so every database must be swept for
        // its branches.
        lock(&self.adopted).push(Adopted {
            decisions,
            open: lock(&self.databases).clone(),
        });
    }

    /// Releases adopted logs that are fully recovered, and drops those that were lost to another
    /// proxy.
    async fn leave_finished(&self) {
        let mut finished = Vec::new();
        lock(&self.adopted).retain(|one| {
            let is_finished = one.open.is_empty() || one.decisions.has_failed();
            if is_finished {
                finished.push(one.decisions.clone());
            }
            !is_finished
        });
        for log in finished {
            let _ = timeout(LEAVE_WITHIN, log.leave()).await;
        }
    }
}

/// Acquires the first unowned log, creating one if necessary. Retries until it succeeds.
async fn join(logs: &SharedLogs) -> Arc<Decisions> {
    let mut last = String::new();
    loop {
        match try_join(logs).await {
            Ok(Some(own)) => return Arc::new(own),
            Ok(None) => {
                tracing::warn!(
                    "no decision log is available: the limit of {} proxies has been reached",
                    WORKER_MASK + 1
                );
            }
            Err(failure) => {
                let why = failure.to_string();
                if why != last {
                    tracing::warn!(why, "failed to acquire a decision log; will retry");
                    last = why;
                }
            }
        }
        sleep(PAUSE).await;
    }
}

async fn try_join(logs: &SharedLogs) -> Result<Option<Decisions>, Failure> {
    for worker in 0..=WORKER_MASK {
        let name = log_name(worker);
        logs.open(&name).await?;
        let Reply::Head(head) = logs.call(&name, Request::Look).await? else {
            continue;
        };
        if head.owner.is_some() {
            continue;
        }
        if let Ok(Some(opened)) = timeout(TAKE_WITHIN, open(logs, worker, None)).await {
            return Ok(Some(Decisions::new(opened)));
        }
    }
    Ok(None)
}
