//! Adaptive limit on the concurrent calls to one service. A "busy" response is not a failure: it
//! lowers the limit, and the call is retried.

use std::time::Duration;

use diwan_app_rpc::{ErrorKind, RpcError};
use diwan_core_timer::Backoff;
use parking_lot::{Mutex, MutexGuard};
use rustix::process::{Resource, getrlimit};
use tokio::sync::{Semaphore, SemaphorePermit};
use tokio::time::{Instant, sleep, timeout_at};

/// Initial and maximum limit. A Diwan RPC server accepts this many concurrent calls per connection.
const PERMITS_MAX: usize = 10_000;
/// Ratio of the open file limit to the concurrent calls to one HTTP service.
const FILES_PER_HTTP_CALL: u64 = 16;
/// Initial and maximum backoff after a "busy" response. The delay doubles with each retry.
const BACKOFF_RANGE: (Duration, Duration) = (Duration::from_millis(10), Duration::from_secs(1));
/// Number of responses after which the limit grows by one. A "busy" response lowers it by a
/// quarter.
const RESPONSES_PER_INCREASE: usize = 8;

/// Adaptive concurrency limit for one service.
pub(crate) struct ConcurrencyLimit {
    free: Semaphore,
    permits_max: usize,
    state: Mutex<LimitState>,
}

struct LimitState {
    /// Total number of permits, in use or free.
    permits: usize,
    /// Number of calls that the service rejected as busy.
    busy_count: u64,
    /// Number of permits in use that will be discarded when they are released.
    excess_permits: usize,
    responses: usize,
    /// Number of times that the limit was lowered.
    decrease_count: u64,
}

impl Default for ConcurrencyLimit {
    fn default() -> Self {
        Self::new(PERMITS_MAX)
    }
}

impl ConcurrencyLimit {
    /// Returns the limit for a service that needs a connection for each call. If that service
    /// hangs, the node's storage must still be able to open files.
    pub(crate) fn for_http() -> Self {
        let files = getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX);
        let share = usize::try_from(files / FILES_PER_HTTP_CALL).unwrap_or(usize::MAX);
        Self::new(share.clamp(1, PERMITS_MAX))
    }

    fn new(permits_max: usize) -> Self {
        let state = LimitState {
            permits: permits_max,
            busy_count: 0,
            excess_permits: 0,
            responses: 0,
            decrease_count: 0,
        };
        Self {
            free: Semaphore::new(permits_max),
            permits_max,
            state: Mutex::new(state),
        }
    }

    /// Makes a call once a permit is available, and retries while the service is busy. Returns
    /// `None` if no permit became available before `deadline`.
    pub(crate) async fn call<T, E, F>(
        &self,
        deadline: Instant,
        attempt: impl Fn() -> F,
    ) -> Option<Result<T, RpcError<E>>>
    where
        F: Future<Output = Result<T, RpcError<E>>>,
    {
        let mut backoff = Backoff::new(BACKOFF_RANGE.0, BACKOFF_RANGE.1);
        loop {
            let permit = timeout_at(deadline, self.free.acquire()).await.ok()?.ok()?;
            let decrease_count = self.lock_state().decrease_count;
            let result = attempt().await;

            let kind = result.as_ref().err().and_then(RpcError::kind);
            let busy = matches!(kind, Some(ErrorKind::Busy | ErrorKind::TooManyCalls));
            if busy {
                self.decrease_limit(decrease_count)
            } else {
                self.increase_limit()
            }
            self.release_permit(permit);

            if !busy || Instant::now() + backoff.peek() >= deadline {
                return Some(result);
            }

            sleep(backoff.next_delay()).await;
        }
    }

    /// Returns the current limit and the number of calls rejected as busy.
    pub(crate) fn counts(&self) -> (usize, u64) {
        let state = self.lock_state();
        (state.permits, state.busy_count)
    }

    fn lock_state(&self) -> MutexGuard<'_, LimitState> {
        self.state.lock()
    }

    /// Lowers the limit after a "busy" response, but only once for calls that were in flight
    /// together.
    fn decrease_limit(&self, seen_decreases: u64) {
        let mut state = self.lock_state();
        state.busy_count += 1;
        if state.decrease_count == seen_decreases {
            state.decrease_count += 1;
            state.permits -= self.free.forget_permits(state.permits);
            state.excess_permits = state.permits.div_ceil(4).min(state.permits - 1);
        }
    }

    fn increase_limit(&self) {
        let mut state = self.lock_state();
        state.responses += 1;
        if state.responses.is_multiple_of(RESPONSES_PER_INCREASE)
            && state.permits < self.permits_max
        {
            match state.excess_permits {
                0 => {
                    state.permits += 1;
                    self.free.add_permits(1);
                }
                _ => state.excess_permits -= 1,
            }
        }
    }

    fn release_permit(&self, permit: SemaphorePermit<'_>) {
        let mut state = self.lock_state();
        if state.excess_permits > 0 {
            state.excess_permits -= 1;
            state.permits -= 1;
            permit.forget();
        }
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "tests")]
mod tests {
    use std::cell::Cell;
    use std::rc::Rc;

