//! Pool of database connections.
//!
//! # Design
//!
//! A connection belongs to the core that opened it, where its responses arrive. A session on that
//! core therefore wakes no other thread. `maxPoolSize` applies to all cores together, so cores
//! borrow connections from each other once it is reached.
//!
//! Only a session without any connection waits for the limit. Sessions that waited while they held
//! connections could block each other, so they get an additional connection instead. A connection
//! that is pinned to a session does not count either, because that session may stay idle for hours.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed};
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::{Instant, timeout};

use super::breaker::{CircuitBreaker, INTERRUPTED};
use super::connection::{Backend, BackendError, ConnectionOptions};
use super::profile::ConnectionProfile;
use super::variables::Variables;
use crate::DataSource;

/// Maximum wait for a free connection. Matches ShardingSphere's `connectionTimeoutMilliseconds`.
const CHECKOUT_TIMEOUT: Duration = Duration::from_secs(30);
/// Maximum wait of a session that holds other connections, before it gets an additional one.
const HOLDER_TIMEOUT: Duration = Duration::from_millis(100);
/// Time without a free connection after which a pool with waiting sessions is exhausted.
const EXHAUSTED_AFTER: Duration = Duration::from_secs(2);
/// Idle time after which a pooled connection is closed.
const IDLE_TIMEOUT: Duration = Duration::from_secs(60);

struct SourcePool {
    source: DataSource,
    profile: ConnectionProfile,
    breaker: Arc<CircuitBreaker>,
    /// Permits for sessions to check out a connection.
    checkout_permits: Arc<Semaphore>,
    /// Permits to open further connections.
    open_permits: Arc<Semaphore>,
    /// Idle connections of each core, with the most recently used last.
    idle: Vec<Mutex<Vec<Backend>>>,
    command_bytes_max: AtomicUsize,
    queue: Mutex<WaitQueue>,
    /// The number of connections beyond the limit, as the number of references to this value.
    additional: Arc<()>,
}

/// The sessions that wait for a connection.
#[derive(Default)]
struct WaitQueue {
    sessions: usize,
    /// The time since which sessions have waited, and none has got a connection.
    stalled_since: Option<Instant>,
}

/// Counts a session in a [`WaitQueue`] until it is dropped.
struct Waiter<'a>(&'a Mutex<WaitQueue>);

impl<'a> Waiter<'a> {
    fn join(queue: &'a Mutex<WaitQueue>) -> Self {
        let mut state = queue.lock();
        state.sessions += 1;
        state.stalled_since.get_or_insert_with(Instant::now);
        Self(queue)
    }
}

impl Drop for Waiter<'_> {
    fn drop(&mut self) {
        let mut state = self.0.lock();
        state.sessions -= 1;
        if state.sessions == 0 {
            state.stalled_since = None;
        }
    }
}

/// The place of one open connection in its pool, tied to a core.
pub(super) struct PoolSlot {
    core: usize,
    kind: SlotKind,
}

enum SlotKind {
    /// One of the `maxPoolSize` connections.
    Counted(OwnedSemaphorePermit),
    /// A connection beyond that limit.
    Additional(Arc<()>),
}

/// The behaviour of a checkout if all connections are in use.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Admission {
    /// The caller holds no other connection, and waits for a free one.
    Queued,
    /// The caller holds connections for which others may be waiting.
    Holder,
}

/// Connection pools of all data sources.
pub(crate) struct Pool {
    source_pools: Vec<SourcePool>,
    /// Whether another pool has replaced this one, which then keeps no idle connections.
    is_retired: AtomicBool,
}

/// Connection counts of a data source.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PoolCounts {
    /// Number of connections in use by sessions.
    pub in_use: usize,
    /// Number of idle connections.
    pub idle: usize,
    /// Number of connections in use beyond the limit, which `in_use` includes.
    pub additional: usize,
    /// Number of sessions that wait for a connection.
    pub waiting: usize,
}

impl Pool {
    pub(crate) fn new(
        sources: &[DataSource],
        alignment: &str,
        breakers: impl Iterator<Item = Arc<CircuitBreaker>>,
    ) -> Self {
        let cores = std::thread::available_parallelism().map_or(1, usize::from);
        let new_source_pool = |(source, breaker): (&DataSource, _)| SourcePool {
            breaker,
            source: source.clone(),
            profile: ConnectionProfile::new(source, Some(alignment)),
            checkout_permits: Arc::new(Semaphore::new(source.connections_max)),
            open_permits: Arc::new(Semaphore::new(source.connections_max)),
            idle: (0..cores).map(|_| Mutex::default()).collect(),
            command_bytes_max: AtomicUsize::new(usize::MAX),
            queue: Mutex::default(),
            additional: Arc::default(),
        };

        Self {
            source_pools: sources.iter().zip(breakers).map(new_source_pool).collect(),
            is_retired: AtomicBool::new(false),
        }
    }

