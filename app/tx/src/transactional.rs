//! Runs work in a global transaction. Source:
//! apache/incubator-seata:tm/src/main/java/org/apache/seata/tm/api/TransactionalTemplate.java.

use std::any::Any;
use std::future::{Future, poll_fn};
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::pin::pin;
use std::str::FromStr;
use std::time::{Duration, Instant};

use diwan_app_trace::{Tracer, traced_recorded};
use diwan_core_call::{Record, now_ns};
use diwan_core_metrics::{CallMeter, Side};
use diwan_wire_seata::{BranchType, GlobalStatus};

use crate::context::{current_xid, in_branch, outside};
use crate::{TransactionError, TxClient};

/// Specifies how transactional work relates to an enclosing transaction.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Propagation {
    /// Joins the current transaction, or begins one if there is none.
    #[default]
    Required,
    /// Always begins a new transaction.
    RequiresNew,
    /// Joins the current transaction, or runs without one if there is none.
    Supports,
    /// Always runs outside any transaction.
    NotSupported,
    /// Fails if there is a current transaction.
    Never,
    /// Joins the current transaction, and fails if there is none.
    Mandatory,
}

impl Propagation {
    /// All propagation modes.
    pub const ALL: [Self; 6] = [
        Self::Required,
        Self::RequiresNew,
        Self::Supports,
        Self::NotSupported,
        Self::Never,
        Self::Mandatory,
    ];

    /// Returns Seata's name for this mode, in lower case.
    pub fn name(self) -> &'static str {
        match self {
            Self::Required => "required",
            Self::RequiresNew => "requires_new",
            Self::Supports => "supports",
            Self::NotSupported => "not_supported",
            Self::Never => "never",
            Self::Mandatory => "mandatory",
        }
    }
}

impl FromStr for Propagation {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let mut modes = Self::ALL.into_iter();
        let found = modes.find(|mode| mode.name().eq_ignore_ascii_case(text));
        found.ok_or_else(|| format!("unknown propagation mode {text:?}"))
    }
}

/// Settings for running work in a global transaction.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Transactional {
    /// Transaction name, as shown by the coordinator.
    pub name: String,
    /// Timeout after which the transaction is rolled back.
    pub timeout: Duration,
    /// Behaviour inside an enclosing transaction.
    pub propagation: Propagation,
}

impl Transactional {
    /// Returns Seata's defaults: [`Propagation::Required`] and a timeout of one minute.
    pub fn new(name: impl Into<String>) -> Self {
        Self {
            name: name.into(),
            timeout: Duration::from_secs(60),
            propagation: Propagation::default(),
        }
    }

    /// Runs `work` according to the propagation mode.
    ///
    /// If this call begins the transaction, `Ok` commits it, and an `Err`, a panic or cancellation
    /// rolls it back. If it joins an existing transaction, the initiator decides the outcome. If a
    /// rollback request fails, the coordinator rolls back at the timeout.
    ///
    /// # Errors
    ///
    /// Returns the error of `work`, or the reason why the transaction could not begin or commit.
    pub async fn run<T, E, F>(&self, client: &TxClient, work: F) -> Result<T, E>
    where
        F: Future<Output = Result<T, E>>,
        E: From<TransactionError>,
    {
        let current = current_xid();
        match (self.propagation, current) {
            (Propagation::Required | Propagation::Supports | Propagation::Mandatory, Some(_))
            | (Propagation::Supports | Propagation::Never, None) => work.await,
            (Propagation::NotSupported, _) => outside(work).await,
            (Propagation::Never, Some(xid)) => {
                let name = self.name.clone();
                Err(TransactionError::InTransaction { name, xid }.into())
            }
            (Propagation::Mandatory, None) => {
                Err(TransactionError::NotInTransaction(self.name.clone()).into())
            }
            (Propagation::Required, None) | (Propagation::RequiresNew, _) => {
                let calls = CallMeter::new(Side::Transaction, &self.name, "run");
                let began_ns = now_ns();
                let launched = async {
                    let result = self.run_in_new_transaction(client, work).await;
                    let record = Record::until_now(began_ns, result.is_err());
                    calls.record(&record);
                    (result, record)
                };
                traced_recorded(&self.name, began_ns, launched).await
            }
        }
    }

