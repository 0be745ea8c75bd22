//! XA recovery: resolves the prepared branches that sessions, earlier runs and failed proxies have
//! left on a database.

use std::time::Duration;

use tokio::time::sleep;

use super::decisions::Decisions;
use super::server::{XaServer, run_statements};
use super::{Branch, DecisionLogs, Resolution, TransactionId};
use crate::backend::BackendError;

/// `XAER_NOTA`: the branch does not exist, or the connection that owns it is still open.
const XAER_NOTA: u16 = 1397;
/// `XA_RBROLLBACK`: the server rolled back the branch, or the branch changed nothing.
const ROLLED_BACK: u16 = 1402;
/// Maximum number of attempts to resolve a branch while its owning connection is being killed.
const ATTEMPTS_MAX: u32 = 20;
const RETRY_DELAY: Duration = Duration::from_millis(50);

/// Branch counts from one recovery sweep of a database.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct SweepReport {
    /// The branches that were prepared at the start.
    pub(crate) listed: Vec<Branch>,
    pub(crate) committed: u64,
    pub(crate) rolled_back: u64,
    /// Branches that were decided to commit but were rolled back by the server.
    pub(crate) lost: u64,
    /// Branches that this process decided to commit and that disappeared without a confirmation.
    /// Either the confirmation was lost, or the database has lost the branch.
    pub(crate) unconfirmed: u64,
    /// Absent branches that an earlier owner of the log decided to commit. Confirmations are not
    /// logged, so this includes the transactions that completed in that owner's last seconds.
    pub(crate) inherited: u64,
    /// Branches of an unknown log, or of a state that this log lacks. An operator must resolve
    /// them.
    pub(crate) foreign: u64,
}

impl SweepReport {
    /// Records that a decided branch has disappeared, unless its commit has been confirmed or it
    /// changed no rows.
    fn count_absent(&mut self, log: &Decisions, id: TransactionId, members: &[&str]) {
        let Some(database) = members.iter().find(|member| log.has_written(id, member)) else {
            return;
        };
        if log.is_inherited(id) {
            self.inherited += 1;
            tracing::debug!(transaction = %id, database, "branch of an earlier run is absent");
        } else {
            self.unconfirmed += 1;
            tracing::error!(
                transaction = %id,
                database,
                "a branch disappeared before its commit was confirmed: verify that the database has its changes"
            );
        }
    }
}

/// Result of committing or rolling back a branch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum BranchOutcome {
    Resolved,
    /// The server had already rolled back the branch.
    AlreadyRolledBack,
    /// The branch no longer exists, and its outcome is unknown.
    Missing,
}

/// Commits or rolls back a branch. Kills the owning connection if it is still open, because it
/// blocks all others from resolving the branch.
pub(crate) async fn resolve_branch(
    server: &mut impl XaServer,
    branch: &Branch,
    commits: bool,
) -> Result<BranchOutcome, BackendError> {
    let verb = if commits { "COMMIT" } else { "ROLLBACK" };
    let sql = [format!("XA {verb} {branch}")];

    for _ in 0..ATTEMPTS_MAX {
        match run_statements(server, &sql).await {
            Ok(()) => return Ok(BranchOutcome::Resolved),
            Err(error) if error.error_number() == Some(ROLLED_BACK) => {
                return Ok(BranchOutcome::AlreadyRolledBack);
            }
            Err(error) if error.error_number() == Some(XAER_NOTA) => {
                // The server returns this error both for a finished branch and for one whose owner
                // is still connected. `XA RECOVER` distinguishes the two.
                if !server.list_prepared().await?.contains(branch) {
                    return Ok(BranchOutcome::Missing);
                }
                // Ignore errors, because the connection may have closed in the meantime.
                let _ = run_statements(server, &[format!("KILL {}", branch.connection)]).await;
                sleep(RETRY_DELAY).await;
            }
            Err(error) => return Err(error),
        }
    }

    Err(BackendError::Lost {
        name: server.name().clone(),
        reason: format!(
            "cannot resolve branch {branch} while connection {} is open",
            branch.connection
        ),
    })
}

/// Sweeps a server that has no replicas.
#[cfg(test)]
pub(crate) async fn sweep_server(
    logs: &DecisionLogs,
    server: &mut impl XaServer,
) -> Result<SweepReport, BackendError> {
    let name = server.name().clone();
    sweep_shard(logs, server, &[&name]).await
}

