use std::sync::Arc;

use diwan_core_metrics::{Gauge, Named};
use tokio::sync::Semaphore;

/// Gauges of busy and idle threads, with SOFALookout's names
/// (`sofastack/sofa-rpc:metrics/metrics-lookout/.../RpcLookoutId.java`). Its queue size gauge is
/// omitted because this pool has no queue.
static ACTIVE: Named<Gauge> = Named::new(
    "rpc.bolt.threadpool.active.count",
    "Number of threads that are running blocking methods",
);
static IDLE: Named<Gauge> = Named::new(
    "rpc.bolt.threadpool.idle.count",
    "Number of threads available for blocking methods",
);

/// Thread pool for blocking methods. As with SOFARPC's defaults, there is no queue: if all threads
/// are in use, the response is "busy".
#[derive(Clone, Debug)]
pub(crate) struct BlockingPool {
    free: Arc<Semaphore>,
    _size: Arc<IdleGaugeGuard>,
}

/// Counts the pool's threads in the idle gauge until the pool is dropped.
#[derive(Debug)]
struct IdleGaugeGuard(f64);

impl Drop for IdleGaugeGuard {
    fn drop(&mut self) {
        IDLE.add(-self.0);
    }
}

/// Counts one thread as active until dropped.
struct Busy;

impl Busy {
    fn begin() -> Self {
        ACTIVE.add(1.0);
        IDLE.add(-1.0);
        Self
    }
}

impl Drop for Busy {
    fn drop(&mut self) {
        ACTIVE.add(-1.0);
        IDLE.add(1.0);
    }
}

impl BlockingPool {
    pub(crate) fn new(threads_max: usize) -> Self {
        let size = IdleGaugeGuard(threads_max as f64);
        IDLE.add(size.0);
        Self {
            free: Arc::new(Semaphore::new(threads_max)),
            _size: Arc::new(size),
        }
    }

    /// Runs `work` on a pool thread, unless none is free.
    pub(crate) async fn run<R: Send + 'static>(
        &self,
        work: impl FnOnce() -> R + Send + 'static,
    ) -> BlockingOutcome<R> {
        let Ok(permit) = self.free.clone().try_acquire_owned() else {
            return BlockingOutcome::Busy;
        };

        let busy = Busy::begin();
        let run = tokio::task::spawn_blocking(move || {
            let _permit = permit;
            let _busy = busy;
            work()
        });

        match run.await {
            Ok(result) => BlockingOutcome::Done(result),
            Err(_) => BlockingOutcome::Panicked,
        }
    }
}

pub(crate) enum BlockingOutcome<R> {
    Done(R),
    Busy,
    Panicked,
}