    /// Begins a global transaction and runs `work` in it. Commits if the work succeeds within the
    /// timeout, and rolls back if it fails, panics or takes too long.
    async fn run_in_new_transaction<T, E, F>(&self, client: &TxClient, work: F) -> Result<T, E>
    where
        F: Future<Output = Result<T, E>>,
        E: From<TransactionError>,
    {
        let started_at = Instant::now();
        let xid = client
            .begin(&self.name, self.timeout)
            .await
            .map_err(TransactionError::Begin)?;

        if Tracer::global().is_on() {
            diwan_app_trace::set("seata.xid", xid.clone());
        }

        // The guard rolls back if this future is dropped. Clearing its `xid` disarms it.
        let mut rollback_guard = RollbackOnDrop {
            client,
            xid: Some(xid.clone()),
        };

        let work = in_branch(xid.as_str().into(), BranchType::At, work);
        match catch_panic(work).await {
            Ok(Ok(value)) if started_at.elapsed() <= self.timeout => {
                // Disarm it first, because a rollback must not follow a commit that may have been
                // sent.
                rollback_guard.xid = None;
                commit_result(&xid, client.commit(&xid).await)?;
                Ok(value)
            }
            Ok(Ok(_)) => {
                let status = roll_back(client, &xid).await;
                rollback_guard.xid = None;
                let status = status.unwrap_or(GlobalStatus::TimeoutRollbacking);
                Err(TransactionError::TimedOut { xid, status }.into())
            }
            Ok(Err(error)) => {
                roll_back(client, &xid).await;
                rollback_guard.xid = None;
                Err(error)
            }
            Err(panic) => {
                roll_back(client, &xid).await;
                rollback_guard.xid = None;
                resume_unwind(panic)
            }
        }
    }
}

/// Drop guard that rolls the transaction back if its work is cancelled.
struct RollbackOnDrop<'c> {
    client: &'c TxClient,
    xid: Option<String>,
}

impl Drop for RollbackOnDrop<'_> {
    fn drop(&mut self) {
        if let Some(xid) = &self.xid {
            tracing::warn!(xid, "the transaction's work was cancelled; rolling back");
            self.client.roll_back_in_background(xid);
        }
    }
}

async fn catch_panic<F: Future>(work: F) -> Result<F::Output, Box<dyn Any + Send>> {
    let mut work = pin!(work);
    poll_fn(|cx| {
        // Unwind safety holds because the future is not polled again after a panic.
        match catch_unwind(AssertUnwindSafe(|| work.as_mut().poll(cx))) {
            Ok(poll) => poll.map(Ok),
            Err(panic) => std::task::Poll::Ready(Err(panic)),
        }
    })
    .await
}

async fn roll_back(client: &TxClient, xid: &str) -> Option<GlobalStatus> {
    match client.rollback(xid).await {
        Ok(status) => Some(status),
        Err(error) => {
            tracing::warn!(xid, %error, "the rollback request failed; the coordinator will roll back at the transaction's timeout");
            None
        }
    }
}

/// Converts the coordinator's response to a commit into a result.
fn commit_result(
    xid: &str,
    response: Result<GlobalStatus, crate::TxError>,
) -> Result<(), TransactionError> {
    let xid = xid.to_owned();
    let status = match response {
        Ok(status) => status,
        Err(error) => return Err(TransactionError::Commit { xid, error }),
    };

    match status {
        GlobalStatus::Committed
        | GlobalStatus::Committing
        | GlobalStatus::CommitRetrying
        | GlobalStatus::AsyncCommitting => Ok(()),
        GlobalStatus::TimeoutRollbacking
        | GlobalStatus::TimeoutRollbackRetrying
        | GlobalStatus::TimeoutRollbacked
        | GlobalStatus::TimeoutRollbackFailed => Err(TransactionError::TimedOut { xid, status }),
        GlobalStatus::Rollbacking
        | GlobalStatus::RollbackRetrying
        | GlobalStatus::Rollbacked
        | GlobalStatus::RollbackFailed
        | GlobalStatus::RollbackRetryTimeout => Err(TransactionError::RolledBack { xid, status }),
        GlobalStatus::UnKnown
        | GlobalStatus::Begin
        | GlobalStatus::CommitFailed
        | GlobalStatus::Finished
        | GlobalStatus::CommitRetryTimeout
        | GlobalStatus::Deleting
        | GlobalStatus::StopCommitOrCommitRetry
        | GlobalStatus::StopRollbackOrRollbackRetry => {
            Err(TransactionError::Unknown { xid, status })
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_committing_statuses_count_as_a_successful_commit() {
        for status in GlobalStatus::ALL.iter().copied() {
            let name = status.name();
            let result = commit_result("x", Ok(status));
            let is_commit = name.contains("Commit") && !name.contains("Fail");
            let is_commit = is_commit && !name.contains("Timeout") && !name.contains("Stop");
            assert_eq!(result.is_ok(), is_commit, "{name}");
            if let Err(error) = result {
                let is_rollback = name.contains("ollback") && !name.contains("Stop");
                assert_eq!(error.was_not_committed(), is_rollback, "{name}");
            }
        }

        let lost = crate::TxError::ConnectionLost("x".into());
        let error = commit_result("x", Err(lost)).unwrap_err();
        assert!(!error.was_not_committed());
    }

    #[test]
    fn names_of_propagations_are_read_in_either_case() {
        for mode in Propagation::ALL {
            assert_eq!(mode.name().to_uppercase().parse(), Ok(mode));
        }
        assert!("nested".parse::<Propagation>().is_err());
    }
}
