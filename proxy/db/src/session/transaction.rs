//! A session's transactions, with one branch on each database that they access.

use std::collections::BTreeSet;
use std::sync::atomic::Ordering::Relaxed;

use diwan_wire_mysql::{ServerError, ServerStatus};

use super::{CommandError, HeldConnection, Session};
use crate::backend::{Backend, BackendError, concat_bytes};
use crate::xa::{self, Branch, CommitBranch, CommitOutcome, XaTransaction};

/// The way in which a transaction runs on its databases.
pub(crate) enum TransactionMode {
    /// XA branches, which support two-phase commit.
    Xa(XaTransaction),
    /// Independent local transactions, each started with this statement.
    Plain(Vec<u8>),
}

/// Returns the outcome of a LOCAL transaction whose `COMMIT` has failed on one database, after it
/// has succeeded on `committed_sources`.
fn failed_commit_outcome(error: &BackendError, committed_sources: &[String]) -> CommitOutcome {
    let unknown = |text: String| CommitOutcome::Unknown(ServerError::new(1180, b"08007", text));

    if !committed_sources.is_empty() {
        unknown(format!(
            "committed on {} but possibly not on the other databases, because \
             transactions are LOCAL: {error}",
            committed_sources.join(", ")
        ))
    } else if matches!(error, BackendError::Lost { .. }) {
        unknown(format!("the outcome of the commit is unknown: {error}"))
    } else {
        let text = format!("rolled back: {error}");
        CommitOutcome::RolledBack(ServerError::new(1180, b"40001", text))
    }
}

/// The purpose of a transaction.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum TransactionScope {
    /// An ordinary transaction, which data sources join on first use.
    Ordinary,
    /// A consistent snapshot of the primaries, which no further data source may join.
    Snapshot,
    /// The common snapshot of the queries of one read. The client is not in a transaction.
    Statement,
    /// A transaction that was rolled back without the client's knowledge, for this cause.
    Lost(&'static str),
}

pub(crate) struct Transaction {
    scope: TransactionScope,
    pub(crate) mode: TransactionMode,
    /// Characteristics specified by `SET TRANSACTION`.
    characteristics: Option<Vec<u8>>,
    pub(super) savepoints: Vec<Vec<u8>>,
    pub(crate) is_read_only: bool,
    /// Data sources that have joined the transaction. If the connection to one of them is lost, the
    /// whole transaction is rolled back.
    members: BTreeSet<usize>,
}

/// Quotes a name as an SQL identifier.
pub(crate) fn quote_identifier(name: &[u8]) -> Vec<u8> {
    let mut out = vec![b'`'];
    for byte in name {
        out.push(*byte);
        if *byte == b'`' {
            out.push(b'`');
        }
    }
    out.push(b'`');
    out
}

/// Returns the XA branch to commit on a connection, if it has one.
fn branch_to_commit(held: &mut HeldConnection) -> Option<CommitBranch<'_, Backend>> {
    Some(CommitBranch {
        branch: held.branch??,
        server: &mut held.backend,
        has_changed: held.has_changed,
        is_finished: false,
    })
}

/// Rolls back a connection's branch. Returns false if the connection must be closed to complete the
/// rollback.
async fn roll_back_branch(held: &mut HeldConnection) -> bool {
    let Some(branch) = held.branch.take() else {
        return true;
    };
    let outcome = match branch {
        Some(branch) => xa::roll_back_xa_branch(&mut held.backend, &branch).await,
        None => held.backend.run_control(&["ROLLBACK"]).await,
    };
    held.has_changed = false;
    held.backend.is_clean() || outcome.is_ok() && held.backend.has_locked_tables()
}

impl Session {
    /// Starts a transaction. Databases join it on first use.
    pub(crate) fn begin_transaction(&mut self, is_read_only: bool, is_snapshot: bool) {
        let characteristics = self.next_characteristics.take();
        let mode = match &self.cluster.logs {
            Some(logs) if !is_read_only && !is_snapshot && !self.has_table_locks() => {
                TransactionMode::Xa(logs.begin())
            }
            _ => {
                let mut options = Vec::new();
                if is_snapshot {
                    options.push("WITH CONSISTENT SNAPSHOT");
                }
                if is_read_only {
                    options.push("READ ONLY");
                }
                TransactionMode::Plain(
                    format!("START TRANSACTION {}", options.join(", ")).into_bytes(),
                )
            }
        };

        self.transaction = Some(Transaction {
            scope: TransactionScope::Ordinary,
            mode,
            characteristics,
            savepoints: Vec::new(),
            is_read_only,
            members: BTreeSet::new(),
        });
        self.update_status_flags();
    }

