//! The end of a transaction on the databases where it has changed something.

use std::sync::atomic::Ordering::Relaxed;

use diwan_mysql::ServerError;

use super::server::{Server, say};
use super::{Branch, LogError, Participant, Undecided};
use crate::backend::BackendError;
use crate::cluster::Counters;

/// The server has undone a branch, or nothing was changed in it.
const ROLLED_BACK: u16 = 1402;
/// The server takes no changes. It refuses a rollback, too, which the end of the connection brings.
/// Source: MariaDB/server:sql/xa.cc, trans_xa_commit and trans_xa_rollback
const READ_ONLY: u16 = 1290;

/// What has become of a transaction that was to be committed.
#[derive(Debug)]
pub(crate) enum Outcome {
    Committed,
    /// That is certain, and these databases will be told when they answer again.
    CommittedLate(Vec<String>),
    RolledBack(ServerError),
    /// Nobody knows yet.
    Unknown(ServerError),
}

/// A transaction's part on a database, with the connection that has begun it.
pub(crate) struct Part<'a, S> {
    pub(crate) server: &'a mut S,
    pub(crate) branch: Branch,
    /// Rows are changed in it, and not only locked.
    pub(crate) has_changed: bool,
    /// Nothing of it is left on the connection. Otherwise that has to be closed: others cannot end the branch before.
    pub(crate) is_over: bool,
}

fn rolled_back(number: u16, why: &impl std::fmt::Display) -> Outcome {
    let text = format!("rolled back: {why}");
    Outcome::RolledBack(ServerError::new(number, b"40001", text))
}

fn unknown(text: String) -> Outcome {
    Outcome::Unknown(ServerError::new(1180, b"08007", text))
}

/// Undoes a branch, prepared or not, on its own connection.
pub(crate) async fn undo(server: &mut impl Server, branch: &Branch) -> Result<(), BackendError> {
    // One of them fails where the server has ended the branch already.
    let all = [format!("XA END {branch}"), format!("XA ROLLBACK {branch}")];
    say(server, &all).await
}

async fn undo_all<S: Server>(parts: &mut [Part<'_, S>]) {
    for part in parts {
        let undone = undo(part.server, &part.branch).await;
        part.is_over = !matches!(undone, Err(BackendError::Lost { .. }));
    }
}

/// Commits a transaction. A single part commits by itself; several are prepared, then it is decided, then they commit.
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

/// Whether a server that has not committed says that it never will: SQL states 40 and XA1 are for what is rolled back.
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
            let undone = say(part.server, &[format!("XA ROLLBACK {branch}")]).await;
            part.is_over = true;
            let is_undone = match undone {
                Ok(()) => true,
                Err(undone) => undone.number() == Some(ROLLED_BACK),
            };
            if is_undone || says_rolled_back(&error) {
                rolled_back(error.number, &error)
            } else {
                unknown(format!("it is not known whether it was committed: {error}"))
            }
        }
        Err(error) => unknown(format!("it is not known whether it was committed: {error}")),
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
    let prepared = on_all(parts, prepare).await;
    if let Some(error) = prepared.into_iter().find_map(Result::err) {
        undo_all(parts).await;
        tracing::info!(transaction = %id, %error, "rolled back: a database could not prepare it");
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
        Err(error @ LogError::Refused(_)) => {
            undo_all(parts).await;
            return rolled_back(1180, &error);
        }
        Err(error @ LogError::Failed(_)) => {
            return unknown(format!(
                "it is not known whether {id} was committed: {error}"
            ));
        }
    }
    // From here on it is committed, whatever happens.
    let committed = on_all(parts, |branch| vec![format!("XA COMMIT {branch}")]).await;
    let mut late = Vec::new();
    let mut undone = Vec::new();
    for (part, committed) in parts.iter_mut().zip(committed) {
        let name = part.server.name();
        match committed {
            Ok(()) => {}
            Err(error) if error.number() == Some(ROLLED_BACK) => {
                if part.has_changed {
                    tracing::error!(transaction = %id, database = %name, %error, "was to be committed, and the server has rolled it back");
                    counters.lost.fetch_add(1, Relaxed);
                    undone.push(name.to_string());
                }
            }
            Err(error) => {
                tracing::warn!(transaction = %id, database = %name, %error, "is committed there later");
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
            "{id} is committed, but {} has rolled its part back",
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

/// Says the same to all, and then waits for all.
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
