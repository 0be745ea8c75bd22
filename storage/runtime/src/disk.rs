//! The disk thread, which performs group commit: the next batch accumulates while an fdatasync is
//! in progress.
//!
//! When many small writes trickle in, the thread pauses between batches to make them fewer and
//! larger. Writes that arrive all together or strictly in sequence are not delayed.

use std::io;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use diwan_raft::Write;
use diwan_replica::{Flushed, WriteQueue};
use diwan_wal::{GroupId, OsDirectory, Wal};

use crate::integrity::TailMarker;

/// Writes from one round of the node, each with its group.
pub(crate) type Job = Vec<(GroupId, Write)>;

/// Notification from the disk thread.
pub(crate) enum DiskEvent {
    /// The flushed writes are durable.
    Durable {
        flushed: Flushed,
        /// Statistics of the sync. `None` if nothing was written.
        synced: Option<Synced>,
        /// WAL statistics. Sent only periodically, because computing them visits every segment.
        wal: Option<diwan_wal::Stats>,
    },
    /// The disk became full (`true`) or has space again (`false`). Entries wait while it is full.
    Full(bool),
    /// The disk failed: the node must stop.
    Failed(diwan_wal::Error),
}

/// Statistics of one sync, for metrics.
pub(crate) struct Synced {
    pub(crate) sync_micros: u64,
    pub(crate) writes: u64,
    pub(crate) bytes: u64,
}

/// Handle for submitting writes to the disk thread.
pub(crate) struct Disk {
    /// Channel to the thread. `None` only while dropping.
    jobs: Option<mpsc::Sender<Job>>,
    thread: Option<JoinHandle<()>>,
}

impl Drop for Disk {
    /// Waits until all submitted writes are done and the log is closed.
    fn drop(&mut self) {
        self.jobs = None;
        if let Some(thread) = self.thread.take() {
            // If the thread failed, it has already reported the error.
            let _ = thread.join();
        }
    }
}

/// Size at which a batch is written to the file, capped at a quarter of a segment. This size plus
/// the largest entry must fit in a segment.
const PIECE_BYTES: u64 = 4 << 20;
/// Minimum number of bytes of WAL maintenance between two batches. Twice the batch size applies if
/// that is more. The next batch waits for this work: with 1 MiB, each new segment delayed writes
/// for 40 ms.
const MAINTENANCE_BYTES: u64 = 128 << 10;
/// Number of jobs in one batch that indicates that more writes are about to arrive.
const CROWD: usize = 4;
/// Minimum interval between batch starts under such load, as a multiple of the average batch
/// duration.
const PACE: u32 = 3;
/// Cap on a batch's duration when computing the average.
const USUAL_MAX: Duration = Duration::from_millis(1);
/// Interval between checks for free space while the disk is full.
const FULL_RETRY: Duration = Duration::from_millis(100);
/// Idle time after which the log records its last sync.
const RECORD_SYNC_AFTER: Duration = Duration::from_secs(1);
/// Interval between reports of WAL statistics.
const STATS_INTERVAL: Duration = Duration::from_secs(1);

impl Disk {
    /// Starts the disk thread. `tell` is called on that thread.
    pub(crate) fn start(
        wal: Wal<OsDirectory>,
        mut marker: TailMarker,
        segment_bytes: u32,
        tell: impl Fn(DiskEvent) + Send + 'static,
    ) -> io::Result<Self> {
        marker.advance(wal.durable().segment);
        let (jobs, todo) = mpsc::channel();
        let piece_bytes = PIECE_BYTES.min(u64::from(segment_bytes) / 4);
        let thread = thread::Builder::new()
            .name("diwan-disk".into())
            .spawn(move || {
                if let Err(error) = run(wal, marker, piece_bytes, &todo, &tell) {
                    tracing::error!(%error, "write-ahead log failed; stopping this node");
                    tell(DiskEvent::Failed(error));
                }
            })?;
        Ok(Self {
            jobs: Some(jobs),
            thread: Some(thread),
        })
    }

    pub(crate) fn write(&self, job: Job) {
        // The thread exits early only after a failure, which it reports.
        let _ = self.jobs.as_ref().map(|jobs| jobs.send(job));
    }
}

/// Returns the next job, or `None` if the node is stopping.
fn wait_for_job(
    wal: &mut Wal<OsDirectory>,
    jobs: &mpsc::Receiver<Job>,
) -> Result<Option<Job>, diwan_wal::Error> {
    if let Ok(job) = jobs.recv_timeout(RECORD_SYNC_AFTER) {
        return Ok(Some(job));
    }

    // The record needs no sync of its own, which would delay the next job.
    wal.record_sync()?;
    Ok(jobs.recv().ok())
}

fn run(
    mut wal: Wal<OsDirectory>,
    mut marker: TailMarker,
    piece_bytes: u64,
    todo: &mpsc::Receiver<Job>,
    tell: &impl Fn(DiskEvent),
) -> Result<(), diwan_wal::Error> {
    let mut queue = WriteQueue::new(piece_bytes);
    let mut stats_at = Instant::now();
    let mut next = Instant::now();
    let mut usual = Duration::ZERO;
    loop {
        let full = queue.is_full();
        let first = if full {
            todo.recv_timeout(FULL_RETRY)
        } else {
            wait_for_job(&mut wal, todo)?.ok_or(RecvTimeoutError::Disconnected)
        };
        if first == Err(RecvTimeoutError::Disconnected) {
            return Ok(());
        }
        thread::sleep(next.saturating_duration_since(Instant::now()));
        let began = Instant::now();
        let (mut jobs, mut writes) = (0, 0);
        for job in first.into_iter().chain(todo.try_iter()) {
            jobs += 1;
            for (group, write) in job {
                writes += 1;
                queue.push(group, write);
            }
        }
        let flushed = queue.flush(&mut wal)?;
        let syncing = Instant::now();
        marker.advance(wal.sync()?.segment);
        let now = Instant::now();
        usual = (7 * usual + (now - began).min(USUAL_MAX)) / 8;
        next = if jobs >= CROWD {
            began + PACE * usual
        } else {
            now
        };
        let written = flushed.bytes;
        let report = now >= stats_at;
        if report {
            stats_at = now + STATS_INTERVAL;
        }
        let synced = (written > 0).then(|| Synced {
            sync_micros: u64::try_from((now - syncing).as_micros()).unwrap_or(u64::MAX),
            writes,
            bytes: written,
        });
        tell(DiskEvent::Durable {
            flushed,
            synced,
            wal: report.then(|| wal.stats()),
        });
        if queue.is_full() != full {
            tell(DiskEvent::Full(!full));
        }
        wal.maintain(MAINTENANCE_BYTES.max(2 * written))?;
    }
}
