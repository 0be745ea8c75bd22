//! Reconnecting, multiplexed connections to one address, for Dubbo2 and Triple.

use std::cell::{Cell, RefCell};
use std::future::poll_fn;
use std::net::SocketAddr;
use std::pin::Pin;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::task::{Context, Poll};

use diwan_core_net::bolt::{CallError, ClientOptions, PeerState};
use diwan_core_net::{Dialer, Socket, Workers};
use diwan_core_timer::Backoff;
use parking_lot::Mutex;
use tokio::sync::{Semaphore, mpsc};
use tokio::time::{Instant, timeout};

use super::Failure;
use crate::SetupError;

/// A request that waits for a connection.
pub(crate) trait Job: Send + 'static {
    fn fail(self, failure: Failure);
}

/// The queue of one connection, across reconnects.
pub(crate) struct JobQueue<J> {
    queue: RefCell<mpsc::UnboundedReceiver<J>>,
    returned: Cell<Option<J>>,
}

impl<J> JobQueue<J> {
    /// Returns the next job, or `None` once the link has been dropped.
    pub(crate) fn poll_next(&self, cx: &mut Context<'_>) -> Poll<Option<J>> {
        match self.returned.take() {
            Some(job) => Poll::Ready(Some(job)),
            None => self.queue.borrow_mut().poll_recv(cx),
        }
    }

    pub(crate) async fn next(&self) -> Option<J> {
        poll_fn(|cx| self.poll_next(cx)).await
    }

    /// Returns the job that was taken last to the queue.
    pub(crate) fn put_back(&self, job: J) {
        self.returned.set(Some(job));
    }
}

/// A future that sends jobs on one connection. It returns the reason when the connection accepts no
/// more jobs, or `None` if the link was dropped. Calls in flight must continue in other tasks.
pub(crate) type ServeFuture = Pin<Box<dyn Future<Output = Option<String>>>>;

type ServeFn<J> = fn(Socket, Rc<JobQueue<J>>, &ClientOptions) -> ServeFuture;
type SharedPeerState = Arc<Mutex<PeerState>>;

/// The handle of the connections. Dropping it closes them once their calls have finished.
pub(crate) struct Link<J> {
    pub(crate) addr: SocketAddr,
    /// Limits the number of pending calls.
    pub(crate) permits: Arc<Semaphore>,
    connections: Vec<(mpsc::UnboundedSender<J>, SharedPeerState)>,
    next: AtomicUsize,
}

pub(crate) fn shared_workers(addr: SocketAddr) -> Result<&'static Workers, SetupError> {
    Workers::shared().map_err(|error| SetupError::Io {
        addr: addr.to_string(),
        error,
    })
}

fn read_state(state: &SharedPeerState) -> PeerState {
    *state.lock()
}

impl<J: Job> Link<J> {
    pub(crate) fn start(
        addr: SocketAddr,
        options: &ClientOptions,
        serve: ServeFn<J>,
    ) -> Result<Self, SetupError> {
        let workers = shared_workers(addr)?;

        let connections = (0..options.connections.max(1)).map(|_| {
            let (sender, queue) = mpsc::unbounded_channel();
            let state = Arc::new(Mutex::new(PeerState::Connecting));
            let options = options.clone();
            let shared = state.clone();
            workers.spawn_connection(move |_| async move {
                let queue = RefCell::new(queue);
                let returned = Cell::new(None);
                maintain_connection(
                    addr,
                    &options,
                    Rc::new(JobQueue { queue, returned }),
                    &shared,
                    serve,
                )
                .await;
            });
            (sender, state)
        });

        Ok(Self {
            addr,
            permits: Arc::new(Semaphore::new(
                options.session.calls_max.min(Semaphore::MAX_PERMITS),
            )),
            connections: connections.collect(),
            next: AtomicUsize::new(0),
        })
    }

    /// Returns the best state among the connections.
    pub(crate) fn state(&self) -> PeerState {
        let states = self.connections.iter().map(|(_, state)| read_state(state));
        let rank = |state: &PeerState| (*state != PeerState::Connected, *state as u8);
        states.min_by_key(rank).unwrap_or(PeerState::Closed)
    }

    /// Queues a job on the next connection, preferring established connections.
    pub(crate) fn send(&self, job: J) {
        let first = self.next.fetch_add(1, Relaxed) % self.connections.len();
        let mut round = self.connections[first..]
            .iter()
            .chain(&self.connections[..first]);
        let connected = round.find(|(_, state)| read_state(state) == PeerState::Connected);
        if let Err(unsent) = connected.unwrap_or(&self.connections[first]).0.send(job) {
            unsent
                .0
                .fail(not_connected(self.addr, "the client has stopped"));
        }
    }
}

fn not_connected(addr: SocketAddr, reason: &str) -> Failure {
    let reason = reason.to_owned();
    CallError::NotConnected { addr, reason }.into()
}

/// Keeps one connection open until the link is dropped.
///
/// Always returns `None`. The `Option` lets `?` end the task when the job queue is closed.
async fn maintain_connection<J: Job>(
    addr: SocketAddr,
    options: &ClientOptions,
    jobs: Rc<JobQueue<J>>,
    state: &SharedPeerState,
    serve: ServeFn<J>,
) -> Option<()> {
    let set_state = |new| *state.lock() = new;
    // A lazy link connects only when the first job arrives.
    if options.lazy {
        jobs.put_back(jobs.next().await?);
    }

    let dialer = Dialer::new(options.limits);
    let mut backoff = Backoff::new(options.reconnect.0, options.reconnect.1);
    loop {
        set_state(PeerState::Connecting);
        let reason = match dialer
            .connect(addr, options.tls.as_ref(), options.connect_timeout)
            .await
        {
            Ok(socket) => {
                set_state(PeerState::Connected);
                let connected_at = Instant::now();
                let reason = serve(socket, jobs.clone(), options).await?;
                // A server that accepts a connection and closes it immediately counts as down.
                if connected_at.elapsed() > options.connect_timeout {
                    backoff.reset();
                    continue;
                }
                reason
            }
            Err(reason) => reason.to_string(),
        };

        tracing::debug!(%addr, reason, "no connection to a provider");
        set_state(PeerState::Down);
        // Jobs that arrive before the next attempt fail immediately.
        let fail_jobs = async {
            while let Some(job) = jobs.next().await {
                job.fail(not_connected(addr, &reason));
            }
        };

        // The jitter keeps the consumers of a failed provider from reconnecting in step.
        let jitter = 0.5 + (diwan_core_random::random() % 500) as f64 / 1000.0;
        let delay = backoff.next_delay().mul_f64(jitter);
        // `fail_jobs` finishes before the delay only if the queue is closed.
        timeout(delay, fail_jobs).await.err()?;
    }
}
