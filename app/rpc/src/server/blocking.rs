use std::sync::Arc;

use diwan_metrics::{Gauge, Named};
use tokio::sync::Semaphore;

/// Threads at work, and those that are free, under SOFALookout's names (`sofastack/sofa-rpc:metrics/metrics-lookout/.../RpcLookoutId.java`).
/// Its third one counts who waits, and nobody does here.
static ACTIVE: Named<Gauge> = Named::new(
    "rpc.bolt.threadpool.active.count",
    "Threads that run blocking methods",
);
static IDLE: Named<Gauge> = Named::new(
    "rpc.bolt.threadpool.idle.count",
    "Threads that blocking methods may still have",
);

/// Threads for methods that block. As in the original's default there is no queue: when all are taken, the answer is
/// busy.
#[derive(Clone, Debug)]
pub(crate) struct BlockingPool {
    free: Arc<Semaphore>,
    _size: Arc<Size>,
}

/// Threads are free as long as somebody has the pool.
#[derive(Debug)]
struct Size(f64);

impl Drop for Size {
    fn drop(&mut self) {
        IDLE.add(-self.0);
    }
}

/// A thread that is at work.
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
        let size = Size(threads_max as f64);
        IDLE.add(size.0);
        Self {
            free: Arc::new(Semaphore::new(threads_max)),
            _size: Arc::new(size),
        }
    }

    /// Runs `work` on a thread of its own; `None` when none is free or `work` panicked.
    pub(crate) async fn run<R: Send + 'static>(
        &self,
        work: impl FnOnce() -> R + Send + 'static,
    ) -> Ran<R> {
        let Ok(permit) = self.free.clone().try_acquire_owned() else {
            return Ran::Busy;
        };
        let busy = Busy::begin();
        let run = tokio::task::spawn_blocking(move || {
            let (_permit, _busy) = (permit, busy);
            work()
        });
        match run.await {
            Ok(result) => Ran::Done(result),
            Err(_) => Ran::Panicked,
        }
    }
}

pub(crate) enum Ran<R> {
    Done(R),
    Busy,
    Panicked,
}
