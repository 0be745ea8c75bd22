//! The state of the scheduled backups, as the admin API and the metrics report it.

use std::sync::atomic::Ordering::Relaxed;

use diwan_core_metrics::Readings;
use diwan_wire_admin::cluster::ClusterStatus;

use super::ScheduledBackups;

/// The age of the uploads above which the status reports it, as DiwanBackupUploadLagging does.
const UPLOAD_AGE_S_MAX: u64 = 180;

impl ScheduledBackups {
    /// Adds the directory in use, its newest verified moment and its problems.
    pub(crate) fn describe_in(&self, status: &mut ClusterStatus) {
        let Some(record) = self.records.read_local().filter(|_| !self.view.is_paused()) else {
            return;
        };

        let verification = self.records.read_local_verification(&record);
        status.backup_directory = Some(self.settings.destination.join(&record.cluster).to_string());
        status.backup_verified_ms = verification.and_then(|last| last.verified_ms(&record));
        status.backup_problems = Some(self.problems());
    }

    /// Returns the reason why the destination is known or suspected not to be restorable.
    fn verification_problem(&self) -> Option<String> {
        let record = self.records.read_local()?;
        if let Some(defect) = &record.defect {
            return Some(format!(
                "backup.destination cannot be restored until the next backup is complete: {}",
                defect.reason
            ));
        }

        let failure = self.records.read_local_verification(&record)?.failure?;
        Some(format!(
            "the backups have failed their verification: {}",
            failure.reason
        ))
    }

    /// Describes why scheduled backups are failing, for the node's status.
    pub(crate) fn problems(&self) -> Vec<String> {
        let failure = self
            .records
            .read_local()
            .and_then(|record| record.failure)
            .map(|failure| {
                format!(
                    "attempt {} of the scheduled backup has failed on {}: {}",
                    failure.count, failure.node, failure.reason
                )
            });

        let record_error = self.record_error.lock().clone();
        let record_error = record_error.map(|error| format!("cannot schedule a backup: {error}"));

        let upload_error = self.uploads.error.lock().clone();
        let activity = if self.settings.has_uploads() {
            "upload the logs"
        } else {
            "read backup.destination"
        };
        let upload_error = upload_error.map(|error| format!("cannot {activity}: {error}"));
        let upload_age_s = self
            .uploads
            .age_s
            .lock()
            .filter(|age_s| *age_s > UPLOAD_AGE_S_MAX);
        let upload_lag = upload_age_s.map(|age_s| {
            format!("the writes of the last {age_s} s cannot be restored from backup.destination")
        });

        let verification = self.verification_problem();
        let problems = [
            failure,
            verification,
            record_error,
            upload_error,
            upload_lag,
        ];
        problems.into_iter().flatten().collect()
    }

    /// A paused copy makes no backups, so it reports nothing that would make them seem overdue.
    pub(crate) fn read_metrics(&self, readings: &Readings) {
        if self.view.is_paused() {
            return;
        }

        self.read_backup_metrics(readings);
        self.read_verification_metrics(readings);
        if self.settings.has_uploads() {
            self.read_upload_metrics(readings);
        }
    }

    fn read_verification_metrics(&self, readings: &Readings) {
        let record = self.records.read_local().unwrap_or_default();
        let verification = self.records.read_local_verification(&record);
        if let Some(verified_ms) = verification.and_then(|last| last.verified_ms(&record)) {
            readings.add(
                "diwan_backup_verified_age_seconds",
                "Time since the newest moment that a verification has restored; absent if there is none",
                &[],
                self.now_s().saturating_sub(verified_ms / 1_000) as f64,
            );
        }

        let figures = [
            (
                "verify_interval_seconds",
                "Time between two verifications of the backups",
                self.settings.verify_interval_s,
            ),
            (
                "verification_failing",
                "1 if the destination lacks a file, or its last verification has failed",
                self.verification_problem().is_some().into(),
            ),
            (
                "defects_total",
                "Times this node has found missing or corrupt files in the destination as the leader",
                self.defects.load(Relaxed),
            ),
            (
                "forks_total",
                "Times this node has left a directory because another history of the cluster wrote to it",
                self.forks.load(Relaxed),
            ),
        ];
        readings.add_all("diwan_backup_", figures);
    }

    fn read_upload_metrics(&self, readings: &Readings) {
        let uploads = &self.uploads;
        if let Some(age_s) = *uploads.age_s.lock() {
            readings.add(
                "diwan_backup_upload_age_seconds",
                "Time since the newest moment that can be restored; 0 while the uploads lack no entry",
                &[],
                age_s as f64,
            );
        }

        let figures = [
            (
                "completed_total",
                "Uploads of log entries that this node has recorded as the leader",
                uploads.completed.load(Relaxed),
            ),
            (
                "failures_total",
                "Failed attempts of this node to upload log entries",
                uploads.failures.load(Relaxed),
            ),
            (
                "gaps_total",
                "Times this node could not continue the uploads, so that a new backup was needed",
                uploads.gaps.load(Relaxed),
            ),
        ];
        readings.add_all("diwan_backup_upload_", figures);
    }

    fn read_backup_metrics(&self, readings: &Readings) {
        let record = self.records.read_local().unwrap_or_default();
        if let Some(newest) = record.newest {
            readings.add(
                "diwan_backup_age_seconds",
                "Time since the start of the cluster's newest scheduled backup; absent if there is none",
                &[],
                self.now_s().saturating_sub(newest.started_s) as f64,
            );
        }

        let figures = [
            (
                "interval_seconds",
                "Time between two scheduled backups; absent without backup.destination",
                self.settings.interval_s,
            ),
            (
                "failing",
                "1 if the cluster's last finished attempt at a scheduled backup has failed",
                record.failure.is_some().into(),
            ),
            (
                "completed_total",
                "Scheduled backups that this node has recorded as the leader",
                self.completed.load(Relaxed),
            ),
            (
                "failures_total",
                "Failed attempts at a scheduled backup that this node has recorded as the leader",
                self.failures.load(Relaxed),
            ),
            (
                "cleanup_failures_total",
                "Times this node could not delete an expired or unfinished scheduled backup",
                self.cleanup_failures.load(Relaxed),
            ),
        ];
        readings.add_all("diwan_backup_", figures);
    }
}
