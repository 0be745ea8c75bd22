//! Finishes what sessions, earlier runs of the proxy and proxies that are gone have left on a database.

use std::time::Duration;

use tokio::time::sleep;

use super::decisions::Decisions;
use super::server::{Server, say};
use super::{Branch, Logs, Resolution, TransactionId};
use crate::backend::BackendError;

/// No such branch, or its owner is still connected.
const NOT_A_BRANCH: u16 = 1397;
/// Nothing was changed in it, or the server has undone it.
const ROLLED_BACK: u16 = 1402;
/// How often a branch is tried whose owner has just been ended.
const TRIES: u32 = 20;
const PAUSE: Duration = Duration::from_millis(50);

/// What one look at a database has come to.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Sweep {
    pub(crate) committed: u64,
    pub(crate) rolled_back: u64,
    /// Branches of a transaction that was to be committed, and that the server has undone.
    pub(crate) lost: u64,
    /// Branches that this process decided to commit and that disappeared without a confirmation.
    /// Either the confirmation was lost, or the database has lost the branch.
    pub(crate) unconfirmed: u64,
    /// Absent branches that an earlier owner of the log decided to commit. Confirmations are not
    /// logged, so this includes the transactions that completed in that owner's last seconds.
    pub(crate) inherited: u64,
    /// Branches of proxies with other logs, or of a later state of this one: an operator's affair.
    pub(crate) foreign: u64,
}

impl Sweep {
    /// Records that a decided branch has disappeared, unless its commit has been confirmed or it
    /// changed no rows.
    fn count_absent(&mut self, log: &Decisions, id: TransactionId, database: &str) {
        if !log.has_written(id, database) {
            return;
        }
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

/// How a branch has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum End {
    AsWanted,
    /// The server had undone it.
    Undone,
    /// The branch no longer exists, and its outcome is unknown.
    Gone,
}

/// Ends a branch. Its owner, who alone could do so while connected, is disconnected.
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
                // The same answer means that it is over, and that its owner lives.
                if !server.branches().await?.contains(branch) {
                    return Ok(End::Gone);
                }
                // It may have left by itself.
                let _ = say(server, &[format!("KILL {}", branch.connection)]).await;
                sleep(PAUSE).await;
            }
            Err(error) => return Err(error),
        }
    }
    Err(BackendError::Lost {
        name: server.name().clone(),
        why: format!(
            "branch {branch} cannot be ended while connection {} lives",
            branch.connection
        ),
    })
}

/// Looks at all prepared branches of a database, and ends those whose fate is known.
pub(crate) async fn sweep(logs: &Logs, server: &mut impl Server) -> Result<Sweep, BackendError> {
    let name = server.name().clone();
    let mut sweep = Sweep::default();
    let logs_now = logs.all();
    // In this order: what is decided later may not be prepared here yet.
    let unfinished: Vec<_> = logs_now.iter().map(|log| log.unfinished(&name)).collect();
    let branches = server.branches().await?;
    for branch in &branches {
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
                if outcome == End::Undone && log.has_written(id, &name) {
                    sweep.lost += 1;
                    tracing::error!(transaction = %id, database = %name, "was to be committed, and the server has rolled it back");
                } else if outcome == End::Gone {
                    sweep.count_absent(log, id, &name);
                } else {
                    sweep.committed += 1;
                    tracing::info!(transaction = %id, database = %name, "committed late");
                }
                log.finish(id, &name);
            }
            Resolution::Rollback => {
                end(server, branch, false).await?;
                sweep.rolled_back += 1;
                tracing::info!(transaction = %id, database = %name, "rolled back: there was no decision");
            }
        }
    }
    for (log, unfinished) in logs_now.iter().zip(unfinished) {
        for id in unfinished {
            let is_it = |branch: &Branch| (branch.log, branch.id) == (log.name, id);
            if !branches.iter().any(is_it) {
                sweep.count_absent(log, id, &name);
                log.finish(id, &name);
            }
        }
        // An operator can end a branch only where its log is.
        let waits = |it: &Branch| it.log == log.name && log.fate(it.id) == Resolution::Unknown;
        if !branches.iter().any(waits) {
            logs.swept(log, &name);
        }
    }
    if sweep.inherited > 0 {
        tracing::warn!(
            database = %name,
            branches = sweep.inherited,
            "branches that an earlier run decided to commit are no longer prepared and are assumed committed: verify them if the database failed over in the meantime"
        );
    }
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
        let mut reopened = Logs::on_disk(directory.path());
        for _ in 0..200 {
            if reopened.is_ok() {
                break;
            }
            sleep(PAUSE).await;
            reopened = Logs::on_disk(directory.path());
        }
        assert_eq!(absent(&reopened.unwrap(), "lost").await, (0, 1));
    }
}
