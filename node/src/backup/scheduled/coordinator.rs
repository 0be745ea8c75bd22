//! The task that starts attempts and records their outcomes.
//!
//! Only the leader of the node's own group changes the record. It records an attempt before it
//! starts it, so a crash counts as a failure and the backoff survives restarts.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use bytes::Bytes;
use diwan_storage_backup::UploadId;
use diwan_storage_runtime::ServiceReply;
use parking_lot::Mutex;
use tokio::time::{Instant, sleep};

use super::ScheduledBackups;
use super::attempt::DestinationTask;
use super::name::BackupName;
use super::record::{Attempt, Record};
use super::record_store::RecordError;
use super::schedule::{Step, next_step, next_step_with_uploads};
use super::worker::{Outcome, Progress, STALL_TIMEOUT, Worker, WorkerStatus};
use crate::cluster::REQUEST_TIMEOUT;

/// RPC class name of the request for the [`Outcome`] of the attempt with a [`BackupName`].
const OUTCOME_CLASS: &str = "diwan.BackupOutcome";
const TICK: Duration = Duration::from_millis(250);
/// Time after which the leader abandons the attempt of a node that it cannot reach.
const UNREACHABLE_TIMEOUT: Duration = Duration::from_secs(10);
/// Time between two searches for abandoned drafts. Every node searches, because its directory may
/// be local.
const SWEEP_INTERVAL: Duration = Duration::from_secs(3_600);

/// The last attempt that this process has started.
#[derive(Clone, Default)]
struct OwnAttempt(Arc<Mutex<Option<(BackupName, Progress)>>>);

impl OwnAttempt {
    fn outcome_of(&self, name: BackupName) -> Outcome {
        match &*self.0.lock() {
            Some((own_name, progress)) if *own_name == name => progress.outcome(),
            _ => Outcome::Failed("the node was restarted during the backup".to_owned()),
        }
    }
}

struct Coordinator {
    backups: Arc<ScheduledBackups>,
    worker: Worker,
    own_attempt: OwnAttempt,
    /// The attempt whose node has stopped responding, and the time of the first failed request.
    unreachable: Option<(BackupName, Instant)>,
    next_sweep_at: Instant,
}

pub(super) fn start(backups: Arc<ScheduledBackups>) {
    let coordinator = Coordinator {
        backups,
        worker: Worker::default(),
        own_attempt: OwnAttempt::default(),
        unreachable: None,
        next_sweep_at: Instant::now(),
    };

    coordinator.serve_outcomes();
    diwan_core_cold::spawn(coordinator.run());
}

impl Coordinator {
    fn serve_outcomes(&self) {
        let own_attempt = self.own_attempt.clone();
        let handler = move |request: Bytes, reply: ServiceReply| {
            // Dropping the reply reports an invalid request to the sender.
            if let Ok(name) = serde_json::from_slice(&request) {
                let response = serde_json::to_vec(&own_attempt.outcome_of(name));
                reply.send(response.unwrap_or_default().into());
            }
        };
        self.backups
            .sources
            .node
            .serve(OUTCOME_CLASS, Arc::new(handler));
    }

    async fn run(mut self) {
        loop {
            sleep(TICK).await;
            let error = self.tick().await.err().map(|error| error.to_string());

            let previous = std::mem::replace(&mut *self.backups.record_error.lock(), error.clone());
            if let Some(error) = error.filter(|error| Some(error) != previous.as_ref()) {
                tracing::warn!(error, "cannot schedule a backup");
            }
        }
    }

    async fn tick(&mut self) -> Result<(), RecordError> {
        let worker_status = self.worker.supervise(STALL_TIMEOUT);
        let backups = &self.backups;
        let records = &backups.records;
        let Some(record) = records.read_local().filter(|_| !backups.view.is_paused()) else {
            return Ok(());
        };

        let is_leader = records.is_leader();
        let has_all_leaders = records.has_all_leaders();
        let interval_s = backups.settings.interval_s;
        let mut first_upload = None;

        // The delay after failures that have started no attempt ends with their cause.
        let inspection = backups.uploads.inspection.lock().clone();
        let is_readable = inspection.is_some_and(|last| last.error.is_none());
        let mut schedule = record.clone();
        schedule
            .failure
            .take_if(|_| is_readable && record.failed_attempts() == 0);

        let step = if backups.settings.has_uploads() {
            // The uploader is about to replace a chain of another destination.
            let destination = backups.settings.destination.to_string();
            let chain = records
                .read_local_chain(&record)
                .filter(|chain| chain.destination == destination);
            first_upload = chain.as_ref().map(|chain| chain.next);
            next_step_with_uploads(&schedule, chain.as_ref(), interval_s, backups.now_s())
        } else {
            next_step(&schedule, interval_s, backups.now_s())
        };

        match step {
            Step::Follow(attempt) if is_leader => self.follow_attempt(&record, &attempt).await?,
            // A stalled worker fails the attempt, which makes the problem visible.
            Step::Start(name)
                if is_leader && has_all_leaders && worker_status != WorkerStatus::Busy =>
            {
                return self.start_attempt(&record, name, first_upload).await;
            }
            _ => {}
        }

        let is_sweep_due = Instant::now() >= self.next_sweep_at;
        if is_sweep_due && has_all_leaders && worker_status == WorkerStatus::Idle {
            self.start_task(&record, DestinationTask::sweep);
        }
        Ok(())
    }

