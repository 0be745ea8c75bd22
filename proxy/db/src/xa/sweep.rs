//! XA recovery: resolves the prepared branches that sessions, earlier runs and failed proxies have
//! left on a database.

use std::time::Duration;

use tokio::time::sleep;

use super::decisions::Decisions;
use super::server::{Server, say};
use super::{Branch, Logs, Resolution, TransactionId};
use crate::backend::BackendError;

/// `XAER_NOTA`: the branch does not exist, or the connection that owns it is still open.
const NOT_A_BRANCH: u16 = 1397;
/// `XA_RBROLLBACK`: the server rolled back the branch, or the branch changed nothing.
const ROLLED_BACK: u16 = 1402;
/// Maximum number of attempts to resolve a branch while its owning connection is being killed.
const TRIES: u32 = 20;
const PAUSE: Duration = Duration::from_millis(50);

/// Branch counts from one recovery sweep of a database.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Sweep {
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

impl Sweep {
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
pub(crate) enum End {
    AsWanted,
    /// The server had already rolled back the branch.
    Undone,
    /// The branch no longer exists, and its outcome is unknown.
    Gone,
}

/// Commits or rolls back a branch. Kills the owning connection if it is still open, because it
/// blocks all others from resolving the branch.
pub(crate) async fn end(
    server: &mut impl Server,
    branch: &Branch,
    commits: bool,
) -> Result<End, BackendError> {
    let verb = if commits { "COMMIT" } else { "ROLLBACK" };
    let sql = [format!("XA {verb} {branch}")];
    for _ in 0..TRIES {
        match say(server, &sql).await {
            Ok(()) => return Ok(End::AsWanted),
            Err(error) if error.number() == Some(ROLLED_BACK) => return Ok(End::Undone),
            Err(error) if error.number() == Some(NOT_A_BRANCH) => {
                // The server returns this error both for a finished branch and for one whose owner
                // is still connected. `XA RECOVER` distinguishes the two.
                if !server.branches().await?.contains(branch) {
                    return Ok(End::Gone);
                }
                // Ignore errors, because the connection may have closed in the meantime.
                let _ = say(server, &[format!("KILL {}", branch.connection)]).await;
                sleep(PAUSE).await;
            }
            Err(error) => return Err(error),
        }
    }
    Err(BackendError::Lost {
        name: server.name().clone(),
        why: format!(
            "cannot resolve branch {branch} while connection {} is open",
            branch.connection
        ),
    })
}

/// Sweeps a server that has no replicas.
#[cfg(test)]
pub(crate) async fn sweep(logs: &Logs, server: &mut impl Server) -> Result<Sweep, BackendError> {
    let name = server.name().clone();
    sweep_shard(logs, server, &[&name]).await
}

/// Lists the prepared branches of a primary and resolves those whose outcome is known.
///
/// `members` names all data sources of its shard. A decision names the primary of its time, and a
/// promoted replica inherits that primary's branches.
pub(crate) async fn sweep_shard(
    logs: &Logs,
    server: &mut impl Server,
    members: &[&str],
) -> Result<Sweep, BackendError> {
    let name = server.name().clone();
    let mut sweep = Sweep::default();
    let logs_now = logs.all();

    // Collect the unfinished transactions before listing the branches. One decided later could be
    // missing from the list and be mistaken for committed.
    let unfinished: Vec<Vec<_>> = logs_now
        .iter()
        .map(|log| {
            members
                .iter()
                .flat_map(|member| log.unfinished(member))
                .collect()
        })
        .collect();
    let branches = server.branches().await?;

    for branch in &branches {
        // Only the holder of a branch's log can tell whether a commit was decided.
        let Some(log) = logs_now.iter().find(|log| log.name == branch.log) else {
            sweep.foreign += u64::from(!logs.is_of_neighbour(branch));
            continue;
        };
        let id = branch.id;
        match log.fate(id) {
            Resolution::Unknown => sweep.foreign += 1,
            Resolution::Live => {}
            Resolution::Commit => {
                let outcome = end(server, branch, true).await?;
                if outcome == End::Undone
                    && members.iter().any(|member| log.has_written(id, member))
                {
                    sweep.lost += 1;
                    tracing::error!(transaction = %id, database = %name, "the server rolled back a branch that was decided to commit");
                } else if outcome == End::Gone {
                    sweep.count_absent(log, id, members);
                } else {
                    sweep.committed += 1;
                    tracing::info!(transaction = %id, database = %name, "recovery committed a branch");
                }
                members.iter().for_each(|member| log.finish(id, member));
            }
            Resolution::Rollback => {
                end(server, branch, false).await?;
                sweep.rolled_back += 1;
                tracing::info!(transaction = %id, database = %name, "recovery rolled back a branch that has no commit decision");
            }
        }
    }

    // Every branch is prepared before the decision is logged. A decided branch that is no longer
    // listed has therefore been committed, unless the database lost it.
    for (log, unfinished) in logs_now.iter().zip(unfinished) {
        for id in unfinished {
            let is_it = |branch: &Branch| (branch.log, branch.id) == (log.name, id);
            if !branches.iter().any(is_it) {
                sweep.count_absent(log, id, members);
                members.iter().for_each(|member| log.finish(id, member));
            }
        }
        // Keep an adopted log while one of its branches awaits an operator, who can resolve it only
        // on the proxy that holds the log.
        let waits = |it: &Branch| it.log == log.name && log.fate(it.id) == Resolution::Unknown;
        if !branches.iter().any(waits) {
            members.iter().for_each(|member| logs.swept(log, member));
        }
    }

    if sweep.inherited > 0 {
        tracing::warn!(
            database = %name,
            branches = sweep.inherited,
            "branches that an earlier run decided to commit are no longer prepared and are assumed committed: verify them if the database failed over in the meantime"
        );
    }
    sweep.listed = branches;
    Ok(sweep)
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::xa::Participant;

    /// A database that has no prepared branches, as after a failover to a lagging replica.
    struct Empty(Arc<str>);

    impl Server for Empty {
        fn name(&self) -> &Arc<str> {
            &self.0
        }

        async fn tell(&mut self, _: &[String]) -> Result<(), BackendError> {
            Ok(())
        }

        async fn hear(&mut self, _: usize) -> Result<(), BackendError> {
            Ok(())
        }

        async fn branches(&mut self) -> Result<Vec<Branch>, BackendError> {
            Ok(Vec::new())
        }
    }

    async fn absent(logs: &Logs, database: &str) -> (u64, u64) {
        let swept = sweep(logs, &mut Empty(database.into())).await.unwrap();
        (swept.unconfirmed, swept.inherited)
    }

    #[tokio::test]
    async fn a_decided_branch_that_disappears_is_counted_once() {
        let directory = tempfile::tempdir().unwrap();
        let logs = Logs::on_disk(directory.path()).unwrap();
        let participants = [("confirmed", true), ("lost", true), ("reader", false)];
        let participants = participants.map(|(source, has_written)| Participant {
            source: source.into(),
            has_written,
        });
        let mut transaction = logs.begin();
        transaction.decide(participants.into()).await.unwrap();
        transaction.finish("confirmed");
        assert_eq!(absent(&logs, "lost").await, (0, 0), "the session is active");
        drop(transaction);
        assert_eq!(absent(&logs, "confirmed").await, (0, 0));
        assert_eq!(absent(&logs, "reader").await, (0, 0));
        assert_eq!(absent(&logs, "lost").await, (1, 0));
        assert_eq!(absent(&logs, "lost").await, (0, 0));

        drop(logs);
        // The writer thread releases the directory asynchronously.
        let reopen = async || Logs::on_disk(directory.path());
        let reopened = diwan_testkit::eventually_async("the directory lock", reopen).await;
        assert_eq!(absent(&reopened, "lost").await, (0, 1));
    }
}