    /// Makes a transaction that a procedure has left open on a connection the session's own, so
    /// that the client's `COMMIT` and `ROLLBACK` reach it.
    pub(super) fn adopt_server_transaction(&mut self, source: usize) {
        let Some(held) = self.held.get_mut(&source) else {
            return;
        };
        if self.transaction.is_some() || held.backend.has_locked_tables() {
            return;
        }

        self.is_autocommit &= held.backend.is_autocommit;
        if !held.backend.is_clean() {
            held.branch = Some(None);
            held.has_changed = held.backend.has_written();
            self.transaction = Some(Transaction {
                scope: TransactionScope::Ordinary,
                mode: TransactionMode::Plain(b"START TRANSACTION".to_vec()),
                characteristics: None,
                savepoints: Vec::new(),
                is_read_only: false,
                members: BTreeSet::from([source]),
            });
        }
        self.update_status_flags();
    }

    pub(super) fn scope(&self) -> Option<TransactionScope> {
        self.transaction
            .as_ref()
            .map(|transaction| transaction.scope)
    }

    pub(super) fn set_scope(&mut self, scope: TransactionScope) {
        if let Some(transaction) = &mut self.transaction {
            transaction.scope = scope;
        }
        self.update_status_flags();
    }

    /// Returns whether a transaction is open that is more than the snapshot of one read.
    pub(super) fn is_in_transaction(&self) -> bool {
        self.scope()
            .is_some_and(|scope| scope != TransactionScope::Statement)
    }

    /// Updates the session status flags that are sent with each response.
    pub(crate) fn update_status_flags(&mut self) {
        let mut status = self.client.status & ServerStatus::MORE_RESULTS;
        if self.is_autocommit {
            status |= ServerStatus::AUTOCOMMIT;
        }
        if let Some(transaction) = &self.transaction
            && self.is_in_transaction()
        {
            status |= ServerStatus::IN_TRANSACTION;
            if transaction.is_read_only {
                status |= ServerStatus::READ_ONLY;
            }
        }
        if self.context.no_backslash_escapes {
            status |= ServerStatus::NO_BACKSLASH_ESCAPES;
        }
        if self.context.ansi_quotes && self.cluster.dialect.is_mariadb {
            status |= ServerStatus::ANSI_QUOTES;
        }

        self.client.status = status;
        self.handle.activity().is_in_transaction = self.transaction.is_some();
    }

    /// Joins a connection to the open transaction.
    pub(crate) async fn join_transaction(
        &mut self,
        held: &mut HeldConnection,
    ) -> Result<(), BackendError> {
        let Some(transaction) = &self.transaction else {
            return Ok(());
        };
        if held.branch.is_some() {
            return Ok(());
        }
        if let TransactionScope::Lost(cause) = transaction.scope {
            let name = held.backend.name.clone();
            let reason = format!("the transaction has been rolled back, because {cause}");
            return Err(BackendError::Lost { name, reason });
        }
        // A member that joins again is a new connection, which lacks the earlier changes.
        if transaction.members.contains(&held.backend.source) {
            let name = held.backend.name.clone();
            let reason =
                "a connection of the transaction was lost, together with its changes".into();
            return Err(BackendError::Lost { name, reason });
        }
        if transaction.scope == TransactionScope::Snapshot {
            let name = held.backend.name.clone();
            let reason = "it was not a reachable primary when the snapshot was taken; start a new transaction".into();
            return Err(BackendError::Unavailable { name, reason });
        }

        let mut statements = Vec::new();
        if !held.backend.is_autocommit {
            statements.push(b"SET SESSION autocommit = 1".to_vec());
        }
        if let Some(characteristics) = &transaction.characteristics {
            statements.push(concat_bytes(&[b"SET TRANSACTION ", &characteristics[..]]));
        }

        let branch = match &transaction.mode {
            TransactionMode::Xa(undecided) => {
                let branch = undecided.branch(held.backend.id);
                let start = format!("XA START {branch}");
                // If nothing else must run, `XA START` shares a round trip with the next command.
                if statements.is_empty() && transaction.savepoints.is_empty() {
                    held.backend.schedule_begin(start)
                } else {
                    statements.push(start.into_bytes())
                }
                Some(branch)
            }
            // `BEGIN` would release the table locks, so turn off autocommit instead.
            TransactionMode::Plain(_) if held.backend.has_locked_tables() => {
                statements.push(b"SET SESSION autocommit = 0".to_vec());
                None
            }
            TransactionMode::Plain(begin) => {
                statements.push(begin.clone());
                None
            }
        };

        // A connection that joins late needs the savepoints that the others already have.
        for savepoint in &transaction.savepoints {
            statements.push(concat_bytes(&[
                b"SAVEPOINT ",
                &quote_identifier(savepoint)[..],
            ]));
        }
        if !statements.is_empty() {
            held.backend.run_control(&statements).await?;
        }

        held.branch = Some(branch);
        if let Some(transaction) = &mut self.transaction {
            transaction.members.insert(held.backend.source);
        }
        Ok(())
    }

