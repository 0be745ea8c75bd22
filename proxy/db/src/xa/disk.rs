//! Decision log on a local disk, written by a dedicated thread with group commit.

use std::collections::BTreeMap;
use std::io;
use std::path::Path;
use std::sync::mpsc::{Receiver, RecvTimeoutError, channel};
use std::thread;
use std::time::Duration;

use bytes::Bytes;
use diwan_storage_wal::{
    Batch, Entry, Error, GroupId, MaintenanceOutcome, Options, OsDirectory, Recovery, Wal,
};
use ring::rand::{SecureRandom as _, SystemRandom};
use tokio::sync::watch;

use super::TransactionId;
use super::decisions::{LogError, LogWriter, OpenedLog, WriterRequest};

/// Size of a log segment, in bytes. A decision takes a few hundred bytes, so four segments last for
/// minutes at full load.
const SEGMENT_BYTES: u32 = 4 << 20;
/// Size at which a write batch is closed, in bytes.
const BATCH_BYTES_MAX: u64 = 1 << 20;
/// Interval between maintenance checks while the log is idle.
const MAINTENANCE_INTERVAL: Duration = Duration::from_secs(1);
/// WAL group that stores the log's ID. Each transaction uses its own ID, which is never 0, as its
/// group.
const LOG_ID_GROUP: GroupId = GroupId(0);

/// Error from opening the decision log.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    /// The directory cannot be used.
    #[error("{path}: {source}")]
    Directory {
        /// Path of the directory.
        path: String,
        /// The underlying I/O error.
        source: io::Error,
    },
    /// The log in the directory cannot be read or written.
    #[error("{path}: {source}")]
    Log {
        /// Path of the directory.
        path: String,
        /// The underlying log error.
        source: Error,
    },
}

/// Opens the log in a directory, creating it if necessary. Recovers the stored decisions and starts
/// the thread that writes new ones.
pub(super) fn open_disk_log(path: &Path) -> Result<OpenedLog, OpenError> {
    let directory_error = |source| OpenError::Directory {
        path: path.display().to_string(),
        source,
    };
    let log_error = |source| OpenError::Log {
        path: path.display().to_string(),
        source,
    };

    let directory = OsDirectory::open(path).map_err(directory_error)?;
    let salt = random_salt().map_err(directory_error)?;
    let options = Options {
        segment_bytes: SEGMENT_BYTES,
        salt: u64::from_le_bytes(salt),
    };
    let (mut wal, recovery) = Wal::open(directory, options).map_err(log_error)?;

    // A new log adopts the random salt as its ID.
    let log_id = read_or_store_log_id(&mut wal, &recovery, salt).map_err(log_error)?;
    let decisions = read_decisions(&wal, &recovery).map_err(log_error)?;

    let (request_sender, request_receiver) = channel();
    thread::Builder::new()
        .name("decisions".into())
        .spawn(move || run_writer(wal, &request_receiver))
        .map_err(directory_error)?;

    Ok(OpenedLog {
        name: u64::from_le_bytes(log_id),
        epoch: recovery.epoch,
        complete_since: 0,
        decisions,
        // Only shared logs assign a worker ID.
        number: None,
        writer: LogWriter::Thread(request_sender),
        failure: watch::Sender::new(None),
    })
}

fn random_salt() -> io::Result<[u8; 8]> {
    let mut salt = [0; 8];
    SystemRandom::new()
        .fill(&mut salt)
        .map_err(|_| io::Error::other("the system random number generator is unavailable"))?;
    Ok(salt)
}

/// Returns the ID of the log. If it has none yet, durably stores and returns `new_id`.
///
/// The WAL was designed for Raft groups, so the ID is stored as the vote of [`LOG_ID_GROUP`].
fn read_or_store_log_id(
    wal: &mut Wal<OsDirectory>,
    recovery: &Recovery,
    new_id: [u8; 8],
) -> Result<[u8; 8], Error> {
    let stored_id = recovery
        .groups
        .get(&LOG_ID_GROUP)
        .and_then(|group| group.hard_state.as_ref())
        .and_then(|state| <[u8; 8]>::try_from(&state.vote[..]).ok());
    if let Some(stored_id) = stored_id {
        return Ok(stored_id);
    }

    let mut batch = Batch::new();
    batch.set_hard_state(LOG_ID_GROUP, 1, &new_id);
    wal.write(&mut batch)?;
    wal.sync()?;
    Ok(new_id)
}

/// Reads all stored decisions. Each transaction is a WAL group whose only entry has index 1.
fn read_decisions(
    wal: &Wal<OsDirectory>,
    recovery: &Recovery,
) -> Result<BTreeMap<TransactionId, Bytes>, Error> {
    let reader = wal.reader();
    let mut decisions = BTreeMap::new();
    for group in recovery
        .groups
        .keys()
        .filter(|group| **group != LOG_ID_GROUP)
    {
        for entry in reader.read(*group, 1..2, u64::MAX)? {
            decisions.insert(TransactionId::from_bits(group.0), entry.data);
        }
    }
    Ok(decisions)
}

