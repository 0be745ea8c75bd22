use std::future::Future;
use std::io;
use std::pin::Pin;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, OnceLock};
use std::thread;
use std::time::Duration;

use tokio::runtime::Runtime;
use tokio::sync::mpsc;
use tokio::task::LocalSet;

/// A factory for a future that runs on a worker. The future is created there because it need not be
/// `Send`.
type TaskFactory = Box<dyn FnOnce() -> Pin<Box<dyn Future<Output = ()>>> + Send>;

/// Stack size of a worker. Decoding recurses as deeply as Hessian's nesting limit allows. Only the
/// used part consumes memory.
const STACK_BYTES: usize = 8 << 20;

/// Time after which an idle thread for blocking work ends. Tokio gives each task to the thread that
/// has waited longest. With its default of 10 s, a few tasks per second therefore keep all threads
/// of a past burst alive, and each of them retains freed memory.
const BLOCKING_THREAD_IDLE_MAX: Duration = Duration::from_millis(100);

/// Creates a single-threaded runtime for a process that runs for a long time.
///
/// # Errors
///
/// Fails if the process has no free file descriptors.
pub fn new_runtime() -> io::Result<Runtime> {
    tokio::runtime::Builder::new_current_thread()
        .enable_io()
        .enable_time()
        .thread_keep_alive(BLOCKING_THREAD_IDLE_MAX)
        .build()
}

/// A pool of threads, each with a single-threaded runtime. A connection stays on the worker that it
/// started on.
#[derive(Debug, Clone)]
pub struct Workers {
    workers: Arc<[Worker]>,
}

#[derive(Debug)]
struct Worker {
    spawn: mpsc::UnboundedSender<TaskFactory>,
    /// Number of connections on this worker.
    connections: Arc<AtomicUsize>,
}

impl Workers {
    /// Starts `count` threads (at least one), or one per available core for `None`. They exit when
    /// the last clone is dropped and all spawned tasks have finished.
    ///
    /// # Errors
    ///
    /// Fails if a thread or its runtime cannot be created.
    pub fn start(name: &str, count: Option<usize>) -> io::Result<Self> {
        let cores = || thread::available_parallelism().map_or(1, usize::from);
        let count = count.unwrap_or_else(cores).max(1);
        let workers = (0..count)
            .map(|index| Worker::start(format!("{name}-{index}")))
            .collect::<io::Result<_>>()?;
        Ok(Self { workers })
    }

    /// Returns the workers that all clients in this process share, starting them on first use.
    ///
    /// # Errors
    ///
    /// Fails if a thread cannot be created.
    pub fn shared() -> io::Result<&'static Self> {
        static SHARED: OnceLock<Workers> = OnceLock::new();
        if let Some(workers) = SHARED.get() {
            return Ok(workers);
        }
        let started = Self::start("diwan-io", None)?;
        Ok(SHARED.get_or_init(|| started))
    }

    /// Returns the number of workers.
    #[expect(
        clippy::len_without_is_empty,
        reason = "there is always at least one worker"
    )]
    pub fn len(&self) -> usize {
        self.workers.len()
    }

    /// Returns the worker with the fewest connections, and counts one more on it until the guard is
    /// dropped.
    pub(crate) fn least_loaded(&self) -> (usize, LoadGuard) {
        let index = (0..self.workers.len())
            .min_by_key(|&index| self.workers[index].connections.load(Relaxed))
            .unwrap_or(0);
        (index, self.load_guard(index))
    }

    pub(crate) fn load_guard(&self, index: usize) -> LoadGuard {
        let connections = self.workers[index].connections.clone();
        connections.fetch_add(1, Relaxed);
        LoadGuard(connections)
    }

    /// Runs a connection's future on the worker with the fewest connections. `factory` receives
    /// that worker's index.
    pub fn spawn_connection<F: Future<Output = ()> + 'static>(
        &self,
        factory: impl FnOnce(usize) -> F + Send + 'static,
    ) {
        let (index, load) = self.least_loaded();
        self.spawn(index, async move || {
            factory(index).await;
            drop(load);
        });
    }

    /// Runs a future on one worker.
    pub fn spawn<F: Future<Output = ()> + 'static>(
        &self,
        index: usize,
        factory: impl FnOnce() -> F + Send + 'static,
    ) {
        // The receiver lives as long as a clone of `self`.
        let _ = self.workers[index]
            .spawn
            .send(Box::new(move || Box::pin(factory())));
    }
}

#[derive(Debug)]
pub(crate) struct LoadGuard(Arc<AtomicUsize>);

impl Drop for LoadGuard {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Relaxed);
    }
}

impl Worker {
    fn start(name: String) -> io::Result<Self> {
        let (spawn, mut to_spawn) = mpsc::unbounded_channel::<TaskFactory>();
        let runtime = new_runtime()?;

        thread::Builder::new()
            .name(name)
            .stack_size(STACK_BYTES)
            .spawn(move || {
                let local = LocalSet::new();
                local.spawn_local(async move {
                    while let Some(factory) = to_spawn.recv().await {
                        tokio::task::spawn_local(factory());
                    }
                });
                runtime.block_on(local);
            })?;

        Ok(Self {
            spawn,
            connections: Arc::default(),
        })
    }
}
