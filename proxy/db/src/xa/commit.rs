//! One-phase and two-phase commit of a transaction on the databases that it modified.

use std::sync::atomic::Ordering::Relaxed;

use diwan_core_cold::ColdSort as _;
use diwan_wire_mysql::ServerError;

use super::pause::wait_for_resumption;
use super::server::{XaServer, run_statements};
use super::{Branch, LogError, Participant, XaTransaction};
use crate::backend::BackendError;
use crate::cluster::Counters;

/// `XA_RBROLLBACK`: the server rolled back the branch, or the branch changed nothing.
const ROLLED_BACK: u16 = 1402;
/// Error number of a read-only server. Such a server also rejects `XA ROLLBACK`, but rolls back
/// when the connection closes. Source: MariaDB/server:sql/xa.cc, trans_xa_commit and
/// trans_xa_rollback
const READ_ONLY: u16 = 1290;

/// Outcome of an attempt to commit a transaction.
#[derive(Debug)]
pub(crate) enum CommitOutcome {
    Committed,
    /// The commit is decided, and recovery will complete it on these databases.
    CommittedLate(Vec<String>),
    RolledBack(ServerError),
    /// The transaction may or may not have been committed.
    Unknown(ServerError),
}

/// A transaction branch and the connection that started it.
pub(crate) struct CommitBranch<'a, S> {
    pub(crate) server: &'a mut S,
    pub(crate) branch: Branch,
    /// Whether the branch modified rows, as opposed to only locking them.
    pub(crate) has_changed: bool,
    /// Whether the branch has finished on this connection. If not, the connection must be closed
    /// before another one can resolve the branch.
    pub(crate) is_finished: bool,
}

fn rolled_back_outcome(number: u16, cause: &impl std::fmt::Display) -> CommitOutcome {
    let text = format!("rolled back: {cause}");
    CommitOutcome::RolledBack(ServerError::new(number, b"40001", text))
}

fn unknown_outcome(text: String) -> CommitOutcome {
    CommitOutcome::Unknown(ServerError::new(1180, b"08007", text))
}

/// Rolls back a branch, prepared or not, on the connection that started it.
pub(crate) async fn roll_back_xa_branch(
    server: &mut impl XaServer,
    branch: &Branch,
) -> Result<(), BackendError> {
    // One of these statements fails if the branch has already been ended.
    let sql = [format!("XA END {branch}"), format!("XA ROLLBACK {branch}")];
    run_statements(server, &sql).await
}

