//! The tasks that run alongside a service's state: submitting commands, executing effects and
//! keeping time.

use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{mpsc, oneshot};
use tokio::task::JoinSet;
use tokio::time::{MissedTickBehavior, interval};

use crate::log::{Barrier, Proposer, wait_for_barriers};
use crate::replica::{Signal, State};
use crate::service::Service;
use crate::submit::{LEADER_TIMEOUT, RetryPolicy, SubmitError, Submitter, unknown_command_error};

/// The interval at which [`State::clock`] learns of new entries.
const CLOCK_UPDATE_INTERVAL: Duration = Duration::from_millis(50);

/// Audits a client's change. The arguments are the client's address, its user, a description of
/// the change, and whether the change was applied.
pub type OnChange = Box<dyn Fn(SocketAddr, Option<&str>, &str, bool) + Send + Sync>;

/// The arguments of [`start`].
pub struct Options<S: Service, G = Signal<S>> {
    /// This node's replica of the state.
    pub state: State<S>,
    /// Leadership changes, effects and events from the log.
    pub signals: mpsc::UnboundedReceiver<G>,
    /// Appends entries to the log.
    pub propose: Arc<dyn Proposer>,
    /// The log's read barrier.
    pub barrier: Arc<dyn Barrier>,
}

/// The result of [`Host::submit_early`].
pub enum EarlyResult<R> {
    /// This node is the leader and has appended the commands, which are not durable yet. The future
    /// yields the final outcome. It also performs any retries, so it should be polled to its end.
    Accepted(Pin<Box<dyn Future<Output = Result<Vec<R>, SubmitError>> + Send>>),
    /// The commands were applied.
    Done(Vec<R>),
}

/// A service that runs on this node. It is cheap to clone.
///
/// The `submit` methods work on every node. They differ in the failures that they retry, and
/// return the error of the last attempt. A `timeout` limits retries but never interrupts an
/// attempt, which the log ends after at most 10 s.
pub struct Host<S: Service> {
    state: State<S>,
    submitter: Submitter<S>,
    barrier: Arc<dyn Barrier>,
}

impl<S: Service> Clone for Host<S> {
    fn clone(&self) -> Self {
        Self {
            state: self.state.clone(),
            submitter: self.submitter.clone(),
            barrier: self.barrier.clone(),
        }
    }
}

/// Starts a host on the current runtime.
///
/// `effects` is called while this node is the leader, starting with the effects that earlier
/// leaders left unfinished. `events` is called on every node.
pub fn start<S: Service, G: Into<Signal<S>> + Send + 'static>(
    options: Options<S, G>,
    effects: impl Fn(&Host<S>, S::Effect) + Send + Sync + 'static,
    events: impl Fn(S::Event) + Send + 'static,
) -> Host<S> {
    let host = Host {
        state: options.state,
        submitter: Submitter::start(options.propose),
        barrier: options.barrier,
    };
    tokio::spawn(
        host.clone()
            .handle_signals(options.signals, effects, events),
    );
    host
}

/// Returns the response to a single command.
fn single_response<R>(responses: Vec<R>) -> Result<R, SubmitError> {
    Ok(responses
        .into_iter()
        .next()
        .ok_or_else(unknown_command_error)?)
}

impl<S: Service> Host<S> {
    /// Returns this node's replica of the state.
    pub fn state(&self) -> &State<S> {
        &self.state
    }

    /// Returns a host whose submissions each become an entry of their own, on the caller's thread.
    /// For a caller with its own [`Batcher`](crate::Batcher), that saves two changes of thread.
    ///
    /// A submission whose future is dropped may or may not be applied.
    #[must_use]
    pub fn without_batching(&self) -> Self {
        Self {
            submitter: self.submitter.without_batching(),
            ..self.clone()
        }
    }

    /// Applies a command at most once. It waits up to 2 s for a leader and retries nothing else.
    /// # Errors
    /// The command was not applied, or its outcome is unknown.
    pub async fn submit(&self, command: S::Command) -> Result<S::Response, SubmitError> {
        single_response(self.submit_all(vec![command]).await?)
    }

    /// Like [`submit`](Self::submit), for commands that are applied consecutively in one entry.
    /// See [`Service::BATCH_BYTES_MAX`] for the size of an entry.
    /// # Errors
    /// No command was applied, or the outcome is unknown.
    pub async fn submit_all(
        &self,
        commands: Vec<S::Command>,
    ) -> Result<Vec<S::Response>, SubmitError> {
        self.submitter
            .submit(commands, RetryPolicy::Unavailable, LEADER_TIMEOUT, None)
            .await
    }

