//! Pool of database connections.
//!
//! # Design
//!
//! A connection belongs to the core that opened it, where its responses arrive. A session on that
//! core therefore wakes no other thread. `maxPoolSize` applies to all cores together, so cores
//! borrow connections from each other once it is reached.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed};
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::timeout;

use super::breaker::{CircuitBreaker, INTERRUPTED};
use super::connection::{Backend, BackendError, ConnectionOptions};
use super::variables::Variables;
use crate::DataSource;

/// Maximum wait for a free connection. Matches ShardingSphere's `connectionTimeoutMilliseconds`.
const CHECKOUT_TIMEOUT: Duration = Duration::from_secs(30);
/// Idle time after which a pooled connection is closed.
const IDLE_TIMEOUT: Duration = Duration::from_secs(60);

struct SourcePool {
    source: DataSource,
    breaker: Arc<CircuitBreaker>,
    /// Permits for sessions to check out a connection.
    checkout_permits: Arc<Semaphore>,
    /// Permits to open further connections.
    open_permits: Arc<Semaphore>,
    /// Idle connections of each core, with the most recently used last.
    idle: Vec<Mutex<Vec<Backend>>>,
    command_bytes_max: AtomicUsize,
}

/// A permit for one open connection to a data source, tied to a core.
pub(super) struct PoolSlot {
    core: usize,
    opened: OwnedSemaphorePermit,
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
}

impl Pool {
    pub(crate) fn new(
        sources: &[DataSource],
        breakers: impl Iterator<Item = Arc<CircuitBreaker>>,
    ) -> Self {
        let cores = std::thread::available_parallelism().map_or(1, usize::from);
        let new_source_pool = |(source, breaker): (&DataSource, _)| SourcePool {
            breaker,
            source: source.clone(),
            checkout_permits: Arc::new(Semaphore::new(source.connections_max)),
            open_permits: Arc::new(Semaphore::new(source.connections_max)),
            idle: (0..cores).map(|_| Mutex::default()).collect(),
            command_bytes_max: AtomicUsize::new(usize::MAX),
        };

        Self {
            source_pools: sources.iter().zip(breakers).map(new_source_pool).collect(),
            is_retired: AtomicBool::new(false),
        }
    }

    pub(crate) fn counts(&self, source_index: usize) -> PoolCounts {
        let source_pool = &self.source_pools[source_index];
        PoolCounts {
            in_use: source_pool.source.connections_max
                - source_pool.checkout_permits.available_permits(),
            idle: source_pool.all_idle().map(|idle| idle.len()).sum(),
        }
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
    ) -> Result<Backend, BackendError> {
        let source_pool = &self.source_pools[source_index];
        // The permits limit the connections in use. Start a timer only if none is free.
        let permit_result = match source_pool.checkout_permits.clone().try_acquire_owned() {
            Ok(permit) => Ok(Ok(permit)),
            Err(_) => {
                timeout(
                    CHECKOUT_TIMEOUT,
                    source_pool.checkout_permits.clone().acquire_owned(),
                )
                .await
            }
        };
        let Ok(Ok(permit)) = permit_result else {
            return Err(BackendError::Unavailable {
                name: source_pool.source.name.as_str().into(),
                reason: format!(
                    "all {} connections were in use for {} s; increase maxPoolSize",
                    source_pool.source.connections_max,
                    CHECKOUT_TIMEOUT.as_secs()
                ),
            });
        };

        // Idle connections may have been closed by the server, so repeat until one works.
        loop {
            if source_pool.breaker.is_open() {
                return Err(BackendError::Unavailable {
                    name: source_pool.source.name.as_str().into(),
                    reason: INTERRUPTED.into(),
                });
            }

            let idle_or_slot = source_pool
                .find_idle_or_slot(core, options, variables)
                .await;
            let is_new = idle_or_slot.is_err();
            let mut backend = match idle_or_slot {
                Ok(backend) => backend,
                // No idle connection is available, so open a new one in the free slot.
                Err(slot) => {
                    let interruption = source_pool.breaker.register();
                    let mut backend =
                        Box::pin(Backend::connect(source_index, &source_pool.source, options))
                            .await?;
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
                    backend.permit = Some(permit);
                    backend.command_bytes_max = source_pool.command_bytes_max.load(Relaxed);
                    return Ok(backend);
                }
            }
        }
    }

    /// Returns a connection to the pool, or closes it if a response or a transaction is pending.
    pub(crate) fn check_in(&self, mut backend: Backend) {
        let slots = &self.source_pools[backend.source].open_permits;
        let is_from_this_pool = |slot: &PoolSlot| Arc::ptr_eq(slot.opened.semaphore(), slots);
        let is_current =
            backend.slot.as_ref().is_some_and(is_from_this_pool) && !self.is_retired.load(Relaxed);
        if !is_current || !backend.is_clean() || !backend.is_autocommit {
            return;
        }

        backend.mark_idle();
        let permit = backend.permit.take();
        let core = backend.slot.as_ref().map_or(0, |slot| slot.core);
        self.source_pools[backend.source]
            .lock_idle(core)
            .push(backend);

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
                return Err(PoolSlot { core, opened });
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
