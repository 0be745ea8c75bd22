//! The logs that a proxy has: its own, and those of proxies that are gone, until nothing of theirs is left.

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

/// An owner that shows no sign of life for so long is suspected. Whoever wants its log waits for the whole lease then.
const SUSPICIOUS: Duration = Duration::from_millis(1_500);
/// Between two tries to get a log.
const PAUSE: Duration = Duration::from_millis(500);
/// What nobody else wants is taken within this.
const TAKE_WITHIN: Duration = Duration::from_secs(6);
const LEAVE_WITHIN: Duration = Duration::from_secs(1);

/// All logs of one proxy.
pub(crate) struct Logs {
    own: Mutex<Arc<Decisions>>,
    /// The proxy ends, and wants no other log.
    is_left: AtomicBool,
    /// Wakes whoever looks after databases: there is more to be finished there.
    pub(crate) adopts: Notify,
    shared: Option<Shared>,
}

/// What a proxy knows of others.
struct Shared {
    logs: SharedLogs,
    /// The databases where transactions may have parts.
    databases: Mutex<BTreeSet<String>>,
    adopted: Mutex<Vec<Adopted>>,
    neighbours: Mutex<BTreeMap<u16, Neighbour>>,
    /// Names of logs whose branches were found, and that nobody has.
    wanted: Mutex<BTreeSet<u64>>,
    /// Names of logs that are kept elsewhere.
    strange: Mutex<BTreeSet<u64>>,
}

/// The log of a proxy that is gone.
struct Adopted {
    decisions: Arc<Decisions>,
    /// Databases where something of it may be left.
    open: BTreeSet<String>,
}

/// Another proxy's log, as it was last seen.
struct Neighbour {
    seen: Seen,
    since: Instant,
    owner: Option<String>,
}

/// The number of the proxy whose log has this name.
fn worker_of(log: u64) -> u16 {
    (log & u64::from(WORKER_MASK)) as u16
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Logs {
    /// A log in a directory.
    pub(crate) fn on_disk(path: &Path) -> Result<Self, OpenError> {
        Ok(Self::alone(Decisions::on_disk(path)?))
    }

    /// A log of which other proxies know nothing.
    pub(crate) fn alone(own: Decisions) -> Self {
        Self {
            own: Mutex::new(Arc::new(own)),
            is_left: AtomicBool::new(false),
            adopts: Notify::new(),
            shared: None,
        }
    }

    /// One of those that several proxies share. Waits until it has one.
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

    /// From now on transactions may have parts on these databases, too.
    pub(crate) fn add_databases(&self, names: &BTreeSet<String>) {
        if let Some(shared) = &self.shared {
            lock(&shared.databases).extend(names.iter().cloned());
        }
    }

    /// The proxy's own.
    pub(crate) fn own(&self) -> Arc<Decisions> {
        lock(&self.own).clone()
    }

    /// A new transaction.
    pub(crate) fn begin(&self) -> Undecided {
        self.own().begin()
    }

    /// All that this proxy finishes transactions of.
    pub(crate) fn all(&self) -> Vec<Arc<Decisions>> {
        let mut all = vec![self.own()];
        if let Some(shared) = &self.shared {
            let adopted = lock(&shared.adopted);
            all.extend(adopted.iter().map(|one| one.decisions.clone()));
        }
        all
    }

    /// What becomes of a prepared branch. None: another proxy's log decides on it.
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

    /// Transactions that are not over, with the databases that have still to commit them.
    pub(crate) fn open_transactions(&self) -> Vec<(TransactionId, Vec<String>)> {
        let all = self.all();
        all.iter().flat_map(|log| log.open_transactions()).collect()
    }

    /// Whether a branch of another log belongs to a proxy that shares these logs: it ends it, or whoever takes its place.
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

    /// A database has been looked at, and nothing is left there of this log but what is under way.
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

    /// Makes room in all logs.
    pub(crate) fn tidy(&self) {
        self.all().iter().for_each(|log| log.tidy());
    }

    /// Comes back when the proxy has to end, because only the next one can know what is decided. Shared logs are no such case.
    pub(crate) async fn failed(&self) -> String {
        match self.shared {
            None => self.own().failed().await,
            Some(_) => std::future::pending().await,
        }
    }

    /// Gets another log whenever the proxy's own is lost, until all are left.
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
                "this proxy has lost its log of decisions, and gets another one"
            );
            let new = join(&shared.logs).await;
            *lock(&self.own) = new;
        }
    }

    /// Looks after the logs of others once: takes those of dead proxies, and leaves those of which nothing is open.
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
                    "a proxy is gone: its transactions are finished here"
                );
                shared.adopt(worker, Arc::new(Decisions::new(opened)));
                self.adopts.notify_waiters();
            }
        }
        Ok(())
    }

    /// Leaves all logs to others.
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

    /// Whether a log is one of a dead proxy, or one that nobody has although something of it is open. With the owner that is to be replaced.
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
        if neighbour.seen != head.seen {
            neighbour.seen = head.seen;
            neighbour.since = Instant::now();
        }
        neighbour.owner.clone_from(&owner);
        let is_silent = neighbour.since.elapsed() >= SUSPICIOUS;
        drop(neighbours);
        let mut wanted = lock(&self.wanted);
        let is_taken = match &owner {
            // Its owner finishes what is open.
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
            // It has the same number, and is kept elsewhere.
            if name != decisions.name {
                lock(&self.strange).insert(name);
            }
        }
        lock(&self.neighbours).remove(&worker);
        lock(&self.adopted).push(Adopted {
            decisions,
            open: lock(&self.databases).clone(),
        });
    }

    /// Leaves logs of which nothing is open, and forgets those that others have taken meanwhile.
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

/// Gets a log that nobody has: the first one, or a new one.
async fn join(logs: &SharedLogs) -> Arc<Decisions> {
    let mut last = String::new();
    loop {
        match try_join(logs).await {
            Ok(Some(own)) => return Arc::new(own),
            Ok(None) => {
                tracing::warn!(
                    "{} proxies share these logs, and there are no more",
                    WORKER_MASK + 1
                );
            }
            Err(failure) => {
                let why = failure.to_string();
                if why != last {
                    tracing::warn!(why, "no log of decisions can be had yet");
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
