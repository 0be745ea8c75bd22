//! The leader's task that rolls the backups forward without writing a node.

use std::cell::Cell;
use std::io::{self, Read};
use std::sync::Arc;
use std::time::{Duration, Instant};

use diwan_storage_backup::{BackupError, FileStore, Head, Total, check_objects};
use tokio::sync::oneshot;
use tokio::time::{sleep, timeout};

use super::{Verdict, Verification};
use crate::backup::scheduled::ScheduledBackups;
use crate::backup::scheduled::directory::{BackupDirectory, DirectoryError};
use crate::backup::scheduled::record::Record;
use crate::backup::scheduled::record_store::RecordError;
use crate::backup::scheduled::restore_plan::RestorePlan;
use crate::backup::scheduled::timeline::Shortfall;
use crate::backup::scheduled::uploads::complete_moment_ms;
use crate::backup::scheduled::worker::{
    Progress, ProgressReader, STALL_TIMEOUT, Worker, WorkerStatus,
};

const TICK: Duration = Duration::from_millis(500);
/// The limit leaves the network and the CPU to clients.
const BYTES_PER_S_MAX: f64 = 16e6;

pub(in crate::backup::scheduled) async fn run_verifier(backups: Arc<ScheduledBackups>) {
    let mut worker = Worker::default();
    loop {
        sleep(TICK).await;
        if let Err(error) = verify_if_due(&backups, &mut worker).await {
            tracing::debug!(%error, "cannot record a verification; it will be repeated");
        }
    }
}

async fn verify_if_due(
    backups: &Arc<ScheduledBackups>,
    worker: &mut Worker,
) -> Result<(), RecordError> {
    let records = &backups.records;
    let is_ready = worker.supervise(STALL_TIMEOUT) != WorkerStatus::Busy
        && !backups.view.is_paused()
        && records.is_leader();
    let Some(record) = records.read_local().filter(|_| is_ready) else {
        return Ok(());
    };

    let previous = records.read_local_verification(&record).unwrap_or_default();
    let inspection = backups.uploads.inspection.lock().clone();
    let is_inspected = inspection.is_some_and(|last| last.cluster == record.cluster);
    let settings = &backups.settings;
    let is_due = previous.is_due(&record, settings.verify_interval_s, backups.now_s())
        || previous.is_outdated(&record, settings.keep, settings.verify_interval_s);
    if !is_inspected || !is_due {
        return Ok(());
    }

    let verdict = run_on_worker(backups, worker, &record, &previous).await;
    let current = records.read_current().await?;
    let is_sound = matches!(
        verdict,
        Verdict::Restorable {
            earlier_damage: None,
            ..
        }
    );
    // The retention of another backup may have deleted files during the run.
    if current.cluster != record.cluster || !is_sound && current != record {
        return Ok(());
    }
    if !is_sound && current.attempt.is_some() {
        wait_for_change(backups, &current).await;
        return Ok(());
    }

    if let Verdict::Damaged(reason) = &verdict
        && previous.needs_backup_for(reason)
        && !backups.report_defect(&record, reason, true).await?
    {
        return Ok(());
    }
    record_verdict(
        backups,
        previous.after_run(&record, verdict, backups.now_s()),
    )
    .await
}

async fn wait_for_change(backups: &ScheduledBackups, record: &Record) {
    while backups.records.read_local().as_ref() == Some(record) {
        sleep(TICK).await;
    }
}

async fn record_verdict(
    backups: &ScheduledBackups,
    verification: Verification,
) -> Result<(), RecordError> {
    if backups.records.put_verification(&verification).await? {
        match verification.failure {
            Some(failure) => {
                tracing::warn!(failure.reason, "the backups failed their verification")
            }
            None => tracing::info!(verification.moment_ms, "verified the backups"),
        }
    }
    Ok(())
}

