//! The disk thread, which performs group commit: the next batch accumulates while an fdatasync is
//! in progress.
//!
//! When many small writes trickle in, the thread pauses between batches to make them fewer and
//! larger. Writes that arrive all together or strictly in sequence are not delayed.

use std::io;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use diwan_storage_raft::Write;
use diwan_storage_replica::{FlushOutcome, WriteQueue};
use diwan_storage_wal::{GroupId, OsDirectory, Wal};

use crate::clock;
use crate::disk_priority::DiskPriority;
use crate::integrity::TailMarker;

/// Writes from one round of the node, each with its group.
pub(crate) type WriteJob = Vec<(GroupId, Write)>;

/// Notification from the disk thread.
pub(crate) enum DiskEvent {
    /// The flushed writes are durable.
    Durable {
        flushed: FlushOutcome,
        /// Statistics of the sync. `None` if nothing was written.
        synced: Option<SyncStats>,
        /// WAL statistics. Sent only periodically, because computing them visits every segment.
        wal: Option<diwan_storage_wal::Stats>,
    },
    /// The disk became full (`true`) or has space again (`false`). Entries wait while it is full.
    Full(bool),
    /// The disk failed: the node must stop.
    Failed(diwan_storage_wal::Error),
}

/// Statistics of one sync, for metrics.
pub(crate) struct SyncStats {
    pub(crate) sync_micros: u64,
    pub(crate) writes: u64,
    pub(crate) bytes: u64,
}

/// Handle for submitting writes to the disk thread.
pub(crate) struct DiskThread {
    /// Channel to the thread. `None` only while dropping.
    jobs: Option<mpsc::Sender<WriteJob>>,
    thread: Option<JoinHandle<()>>,
}

impl Drop for DiskThread {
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
const BATCH_BYTES: u64 = 4 << 20;
/// Minimum number of bytes of WAL maintenance between two batches. Twice the batch size applies if
/// that is more. The next batch waits for this work: with 1 MiB, each new segment delayed writes
/// for 40 ms.
const MAINTENANCE_BYTES: u64 = 128 << 10;
/// Number of jobs in one batch that indicates that more writes are about to arrive.
const BUSY_JOBS_MIN: usize = 4;
/// Minimum interval between batch starts under such load, as a multiple of the average batch
/// duration.
const PAUSE_FACTOR: u32 = 3;
/// Cap on a batch's duration when computing the average.
const BATCH_DURATION_MAX: Duration = Duration::from_millis(1);
/// Interval between checks for free space while the disk is full.
const FULL_RETRY_INTERVAL: Duration = Duration::from_millis(100);
/// Idle time after which the log records its last sync.
const RECORD_SYNC_AFTER: Duration = Duration::from_secs(1);
/// Interval between reports of WAL statistics.
const STATS_INTERVAL: Duration = Duration::from_secs(1);
/// Number of bytes per `STATS_INTERVAL` from which the log keeps its free files for reuse.
const BUSY_BYTES_MIN: u64 = 4 << 20;

impl DiskThread {
    /// Starts the disk thread. `notify` is called on that thread.
    pub(crate) fn start(
        wal: Wal<OsDirectory>,
        mut marker: TailMarker,
        segment_bytes: u32,
        priority: DiskPriority,
        notify: impl Fn(DiskEvent) + Send + 'static,
    ) -> io::Result<Self> {
        marker.advance(wal.durable_position().segment);

        let (jobs, job_receiver) = mpsc::channel();
        let batch_bytes = BATCH_BYTES.min(u64::from(segment_bytes) / 4);
        let thread = thread::Builder::new()
            .name("diwan-disk".into())
            .spawn(move || {
                if let Err(error) =
                    run_disk_thread(wal, marker, batch_bytes, &priority, &job_receiver, &notify)
                {
                    tracing::error!(%error, "write-ahead log failed; stopping this node");
                    notify(DiskEvent::Failed(error));
                }
            })?;

        Ok(Self {
            jobs: Some(jobs),
            thread: Some(thread),
        })
    }

