//! The replicated state of the scheduled backups. It reads no clock and performs no I/O.

use diwan_storage_backup::UploadId;
use serde::{Deserialize, Serialize};

use super::name::{BackupName, fork_directory_name};

const REASON_CHARS_MAX: usize = 1_000;
/// Maximum number of extra backups in one interval. They count towards `backup.keep`, so a
/// destination that causes one after another must not replace all older backups in an hour.
pub(super) const EXTRA_BACKUPS_PER_INTERVAL_MAX: u64 = 4;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Record {
    /// The name of the cluster's directory in the destination.
    pub(super) cluster: String,
    /// The start of the first backup. The others are due at multiples of the interval from it.
    pub(super) first_started_s: u64,
    pub(super) newest: Option<BackupName>,
    /// The number of the newest chain of uploads that is known to continue a backup.
    pub(super) chain: u64,
    /// The attempt that was started and has no recorded outcome yet.
    pub(super) attempt: Option<Attempt>,
    /// The last failure since the newest backup.
    pub(super) failure: Option<Failure>,
    /// See [`Record::failed_attempts`]. Release 0.3.0 does not store it.
    pub(super) failed_attempts: Option<u32>,
    /// Whether such a file may have the sequence number of the newest backup.
    pub(super) may_have_twin: bool,
    /// The reason why the destination cannot be restored until the next backup.
    pub(super) defect: Option<Defect>,
    pub(super) defects: DefectCounts,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Defect {
    pub(super) reason: String,
    pub(super) backup_due_s: u64,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct DefectCounts {
    pub(super) total: u64,
    /// The defects since `recent_since_s`, which is at most one interval before the last one.
    recent: u64,
    recent_since_s: u64,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Attempt {
    pub(super) name: BackupName,
    pub(super) node: String,
    /// The upload that was next when the attempt started. It starts at or before the backup.
    #[serde(default)]
    pub(super) first_upload: Option<UploadId>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Failure {
    /// The number of consecutive failures, including this one.
    pub(super) count: u32,
    pub(super) failed_s: u64,
    pub(super) node: String,
    pub(super) reason: String,
}

impl Record {
    /// Returns the number of failed attempts since the newest backup, each of which may have left a
    /// file.
    pub(super) fn failed_attempts(&self) -> u32 {
        let failures = self.failure.as_ref().map_or(0, |failure| failure.count);
        self.failed_attempts.unwrap_or(failures)
    }

    pub(super) fn after_start(&self, attempt: Attempt) -> Self {
        Self {
            attempt: Some(attempt),
            ..self.clone()
        }
    }

    pub(super) fn after_success(&self, name: BackupName) -> Self {
        // A backup from an earlier attempt may be older than the current chain.
        let attempt = self.attempt.as_ref().filter(|attempt| attempt.name == name);
        // No chain continues a backup that was made while the uploads were off.
        let chain = attempt.map(|attempt| attempt.first_upload.map_or(0, |upload| upload.chain));
        let adopted_files = u32::from(attempt.is_none());

        Self {
            cluster: self.cluster.clone(),
            chain: chain.unwrap_or(self.chain),
            first_started_s: self.newest.map_or(name.started_s, |_| self.first_started_s),
            newest: Some(name),
            attempt: None,
            failure: None,
            failed_attempts: None,
            may_have_twin: self.failed_attempts() > adopted_files,
            defect: None,
            defects: self.defects,
        }
    }

    /// Requests a backup that replaces missing or corrupt files. `has_backups` is whether the
    /// directory has any that it could make expire.
    pub(super) fn after_defect(
        &self,
        reason: &str,
        has_backups: bool,
        now_s: u64,
        interval_s: u64,
    ) -> Self {
        let mut defects = self.defects;
        if now_s.abs_diff(defects.recent_since_s) >= interval_s {
            defects.recent = 0;
            defects.recent_since_s = now_s;
        }
        defects.total += 1;
        defects.recent += 1;

        let is_frequent = has_backups && defects.recent > EXTRA_BACKUPS_PER_INTERVAL_MAX;
        let backup_due_s = match self.newest.filter(|_| is_frequent) {
            Some(newest) => newest.started_s + interval_s / EXTRA_BACKUPS_PER_INTERVAL_MAX,
            None => 0,
        };

        Self {
            defect: Some(Defect {
                reason: shorten_reason(reason),
                backup_due_s,
            }),
            defects,
            ..self.clone()
        }
    }

    /// Returns the record of a new directory, after another history has written `file` to this one.
    pub(super) fn after_fork(&self, file: &str, now_s: u64, random: u16) -> Self {
        let reason = format!(
            "{}/{file} is from another history of this cluster, such as a reverted disk or a clone, \
             so the backups continue in a new directory",
            self.cluster
        );

        Self {
            cluster: fork_directory_name(&self.cluster, now_s, random),
            defect: Some(Defect {
                reason,
                backup_due_s: 0,
            }),
            ..Self::default()
        }
    }

    pub(super) fn after_failure(&self, node: &str, reason: &str, now_s: u64) -> Self {
        let earlier_failures = self.failure.as_ref().map_or(0, |failure| failure.count);
        let failure = Failure {
            count: earlier_failures.saturating_add(1),
            failed_s: now_s,
            node: node.to_owned(),
            reason: shorten_reason(reason),
        };

        Self {
            attempt: None,
            failure: Some(failure),
            failed_attempts: Some(
                self.failed_attempts()
                    .saturating_add(self.attempt.is_some().into()),
            ),
            ..self.clone()
        }
    }
}

pub(super) fn shorten_reason(reason: &str) -> String {
    reason.chars().take(REASON_CHARS_MAX).collect()
}