async fn run_on_worker(
    backups: &Arc<ScheduledBackups>,
    worker: &mut Worker,
    record: &Record,
    previous: &Verification,
) -> Verdict {
    let run = Run {
        backups: backups.clone(),
        record: record.clone(),
        since_ms: previous.verified_ms(record),
        progress: Progress::new(),
    };
    let progress = run.progress.clone();
    let (sender, mut verdict) = oneshot::channel();
    worker.start(&progress, move || drop(sender.send(run.judge())));

    loop {
        // The worker fails every task that has ended, so the verdict is read before that failure.
        worker.supervise(STALL_TIMEOUT);
        let state = progress.check_not_failed();
        match (timeout(TICK, &mut verdict).await, state) {
            (Ok(Ok(verdict)), _) => return verdict,
            (_, Err(error)) => return Verdict::Unreadable(error.to_string()),
            (Ok(Err(_)), Ok(())) => {
                return Verdict::Unreadable("its thread has crashed".to_owned());
            }
            (Err(_), Ok(())) => {}
        }
    }
}

/// The context of one run on the worker.
struct Run {
    backups: Arc<ScheduledBackups>,
    record: Record,
    /// The moment that the previous run has verified.
    since_ms: Option<u64>,
    progress: Progress,
}

impl Run {
    fn judge(&self) -> Verdict {
        match self.verify() {
            Ok(verdict) => verdict,
            Err(DirectoryError::Backup(error)) if !error.is_transient() => {
                Verdict::Damaged(error.to_string())
            }
            Err(
                error @ DirectoryError::NotCovered {
                    shortfall: Shortfall::MissingUpload { .. },
                    ..
                },
            ) => Verdict::Damaged(error.to_string()),
            Err(error) => Verdict::Unreadable(error.to_string()),
        }
    }

    fn verify(&self) -> Result<Verdict, DirectoryError> {
        let backups = &self.backups;
        // The files of an idle cluster also have the state of the later moments.
        let idle_ms = backups.runtime.block_on(complete_moment_ms(backups));

        let directory = backups.open_directory(&self.record.cluster)?;
        let plan = directory.plan_verification(self.record.newest, self.since_ms)?;
        let (head, total, reached_ms) = self.roll_forward(&plan.newest)?;
        check_objects(&head, &total, None)?;

        // The uploads before a new backup are not needed for the newest moment, but a restore to an
        // earlier time reads them.
        let damage = match plan.earlier.map(|earlier| self.roll_forward(&earlier)) {
            Some(Err(error)) if error.is_transient() => return Err(error.into()),
            Some(Err(error)) => Some(error.to_string()),
            Some(Ok(_)) | None => plan.earlier_gap,
        };
        let backup = plan.newest.backup;

        // A restore rejects a time before the end of the backup's own mark.
        let first_ms = head.origin.map(|origin| origin.mark.ended_ms);
        Ok(Verdict::Restorable {
            moment_ms: reached_ms.max(idle_ms).max(first_ms).unwrap_or_default(),
            earlier_damage: damage.map(|it| format!("moments before {backup} are affected: {it}")),
        })
    }

    fn roll_forward(&self, plan: &RestorePlan) -> Result<(Head, Total, Option<u64>), BackupError> {
        plan.verify(&PacedStore {
            directory: &plan.directory,
            progress: &self.progress,
            next_read_at: Cell::new(Instant::now()),
        })
    }
}

/// A directory whose reads count as progress, and do not exceed [`BYTES_PER_S_MAX`].
struct PacedStore<'a> {
    directory: &'a BackupDirectory,
    progress: &'a Progress,
    next_read_at: Cell<Instant>,
}

impl FileStore for PacedStore<'_> {
    fn open(&self, name: &str) -> Result<Box<dyn Read + '_>, BackupError> {
        let input = PacedReader {
            input: self.directory.open(name)?,
            next_read_at: &self.next_read_at,
        };
        let progress = self.progress;
        Ok(Box::new(ProgressReader { input, progress }))
    }
}

struct PacedReader<'a> {
    input: Box<dyn Read + 'a>,
    next_read_at: &'a Cell<Instant>,
}

impl Read for PacedReader<'_> {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        let now = Instant::now();
        let started = self.next_read_at.get().max(now);
        std::thread::sleep(started - now);

        let count = self.input.read(out)?;
        let duration = Duration::from_secs_f64(count as f64 / BYTES_PER_S_MAX);
        self.next_read_at.set(started + duration);
        Ok(count)
    }
}