/// Serves requests until all senders are dropped or the disk fails.
fn run_writer(mut wal: Wal<OsDirectory>, requests: &Receiver<WriterRequest>) {
    let mut decisions = Batch::new();
    let mut removals = Batch::new();
    let mut pending_replies = Vec::new();

    loop {
        let mut next_request = match requests.recv_timeout(MAINTENANCE_INTERVAL) {
            Ok(request) => Some(request),
            Err(RecvTimeoutError::Timeout) => None,
            Err(RecvTimeoutError::Disconnected) => return,
        };

        // Group commit: add all queued requests to the batches, until those are full.
        while let Some(request) = next_request {
            match request {
                WriterRequest::Decide(id, data, reply) => {
                    // Each transaction is a WAL group with a single entry.
                    let entry = Entry {
                        index: 1,
                        term: 1,
                        kind: 0,
                        data,
                    };
                    decisions.append(GroupId(id.bits()), 1, &[entry]);
                    pending_replies.push(reply);
                }
                WriterRequest::Forget(id) => removals.remove(GroupId(id.bits())),
                WriterRequest::Reserve(_, reply) => {
                    let reason = "key reservations require a shared log".to_owned();
                    let _ = reply.send(Err(LogError::Rejected(reason)));
                }
                // A local log is released when all senders are dropped.
                WriterRequest::Leave(_) => {}
            }
            let is_full = decisions.bytes() + removals.bytes() >= BATCH_BYTES_MAX;
            next_request = if is_full {
                None
            } else {
                requests.try_recv().ok()
            };
        }

        let written_bytes = if decisions.is_empty() && removals.is_empty() {
            0
        } else {
            decisions.bytes() + removals.bytes()
        };

        // One sync covers the whole batch. It must complete before any session starts to commit
        // its branches.
        let outcome = match wal.write(&mut decisions) {
            Ok(_) if pending_replies.is_empty() => Ok(()),
            Ok(_) => wal.sync().map(|_| ()),
            Err(error) => Err(error),
        };
        let outcome = outcome.map_err(|error| match error {
            Error::Failed(reason) => LogError::Failed(reason),
            rejected => LogError::Rejected(rejected.to_string()),
        });

        decisions.clear();
        for reply in pending_replies.drain(..) {
            // If the session is gone, the next recovery sweep resolves its transaction.
            let _ = reply.send(outcome.clone());
        }

        // Removals need no sync: after a crash, recovery finds those transactions finished again.
        let maintenance = wal
            .write(&mut removals)
            .and_then(|_| maintain_wal(&mut wal, written_bytes));
        removals.clear();
        match maintenance {
            Ok(()) | Err(Error::Full) => {}
            Err(error) => tracing::error!(%error, "maintenance of the decision log failed"),
        }

        if matches!(outcome, Err(LogError::Failed(_))) {
            return;
        }
    }
}

fn maintain_wal(wal: &mut Wal<OsDirectory>, written_bytes: u64) -> Result<(), Error> {
    let MaintenanceOutcome { awaits_sync, .. } = wal.maintain(2 * written_bytes.max(1 << 12))?;
    // Sync only when idle. Under load, the next decision syncs anyway.
    if awaits_sync && written_bytes == 0 {
        wal.sync()?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use tokio::sync::oneshot;

    use super::*;

    fn send_request(opened: &OpenedLog, request: WriterRequest) {
        match &opened.writer {
            LogWriter::Thread(requests) => requests.send(request).unwrap(),
            LogWriter::Task(..) => panic!("a log on disk has a thread"),
        }
    }

    #[tokio::test]
    async fn decisions_survive_reopening() {
        let directory = tempfile::tempdir().unwrap();

        let decide = async |opened: &OpenedLog, id, data: &'static str| {
            let (reply, response) = oneshot::channel();
            send_request(
                opened,
                WriterRequest::Decide(id, Bytes::from_static(data.as_bytes()), reply),
            );
            response.await.unwrap().unwrap();
        };

        let reopen = || {
            // The writer thread holds the directory lock until it notices that its sender was
            // dropped.
            diwan_testkit::eventually("the directory lock", || {
                match open_disk_log(directory.path()) {
                    Err(OpenError::Directory { source, .. })
                        if source.kind() == io::ErrorKind::WouldBlock =>
                    {
                        Err(source)
                    }
                    other => Ok(other.unwrap()),
                }
            })
        };

        let opened = reopen();
        let first = TransactionId::new(1, 1);
        let second = TransactionId::new(1, 2);
        assert_eq!((opened.epoch, opened.decisions.len()), (1, 0));

        // Log two decisions, and remove the first one.
        decide(&opened, first, "wds_0").await;
        decide(&opened, second, "wds_1").await;
        send_request(&opened, WriterRequest::Forget(first));
        let log_id = opened.name;
        drop(opened);

        // The log keeps its ID and the remaining decision, and starts a new epoch.
        let opened = reopen();
        assert_eq!((opened.epoch, opened.name), (2, log_id));
        assert_eq!(opened.decisions.get(&second).unwrap(), "wds_1");
        assert_eq!(opened.decisions.len(), 1);
    }

    #[tokio::test]
    async fn forgotten_decisions_free_their_disk_space() {
        let directory = tempfile::tempdir().unwrap();
        let opened = open_disk_log(directory.path()).unwrap();
        let data = Bytes::from(vec![b'x'; 1000]);
        let mut number = 0;

        for _ in 0..100 {
            let mut responses = Vec::new();
            for _ in 0..1000 {
                number += 1;
                let (reply, response) = oneshot::channel();
                let id = TransactionId::new(1, number);
                let decide = WriterRequest::Decide(id, data.clone(), reply);
                send_request(&opened, decide);
                responses.push((id, response));
            }
            for (id, response) in responses {
                response.await.unwrap().unwrap();
                send_request(&opened, WriterRequest::Forget(id));
            }
        }

        let files = std::fs::read_dir(directory.path()).unwrap();
        let bytes: u64 = files
            .map(|file| file.unwrap().metadata().unwrap().len())
            .sum();
        assert!(bytes <= 8 * u64::from(SEGMENT_BYTES), "{bytes} bytes");
    }
}