/// Lists the prepared branches of a primary and resolves those whose outcome is known.
///
/// `members` names all data sources of its shard. A decision names the primary of its time, and a
/// promoted replica inherits that primary's branches.
pub(crate) async fn sweep_shard(
    logs: &DecisionLogs,
    server: &mut impl XaServer,
    members: &[&str],
) -> Result<SweepReport, BackendError> {
    let name = server.name().clone();
    let mut report = SweepReport::default();
    let held_logs = logs.all_logs();

    // Collect the unfinished transactions before listing the branches. One decided later could be
    // missing from the list and be mistaken for committed.
    let unfinished: Vec<Vec<_>> = held_logs
        .iter()
        .map(|log| {
            members
                .iter()
                .flat_map(|member| log.unfinished(member))
                .collect()
        })
        .collect();
    let branches = server.list_prepared().await?;

    for branch in &branches {
        // Only the holder of a branch's log can tell whether a commit was decided.
        let Some(log) = held_logs.iter().find(|log| log.name == branch.log) else {
            report.foreign += u64::from(!logs.belongs_to_peer(branch));
            continue;
        };

        let id = branch.id;
        match log.resolution_for(id) {
            Resolution::Unknown => report.foreign += 1,
            Resolution::Live => {}
            Resolution::Commit => {
                commit_decided_branch(server, branch, log, members, &mut report).await?
            }
            Resolution::Rollback => {
                resolve_branch(server, branch, false).await?;
                report.rolled_back += 1;
                tracing::info!(transaction = %id, database = %name, "recovery rolled back a branch that has no commit decision");
            }
        }
    }

    // Every branch is prepared before the decision is logged. A decided branch that is no longer
    // listed has therefore been committed, unless the database lost it.
    for (log, unfinished) in held_logs.iter().zip(unfinished) {
        for id in unfinished {
            let is_same_transaction = |branch: &Branch| (branch.log, branch.id) == (log.name, id);
            if !branches.iter().any(is_same_transaction) {
                report.count_absent(log, id, members);
                members
                    .iter()
                    .for_each(|member| log.confirm_branch(id, member));
            }
        }

        // Keep an adopted log while one of its branches awaits an operator, who can resolve it only
        // on the proxy that holds the log.
        let awaits_operator = |branch: &Branch| {
            branch.log == log.name && log.resolution_for(branch.id) == Resolution::Unknown
        };
        if !branches.iter().any(awaits_operator) {
            members
                .iter()
                .for_each(|member| logs.record_sweep(log, member));
        }
    }

    if report.inherited > 0 {
        tracing::warn!(
            database = %name,
            branches = report.inherited,
            "branches that an earlier run decided to commit are no longer prepared and are assumed committed: verify them if the database failed over in the meantime"
        );
    }
    report.listed = branches;
    Ok(report)
}

/// Commits a branch whose commit decision is in `log`, counts the outcome in `report`, and confirms
/// the branch for all `members` of the shard.
async fn commit_decided_branch(
    server: &mut impl XaServer,
    branch: &Branch,
    log: &Decisions,
    members: &[&str],
    report: &mut SweepReport,
) -> Result<(), BackendError> {
    let name = server.name().clone();
    let id = branch.id;

    let outcome = resolve_branch(server, branch, true).await?;
    // A branch that only locked rows is also reported as rolled back, and nothing is lost then.
    if outcome == BranchOutcome::AlreadyRolledBack
        && members.iter().any(|member| log.has_written(id, member))
    {
        report.lost += 1;
        tracing::error!(transaction = %id, database = %name, "the server rolled back a branch that was decided to commit");
    } else if outcome == BranchOutcome::Missing {
        report.count_absent(log, id, members);
    } else {
        report.committed += 1;
        tracing::info!(transaction = %id, database = %name, "recovery committed a branch");
    }

    members
        .iter()
        .for_each(|member| log.confirm_branch(id, member));
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::xa::Participant;

    /// A database that has no prepared branches, as after a failover to a lagging replica.
    struct EmptyServer(Arc<str>);

    impl XaServer for EmptyServer {
        fn name(&self) -> &Arc<str> {
            &self.0
        }

        async fn send_statements(&mut self, _: &[String]) -> Result<(), BackendError> {
            Ok(())
        }

        async fn read_responses(&mut self, _: usize) -> Result<(), BackendError> {
            Ok(())
        }

        async fn list_prepared(&mut self) -> Result<Vec<Branch>, BackendError> {
            Ok(Vec::new())
        }
    }

    async fn absent_counts(logs: &DecisionLogs, database: &str) -> (u64, u64) {
        let swept = sweep_server(logs, &mut EmptyServer(database.into()))
            .await
            .unwrap();
        (swept.unconfirmed, swept.inherited)
    }

    #[tokio::test]
    async fn a_decided_branch_that_disappears_is_counted_once() {
        let directory = tempfile::tempdir().unwrap();
        let logs = DecisionLogs::on_disk(directory.path()).unwrap();
        let participants = [("confirmed", true), ("lost", true), ("reader", false)].map(
            |(source, has_written)| Participant {
                source: source.into(),
                has_written,
            },
        );

        let mut transaction = logs.begin();
        transaction
            .log_commit_decision(participants.into())
            .await
            .unwrap();
        transaction.confirm_branch("confirmed");
        assert_eq!(
            absent_counts(&logs, "lost").await,
            (0, 0),
            "the session is active"
        );
        drop(transaction);
        assert_eq!(absent_counts(&logs, "confirmed").await, (0, 0));
        assert_eq!(absent_counts(&logs, "reader").await, (0, 0));
        assert_eq!(absent_counts(&logs, "lost").await, (1, 0));
        assert_eq!(absent_counts(&logs, "lost").await, (0, 0));

        drop(logs);
        // The writer thread releases the directory asynchronously.
        let reopen = async || DecisionLogs::on_disk(directory.path());
        let reopened = diwan_testkit::eventually_async("the directory lock", reopen).await;
        assert_eq!(absent_counts(&reopened, "lost").await, (0, 1));
    }
}
