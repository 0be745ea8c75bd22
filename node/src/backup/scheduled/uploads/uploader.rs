//! The leader's task that marks the ends of the logs every second, and uploads the new entries.

use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use diwan_storage_backup::Mark;
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep_until, timeout_at};

use super::inspection::Finding;
use super::round::{NewEntries, Outcome, Report, Round};
use super::{Chain, Inspected, open_logs, take_mark};
use crate::backup::scheduled::ScheduledBackups;
use crate::backup::scheduled::name::BackupName;
use crate::backup::scheduled::record::Record;
use crate::backup::scheduled::record_store::RecordError;
use crate::backup::scheduled::retention::Manifest;
use crate::backup::scheduled::store::Store;
use crate::backup::scheduled::worker::{Progress, STALL_TIMEOUT, Worker, WorkerStatus};

/// The time between two marks, which is the precision of a restore.
const MARK_INTERVAL: Duration = Duration::from_secs(1);
const RETRY_DELAY: Duration = Duration::from_secs(3);
/// The time between two inspections while the uploads are off.
const INSPECTION_INTERVAL: Duration = Duration::from_secs(15);
const FULL_INSPECTION_INTERVAL: Duration = Duration::from_secs(300);
/// Maximum number of marks that wait for an upload. Later ones replace the last.
const WAITING_MARKS_MAX: usize = 3_600;
/// A backlog is uploaded in several files, so that a failure does not repeat all of it.
const MARKS_PER_UPLOAD_MAX: usize = 150;

