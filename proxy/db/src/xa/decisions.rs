//! Commit decisions of transactions across databases, as recorded in one decision log.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use bytes::Bytes;
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::{mpsc, oneshot, watch};
use tokio::task::JoinHandle;
use tokio::time::Instant;

use super::disk::{self, OpenError};
use super::resolution::{Ledger, Participant, Resolution};
use super::{Branch, TransactionId};

/// Error from writing to the decision log.
#[derive(Clone, Debug, thiserror::Error)]
pub(crate) enum LogError {
    /// The record was not written and never will be.
    #[error("the decision log rejected the write: {0}")]
    Rejected(String),
    /// The record may have been written. The next owner of the log finds out when it opens the log.
    #[error("the decision log failed: {0}")]
    Failed(String),
}

const WRITER_STOPPED: &str =
    "its writer has stopped after an earlier error, or because the proxy is shutting down";

pub(crate) type LogReply = oneshot::Sender<Result<(), LogError>>;

/// A request to the writer of a decision log.
pub(crate) enum WriterRequest {
    /// Stores a commit decision and replies once it is durable.
    Decide(TransactionId, Bytes, LogReply),
    /// Removes the decision of a finished transaction.
    Forget(TransactionId),
    /// Reserves SNOWFLAKE timestamps up to this millisecond. The next owner of the log starts after
    /// it. Supported by shared logs only.
    Reserve(u64, LogReply),
    /// Releases the log to other proxies. The sender is dropped on completion.
    Leave(oneshot::Sender<()>),
}

/// Handle to the thread or task that writes a decision log.
pub(crate) enum LogWriter {
    /// A thread that exits when the sender is dropped.
    Thread(std::sync::mpsc::Sender<WriterRequest>),
    /// A task that is aborted when the handle is dropped.
    Task(mpsc::UnboundedSender<WriterRequest>, JoinHandle<()>),
}

impl LogWriter {
    fn send(&self, request: WriterRequest) -> Result<(), LogError> {
        let is_sent = match self {
            Self::Thread(requests) => requests.send(request).is_ok(),
            Self::Task(requests, _) => requests.send(request).is_ok(),
        };
        if is_sent {
            Ok(())
        } else {
            Err(LogError::Rejected(WRITER_STOPPED.into()))
        }
    }
}

impl Drop for LogWriter {
    fn drop(&mut self) {
        if let Self::Task(_, task) = self {
            task.abort();
        }
    }
}

/// A proxy's worker ID among the proxies that share a log store.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct WorkerAssignment {
    pub(crate) worker: u16,
    /// Time up to which previous owners may have generated keys with this ID, in milliseconds since
    /// the Unix epoch.
    pub(crate) used_until_ms: u64,
}

/// The recovered state and the writer of a newly opened decision log.
pub(crate) struct OpenedLog {
    /// Unique ID of the log.
    pub(crate) name: u64,
    /// Epoch, which increases each time the log is opened.
    pub(crate) epoch: u64,
    /// First epoch for which the log is complete. Earlier decisions may be missing if it was
    /// restored from a backup.
    pub(crate) complete_since: u64,
    pub(crate) decisions: BTreeMap<TransactionId, Bytes>,
    pub(crate) number: Option<WorkerAssignment>,
    pub(crate) writer: LogWriter,
    /// Receives the reason when the log can no longer record decisions.
    pub(crate) failure: watch::Sender<Option<String>>,
}

/// An open decision log and the in-memory state of its transactions.
pub(crate) struct Decisions {
    pub(crate) name: u64,
    epoch: u64,
    pub(crate) number: Option<WorkerAssignment>,
    next: AtomicU64,
    ledger: Mutex<Ledger>,
    writer: LogWriter,
    failure: watch::Sender<Option<String>>,
}

/// Encodes participants for the log. Each is `w` (modified rows) or `r`, the data source name and a
/// zero byte.
fn encode_participants(participants: &[Participant]) -> Bytes {
    let mut data = Vec::new();
    for participant in participants {
        data.push(if participant.has_written { b'w' } else { b'r' });
        data.extend_from_slice(participant.source.as_bytes());
        data.push(0);
    }
    data.into()
}

fn decode_participants(data: &[u8]) -> Vec<Participant> {
    let parts = data.split(|byte| *byte == 0);
    let participant = |part: &[u8]| {
        let (kind, name) = part.split_first()?;
        Some(Participant {
            source: String::from_utf8_lossy(name).into_owned(),
            has_written: *kind == b'w',
        })
    };
    parts.filter_map(participant).collect()
}

impl Decisions {
    /// Opens a decision log in a directory that no other proxy uses.
    pub(crate) fn on_disk(path: &Path) -> Result<Self, OpenError> {
        Ok(Self::new(disk::open_disk_log(path)?))
    }

    pub(crate) fn new(opened: OpenedLog) -> Self {
        let mut ledger = Ledger::complete_since(opened.complete_since);
        for (id, data) in &opened.decisions {
            ledger.decide(*id, decode_participants(data));
        }

        Self {
            name: opened.name,
            epoch: opened.epoch,
            number: opened.number,
            next: AtomicU64::new(1),
            ledger: Mutex::new(ledger),
            writer: opened.writer,
            failure: opened.failure,
        }
    }