    pub(crate) fn counts(&self, source_index: usize) -> PoolCounts {
        let source_pool = &self.source_pools[source_index];
        let additional = Arc::strong_count(&source_pool.additional) - 1;
        PoolCounts {
            in_use: source_pool.source.connections_max + additional
                - source_pool.checkout_permits.available_permits(),
            idle: source_pool.all_idle().map(|idle| idle.len()).sum(),
            additional,
            waiting: source_pool.queue.lock().sessions,
        }
    }

    /// Describes the exhaustion of a data source's connections, if sessions are waiting in vain.
    pub(crate) fn exhaustion(&self, source_index: usize) -> Option<String> {
        let SourcePool { source, queue, .. } = &self.source_pools[source_index];
        let queue = queue.lock();
        (queue.stalled_since?.elapsed() >= EXHAUSTED_AFTER).then(|| {
            format!(
                "all {} connections to {} are in use, and {} sessions wait for one; see SHOW \
                 SESSIONS, or increase maxPoolSize",
                source.connections_max, source.name, queue.sessions
            )
        })
    }

    /// Records the `max_allowed_packet` of a data source.
    pub(crate) fn set_command_bytes_max(&self, source_index: usize, bytes_max: usize) {
        let limit = &self.source_pools[source_index].command_bytes_max;
        limit.store(bytes_max, Relaxed);
    }

    /// Checks out an idle or new connection and applies `variables` to it.
    pub(crate) async fn check_out(
        &self,
        source_index: usize,
        core: usize,
        options: ConnectionOptions,
        variables: &Arc<Variables>,
        admission: impl FnOnce() -> Admission,
    ) -> Result<Backend, BackendError> {
        let source_pool = &self.source_pools[source_index];
        // The permits limit the connections in use. Start a timer only if none is free.
        let permit = match source_pool.checkout_permits.clone().try_acquire_owned() {
            Ok(permit) => Some(permit),
            Err(_) => Box::pin(source_pool.wait_for_permit(admission())).await?,
        };

        // Idle connections may have been closed by the server, so repeat until one works.
        loop {
            if source_pool.breaker.is_open() {
                return Err(BackendError::Unavailable {
                    name: source_pool.source.name.as_str().into(),
                    reason: INTERRUPTED.into(),
                });
            }

            let idle_or_slot = match permit {
                Some(_) => {
                    source_pool
                        .find_idle_or_slot(core, options, variables)
                        .await
                }
                None => Err(source_pool.additional_slot(core)),
            };
            let is_new = idle_or_slot.is_err();
            let mut backend = match idle_or_slot {
                Ok(backend) => backend,
                // No idle connection is available, so open a new one in the free slot.
                Err(slot) => {
                    let interruption = source_pool.breaker.register();
                    let SourcePool {
                        source, profile, ..
                    } = source_pool;
                    let connect = Backend::connect(source_index, source, options, profile.clone());
                    let mut backend = Box::pin(connect).await?;
                    backend.allow_interruption(interruption);
                    backend.slot = Some(slot);
                    backend
                }
            };

            if !is_new && !backend.is_idle_and_open().await {
                continue;
            }

            match backend.apply_variables(variables).await {
                // The pooled connection was closed while idle, so try another one.
                Err(BackendError::Lost { .. }) if !is_new => {}
                Err(error) => return Err(error),
                Ok(()) => {
                    backend.permit = permit;
                    backend.command_bytes_max = source_pool.command_bytes_max.load(Relaxed);
                    return Ok(backend);
                }
            }
        }
    }

    /// Stops counting a connection that a session keeps, so that other sessions can open another.
    pub(crate) fn set_aside(&self, backend: &mut Backend) {
        let source_pool = &self.source_pools[backend.source];
        if let Some(slot) = backend.slot.as_mut().filter(|slot| source_pool.owns(slot)) {
            *slot = source_pool.additional_slot(slot.core);
            backend.permit = None;
        }
    }

    /// Returns a connection to the pool. Closes it instead if a response or a transaction is
    /// pending, or if the pool is full.
    pub(crate) fn check_in(&self, mut backend: Backend) {
        let source_pool = &self.source_pools[backend.source];
        if self.is_retired.load(Relaxed) || !backend.is_clean() || !backend.is_autocommit {
            return;
        }
        let Some(slot) = backend.slot.as_mut().filter(|slot| source_pool.owns(slot)) else {
            return;
        };
        if let SlotKind::Additional(_) = slot.kind {
            let Ok(opened) = source_pool.open_permits.clone().try_acquire_owned() else {
                return;
            };
            slot.kind = SlotKind::Counted(opened);
        }

        let core = slot.core;
        backend.mark_idle();
        let permit = backend.permit.take();
        source_pool.lock_idle(core).push(backend);

        // The permit is released last, so that its next holder finds the idle connection.
        drop(permit);
    }

