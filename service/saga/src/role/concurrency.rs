//! Adaptive limit on the concurrent calls to one service. A "busy" response is not a failure: it
//! lowers the limit, and the call is retried.

use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use diwan_rpc::{ErrorKind, RpcError};
use tokio::sync::{Semaphore, SemaphorePermit};
use tokio::time::{Instant, sleep, timeout_at};

/// Initial and maximum limit. A Diwan RPC server accepts this many concurrent calls per connection.
const MOST: usize = 10_000;
/// Initial and maximum backoff after a "busy" response. The delay doubles with each retry.
const PAUSES: (Duration, Duration) = (Duration::from_millis(10), Duration::from_secs(1));
/// Number of responses after which the limit grows by one. A "busy" response lowers it by a
/// quarter.
const ANSWERS: usize = 8;

/// Adaptive concurrency limit for one service.
pub(crate) struct ConcurrencyLimit {
    free: Semaphore,
    width: Mutex<Width>,
}

struct Width {
    /// Total number of permits, in use or free.
    places: usize,
    /// Number of calls that the service rejected as busy.
    refused: u64,
    /// Number of permits in use that will be discarded when they are released.
    too_many: usize,
    answers: usize,
    /// Number of times that the limit was lowered.
    narrowed: u64,
}

impl Default for ConcurrencyLimit {
    fn default() -> Self {
        let width = Width {
            places: MOST,
            refused: 0,
            too_many: 0,
            answers: 0,
            narrowed: 0,
        };
        Self {
            free: Semaphore::new(MOST),
            width: Mutex::new(width),
        }
    }
}

impl ConcurrencyLimit {
    /// Makes a call once a permit is available, and retries while the service is busy. Returns
    /// `None` if no permit became available before `until`.
    pub(crate) async fn call<T, E, F>(
        &self,
        until: Instant,
        attempt: impl Fn() -> F,
    ) -> Option<Result<T, RpcError<E>>>
    where
        F: Future<Output = Result<T, RpcError<E>>>,
    {
        let mut pause = PAUSES.0;
        loop {
            let place = timeout_at(until, self.free.acquire()).await.ok()?.ok()?;
            let narrowed = self.width().narrowed;
            let answer = attempt().await;
            let kind = answer.as_ref().err().and_then(RpcError::kind);
            let busy = matches!(kind, Some(ErrorKind::Busy | ErrorKind::TooManyCalls));
            if busy {
                self.narrow(narrowed)
            } else {
                self.widen()
            }
            self.leave(place);
            if !busy || Instant::now() + pause >= until {
                return Some(answer);
            }
            sleep(pause).await;
            pause = (pause * 2).min(PAUSES.1);
        }
    }

    /// Returns the current limit and the number of calls rejected as busy.
    pub(crate) fn counts(&self) -> (usize, u64) {
        let width = self.width();
        (width.places, width.refused)
    }

    fn width(&self) -> MutexGuard<'_, Width> {
        self.width.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Lowers the limit after a "busy" response, but only once for calls that were in flight
    /// together.
    fn narrow(&self, seen: u64) {
        let mut width = self.width();
        width.refused += 1;
        if width.narrowed == seen {
            width.narrowed += 1;
            width.places -= self.free.forget_permits(width.places);
            width.too_many = width.places.div_ceil(4).min(width.places - 1);
        }
    }

    fn widen(&self) {
        let mut width = self.width();
        width.answers += 1;
        if width.answers.is_multiple_of(ANSWERS) && width.places < MOST {
            match width.too_many {
                0 => {
                    width.places += 1;
                    self.free.add_permits(1);
                }
                _ => width.too_many -= 1,
            }
        }
    }

    fn leave(&self, place: SemaphorePermit<'_>) {
        let mut width = self.width();
        if width.too_many > 0 {
            width.too_many -= 1;
            width.places -= 1;
            place.forget();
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
    struct Service {
        limit: ConcurrencyLimit,
        takes: usize,
        open: Cell<usize>,
    }

    impl Service {
        fn new(takes: usize) -> Rc<Self> {
            Rc::new(Self {
                limit: ConcurrencyLimit::default(),
                takes,
                open: Cell::default(),
            })
        }

        /// Makes `calls` calls. Returns how many succeed within a minute, and the total time.
        async fn asked(self: &Rc<Self>, calls: usize) -> (usize, Duration) {
            let begun = Instant::now();
            let until = begun + Duration::from_secs(60);
            let (local, mut asked) = (LocalSet::new(), JoinSet::new());
            for _ in 0..calls {
                let service = self.clone();
                let call = async move {
                    let answer = service.limit.call(until, || service.answer()).await;
                    matches!(answer, Some(Ok(())))
                };
                asked.spawn_local_on(call, &local);
            }
            let answered = local.run_until(asked.join_all()).await;
            let answered = answered.into_iter().filter(|it| *it).count();
            (answered, begun.elapsed())
        }

        async fn answer(&self) -> Result<(), RpcError> {
            if self.open.get() == self.takes {
                return Err(RpcError::Failed {
                    kind: ErrorKind::Busy,
                    service: String::new(),
                    method: String::new(),
                    addr: None,
                    message: String::new(),
                });
            }
            self.open.set(self.open.get() + 1);
            sleep(Duration::from_millis(10)).await;
            self.open.set(self.open.get() - 1);
            Ok(())
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_service_is_given_what_it_takes() {
        let service = Service::new(20);
        let (answered, took) = service.asked(5_000).await;
        // The theoretical minimum is 2.5 s.
        assert_eq!(answered, 5_000);
        assert!(took < Duration::from_secs(5), "{took:?}");
        let (places, refused) = service.limit.counts();
        assert!(places < 50 && refused < 1_000, "{places} {refused}");
    }

    #[tokio::test(start_paused = true)]
    async fn a_service_that_takes_nothing_is_given_up() {
        let service = Service::new(0);
        let (answered, took) = service.asked(100).await;
        assert_eq!(answered, 0);
        assert!(took <= Duration::from_secs(60), "{took:?}");
        let (places, refused) = service.limit.counts();
        assert!(places == 1 && refused > 60, "{places} {refused}");
    }
}