    fn ledger(&self) -> MutexGuard<'_, Ledger> {
        self.ledger.lock()
    }

    /// Starts a transaction. Recovery leaves its branches alone while the returned handle exists.
    pub(crate) fn begin(self: &Arc<Self>) -> XaTransaction {
        let id = TransactionId::new(self.epoch, self.next.fetch_add(1, Relaxed));
        self.ledger().begin(id);
        XaTransaction {
            decisions: self.clone(),
            id,
            is_in_doubt: false,
        }
    }

    /// Records that a database has committed its branch.
    pub(crate) fn confirm_branch(&self, id: TransactionId, source: &str) {
        self.ledger().confirm_branch(id, source, Instant::now());
    }

    /// Returns how to resolve a prepared branch that belongs to this log.
    pub(crate) fn resolution_for(&self, id: TransactionId) -> Resolution {
        self.ledger().resolution_for(id, self.epoch)
    }

    /// Returns true if a transaction started before this process opened the log.
    pub(crate) fn is_inherited(&self, id: TransactionId) -> bool {
        id.epoch() < self.epoch
    }

    pub(crate) fn has_written(&self, id: TransactionId, source: &str) -> bool {
        self.ledger().has_written(id, source)
    }

    pub(crate) fn unfinished(&self, source: &str) -> Vec<TransactionId> {
        self.ledger().unfinished(source)
    }

    /// Returns the unfinished transactions, each with the databases that have yet to commit. That
    /// list is empty if there is no decision.
    pub(crate) fn open_transactions(&self) -> Vec<(TransactionId, Vec<String>)> {
        self.ledger().open_transactions()
    }

    /// Removes decisions that are no longer needed. See [`Ledger::forget_expired`].
    pub(crate) fn forget_expired(&self, swept_at: impl Fn(&str) -> Instant) {
        let forgotten = self.ledger().forget_expired(swept_at);
        for id in forgotten {
            // A failure is harmless: the next owner of the log finds these transactions finished.
            let _ = self.writer.send(WriterRequest::Forget(id));
        }
    }

    /// Waits until the log can no longer record decisions, and returns the reason.
    pub(crate) async fn wait_for_failure(&self) -> String {
        let mut failure = self.failure.subscribe();
        let failed = failure.wait_for(Option::is_some).await;
        failed
            .ok()
            .and_then(|reason| reason.clone())
            .unwrap_or_default()
    }

    pub(crate) fn has_failed(&self) -> bool {
        self.failure.borrow().is_some()
    }

    /// Reserves this proxy's worker ID for keys with timestamps up to `until_ms`.
    pub(crate) async fn reserve(&self, until_ms: u64) -> Result<(), LogError> {
        let (reply, response) = oneshot::channel();
        self.writer.send(WriterRequest::Reserve(until_ms, reply))?;
        let writer_stopped = || LogError::Failed(WRITER_STOPPED.into());
        response.await.map_err(|_| writer_stopped())?
    }

    /// Releases the log to other proxies.
    pub(crate) async fn release(&self) {
        let (sender, released) = oneshot::channel();
        if self.writer.send(WriterRequest::Leave(sender)).is_ok() {
            let _ = released.await;
        }
    }
}

/// Handle of a transaction that a session still has to commit or roll back.
pub(crate) struct XaTransaction {
    decisions: Arc<Decisions>,
    pub(crate) id: TransactionId,
    /// Whether a decision was submitted without a definite result. If so, only the next owner of
    /// the log may resolve the branches.
    is_in_doubt: bool,
}

impl XaTransaction {
    /// Returns the XID of this transaction's branch on a connection.
    pub(crate) fn branch(&self, connection: u32) -> Branch {
        Branch {
            log: self.decisions.name,
            id: self.id,
            connection,
        }
    }

    /// Logs the decision to commit. After this succeeds, all branches will be committed despite any
    /// failure.
    pub(crate) async fn log_commit_decision(
        &mut self,
        participants: Vec<Participant>,
    ) -> Result<(), LogError> {
        let (reply, response) = oneshot::channel();
        let request = WriterRequest::Decide(self.id, encode_participants(&participants), reply);
        self.decisions.writer.send(request)?;

        // Set the flag before waiting, so that recovery cannot roll back the branches if this
        // future is dropped while the decision is being written.
        self.is_in_doubt = true;
        // A writer that stops without replying may still have written the decision.
        let outcome = response
            .await
            .unwrap_or_else(|_| Err(LogError::Failed(WRITER_STOPPED.into())));

        match &outcome {
            Ok(()) => {
                self.decisions.ledger().decide(self.id, participants);
                self.is_in_doubt = false;
            }
            Err(LogError::Rejected(_)) => self.is_in_doubt = false,
            Err(LogError::Failed(reason)) => {
                self.decisions.failure.send_replace(Some(reason.clone()));
            }
        }
        outcome
    }

    /// Records that a database has committed its branch.
    pub(crate) fn confirm_branch(&self, source: &str) {
        self.decisions.confirm_branch(self.id, source);
    }
}

impl Drop for XaTransaction {
    fn drop(&mut self) {
        // An in-doubt transaction stays live. Otherwise recovery would find no decision in memory
        // and roll it back, although the log may contain one.
        if !self.is_in_doubt {
            self.decisions.ledger().hand_to_recovery(self.id);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn participants_round_trip() {
        let participants = vec![
            Participant {
                source: "ds_0".into(),
                has_written: true,
            },
            Participant {
                source: "zoë".into(),
                has_written: false,
            },
        ];
        assert_eq!(
            decode_participants(&encode_participants(&participants)),
            participants
        );
        assert!(decode_participants(b"").is_empty());
    }
}
