//! One-phase and two-phase commit of a transaction on the databases that it modified.

use std::sync::atomic::Ordering::Relaxed;

use diwan_mysql::ServerError;

use super::pause::wait_for_resumption;
use super::server::{Server, say};
use super::{Branch, LogError, Participant, Undecided};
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
pub(crate) enum Outcome {
    Committed,
    /// The commit is decided, and recovery will complete it on these databases.
    CommittedLate(Vec<String>),
    RolledBack(ServerError),
    /// The transaction may or may not have been committed.
    Unknown(ServerError),
}

/// A transaction branch and the connection that started it.
pub(crate) struct Part<'a, S> {
    pub(crate) server: &'a mut S,
    pub(crate) branch: Branch,
    /// Whether the branch modified rows, as opposed to only locking them.
    pub(crate) has_changed: bool,
    /// Whether the branch has finished on this connection. If not, the connection must be closed
    /// before another one can resolve the branch.
    pub(crate) is_over: bool,
}

fn rolled_back(number: u16, why: &impl std::fmt::Display) -> Outcome {
    let text = format!("rolled back: {why}");
    Outcome::RolledBack(ServerError::new(number, b"40001", text))
}

fn unknown(text: String) -> Outcome {
    Outcome::Unknown(ServerError::new(1180, b"08007", text))
}

/// Rolls back a branch, prepared or not, on the connection that started it.
pub(crate) async fn undo(server: &mut impl Server, branch: &Branch) -> Result<(), BackendError> {
    // One of these statements fails if the branch has already been ended.
    let all = [format!("XA END {branch}"), format!("XA ROLLBACK {branch}")];
    say(server, &all).await
}