    /// Closes connections that have exceeded the idle timeout.
    pub(crate) fn close_expired(&self) {
        for mut idle in self.source_pools.iter().flat_map(SourcePool::all_idle) {
            idle.retain(|backend| {
                backend.idle_since.elapsed() < IDLE_TIMEOUT && !backend.is_interrupted()
            });
        }
    }

    /// Closes the idle connections now, and the others when they are returned.
    pub(crate) fn retire(&self) {
        self.is_retired.store(true, Relaxed);
        (0..self.source_pools.len()).for_each(|source_index| self.close_idle(source_index));
    }

    /// Closes all idle connections of a data source.
    pub(crate) fn close_idle(&self, source_index: usize) {
        for mut idle in self.source_pools[source_index].all_idle() {
            idle.clear();
        }
    }
}

impl SourcePool {
    /// Returns a permit, or `None` if the caller may open an additional connection.
    async fn wait_for_permit(
        &self,
        admission: Admission,
    ) -> Result<Option<OwnedSemaphorePermit>, BackendError> {
        let _waiter = Waiter::join(&self.queue);
        let time_limit = match admission {
            Admission::Queued => CHECKOUT_TIMEOUT,
            Admission::Holder => HOLDER_TIMEOUT,
        };

        match timeout(time_limit, self.checkout_permits.clone().acquire_owned()).await {
            Ok(Ok(permit)) => {
                self.queue.lock().stalled_since = Some(Instant::now());
                Ok(Some(permit))
            }
            _ if admission == Admission::Holder => Ok(None),
            _ => Err(BackendError::Unavailable {
                name: self.source.name.as_str().into(),
                reason: format!(
                    "all {} connections were in use for {} s; increase maxPoolSize",
                    self.source.connections_max,
                    CHECKOUT_TIMEOUT.as_secs()
                ),
            }),
        }
    }

    fn additional_slot(&self, core: usize) -> PoolSlot {
        let kind = SlotKind::Additional(self.additional.clone());
        PoolSlot { core, kind }
    }

    /// Returns whether a connection was opened by this pool, and not by one that it has replaced.
    fn owns(&self, slot: &PoolSlot) -> bool {
        match &slot.kind {
            SlotKind::Counted(opened) => Arc::ptr_eq(opened.semaphore(), &self.open_permits),
            SlotKind::Additional(marker) => Arc::ptr_eq(marker, &self.additional),
        }
    }

    fn lock_idle(&self, core: usize) -> MutexGuard<'_, Vec<Backend>> {
        let idle = &self.idle[core % self.idle.len()];
        idle.lock()
    }

    fn all_idle(&self) -> impl Iterator<Item = MutexGuard<'_, Vec<Backend>>> {
        (0..self.idle.len()).map(|core| self.lock_idle(core))
    }

    /// Returns an idle connection, or a slot for a new one. One of the two is always available to a
    /// session that holds a permit.
    async fn find_idle_or_slot(
        &self,
        core: usize,
        options: ConnectionOptions,
        variables: &Arc<Variables>,
    ) -> Result<Backend, PoolSlot> {
        let take_match =
            |mut idle: MutexGuard<'_, Vec<Backend>>| take_best_match(&mut idle, options, variables);
        loop {
            if let Some(local) = take_match(self.lock_idle(core)) {
                return Ok(local);
            }

            if let Ok(opened) = self.open_permits.clone().try_acquire_owned() {
                let kind = SlotKind::Counted(opened);
                return Err(PoolSlot { core, kind });
            }
            if let Some(borrowed) = self.all_idle().find_map(take_match) {
                return Ok(borrowed);
            }

            // Close an idle connection of another kind to free a slot.
            if let Some(mut idle) = self.all_idle().find(|idle| !idle.is_empty()) {
                idle.remove(0);
            }
            tokio::task::yield_now().await;
        }
    }
}

/// Removes an idle connection of the given kind, preferring one that already has `variables`.
fn take_best_match(
    idle: &mut Vec<Backend>,
    options: ConnectionOptions,
    variables: &Arc<Variables>,
) -> Option<Backend> {
    let last_matching = |fits: &dyn Fn(&Arc<Variables>) -> bool| {
        let mut backends = idle.iter();
        backends.rposition(|backend| backend.kind == options && fits(&backend.variables))
    };
    let found = last_matching(&|current| Arc::ptr_eq(current, variables))
        .or_else(|| last_matching(&|current| current == variables))
        .or_else(|| last_matching(&|_| true));
    found.map(|index| idle.remove(index))
}