    use tokio::task::{JoinSet, LocalSet};

    use super::*;

    /// A service that accepts a limited number of concurrent calls, each taking 10 ms.
    struct LimitedService {
        limit: ConcurrencyLimit,
        capacity: usize,
        in_flight: Cell<usize>,
    }

    impl LimitedService {
        fn new(capacity: usize) -> Rc<Self> {
            Rc::new(Self {
                limit: ConcurrencyLimit::default(),
                capacity,
                in_flight: Cell::default(),
            })
        }

        /// Makes `calls` calls. Returns how many succeed within a minute, and the total time.
        async fn call_concurrently(self: &Rc<Self>, calls: usize) -> (usize, Duration) {
            let started_at = Instant::now();
            let deadline = started_at + Duration::from_secs(60);
            let local = LocalSet::new();
            let mut tasks = JoinSet::new();

            for _ in 0..calls {
                let service = self.clone();
                let call = async move {
                    let result = service.limit.call(deadline, || service.respond()).await;
                    matches!(result, Some(Ok(())))
                };
                tasks.spawn_local_on(call, &local);
            }

            let succeeded = local
                .run_until(tasks.join_all())
                .await
                .into_iter()
                .filter(|is_success| *is_success)
                .count();
            (succeeded, started_at.elapsed())
        }

        async fn respond(&self) -> Result<(), RpcError> {
            if self.in_flight.get() == self.capacity {
                return Err(RpcError::Failed {
                    kind: ErrorKind::Busy,
                    service: String::new(),
                    method: String::new(),
                    addr: None,
                    message: String::new(),
                });
            }

            self.in_flight.set(self.in_flight.get() + 1);
            sleep(Duration::from_millis(10)).await;
            self.in_flight.set(self.in_flight.get() - 1);
            Ok(())
        }
    }

    #[tokio::test(start_paused = true)]
    async fn limit_converges_on_the_capacity_of_the_service() {
        let service = LimitedService::new(20);
        let (succeeded, elapsed) = service.call_concurrently(5_000).await;
        // The theoretical minimum is 2.5 s.
        assert_eq!(succeeded, 5_000);
        assert!(elapsed < Duration::from_secs(5), "{elapsed:?}");
        let (permits, busy_count) = service.limit.counts();
        assert!(permits < 50 && busy_count < 1_000, "{permits} {busy_count}");
    }

    #[tokio::test(start_paused = true)]
    async fn calls_to_an_always_busy_service_fail_at_the_deadline() {
        let service = LimitedService::new(0);
        let (succeeded, elapsed) = service.call_concurrently(100).await;
        assert_eq!(succeeded, 0);
        assert!(elapsed <= Duration::from_secs(60), "{elapsed:?}");
        let (permits, busy_count) = service.limit.counts();
        assert!(permits == 1 && busy_count > 60, "{permits} {busy_count}");
    }
}