    pub(crate) fn submit(&self, job: WriteJob) {
        // The thread exits early only after a failure, which it reports.
        let _ = self.jobs.as_ref().map(|jobs| jobs.send(job));
    }
}

/// Returns the next job, or `None` if the node is stopping.
fn wait_for_job(
    wal: &mut Wal<OsDirectory>,
    jobs: &mpsc::Receiver<WriteJob>,
) -> Result<Option<WriteJob>, diwan_storage_wal::Error> {
    if let Ok(job) = jobs.recv_timeout(RECORD_SYNC_AFTER) {
        return Ok(Some(job));
    }

    wal.set_busy(false);
    wal.maintain(0)?;

    // The record needs no sync of its own, which would delay the next job.
    wal.record_sync()?;
    Ok(jobs.recv().ok())
}

/// Writes the submitted jobs in batches, with one sync for each batch, and reports what has become
/// durable. Returns when the node drops its sender.
fn run_disk_thread(
    mut wal: Wal<OsDirectory>,
    mut marker: TailMarker,
    batch_bytes: u64,
    priority: &DiskPriority,
    job_receiver: &mpsc::Receiver<WriteJob>,
    notify: &impl Fn(DiskEvent),
) -> Result<(), diwan_storage_wal::Error> {
    let mut queue = WriteQueue::new(batch_bytes);
    let mut next_stats_at = Instant::now();
    let mut recent_bytes = 0;
    let mut next_batch_at = Instant::now();
    let mut average_duration = Duration::ZERO;

    loop {
        // While the disk is full, retry the queued writes periodically.
        let was_full = queue.is_disk_full();
        let first_job = if was_full {
            job_receiver.recv_timeout(FULL_RETRY_INTERVAL)
        } else {
            wait_for_job(&mut wal, job_receiver)?.ok_or(RecvTimeoutError::Disconnected)
        };
        if first_job == Err(RecvTimeoutError::Disconnected) {
            return Ok(());
        }

        // Under load, this pause lets more writes accumulate, so that one sync covers them all.
        thread::sleep(next_batch_at.saturating_duration_since(Instant::now()));
        let batch_started = Instant::now();
        let part_bytes = priority.yielding_part_bytes(clock::now());
        queue.limit_syncs(part_bytes);

        let mut jobs = 0;
        let mut writes = 0;
        // The batch is the first job, unless the wait has timed out, and all jobs behind it.
        for job in first_job.into_iter().chain(job_receiver.try_iter()) {
            jobs += 1;
            for (group, write) in job {
                writes += 1;
                queue.push(group, write);
            }
        }

        let flushed = queue.flush(&mut wal)?;
        let sync_started = Instant::now();
        // The marker records the newest segment that holds durable data.
        marker.advance(wal.sync()?.segment);
        let now = Instant::now();

        // The pause is proportional to a moving average of the batches' durations, and applies only
        // if several jobs have arrived together.
        average_duration =
            (7 * average_duration + (now - batch_started).min(BATCH_DURATION_MAX)) / 8;
        next_batch_at = if jobs >= BUSY_JOBS_MIN {
            batch_started + PAUSE_FACTOR * average_duration
        } else {
            now
        };

        // A batch that wrote nothing has no sync statistics. WAL statistics are sent periodically.
        let written = flushed.bytes;
        let is_stats_due = now >= next_stats_at;
        recent_bytes += written;
        if is_stats_due {
            next_stats_at = now + STATS_INTERVAL;
            wal.set_busy(std::mem::take(&mut recent_bytes) >= BUSY_BYTES_MIN);
        }
        if written > 0 {
            priority.record_sync(now - sync_started, clock::now());
        }
        let synced = (written > 0).then(|| SyncStats {
            sync_micros: u64::try_from((now - sync_started).as_micros()).unwrap_or(u64::MAX),
            writes,
            bytes: written,
        });
        notify(DiskEvent::Durable {
            flushed,
            synced,
            wal: is_stats_due.then(|| wal.stats()),
        });

        if queue.is_disk_full() != was_full {
            notify(DiskEvent::Full(!was_full));
        }

        // Maintenance needs a budget of twice the batch to keep the log within its space bound.
        maintain_in_parts(&mut wal, MAINTENANCE_BYTES.max(2 * written), part_bytes)?;
    }
}

/// Spends a budget for maintenance. A new file is synced after each part.
fn maintain_in_parts(
    wal: &mut Wal<OsDirectory>,
    mut budget_bytes: u64,
    part_bytes: Option<u64>,
) -> Result<(), diwan_storage_wal::Error> {
    loop {
        let bytes = budget_bytes.min(part_bytes.unwrap_or(u64::MAX));
        let outcome = wal.maintain(bytes)?;

        budget_bytes = budget_bytes.saturating_sub(outcome.written_bytes.max(bytes));
        if budget_bytes == 0 || !outcome.has_more_work {
            return Ok(());
        }
    }
}