    /// Starts a task on the worker. Every task deletes the abandoned drafts.
    fn start_task(
        &mut self,
        record: &Record,
        run: impl FnOnce(DestinationTask) + Send + 'static,
    ) -> Progress {
        let progress = Progress::new();
        let task = DestinationTask {
            backups: self.backups.clone(),
            cluster: record.cluster.clone(),
            progress: progress.clone(),
        };

        self.next_sweep_at = Instant::now() + SWEEP_INTERVAL;
        self.worker.start(&progress, move || run(task));
        progress
    }

    async fn start_attempt(
        &mut self,
        record: &Record,
        name: BackupName,
        first_upload: Option<UploadId>,
    ) -> Result<(), RecordError> {
        // A backup must not join the files of another history.
        let inspection = self.backups.uploads.inspection.lock().clone();
        let Some(inspection) = inspection.filter(|last| last.cluster == record.cluster) else {
            return Ok(());
        };
        if let Some(reason) = inspection.error {
            return self
                .record_failure(record, &self.backups.sources.name, &reason)
                .await;
        }

        let attempt = Attempt {
            name,
            node: self.backups.sources.name.clone(),
            first_upload,
        };
        let started = record.after_start(attempt.clone());
        if !self.backups.records.replace(record, &started).await? {
            return Ok(());
        }

        let destination = &self.backups.settings.destination;
        tracing::info!(%destination, directory = record.cluster, %name, "scheduled backup started");
        let progress = self.start_task(record, move |task| task.back_up(&attempt));
        *self.own_attempt.0.lock() = Some((name, progress));
        Ok(())
    }

    /// Records the outcome of an attempt, if it has one.
    async fn follow_attempt(
        &mut self,
        record: &Record,
        attempt: &Attempt,
    ) -> Result<(), RecordError> {
        let outcome = self.outcome_of(attempt).await;
        let backups = &self.backups;
        let node = attempt.node.as_str();

        match outcome {
            Outcome::Running => {}
            Outcome::Completed(name) => {
                let completed = record.after_success(name);
                if backups.records.replace(record, &completed).await? {
                    backups.completed.fetch_add(1, Relaxed);
                    tracing::info!(node, %name, "scheduled backup completed");
                }
            }
            Outcome::Failed(reason) => self.record_failure(record, node, &reason).await?,
        }
        Ok(())
    }

    async fn record_failure(
        &self,
        record: &Record,
        node: &str,
        reason: &str,
    ) -> Result<(), RecordError> {
        let backups = &self.backups;
        let failed = record.after_failure(node, reason, backups.now_s());
        if backups.records.replace(record, &failed).await? {
            backups.failures.fetch_add(1, Relaxed);
            tracing::warn!(node, reason, "scheduled backup failed; it will be retried");
        }
        Ok(())
    }

    async fn outcome_of(&mut self, attempt: &Attempt) -> Outcome {
        if attempt.node == self.backups.sources.name {
            return self.own_attempt.outcome_of(attempt.name);
        }
        if let Some(outcome) = request_outcome(&self.backups, attempt).await {
            self.unreachable = None;
            return outcome;
        }

        self.unreachable.take_if(|(name, _)| *name != attempt.name);
        let (_, since) = self
            .unreachable
            .get_or_insert((attempt.name, Instant::now()));
        if since.elapsed() < UNREACHABLE_TIMEOUT {
            Outcome::Running
        } else {
            Outcome::Failed("the node became unreachable during the backup".to_owned())
        }
    }
}

/// Returns `None` if the node of the attempt does not respond.
async fn request_outcome(backups: &ScheduledBackups, attempt: &Attempt) -> Option<Outcome> {
    let peer = attempt.node.parse().ok()?;
    let request = serde_json::to_vec(&attempt.name).ok()?;

    let node = &backups.sources.node;
    let response = node
        .call(peer, OUTCOME_CLASS, request.into(), REQUEST_TIMEOUT)
        .await;
    serde_json::from_slice(&response.ok()?).ok()
}
