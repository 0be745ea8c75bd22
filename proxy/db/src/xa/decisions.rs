//! Which transactions over several databases are to be committed, as one log has it.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use bytes::Bytes;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::task::JoinHandle;
use tokio::time::Instant;

use super::disk::{self, OpenError};
use super::resolution::{Ledger, Participant, Resolution};
use super::{Branch, TransactionId};

/// Why a decision is not certain.
#[derive(Clone, Debug, thiserror::Error)]
pub(crate) enum LogError {
    /// It is not in the log, and never will be.
    #[error("the log of decisions refuses it: {0}")]
    Refused(String),
    /// It may be in the log. Whoever opens that next knows.
    #[error("the log of decisions has failed: {0}")]
    Failed(String),
}

pub(crate) type LogReply = oneshot::Sender<Result<(), LogError>>;

/// What a log is asked.
pub(crate) enum Request {
    /// Remember this, and say when it is safe.
    Decide(TransactionId, Bytes, LogReply),
    /// It is over.
    Forget(TransactionId),
    /// Keys are made up to this millisecond: whoever has the log next begins behind it. Only of logs that proxies share.
    Reserve(u64, LogReply),
    /// Leave the log to others. The sender is dropped when that is done.
    Leave(oneshot::Sender<()>),
}

/// Whoever writes a log.
pub(crate) enum Writer {
    /// A thread, which ends when nobody can ask it any more.
    Thread(std::sync::mpsc::Sender<Request>),
    /// A task, which is ended then.
    Task(mpsc::UnboundedSender<Request>, JoinHandle<()>),
}

impl Writer {
    fn send(&self, request: Request) -> Result<(), LogError> {
        let is_sent = match self {
            Self::Thread(requests) => requests.send(request).is_ok(),
            Self::Task(requests, _) => requests.send(request).is_ok(),
        };
        if is_sent {
            Ok(())
        } else {
            Err(LogError::Refused("it has ended".into()))
        }
    }
}

impl Drop for Writer {
    fn drop(&mut self) {
        if let Self::Task(_, task) = self {
            task.abort();
        }
    }
}

/// The number that a proxy has among those that share a log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Number {
    pub(crate) worker: u16,
    /// Others may have made keys with it up to this millisecond.
    pub(crate) used_until_ms: u64,
}

/// An opened log.
pub(crate) struct Opened {
    /// Its name, which no other log has.
    pub(crate) name: u64,
    /// How often it has been opened.
    pub(crate) epoch: u64,
    /// It may lack decisions of earlier epochs, for it comes from a backup.
    pub(crate) whole_since: u64,
    pub(crate) decisions: BTreeMap<TransactionId, Bytes>,
    pub(crate) number: Option<Number>,
    pub(crate) writer: Writer,
    /// Says why, once nothing can be decided any more.
    pub(crate) failure: watch::Sender<Option<String>>,
}

/// A log of decisions and what follows from it.
pub(crate) struct Decisions {
    pub(crate) name: u64,
    epoch: u64,
    pub(crate) number: Option<Number>,
    next: AtomicU64,
    ledger: Mutex<Ledger>,
    writer: Writer,
    failure: watch::Sender<Option<String>>,
}

/// Participants as the log has them: `w` or `r`, a name, a zero.
fn encode(participants: &[Participant]) -> Bytes {
    let mut data = Vec::new();
    for participant in participants {
        data.push(if participant.has_written { b'w' } else { b'r' });
        data.extend_from_slice(participant.source.as_bytes());
        data.push(0);
    }
    data.into()
}