    /// Rolls back the open transaction, if there is one.
    pub(crate) async fn roll_back(&mut self) {
        let Some(transaction) = self.transaction.take() else {
            return;
        };
        if transaction.scope != TransactionScope::Statement {
            self.cluster.counters.rolled_back.fetch_add(1, Relaxed);
        }
        self.roll_back_all_branches().await;
        drop(transaction);
        self.update_status_flags();
    }

    async fn roll_back_all_branches(&mut self) {
        let members: Vec<usize> = self.member_sources().collect();
        for source in members {
            if let Some(mut held) = self.held.remove(&source) {
                if roll_back_branch(&mut held).await {
                    self.held.insert(source, held);
                    continue;
                }
                self.has_lost_pin |= held.pin.is_some();
                self.cluster.wake_health_check(source);
            }
        }
    }

    /// Rolls back the other branches if a server has rolled back its own after a failed statement,
    /// as `innodb_rollback_on_timeout` causes.
    pub(super) async fn follow_server_rollback(&mut self) {
        let mut has_ended = false;
        for held in self.held.values_mut().filter(|held| held.branch.is_some()) {
            has_ended = has_ended || held.backend.has_ended_transaction().await;
        }

        if has_ended && self.cluster.may_have_mixed_timeout_rules() {
            // The client cannot know whether its transaction continues, so it must not succeed.
            self.roll_back_all_branches().await;
            let cause =
                "a server ended it, and the servers may differ in innodb_rollback_on_timeout";
            self.set_scope(TransactionScope::Lost(cause));
        } else if has_ended {
            self.roll_back().await;
        }
    }

    fn member_sources(&self) -> impl Iterator<Item = usize> {
        let members = self.held.iter().filter(|(_, held)| held.branch.is_some());
        members.map(|(source, _)| *source)
    }

    /// Returns the missing grant if the transaction needs a two-phase commit that the proxy could
    /// not complete after a crash.
    fn missing_recovery_grant(&self) -> Option<String> {
        let writers = self.held.values().filter(|held| {
            held.branch.is_some() && (held.has_changed || held.backend.has_written())
        });
        let message = writers
            .clone()
            .find_map(|held| self.cluster.missing_grant(held.backend.source));
        message.filter(|_| writers.count() > 1)
    }

    /// Drops the read-only branches whose connections have closed, so that the commit fails. The
    /// transaction's changes may depend on their shared locks.
    async fn drop_closed_readers(&mut self) {
        if self.held.len() < 2 || !self.held.values().any(|held| held.has_changed) {
            return;
        }

        let members: Vec<usize> = self.member_sources().collect();
        for source in members {
            if let Some(mut held) = self.held.remove(&source) {
                if !held.has_changed && !held.backend.is_idle_and_open().await {
                    held.backend.mark_broken();
                }
                self.hold_connection(held);
            }
        }
    }

    /// Commits the open transaction and returns the outcome.
    pub(crate) async fn commit(&mut self) -> CommitOutcome {
        self.drop_closed_readers().await;
        let Some(transaction) = &self.transaction else {
            return CommitOutcome::Committed;
        };

        // The transaction can commit only if all of its connections still exist.
        if let TransactionScope::Lost(cause) = transaction.scope {
            self.roll_back().await;
            let text = format!("rolled back: {cause}");
            // 1180 is ER_ERROR_DURING_COMMIT. SQLSTATE 40001 tells the client that it may retry.
            return CommitOutcome::RolledBack(ServerError::new(1180, b"40001", text));
        }

        let is_held = |source| self.member_sources().any(|member| member == source);
        if let Some(lost) = transaction.members.iter().find(|member| !is_held(**member)) {
            let name = &self.cluster.settings.sources[*lost].name;
            let text = format!("rolled back: the connection to {name} was lost");
            self.roll_back().await;
            return CommitOutcome::RolledBack(ServerError::new(1180, b"40001", text));
        }

        // Do not prepare branches that recovery could not resolve after a failure.
        if matches!(transaction.mode, TransactionMode::Xa(_))
            && let Some(message) = self.missing_recovery_grant()
        {
            self.roll_back().await;
            // 1227 is ER_SPECIFIC_ACCESS_DENIED_ERROR.
            return CommitOutcome::RolledBack(ServerError::new(
                1227,
                b"42000",
                format!("rolled back: {message}"),
            ));
        }

        let Some(transaction) = self.transaction.take() else {
            return CommitOutcome::Committed;
        };
        let outcome = match transaction.mode {
            TransactionMode::Xa(undecided) => self.commit_branches(undecided).await,
            TransactionMode::Plain(_) => self.commit_plain().await,
        };

        let counters = &self.cluster.counters;
        match &outcome {
            CommitOutcome::Committed | CommitOutcome::CommittedLate(_) => {}
            CommitOutcome::RolledBack(_) => {
                counters.rolled_back.fetch_add(1, Relaxed);
            }
            CommitOutcome::Unknown(error) => {
                counters.unknown.fetch_add(1, Relaxed);
                tracing::error!(session = self.handle.id, %error, "transaction outcome is unknown");
            }
        }

        self.update_status_flags();
        outcome
    }

