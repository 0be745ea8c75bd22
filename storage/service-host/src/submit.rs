//! The path of a command into the log: batching, one attempt per batch, and the retry loop.
//!
//! A submission has one deadline. No attempt starts after a failure past the deadline, but a
//! running attempt is never abandoned, because its outcome would then be unknown. The log ends an
//! attempt after at most 10 s.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use diwan_core_timer::Backoff;
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, sleep};

use crate::batch::{Batch, Batcher};
use crate::log::{AttemptError, OnAccepted, Proposal, Proposer, unknown_outcome};
use crate::service::Service;

/// The time for which a submission without a timeout of its own waits for a leader.
pub(crate) const LEADER_TIMEOUT: Duration = Duration::from_secs(2);
/// Pause while there is no leader or the leader is overloaded.
const UNAVAILABLE_PAUSE: Duration = Duration::from_millis(100);
/// Pause after a rejection.
const REJECTED_PAUSE: Duration = Duration::from_millis(20);
/// First and longest pause of the exponential backoff for idempotent commands.
const BACKOFF_MIN: Duration = Duration::from_millis(100);
const BACKOFF_MAX: Duration = Duration::from_secs(5);

/// The reason why a command has no response.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SubmitError {
    /// The command was not applied and never will be.
    #[error("{0}")]
    NotDone(String),
    /// The command may have been applied, or may be applied later.
    #[error("{}", unknown_outcome(.0))]
    Unknown(String),
}

impl From<AttemptError> for SubmitError {
    fn from(error: AttemptError) -> Self {
        match error {
            AttemptError::Unavailable(reason) | AttemptError::Rejected(reason) => {
                Self::NotDone(reason)
            }
            AttemptError::Unknown(reason) => Self::Unknown(reason),
        }
    }
}

/// The failures after which a submission is tried again.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum RetryPolicy {
    /// Only [`AttemptError::Unavailable`].
    Unavailable,
    /// Every failure that certainly applied nothing.
    NotApplied,
    /// Also unknown outcomes. The commands must be idempotent.
    Always,
}

/// A failed attempt returns its commands, so that a retry does not need a copy of them.
type AttemptOutcome<S> =
    Result<Vec<<S as Service>::Response>, (AttemptError, Vec<<S as Service>::Command>)>;

struct Waiter<S: Service> {
    outcome: oneshot::Sender<AttemptOutcome<S>>,
    accepted: Option<oneshot::Sender<()>>,
}

type Request<S> = (Vec<<S as Service>::Command>, Waiter<S>);

/// A handle to the task that batches a service's commands.
pub(crate) struct Submitter<S: Service> {
    proposer: Arc<dyn Proposer>,
    /// The queue of the batching task. Without it, each submission is an entry of its own.
    batching: Option<mpsc::UnboundedSender<Request<S>>>,
}

impl<S: Service> Clone for Submitter<S> {
    fn clone(&self) -> Self {
        Self {
            proposer: self.proposer.clone(),
            batching: self.batching.clone(),
        }
    }
}

impl<S: Service> Submitter<S> {
    /// Spawns the batching task, which ends when the last handle is dropped.
    pub(crate) fn start(proposer: Arc<dyn Proposer>) -> Self {
        let (sender, mut requests) = mpsc::unbounded_channel();
        let submitter = Self {
            proposer: proposer.clone(),
            batching: Some(sender),
        };

        tokio::spawn(async move {
            let mut received = Vec::new();
            let mut batcher = Batcher::<S, _>::default();
            while requests.recv_many(&mut received, S::BATCH_MAX).await > 0 {
                for (commands, waiter) in received.drain(..) {
                    batcher.push(commands, waiter);
                }
                // Entries are pipelined: none waits for the outcome of the previous one.
                while let Some(batch) = batcher.pop() {
                    tokio::spawn(propose_batch(&*proposer, batch));
                }
            }
        });

        submitter
    }

    pub(crate) fn without_batching(&self) -> Self {
        Self {
            proposer: self.proposer.clone(),
            batching: None,
        }
    }