fn decode(data: &[u8]) -> Vec<Participant> {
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
    /// Those in a directory, which no other proxy has.
    pub(crate) fn on_disk(path: &Path) -> Result<Self, OpenError> {
        Ok(Self::new(disk::open(path)?))
    }

    pub(crate) fn new(opened: Opened) -> Self {
        let mut ledger = Ledger::whole_since(opened.whole_since);
        for (id, data) in &opened.decisions {
            ledger.decide(*id, decode(data));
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
        self.ledger.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// A new transaction. As long as it is held, its branches are its holder's.
    pub(crate) fn begin(self: &Arc<Self>) -> Undecided {
        let id = TransactionId::new(self.epoch, self.next.fetch_add(1, Relaxed));
        self.ledger().begin(id);
        Undecided {
            decisions: self.clone(),
            id,
            is_in_doubt: false,
        }
    }

    /// A database has committed its branch.
    pub(crate) fn finish(&self, id: TransactionId, source: &str) {
        self.ledger().finish(id, source, Instant::now());
    }

    /// What becomes of a prepared branch of this log.
    pub(crate) fn fate(&self, id: TransactionId) -> Resolution {
        self.ledger().fate(id, self.epoch)
    }

    /// Returns true if a transaction began before this process opened the log.
    pub(crate) fn is_inherited(&self, id: TransactionId) -> bool {
        id.epoch() < self.epoch
    }

    pub(crate) fn has_written(&self, id: TransactionId, source: &str) -> bool {
        self.ledger().has_written(id, source)
    }

    pub(crate) fn unfinished(&self, source: &str) -> Vec<TransactionId> {
        self.ledger().unfinished(source)
    }

    /// Transactions that are not over, with the databases that have still to commit them: none if there is no decision.
    pub(crate) fn open_transactions(&self) -> Vec<(TransactionId, Vec<String>)> {
        self.ledger().open()
    }

    /// Makes room for new decisions.
    pub(crate) fn tidy(&self) {
        let forgotten = self.ledger().forget(Instant::now());
        for id in forgotten {
            // If the log has failed, whoever has it next finds them finished.
            let _ = self.writer.send(Request::Forget(id));
        }
    }

    /// Comes back when nothing can be decided any more.
    pub(crate) async fn failed(&self) -> String {
        let mut failure = self.failure.subscribe();
        let failed = failure.wait_for(Option::is_some).await;
        failed.ok().and_then(|why| why.clone()).unwrap_or_default()
    }

    pub(crate) fn has_failed(&self) -> bool {
        self.failure.borrow().is_some()
    }

    /// Reserves this proxy's number for keys up to a millisecond.
    pub(crate) async fn reserve(&self, until_ms: u64) -> Result<(), LogError> {
        let (reply, answer) = oneshot::channel();
        self.writer.send(Request::Reserve(until_ms, reply))?;
        let ended = || LogError::Failed("it has ended".into());
        answer.await.map_err(|_| ended())?
    }

    /// Leaves the log to others.
    pub(crate) async fn leave(&self) {
        let (left, leaving) = oneshot::channel();
        if self.writer.send(Request::Leave(left)).is_ok() {
            let _ = leaving.await;
        }
    }
}

/// A transaction that its session has to end.
pub(crate) struct Undecided {
    decisions: Arc<Decisions>,
    pub(crate) id: TransactionId,
    /// The log has been asked and has not answered: only whoever opens it next may touch the branches.
    is_in_doubt: bool,
}

impl Undecided {
    /// The name of this transaction's branch on a connection.
    pub(crate) fn branch(&self, connection: u32) -> Branch {
        Branch {
            log: self.decisions.name,
            id: self.id,
            connection,
        }
    }

    /// Decides to commit. When this comes back without an error, all branches will be committed whatever happens.
    pub(crate) async fn decide(&mut self, participants: Vec<Participant>) -> Result<(), LogError> {
        let (reply, answer) = oneshot::channel();
        let request = Request::Decide(self.id, encode(&participants), reply);
        self.decisions.writer.send(request)?;
        self.is_in_doubt = true;
        // If the writer ends without an answer, it may have written.
        let outcome = answer
            .await
            .unwrap_or_else(|_| Err(LogError::Failed("it has ended".into())));
        match &outcome {
            Ok(()) => {
                self.decisions.ledger().decide(self.id, participants);
                self.is_in_doubt = false;
            }
            Err(LogError::Refused(_)) => self.is_in_doubt = false,
            Err(LogError::Failed(why)) => {
                self.decisions.failure.send_replace(Some(why.clone()));
            }
        }
        outcome
    }

    /// A database has committed its branch.
    pub(crate) fn finish(&self, source: &str) {
        self.decisions.finish(self.id, source);
    }
}

impl Drop for Undecided {
    fn drop(&mut self) {
        if !self.is_in_doubt {
            self.decisions.ledger().leave(self.id);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn participants_are_read_as_they_were_written() {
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
        assert_eq!(decode(&encode(&participants)), participants);
        assert!(decode(b"").is_empty());
    }
}