async fn undo_all<S: Server>(parts: &mut [Part<'_, S>]) {
    for part in parts {
        let undone = undo(part.server, &part.branch).await;
        part.is_over = !matches!(undone, Err(BackendError::Lost { .. }));
    }
}

/// Commits a transaction. A single branch commits in one phase. Several branches are prepared, then
/// the decision is logged, and then they commit.
pub(crate) async fn commit<S: Server>(
    parts: &mut [Part<'_, S>],
    undecided: &mut Undecided,
    counters: &Counters,
) -> Outcome {
    match parts {
        [] => Outcome::Committed,
        [part] => {
            let outcome = commit_alone(part).await;
            if let Outcome::Committed = outcome {
                counters.one_phase.fetch_add(1, Relaxed);
            }
            outcome
        }
        parts => commit_together(parts, undecided, counters).await,
    }
}

/// Returns whether a commit error guarantees a rollback. SQLSTATE classes 40 and XA1 denote a
/// rollback.
fn says_rolled_back(error: &ServerError) -> bool {
    error.number == READ_ONLY || error.state.starts_with(b"40") || error.state.starts_with(b"XA1")
}

async fn commit_alone<S: Server>(part: &mut Part<'_, S>) -> Outcome {
    let branch = part.branch;
    let all = [
        format!("XA END {branch}"),
        format!("XA COMMIT {branch} ONE PHASE"),
    ];
    match say(part.server, &all).await {
        Ok(()) => {
            part.is_over = true;
            Outcome::Committed
        }
        Err(BackendError::Server(error)) => {
            // An error from a one-phase commit does not prove that nothing was committed. Report a
            // rollback only if this statement or the error itself confirms it.
            let undone = say(part.server, &[format!("XA ROLLBACK {branch}")]).await;
            part.is_over = true;
            let is_undone = match undone {
                Ok(()) => true,
                Err(undone) => undone.number() == Some(ROLLED_BACK),
            };
            if is_undone || says_rolled_back(&error) {
                rolled_back(error.number, &error)
            } else {
                unknown(format!("the outcome of the commit is unknown: {error}"))
            }
        }
        Err(error) => unknown(format!("the outcome of the commit is unknown: {error}")),
    }
}

async fn commit_together<S: Server>(
    parts: &mut [Part<'_, S>],
    undecided: &mut Undecided,
    counters: &Counters,
) -> Outcome {
    let id = undecided.id;
    let prepare =
        |branch: &Branch| vec![format!("XA END {branch}"), format!("XA PREPARE {branch}")];
    let prepared = match run_and_check(parts, prepare).await {
        Ok(true) => Box::pin(wait_for_resumption(parts)).await,
        outcome => outcome.map(drop),
    };
    // No decision exists yet, so rolling back is safe. Recovery rolls back any prepared branch that
    // cannot be reached now.
    if let Err(error) = prepared {
        undo_all(parts).await;
        tracing::info!(transaction = %id, %error, "rolled back the transaction because a database could not prepare it");
        return rolled_back(error.number().unwrap_or(1180), &error);
    }
    let participant = |part: &Part<'_, S>| Participant {
        source: part.server.name().to_string(),
        has_written: part.has_changed,
    };
    match undecided
        .decide(parts.iter().map(participant).collect())
        .await
    {
        Ok(()) => {}
        // The decision is definitely not in the log, so the branches can be rolled back.
        Err(error @ LogError::Refused(_)) => {
            undo_all(parts).await;
            return rolled_back(1180, &error);
        }
        // The decision may be in the log. Either action could contradict it, so the branches stay
        // prepared for the next owner of the log.
        Err(error @ LogError::Failed(_)) => {
            return unknown(format!(
                "the outcome of transaction {id} is unknown: {error}"
            ));
        }
    }
    // The decision is durable, so the transaction is committed. Recovery completes any branch that
    // fails to commit below.
    let committed = on_all(parts, |branch| vec![format!("XA COMMIT {branch}")]).await;
    let mut late = Vec::new();
    let mut undone = Vec::new();
    for (part, committed) in parts.iter_mut().zip(committed) {
        let name = part.server.name();
        match committed {
            Ok(()) => {}
            Err(error) if error.number() == Some(ROLLED_BACK) => {
                // A branch that only locked rows also reports this error, and nothing is lost then.
                if part.has_changed {
                    tracing::error!(transaction = %id, database = %name, %error, "the server rolled back a branch that was decided to commit");
                    counters.lost.fetch_add(1, Relaxed);
                    undone.push(name.to_string());
                }
            }
            Err(error) => {
                tracing::warn!(transaction = %id, database = %name, %error, "failed to commit a branch; recovery will retry");
                late.push(name.to_string());
                continue;
            }
        }
        undecided.finish(name);
        part.is_over = true;
    }
    counters.two_phase.fetch_add(1, Relaxed);
    if !undone.is_empty() {
        let text = format!(
            "transaction {id} is committed, but {} rolled back its branch",
            undone.join(", ")
        );
        return Outcome::Unknown(ServerError::new(ROLLED_BACK, b"08007", text));
    }
    if late.is_empty() {
        Outcome::Committed
    } else {
        Outcome::CommittedLate(late)
    }
}

/// Runs statements on all branches, and returns whether any server has paused commits afterwards.
///
/// Fails if a server is read-only. It still prepares branches then, but its successor may have
/// stopped replicating from it and would never receive them.
pub(super) async fn run_and_check<S: Server>(
    parts: &mut [Part<'_, S>],
    statements: impl Fn(&Branch) -> Vec<String>,
) -> Result<bool, BackendError> {
    let mut requests = Vec::with_capacity(parts.len());
    for part in parts.iter_mut() {
        let all = statements(&part.branch);
        let sent = match part.server.tell(&all).await {
            Ok(()) => part.server.request_readiness().await,
            Err(error) => Err(error),
        };
        requests.push(sent.map(|()| all.len()));
    }

    // All responses are read even after an error, because the connections must still roll back.
    let mut is_any_paused = Ok(false);
    for (part, request) in parts.iter_mut().zip(requests) {
        let is_paused = async { read_check(part, request?).await }.await;
        is_any_paused =
            is_any_paused.and_then(|is_earlier_paused| Ok(is_paused? || is_earlier_paused));
    }
    is_any_paused
}

async fn read_check<S: Server>(
    part: &mut Part<'_, S>,
    statement_count: usize,
) -> Result<bool, BackendError> {
    let executed = part.server.hear(statement_count).await;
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
async fn on_all<S: Server>(
    parts: &mut [Part<'_, S>],
    statements: impl Fn(&Branch) -> Vec<String>,
) -> Vec<Result<(), BackendError>> {
    let mut sent = Vec::with_capacity(parts.len());
    for part in parts.iter_mut() {
        let all = statements(&part.branch);
        sent.push((all.len(), part.server.tell(&all).await));
    }
    let mut outcomes = Vec::with_capacity(parts.len());
    for (part, (count, sent)) in parts.iter_mut().zip(sent) {
        outcomes.push(match sent {
            Ok(()) => part.server.hear(count).await,
            Err(error) => Err(error),
        });
    }
    outcomes
}
