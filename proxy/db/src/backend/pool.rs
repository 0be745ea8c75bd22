//! Pool of database connections.
//!
//! # Design
//!
//! A connection belongs to the core that opened it, where its responses arrive. A session on that
//! core therefore wakes no other thread. `maxPoolSize` applies to all cores together, so cores
//! borrow connections from each other once it is reached.

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::timeout;

use super::breaker::{Breaker, INTERRUPTED};
use super::connection::{Backend, BackendError, Kind};
use super::variables::Variables;
use crate::DataSource;

/// Maximum wait for a free connection. Matches ShardingSphere's `connectionTimeoutMilliseconds`.
const TAKE_WITHIN: Duration = Duration::from_secs(30);
/// Idle time after which a pooled connection is closed.
const IDLE_MAX: Duration = Duration::from_secs(60);

struct SourcePool {
    source: DataSource,
    breaker: Arc<Breaker>,
    /// Permits for sessions to check out a connection.
    free: Arc<Semaphore>,
    /// Permits to open further connections.
    unopened: Arc<Semaphore>,
    /// Idle connections of each core, with the most recently used last.
    idle: Vec<Mutex<Vec<Backend>>>,
    command_bytes_max: AtomicUsize,
}

/// A permit for one open connection to a data source, tied to a core.
pub(super) struct Slot {
    core: usize,
    opened: OwnedSemaphorePermit,
}

/// Connection pools of all data sources.
pub(crate) struct Pool {
    places: Vec<SourcePool>,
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
        breakers: impl Iterator<Item = Arc<Breaker>>,
    ) -> Self {
        let cores = std::thread::available_parallelism().map_or(1, usize::from);
        let place = |(source, breaker): (&DataSource, _)| SourcePool {
            breaker,
            source: source.clone(),
            free: Arc::new(Semaphore::new(source.connections_max)),
            unopened: Arc::new(Semaphore::new(source.connections_max)),
            idle: (0..cores).map(|_| Mutex::default()).collect(),
            command_bytes_max: AtomicUsize::new(usize::MAX),
        };
        Self {
            places: sources.iter().zip(breakers).map(place).collect(),
            is_retired: AtomicBool::new(false),
        }
    }

    pub(crate) fn counts(&self, number: usize) -> PoolCounts {
        let place = &self.places[number];
        PoolCounts {
            in_use: place.source.connections_max - place.free.available_permits(),
            idle: place.all_idle().map(|idle| idle.len()).sum(),
        }
    }

    /// Records the `max_allowed_packet` of a data source.
    pub(crate) fn limit_commands(&self, number: usize, bytes_max: usize) {
        let limit = &self.places[number].command_bytes_max;
        limit.store(bytes_max, Relaxed);
    }

    /// Checks out an idle or new connection and applies `variables` to it.
    pub(crate) async fn take(
        &self,
        number: usize,
        core: usize,
        kind: Kind,
        variables: &Arc<Variables>,
    ) -> Result<Backend, BackendError> {
        let place = &self.places[number];
        let free = match place.free.clone().try_acquire_owned() {
            Ok(permit) => Ok(Ok(permit)),
            Err(_) => timeout(TAKE_WITHIN, place.free.clone().acquire_owned()).await,
        };
        let Ok(Ok(permit)) = free else {
            return Err(BackendError::Away {
                name: place.source.name.as_str().into(),
                why: format!(
                    "all {} connections were in use for {} s; increase maxPoolSize",
                    place.source.connections_max,
                    TAKE_WITHIN.as_secs()
                ),
            });
        };
        loop {
            if place.breaker.is_open() {
                return Err(BackendError::Away {
                    name: place.source.name.as_str().into(),
                    why: INTERRUPTED.into(),
                });
            }

            let found = place.find(core, kind, variables).await;
            let is_new = found.is_err();
            let mut backend = match found {
                Ok(backend) => backend,
                Err(slot) => {
                    let interruption = place.breaker.register();
                    let mut backend =
                        Box::pin(Backend::connect(number, &place.source, kind)).await?;
                    backend.allow_interruption(interruption);
                    backend.slot = Some(slot);
                    backend
                }
            };
            if !is_new && !backend.is_silent().await {
                continue;
            }
            match backend.adopt(variables).await {
                // The pooled connection was closed while idle, so try another one.
                Err(BackendError::Lost { .. }) if !is_new => {}
                Err(error) => return Err(error),
                Ok(()) => {
                    backend.permit = Some(permit);
                    backend.command_bytes_max = place.command_bytes_max.load(Relaxed);
                    return Ok(backend);
                }
            }
        }
    }

    /// Returns a connection to the pool, or closes it if a response or a transaction is pending.
    pub(crate) fn give(&self, mut backend: Backend) {
        let slots = &self.places[backend.source].unopened;
        let is_own = |slot: &Slot| Arc::ptr_eq(slot.opened.semaphore(), slots);
        let is_current =
            backend.slot.as_ref().is_some_and(is_own) && !self.is_retired.load(Relaxed);
        if !is_current || !backend.is_clean() || !backend.commits_itself {
            return;
        }

        backend.rest();
        let permit = backend.permit.take();
        let core = backend.slot.as_ref().map_or(0, |slot| slot.core);
        self.places[backend.source].idle(core).push(backend);
        drop(permit);
    }

    /// Closes connections that have exceeded the idle timeout.
    pub(crate) fn tidy(&self) {
        for mut idle in self.places.iter().flat_map(SourcePool::all_idle) {
            idle.retain(|backend| {
                backend.idle_since.elapsed() < IDLE_MAX && !backend.is_interrupted()
            });
        }
    }

    /// Closes the idle connections now, and the others when they are returned.
    pub(crate) fn retire(&self) {
        self.is_retired.store(true, Relaxed);
        (0..self.places.len()).for_each(|number| self.close_idle(number));
    }

    /// Closes all idle connections of a data source.
    pub(crate) fn close_idle(&self, number: usize) {
        for mut idle in self.places[number].all_idle() {
            idle.clear();
        }
    }
}

impl SourcePool {
    fn idle(&self, core: usize) -> MutexGuard<'_, Vec<Backend>> {
        let idle = &self.idle[core % self.idle.len()];
        idle.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn all_idle(&self) -> impl Iterator<Item = MutexGuard<'_, Vec<Backend>>> {
        (0..self.idle.len()).map(|core| self.idle(core))
    }

    /// Returns an idle connection, or a slot for a new one. One of the two is always available to a
    /// session that holds a permit.
    async fn find(
        &self,
        core: usize,
        kind: Kind,
        variables: &Arc<Variables>,
    ) -> Result<Backend, Slot> {
        let best = |mut idle: MutexGuard<'_, Vec<Backend>>| take_best(&mut idle, kind, variables);
        loop {
            if let Some(own) = best(self.idle(core)) {
                return Ok(own);
            }
            if let Ok(opened) = self.unopened.clone().try_acquire_owned() {
                return Err(Slot { core, opened });
            }
            if let Some(lent) = self.all_idle().find_map(best) {
                return Ok(lent);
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
fn take_best(idle: &mut Vec<Backend>, kind: Kind, variables: &Arc<Variables>) -> Option<Backend> {
    let last = |fits: &dyn Fn(&Arc<Variables>) -> bool| {
        let mut all = idle.iter();
        all.rposition(|backend| backend.kind == kind && fits(&backend.variables))
    };
    let found = last(&|its| Arc::ptr_eq(its, variables))
        .or_else(|| last(&|its| its == variables))
        .or_else(|| last(&|_| true));
    found.map(|at| idle.remove(at))
}