    /// Applies `commands` in one entry, and returns the last attempt's error if that fails.
    /// `accepted` is notified if this node appends the first attempt as the leader.
    pub(crate) async fn submit(
        &self,
        mut commands: Vec<S::Command>,
        retry: RetryPolicy,
        timeout: Duration,
        mut accepted: Option<oneshot::Sender<()>>,
    ) -> Result<Vec<S::Response>, SubmitError> {
        let stopped = || SubmitError::Unknown("the host has stopped".into());
        let deadline = Instant::now() + timeout;
        let mut backoff = Backoff::new(BACKOFF_MIN, BACKOFF_MAX);

        loop {
            let (sender, outcome) = oneshot::channel();
            let waiter = Waiter {
                outcome: sender,
                accepted: accepted.take(),
            };
            match &self.batching {
                Some(queue) => queue.send((commands, waiter)).map_err(|_| stopped())?,
                None => propose_batch(&*self.proposer, Batch::single(commands, waiter)).await,
            }

            // A failed attempt returns the commands for the next one.
            let error;
            (error, commands) = match outcome.await.map_err(|_| stopped())? {
                Ok(responses) => return Ok(responses),
                Err(failure) => failure,
            };

            let has_expired = Instant::now() >= deadline;
            // Warn only for commands that must succeed. An unavailable log is reported only after
            // the deadline.
            if retry == RetryPolicy::Always
                && (has_expired || !matches!(error, AttemptError::Unavailable(_)))
            {
                tracing::warn!(why = %error, has_expired, "failed to commit a command");
            }

            // A rejected attempt was not applied. Other failures may have been, so only
            // `RetryPolicy::Always` repeats them.
            let pause = match (&error, retry) {
                _ if has_expired => return Err(error.into()),
                (AttemptError::Unavailable(_), _) => UNAVAILABLE_PAUSE,
                (AttemptError::Rejected(_), RetryPolicy::NotApplied) => REJECTED_PAUSE,
                (_, RetryPolicy::Always) => backoff.next_delay(),
                _ => return Err(error.into()),
            };
            sleep(pause).await;
        }
    }
}

/// Applies an encoded entry at most once, and waits up to 2 s for a leader. It is meant for a
/// state machine that is not a [`Service`] and therefore has no host.
/// # Errors
/// The entry was not applied, or its outcome is unknown.
pub async fn submit_entry(proposer: &dyn Proposer, entry: Bytes) -> Result<Bytes, SubmitError> {
    let deadline = Instant::now() + LEADER_TIMEOUT;
    loop {
        match proposer.propose(entry.clone(), None).await {
            Err(AttemptError::Unavailable(_)) if Instant::now() < deadline => {
                sleep(UNAVAILABLE_PAUSE).await;
            }
            outcome => return Ok(outcome?),
        }
    }
}

/// Proposes a batch as one entry. The future passes the outcome to its waiters.
fn propose_batch<S: Service>(
    proposer: &dyn Proposer,
    mut batch: Batch<S, Waiter<S>>,
) -> impl Future<Output = ()> + use<S> {
    let on_accepted = take_accept_callback(&mut batch);
    let proposal = proposer.propose(S::encode(&batch.commands), on_accepted);
    distribute_outcome(batch, proposal)
}

fn take_accept_callback<S: Service>(batch: &mut Batch<S, Waiter<S>>) -> Option<OnAccepted> {
    let waiters = batch.waiters.iter_mut();
    let senders: Vec<_> = waiters
        .filter_map(|(waiter, _)| waiter.accepted.take())
        .collect();
    if senders.is_empty() {
        return None;
    }
    Some(Box::new(move || {
        for sender in senders {
            let _ = sender.send(());
        }
    }))
}

/// Passes each request its part of the entry's outcome.
async fn distribute_outcome<S: Service>(batch: Batch<S, Waiter<S>>, proposal: Proposal) {
    let mut responses = proposal
        .await
        .map(|content| S::decode_responses(&content))
        .map(Vec::into_iter);
    let mut commands = batch.commands.into_iter();

    for (waiter, count) in batch.waiters {
        let response_counts = commands.as_slice()[..count].iter().map(S::response_count);
        let response_count: usize = response_counts.sum();

        let own_commands = commands.by_ref().take(count);
        let outcome = match &mut responses {
            Ok(responses) if responses.len() >= response_count => {
                own_commands.for_each(drop);
                Ok(responses.by_ref().take(response_count).collect())
            }
            Ok(responses) => {
                responses.for_each(drop);
                Err((unknown_command_error(), own_commands.collect()))
            }
            Err(error) => Err((error.clone(), own_commands.collect())),
        };
        // The submitter may have been cancelled.
        let _ = waiter.outcome.send(outcome);
    }
}

/// A state machine returns no response for a command that it cannot decode.
pub(crate) fn unknown_command_error() -> AttemptError {
    AttemptError::Rejected("the state machine does not support this command".into())
}