    /// Applies a command at most once. It retries for `timeout` while nothing was applied.
    /// # Errors
    /// The command was not applied, or its outcome is unknown.
    pub async fn submit_once(
        &self,
        command: S::Command,
        timeout: Duration,
    ) -> Result<S::Response, SubmitError> {
        single_response(self.submit_all_once(vec![command], timeout).await?)
    }

    /// Like [`submit_once`](Self::submit_once), for commands that are applied consecutively in one
    /// entry.
    /// # Errors
    /// No command was applied, or the outcome is unknown.
    pub async fn submit_all_once(
        &self,
        commands: Vec<S::Command>,
        timeout: Duration,
    ) -> Result<Vec<S::Response>, SubmitError> {
        self.submitter
            .submit(commands, RetryPolicy::NotApplied, timeout, None)
            .await
    }

    /// Like [`submit_all_once`](Self::submit_all_once), but on the leader it returns before the
    /// commands are durable. They can then be lost if the leader fails.
    /// # Errors
    /// No command was applied, or the outcome is unknown.
    pub async fn submit_early(
        &self,
        commands: Vec<S::Command>,
        timeout: Duration,
    ) -> Result<EarlyResult<S::Response>, SubmitError> {
        let (sender, accepted) = oneshot::channel();
        let submitter = self.submitter.clone();
        let mut outcome = Box::pin(async move {
            submitter
                .submit(commands, RetryPolicy::NotApplied, timeout, Some(sender))
                .await
        });

        tokio::select! {
            biased;
            responses = &mut outcome => responses.map(EarlyResult::Done),
            Ok(()) = accepted => Ok(EarlyResult::Accepted(outcome)),
        }
    }

    /// Applies an idempotent command at least once. It retries every failure for `timeout`,
    /// including unknown outcomes.
    /// # Errors
    /// The last attempt failed. An earlier attempt may have been applied.
    pub async fn submit_repeatedly(
        &self,
        command: S::Command,
        timeout: Duration,
    ) -> Result<S::Response, SubmitError> {
        single_response(self.submit_all_repeatedly(vec![command], timeout).await?)
    }

    /// Like [`submit_repeatedly`](Self::submit_repeatedly), for commands that are applied
    /// consecutively in one entry.
    /// # Errors
    /// The last attempt failed. An earlier attempt may have been applied.
    pub async fn submit_all_repeatedly(
        &self,
        commands: Vec<S::Command>,
        timeout: Duration,
    ) -> Result<Vec<S::Response>, SubmitError> {
        self.submitter
            .submit(commands, RetryPolicy::Always, timeout, None)
            .await
    }

    /// Waits until this node has applied everything that is committed now. Returns false if that
    /// takes longer than `timeout`.
    pub async fn read_barrier(&self, timeout: Duration) -> bool {
        wait_for_barriers(std::slice::from_ref(&self.barrier), timeout).await
    }

    async fn handle_signals<G: Into<Signal<S>>>(
        self,
        mut signals: mpsc::UnboundedReceiver<G>,
        effects: impl Fn(&Self, S::Effect) + Send + Sync,
        events: impl Fn(S::Event) + Send,
    ) {
        let mut timer = interval(CLOCK_UPDATE_INTERVAL);
        timer.set_missed_tick_behavior(MissedTickBehavior::Delay);

        // Replacing the set aborts the timer of the previous leadership.
        let mut leader_timer = JoinSet::new();
        loop {
            tokio::select! {
                signal = signals.recv() => match signal.map(Into::into) {
                    None => return,
                    Some(Signal::Leads { epoch }) => {
                        self.resume_outstanding_effects(epoch, &effects).await;
                        leader_timer = JoinSet::new();
                        leader_timer.spawn(crate::timer::run_leader_timer(self.clone(), epoch));
                    }
                    Some(Signal::Follows(_)) => leader_timer.abort_all(),
                    Some(Signal::Effects(items)) => items.into_iter().for_each(|effect| effects(&self, effect)),
                    Some(Signal::Events(items)) => items.into_iter().for_each(&events),
                },
                _ = timer.tick() => {
                    self.state.clock();
                }
            }
        }
    }

    /// Repeats the effects of earlier leaders that have no outcome.
    async fn resume_outstanding_effects(&self, epoch: u64, effects: &impl Fn(&Self, S::Effect)) {
        let mut count = 0;
        for page in 0.. {
            let outstanding = self.state.lock().outstanding(epoch, page);
            let Some(outstanding) = outstanding else {
                break;
            };

            count += outstanding.len();
            outstanding
                .into_iter()
                .for_each(|effect| effects(self, effect));
            tokio::task::yield_now().await;
        }

        let service = std::any::type_name::<S>();
        tracing::info!(
            service,
            epoch,
            outstanding = count,
            "this node is now the leader"
        );
    }
}