async fn roll_back_all<S: XaServer>(parts: &mut [CommitBranch<'_, S>]) {
    for part in parts {
        let rollback = roll_back_xa_branch(part.server, &part.branch).await;
        part.is_finished = !matches!(rollback, Err(BackendError::Lost { .. }));
    }
}

/// Commits a transaction. A single branch commits in one phase. Several branches are prepared, then
/// the decision is logged, and then they commit.
pub(crate) async fn commit_transaction<S: XaServer>(
    parts: &mut [CommitBranch<'_, S>],
    undecided: &mut XaTransaction,
    counters: &Counters,
) -> CommitOutcome {
    match parts {
        [] => CommitOutcome::Committed,
        [part] => {
            let outcome = commit_one_phase(part).await;
            if let CommitOutcome::Committed = outcome {
                counters.one_phase.fetch_add(1, Relaxed);
            }
            outcome
        }
        parts => commit_two_phase(parts, undecided, counters).await,
    }
}

/// Returns whether a commit error guarantees a rollback. SQLSTATE classes 40 and XA1 denote a
/// rollback.
fn implies_rollback(error: &ServerError) -> bool {
    error.number == READ_ONLY || error.state.starts_with(b"40") || error.state.starts_with(b"XA1")
}

async fn commit_one_phase<S: XaServer>(part: &mut CommitBranch<'_, S>) -> CommitOutcome {
    let branch = part.branch;
    let sql = [
        format!("XA END {branch}"),
        format!("XA COMMIT {branch} ONE PHASE"),
    ];

    match run_statements(part.server, &sql).await {
        Ok(()) => {
            part.is_finished = true;
            CommitOutcome::Committed
        }
        Err(BackendError::Server(error)) => {
            // An error from a one-phase commit does not prove that nothing was committed. Report a
            // rollback only if this statement or the error itself confirms it.
            let rollback = run_statements(part.server, &[format!("XA ROLLBACK {branch}")]).await;
            part.is_finished = true;

            let is_rolled_back = match rollback {
                Ok(()) => true,
                Err(rollback) => rollback.error_number() == Some(ROLLED_BACK),
            };
            if is_rolled_back || implies_rollback(&error) {
                rolled_back_outcome(error.number, &error)
            } else {
                unknown_outcome(format!("the outcome of the commit is unknown: {error}"))
            }
        }
        Err(error) => unknown_outcome(format!("the outcome of the commit is unknown: {error}")),
    }
}

/// Commits a transaction in two phases: prepares all branches, logs the decision, and then commits
/// all branches.
async fn commit_two_phase<S: XaServer>(
    parts: &mut [CommitBranch<'_, S>],
    xa_transaction: &mut XaTransaction,
    counters: &Counters,
) -> CommitOutcome {
    let id = xa_transaction.id;
    let prepare =
        |branch: &Branch| vec![format!("XA END {branch}"), format!("XA PREPARE {branch}")];
    let prepared = match run_and_detect_pause(parts, prepare).await {
        // A consistent snapshot has paused commits, so wait for its end before deciding.
        Ok(true) => Box::pin(wait_for_resumption(parts)).await,
        outcome => outcome.map(drop),
    };

    // No decision exists yet, so rolling back is safe. Recovery rolls back any prepared branch that
    // cannot be reached now.
    if let Err(error) = prepared {
        roll_back_all(parts).await;
        tracing::info!(transaction = %id, %error, "rolled back the transaction because a database could not prepare it");
        return rolled_back_outcome(error.error_number().unwrap_or(1180), &error);
    }

    let participant = |part: &CommitBranch<'_, S>| Participant {
        source: part.server.name().to_string(),
        has_written: part.has_changed,
    };
    match xa_transaction
        .log_commit_decision(parts.iter().map(participant).collect())
        .await
    {
        Ok(()) => {}
        // The decision is definitely not in the log, so the branches can be rolled back.
        Err(error @ LogError::Rejected(_)) => {
            roll_back_all(parts).await;
            return rolled_back_outcome(1180, &error);
        }
        // The decision may be in the log. Either action could contradict it, so the branches stay
        // prepared for the next owner of the log.
        Err(error @ LogError::Failed(_)) => {
            return unknown_outcome(format!(
                "the outcome of transaction {id} is unknown: {error}"
            ));
        }
    }

    // The decision is durable, so the transaction is committed. Recovery completes any branch that
    // fails to commit below.
    commit_prepared_branches(parts, xa_transaction, counters).await
}

/// Runs the second phase of a transaction whose commit decision is in the log.
async fn commit_prepared_branches<S: XaServer>(
    parts: &mut [CommitBranch<'_, S>],
    xa_transaction: &mut XaTransaction,
    counters: &Counters,
) -> CommitOutcome {
    let id = xa_transaction.id;
    let commit = |branch: &Branch| vec![format!("XA COMMIT {branch}")];

    // A branch that has only locked rows must keep its locks until the changes are visible.
    parts.cold_sort_by_key(|part| !part.has_changed);
    let changed_count = parts.partition_point(|part| part.has_changed);
    let (changed, unchanged) = parts.split_at_mut(changed_count);
    let mut results = run_on_all(changed, commit).await;
    results.extend(run_on_all(unchanged, commit).await);

    let mut late_sources = Vec::new();
    let mut lost_sources = Vec::new();
    for (part, result) in parts.iter_mut().zip(results) {
        let name = part.server.name();
        match result {
            Ok(()) => {}
            Err(error) if error.error_number() == Some(ROLLED_BACK) => {
                // A branch that only locked rows also reports this error, and nothing is lost then.
                if part.has_changed {
                    tracing::error!(transaction = %id, database = %name, %error, "the server rolled back a branch that was decided to commit");
                    counters.lost.fetch_add(1, Relaxed);
                    lost_sources.push(name.to_string());
                }
            }
            Err(error) => {
                tracing::warn!(transaction = %id, database = %name, %error, "failed to commit a branch; recovery will retry");
                late_sources.push(name.to_string());
                continue;
            }
        }
        xa_transaction.confirm_branch(name);
        part.is_finished = true;
    }

    counters.two_phase.fetch_add(1, Relaxed);
    if !lost_sources.is_empty() {
        let text = format!(
            "transaction {id} is committed, but {} rolled back its branch",
            lost_sources.join(", ")
        );
        // SQLSTATE 08007 means that the transaction's resolution is unknown.
        return CommitOutcome::Unknown(ServerError::new(ROLLED_BACK, b"08007", text));
    }
    if late_sources.is_empty() {
        CommitOutcome::Committed
    } else {
        CommitOutcome::CommittedLate(late_sources)
    }
}

/// Runs statements on all branches, and returns whether any server has paused commits afterwards.
///
/// Fails if a server is read-only. It still prepares branches then, but its successor may have
/// stopped replicating from it and would never receive them.
pub(super) async fn run_and_detect_pause<S: XaServer>(
    parts: &mut [CommitBranch<'_, S>],
    statements: impl Fn(&Branch) -> Vec<String>,
) -> Result<bool, BackendError> {
    let mut requests = Vec::with_capacity(parts.len());
    for part in parts.iter_mut() {
        let sql = statements(&part.branch);
        let sent = match part.server.send_statements(&sql).await {
            Ok(()) => part.server.request_readiness().await,
            Err(error) => Err(error),
        };
        requests.push(sent.map(|()| sql.len()));
    }

    // All responses are read even after an error, because the connections must still roll back.
    let mut is_any_paused = Ok(false);
    for (part, request) in parts.iter_mut().zip(requests) {
        let is_paused = async { read_and_detect_pause(part, request?).await }.await;
        is_any_paused =
            is_any_paused.and_then(|is_earlier_paused| Ok(is_paused? || is_earlier_paused));
    }
    is_any_paused
}

/// Reads the responses to a branch's statements, and to the query for the server's state that was
/// sent after them. Returns whether the server has paused commits, and fails if it has become
/// read-only although the branch has changes.
async fn read_and_detect_pause<S: XaServer>(
    part: &mut CommitBranch<'_, S>,
    statement_count: usize,
) -> Result<bool, BackendError> {
    let executed = part.server.read_responses(statement_count).await;
    if let Err(lost @ BackendError::Lost { .. }) = executed {
        return Err(lost);
    }

    let readiness = executed.and(part.server.read_readiness().await)?;
    if readiness.is_read_only && part.has_changed {
        let text = format!("{} has become read-only", part.server.name());
        return Err(ServerError::new(READ_ONLY, b"HY000", text).into());
    }
    Ok(readiness.paused_by.is_some())
}

/// Sends statements to all branches before waiting for any response, so that the databases work in
/// parallel.
async fn run_on_all<S: XaServer>(
    parts: &mut [CommitBranch<'_, S>],
    statements: impl Fn(&Branch) -> Vec<String>,
) -> Vec<Result<(), BackendError>> {
    let mut sent = Vec::with_capacity(parts.len());
    for part in parts.iter_mut() {
        let sql = statements(&part.branch);
        sent.push((sql.len(), part.server.send_statements(&sql).await));
    }

    let mut outcomes = Vec::with_capacity(parts.len());
    for (part, (count, sent)) in parts.iter_mut().zip(sent) {
        outcomes.push(match sent {
            Ok(()) => part.server.read_responses(count).await,
            Err(error) => Err(error),
        });
    }
    outcomes
}