#[derive(Debug, thiserror::Error)]
enum UploadError {
    #[error(transparent)]
    Record(#[from] RecordError),
    #[error(transparent)]
    Io(#[from] io::Error),
}

/// A round that the worker is executing.
struct RunningRound {
    round: Arc<Round>,
    result: oneshot::Receiver<io::Result<Report>>,
}

struct Uploader {
    backups: Arc<ScheduledBackups>,
    worker: Worker,
    /// The name of the cluster's directory, and its store, which keeps its connections.
    store: Option<(String, Arc<dyn Store>)>,
    /// The marks that no upload contains yet, oldest first.
    marks: Vec<Mark>,
    running: Option<RunningRound>,
    next_upload_at: Instant,
    next_inspection_at: Instant,
    fully_inspected: Option<FullInspection>,
}

/// The last full inspection that has found all files.
struct FullInspection {
    backup: Option<BackupName>,
    manifest: Arc<Manifest>,
    finished_at: Instant,
}

pub(super) async fn run_uploader(backups: Arc<ScheduledBackups>) {
    let mut uploader = Uploader {
        backups,
        worker: Worker::default(),
        store: None,
        marks: Vec::new(),
        running: None,
        next_upload_at: Instant::now(),
        next_inspection_at: Instant::now(),
        fully_inspected: None,
    };

    loop {
        let ticked = uploader.tick().await;
        let next_tick_at = Instant::now() + MARK_INTERVAL;
        let finished = uploader.finish_round(next_tick_at).await;

        if let Err(error) = ticked.and(finished) {
            uploader.report_failure(&error);
        }
        sleep_until(next_tick_at).await;
    }
}

impl Uploader {
    async fn tick(&mut self) -> Result<(), UploadError> {
        let backups = self.backups.clone();
        let records = &backups.records;
        let worker_status = self.worker.supervise(STALL_TIMEOUT);

        if backups.view.is_paused() || !records.is_leader() {
            self.stop_leading();
            return Ok(());
        }

        let mut chain = None;
        if backups.settings.has_uploads() {
            chain = self.mark_logs().await?;
            if chain.is_none() {
                return Ok(());
            }
        }

        let Some(record) = records.read_local() else {
            return Ok(());
        };
        // The round that hangs may be from an earlier leadership, or already reported.
        if self.running.is_none() && worker_status == WorkerStatus::Stalled {
            let error =
                io::Error::other("an earlier access to backup.destination is still blocked");
            self.note_inspection(&record, Some(error.to_string()));
            return Err(error.into());
        }
        if self.running.is_some() || worker_status != WorkerStatus::Idle {
            return Ok(());
        }

        let now = Instant::now();
        let mut entries = None;
        if let Some(chain) = &chain
            && now >= self.next_upload_at
            && self.is_behind(chain)
        {
            entries = self.collect_entries(chain).await;
            if entries.is_none() {
                return self.start_chain(Some(chain), &record).await;
            }
        }

        if entries.is_some() || now >= self.next_inspection_at {
            self.start_round(record, chain, entries)?;
        }
        Ok(())
    }

    fn stop_leading(&mut self) {
        self.marks.clear();
        self.running = None;
        self.next_inspection_at = Instant::now();
        self.fully_inspected = None;
        *self.backups.uploads.error.lock() = None;
        *self.backups.uploads.inspection.lock() = None;
    }

    /// Adds a mark, and returns the chain that it continues. Starts a chain if there is none.
    async fn mark_logs(&mut self) -> Result<Option<Chain>, UploadError> {
        let backups = self.backups.clone();
        let records = &backups.records;

        // Other alerts and the status report a log without a leader.
        let Some((mark, record)) = take_mark(&backups).await.zip(records.read_local()) else {
            return Ok(None);
        };
        records
            .check_has_all_logs()
            .inspect_err(|error| self.note_inspection(&record, Some(error.to_string())))?;

        let destination = backups.settings.destination.to_string();
        match records.read_local_chain(&record) {
            Some(chain) if chain.precedes(&mark) && chain.destination == destination => {
                self.marks.retain(|waiting| chain.precedes(waiting));
                add_mark(&mut self.marks, mark);
                Ok(Some(chain))
            }
            chain => {
                self.marks = vec![mark];
                self.start_chain(chain.as_ref(), &record).await?;
                Ok(None)
            }
        }
    }

    fn is_behind(&self, chain: &Chain) -> bool {
        let own_log = &self.backups.records.group;
        let mark = self.marks.last();
        mark.is_some_and(|mark| chain.is_behind(&mark.indexes, own_log))
            || self.backups.sources.audit.has_lines_after(&chain.audit)
    }

    /// Returns the content of the next upload, or `None` if a log no longer has its entries.
    async fn collect_entries(&self, chain: &Chain) -> Option<NewEntries> {
        let marks = self.marks[..self.marks.len().min(MARKS_PER_UPLOAD_MAX)].to_vec();
        let logs = open_logs(&self.backups, chain, marks.last()?).await?;
        Some(NewEntries { marks, logs })
    }

    /// Starts a chain at the newest mark. The coordinator then makes a backup for it.
    async fn start_chain(
        &mut self,
        previous: Option<&Chain>,
        record: &Record,
    ) -> Result<(), UploadError> {
        let backups = &self.backups;
        let settings = &backups.settings;
        let Some(mark) = std::mem::take(&mut self.marks).pop() else {
            return Ok(());
        };

        let destination = settings.destination.to_string();
        let chain = Chain {
            // That backup has the audit log up to here.
            audit: backups.sources.audit.last_positions(),
            ..Chain::start(previous, record, &mark, destination, settings.interval_s)
        };
        if backups.records.replace_chain(previous, &chain).await? && previous.is_some() {
            backups.uploads.gaps.fetch_add(1, Relaxed);
            tracing::warn!(
                "the uploads of the logs have a gap, because entries were deleted before their \
                 upload, or the roles or the destination have changed; restores need a new \
                 backup, which will follow"
            );
        }
        Ok(())
    }

    fn start_round(
        &mut self,
        record: Record,
        chain: Option<Chain>,
        entries: Option<NewEntries>,
    ) -> io::Result<()> {
        let now = Instant::now();
        let interval = match self.backups.settings.upload_interval_s {
            0 => INSPECTION_INTERVAL,
            interval_s => Duration::from_secs(interval_s),
        };
        self.next_inspection_at = now + interval;
        // The rest of a backlog follows immediately.
        if entries.is_some() && self.marks.len() <= MARKS_PER_UPLOAD_MAX {
            self.next_upload_at = now + interval;
        }

        self.fully_inspected.take_if(|last| {
            last.backup != record.newest || last.finished_at.elapsed() >= FULL_INSPECTION_INTERVAL
        });
        let store = self.open_store(&record.cluster);
        let round = Arc::new(Round {
            backups: self.backups.clone(),
            store: store.inspect_err(|error| self.note_unreadable(&record, error))?,
            progress: Progress::new(),
            record,
            chain,
            manifest: self
                .fully_inspected
                .as_ref()
                .map(|last| last.manifest.clone()),
        });

        let (sender, result) = oneshot::channel();
        let task = round.clone();
        self.worker.start(&round.progress, move || {
            drop(sender.send(task.run(entries)))
        });
        self.running = Some(RunningRound { round, result });
        Ok(())
    }

    fn open_store(&mut self, cluster: &str) -> io::Result<Arc<dyn Store>> {
        if let Some((_, store)) = self.store.as_ref().filter(|(name, _)| name == cluster) {
            return Ok(store.clone());
        }

        let store: Arc<dyn Store> = self.backups.open_store(cluster)?.into();
        self.store = Some((cluster.to_owned(), store.clone()));
        Ok(store)
    }

    /// Records the result of the running round, if it has one by `deadline`.
    async fn finish_round(&mut self, deadline: Instant) -> Result<(), UploadError> {
        let Some(mut running) = self.running.take() else {
            return Ok(());
        };

        let result = match timeout_at(deadline, &mut running.result).await {
            Ok(Ok(result)) => result,
            Ok(Err(_)) => Err(io::Error::other("the upload's thread has crashed")),
            Err(_) => match running.round.progress.check_not_failed() {
                Err(error) => Err(error),
                Ok(()) => {
                    self.running = Some(running);
                    return Ok(());
                }
            },
        };

        let round = &running.round;
        let report = result.inspect_err(|error| self.note_unreadable(&round.record, error))?;
        if let Ok(Outcome::Foreign(file)) = &report.outcome {
            return self.leave_directory(round, file).await;
        }

        self.record_finding(round, &report).await?;
        self.note_inspection(&round.record, None);
        match report.outcome? {
            Outcome::Advanced(chain) => self.advance_chain(round, &chain).await?,
            Outcome::Gap => {
                self.start_chain(round.chain.as_ref(), &round.record)
                    .await?
            }
            // A failed upload is still outstanding after a round that has only inspected.
            _ if round
                .chain
                .as_ref()
                .is_some_and(|chain| self.is_behind(chain)) =>
            {
                return Ok(());
            }
            Outcome::Unchanged | Outcome::Foreign(_) => {}
        }
        *self.backups.uploads.error.lock() = None;
        Ok(())
    }

    fn note_unreadable(&self, record: &Record, error: &io::Error) {
        self.note_inspection(record, Some(format!("backup.destination: {error}")));
    }

    fn note_inspection(&self, record: &Record, error: Option<String>) {
        *self.backups.uploads.inspection.lock() = Some(Inspected {
            cluster: record.cluster.clone(),
            error,
        });
    }

    async fn record_finding(&mut self, round: &Round, report: &Report) -> Result<(), RecordError> {
        let record = &round.record;
        // The retention of a running attempt deletes files that the record still names.
        if record.attempt.is_some() || record.defect.is_some() {
            return Ok(());
        }

        if let Finding::Missing(file) = &report.finding {
            let reason = format!("{file} is missing");
            self.backups
                .report_defect(record, &reason, report.has_backups)
                .await?;
        } else if round.manifest.is_none() && report.outcome.is_ok() {
            self.fully_inspected = Some(FullInspection {
                backup: record.newest,
                manifest: report.manifest.clone(),
                finished_at: Instant::now(),
            });
        }
        Ok(())
    }

    /// Continues in a new directory, unless this node's record or chain was stale.
    async fn leave_directory(&mut self, round: &Round, file: &str) -> Result<(), UploadError> {
        let backups = &self.backups;
        let records = &backups.records;
        *backups.uploads.inspection.lock() = None;
        self.next_inspection_at = Instant::now();
        self.next_upload_at = Instant::now();

        let record = records.read_current().await?;
        if round.chain.is_some() && records.read_local_chain(&record) != round.chain {
            return Ok(());
        }

        let random = diwan_core_random::random() as u16;
        let forked = round.record.after_fork(file, backups.now_s(), random);
        if records.replace(&round.record, &forked).await? {
            backups.forks.fetch_add(1, Relaxed);
            tracing::warn!(
                file,
                old_directory = round.record.cluster,
                directory = forked.cluster,
                "another history of this cluster, such as a reverted disk or a clone, has written \
                 to the directory of the backups; they continue in a new directory"
            );
        }
        Ok(())
    }

    /// If the chain cannot be recorded, the next round finds the upload.
    async fn advance_chain(&mut self, round: &Round, chain: &Chain) -> Result<(), RecordError> {
        let backups = &self.backups;
        if backups
            .records
            .replace_chain(round.chain.as_ref(), chain)
            .await?
        {
            tracing::debug!(
                until_ms = chain.until_ms,
                "uploaded the new entries of the logs"
            );
            self.marks.retain(|mark| mark.ended_ms > chain.until_ms);
            backups.uploads.completed.fetch_add(1, Relaxed);
        }
        Ok(())
    }

    fn report_failure(&mut self, error: &UploadError) {
        let status = &self.backups.uploads;
        status.failures.fetch_add(1, Relaxed);
        self.next_upload_at = Instant::now() + RETRY_DELAY;
        self.next_inspection_at = self.next_upload_at;

        // The reason names the file, so it differs between the attempts.
        let error = error.to_string();
        if status.error.lock().replace(error.clone()).is_none() {
            tracing::warn!(
                error,
                "cannot use backup.destination; the node will try again"
            );
        }
    }
}

/// Appends a mark. Of several equal marks, the first and the last show that the logs were idle.
fn add_mark(marks: &mut Vec<Mark>, mark: Mark) {
    let last_two = marks.last_chunk::<2>();
    let is_idle = last_two.is_some_and(|two| two.iter().all(|last| last.indexes == mark.indexes));

    if is_idle || marks.len() >= WAITING_MARKS_MAX {
        marks.pop();
    }
    marks.push(mark);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_idle_period_needs_two_marks() {
        let mut marks = Vec::new();
        for (ended_ms, index) in (0..).zip([1, 2, 2, 2, 2, 3]) {
            let mark = Mark {
                started_ms: ended_ms,
                ended_ms,
                indexes: [("tx".to_owned(), index)].into(),
            };
            add_mark(&mut marks, mark);
        }

        let times_ms = Vec::from_iter(marks.iter().map(|mark| mark.ended_ms));
        assert_eq!(times_ms, [0, 1, 4, 5]);
    }
}