    /// Commits the open transaction and converts the outcome into a warning or an error for the
    /// client.
    pub(crate) async fn commit_or_report(&mut self) -> Result<(), CommandError> {
        match self.commit().await {
            CommitOutcome::Committed => Ok(()),
            CommitOutcome::CommittedLate(sources) => {
                let text = format!(
                    "Committed; the commit will be retried on these databases: {}",
                    sources.join(", ")
                );
                self.add_warning(text);
                Ok(())
            }
            CommitOutcome::RolledBack(error) | CommitOutcome::Unknown(error) => {
                Err(CommandError::Recoverable(error))
            }
        }
    }

    /// Commits the local transactions on the databases one after another, which is not atomic.
    /// After the first failure, the remaining ones are rolled back.
    async fn commit_plain(&mut self) -> CommitOutcome {
        // The locks on the unchanged databases must last until the changes are visible.
        let (mut members, unchanged): (Vec<usize>, Vec<usize>) = self
            .member_sources()
            .partition(|source| self.held[source].has_changed);
        members.extend(unchanged);

        let mut outcome = CommitOutcome::Committed;
        let mut committed_sources = Vec::new();
        for source in members {
            let Some(mut held) = self.held.remove(&source) else {
                continue;
            };

            if !matches!(outcome, CommitOutcome::Committed) {
                if roll_back_branch(&mut held).await {
                    self.held.insert(source, held);
                }
                continue;
            }

            let has_written = held.backend.has_written();
            match held.backend.run_control(&["COMMIT"]).await {
                Ok(()) => {
                    if has_written {
                        committed_sources.push(held.backend.name.to_string());
                    }
                    held.branch = None;
                    held.has_changed = false;
                    self.held.insert(source, held);
                }
                // A database that was only read has nothing to lose. Its connection is dropped.
                Err(_) if !has_written => {}
                Err(error) => outcome = failed_commit_outcome(&error, &committed_sources),
            }
        }
        outcome
    }

    /// Commits an XA transaction. Read-only branches take no part in the commit. They are rolled
    /// back after it, because their shared locks must last until the changes are visible.
    async fn commit_branches(&mut self, mut transaction: XaTransaction) -> CommitOutcome {
        let members: Vec<usize> = self.member_sources().collect();
        let mut writers = Vec::new();
        for source in members {
            let Some(held) = self.held.remove(&source) else {
                continue;
            };
            if held.backend.has_written() || held.has_changed {
                writers.push(held);
            } else {
                self.held.insert(source, held);
            }
        }

        let mut parts: Vec<CommitBranch<'_, Backend>> =
            writers.iter_mut().filter_map(branch_to_commit).collect();
        let outcome =
            xa::commit_transaction(&mut parts, &mut transaction, &self.cluster.counters).await;

        // A connection whose branch has finished is no longer part of the transaction.
        let finished = parts.into_iter().filter(|part| part.is_finished);
        let finished: Vec<Branch> = finished.map(|part| part.branch).collect();
        for held in &mut writers {
            held.branch = held
                .branch
                .filter(|branch| branch.is_none_or(|branch| !finished.contains(&branch)));
        }

        for mut held in writers {
            let source = held.backend.source;
            // Recovery can resolve an unfinished branch from another connection only after this one
            // is closed.
            if held.branch.is_none() && held.backend.is_clean() {
                held.has_changed = false;
                self.held.insert(source, held);
            } else {
                self.has_lost_pin |= held.pin.is_some();
            }
        }

        self.roll_back_all_branches().await;

        // Hand the transaction over to recovery, which runs with the health checks.
        drop(transaction);
        if !matches!(outcome, CommitOutcome::Committed) {
            (0..self.cluster.settings.sources.len())
                .for_each(|source| self.cluster.wake_health_check(source));
        }
        outcome
    }
}
