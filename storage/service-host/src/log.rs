//! The interface through which a service writes to its replicated log and reads consistently.

use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tokio::sync::oneshot;
use tokio::time::{sleep, timeout};

/// Pause before a failed read barrier is tried again.
const READ_RETRY_INTERVAL: Duration = Duration::from_millis(20);

/// The outcome of one attempt: the encoded responses to the entry's commands.
pub type Proposal = Pin<Box<dyn Future<Output = Result<Bytes, AttemptError>> + Send>>;
/// Called when this node, as the leader, has appended an entry that is not durable yet.
pub type OnAccepted = Box<dyn FnOnce() + Send>;
/// Called exactly once, on any thread, with the outcome of one attempt.
pub type OnOutcome = Box<dyn FnOnce(Result<Bytes, AttemptError>) + Send>;

/// The reason why one attempt to append an entry failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum AttemptError {
    /// The entry was not applied, because there is no leader or the leader is overloaded.
    #[error("{0}")]
    Unavailable(String),
    /// The entry was not applied for another reason, such as its size or a full disk.
    #[error("{0}")]
    Rejected(String),
    /// The entry may have been applied, or may be applied later.
    #[error("{}", unknown_outcome(.0))]
    Unknown(String),
}

/// Formats the message for an unknown outcome. `reason` may be the log's own message, which already
/// has the suffix.
pub(crate) fn unknown_outcome(reason: &str) -> String {
    const SUFFIX: &str = "; the write may or may not have been applied";
    format!("{}{SUFFIX}", reason.trim_end_matches(SUFFIX))
}

/// Appends entries to one replicated log.
///
/// Each call is a single attempt, which the log ends after at most 10 s. Implementations must not
/// retry, because only the submitter knows its deadline and whether a repetition is safe.
pub trait Proposer: Send + Sync {
    /// Proposes `entry` to the leader, which may be another node.
    fn propose(&self, entry: Bytes, on_accepted: Option<OnAccepted>) -> Proposal;

    /// Proposes `entry` only if this node is the leader. It is meant for a service that forwards
    /// requests itself.
    ///
    /// The default implementation suits a log with one replica, and needs a Tokio runtime.
    fn propose_locally(&self, entry: Bytes, on_outcome: OnOutcome) {
        let proposal = self.propose(entry, None);
        tokio::spawn(async { on_outcome(proposal.await) });
    }
}

/// The read barrier of one replicated log.
pub trait Barrier: Send + Sync {
    /// Calls `done` with true once this node has applied everything that is committed now, or with
    /// false if no leader confirms that. `done` may run on any thread.
    fn confirm(&self, done: Box<dyn FnOnce(bool) + Send>);
}

impl dyn Barrier {
    /// Waits for the result of one [`confirm`](Barrier::confirm).
    pub async fn confirmed(&self) -> bool {
        let (sender, result) = oneshot::channel();
        self.confirm(Box::new(move |is_confirmed| {
            let _ = sender.send(is_confirmed);
        }));
        result.await.unwrap_or(false)
    }
}

/// Waits until this node has applied everything that is committed now in each of several logs.
/// Returns false if that takes longer than `limit`.
pub async fn wait_for_barriers(barriers: &[Arc<dyn Barrier>], limit: Duration) -> bool {
    let all_confirmed = async {
        for barrier in barriers {
            while !barrier.confirmed().await {
                sleep(READ_RETRY_INTERVAL).await;
            }
        }
    };
    timeout(limit, all_confirmed).await.is_ok()
}

/// Returns a [`Proposer`] that calls `propose`.
pub fn proposer_fn<F>(
    propose: impl Fn(Bytes, Option<OnAccepted>) -> F + Send + Sync + 'static,
) -> Arc<dyn Proposer>
where
    F: Future<Output = Result<Bytes, AttemptError>> + Send + 'static,
{
    struct ProposerFn<P>(P);

    impl<P, F> Proposer for ProposerFn<P>
    where
        P: Fn(Bytes, Option<OnAccepted>) -> F + Send + Sync,
        F: Future<Output = Result<Bytes, AttemptError>> + Send + 'static,
    {
        fn propose(&self, entry: Bytes, on_accepted: Option<OnAccepted>) -> Proposal {
            Box::pin(self.0(entry, on_accepted))
        }
    }

    Arc::new(ProposerFn(propose))
}

/// Returns a [`Barrier`] that immediately reports the result of `is_current`.
pub fn barrier_fn(is_current: impl Fn() -> bool + Send + Sync + 'static) -> Arc<dyn Barrier> {
    struct BarrierFn<F>(F);

    impl<F: Fn() -> bool + Send + Sync> Barrier for BarrierFn<F> {
        fn confirm(&self, done: Box<dyn FnOnce(bool) + Send>) {
            done(self.0());
        }
    }

    Arc::new(BarrierFn(is_current))
}
