//! The regular proof that the destination can be restored. The `verifier` on the leader reads the
//! files as a restore does. This module has its replicated result, and performs no I/O.

mod verifier;

use serde::{Deserialize, Serialize};

use super::name::BackupName;
use super::record::{Record, shorten_reason};
use super::schedule::{has_passed, retry_delay_s};
pub(super) use verifier::run_verifier;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Verification {
    /// The name of the cluster's directory in the destination.
    pub(super) cluster: String,
    /// The newest backup at the last run.
    backup: Option<BackupName>,
    /// The number of the directory's defects before the last run.
    defects: u64,
    finished_s: u64,
    /// The newest verified moment, in milliseconds since the Unix epoch.
    moment_ms: Option<u64>,
    pub(super) failure: Option<VerificationFailure>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct VerificationFailure {
    pub(super) reason: String,
    /// The number of consecutive runs that could not read the destination, or 0 if it is damaged.
    unreadable_runs: u32,
}

/// The result of one run.
#[derive(Debug)]
enum Verdict {
    Restorable {
        moment_ms: u64,
        /// The reason why earlier moments since the previous run cannot be restored.
        earlier_damage: Option<String>,
    },
    Damaged(String),
    Unreadable(String),
}

impl Verification {
    /// Returns the newest verified moment, unless files have been lost since.
    pub(super) fn verified_ms(&self, record: &Record) -> Option<u64> {
        self.moment_ms
            .filter(|_| self.defects == record.defects.total)
    }

    fn is_due(&self, record: &Record, interval_s: u64, now_s: u64) -> bool {
        if record.newest.is_none() || record.defect.is_some() {
            return false;
        }

        let delay_s = match &self.failure {
            _ if self.backup.is_none() || self.defects != record.defects.total => 0,
            Some(_) if self.backup != record.newest => 0,
            Some(failure) if failure.unreadable_runs > 0 => {
                retry_delay_s(failure.unreadable_runs, interval_s)
            }
            _ => interval_s,
        };
        delay_s == 0 || has_passed(self.finished_s, delay_s, now_s)
    }

    /// Returns whether the retention has deleted the verified backup, or the newest one is a whole
    /// interval after the verified moment, as after an outage.
    fn is_outdated(&self, record: &Record, keep: usize, interval_s: u64) -> bool {
        let (Some(verified), Some(newest), None) = (self.backup, record.newest, &record.defect)
        else {
            return false;
        };

        let later_backups = newest.sequence.saturating_sub(verified.sequence);
        let is_old = |moment_ms: u64| moment_ms / 1_000 + interval_s <= newest.started_s;
        later_backups > 0 && (later_backups >= keep as u64 || self.moment_ms.is_some_and(is_old))
    }

    /// Returns whether a new backup may cure the damage. It has not if the same reason returns.
    fn needs_backup_for(&self, reason: &str) -> bool {
        let previous = self.failure.as_ref();
        previous.is_none_or(|previous| previous.reason != shorten_reason(reason))
    }

    fn after_run(&self, record: &Record, verdict: Verdict, now_s: u64) -> Self {
        let earlier_runs = self
            .failure
            .as_ref()
            .map_or(0, |failure| failure.unreadable_runs);
        let (moment_ms, reason, unreadable_runs) = match verdict {
            Verdict::Restorable {
                moment_ms,
                earlier_damage,
            } => (Some(moment_ms), earlier_damage, 0),
            Verdict::Damaged(reason) => (None, Some(reason), 0),
            Verdict::Unreadable(reason) => (
                self.verified_ms(record),
                Some(reason),
                earlier_runs.saturating_add(1),
            ),
        };

        Self {
            cluster: record.cluster.clone(),
            backup: record.newest,
            defects: record.defects.total,
            finished_s: now_s,
            moment_ms,
            failure: reason.map(|reason| VerificationFailure {
                reason: shorten_reason(&reason),
                unreadable_runs,
            }),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const DAY_S: u64 = 86_400;

    fn after_backup(record: &Record, sequence: u64) -> Record {
        record.after_success(BackupName {
            sequence,
            started_s: 0,
        })
    }

    fn restorable() -> Verdict {
        Verdict::Restorable {
            moment_ms: 7,
            earlier_damage: None,
        }
    }

    #[test]
    fn a_run_follows_the_first_backup_and_each_interval() {
        let first = Verification::default();
        assert!(!first.is_due(&Record::default(), DAY_S, 10));

        let record = after_backup(&Record::default(), 1);
        assert!(first.is_due(&record, DAY_S, 10));

        let passed = first.after_run(&record, restorable(), 10);
        assert!(!passed.is_due(&after_backup(&record, 2), DAY_S, DAY_S + 9));
        assert!(passed.is_due(&record, DAY_S, DAY_S + 10));

        let unreadable = passed.after_run(&record, Verdict::Unreadable("503".to_owned()), 20);
        assert_eq!(unreadable.verified_ms(&record), Some(7));
        assert!(!unreadable.is_due(&record, DAY_S, 21) && unreadable.is_due(&record, DAY_S, 22));
    }

    #[test]
    fn a_run_follows_the_deletion_of_the_verified_backup_and_an_outage() {
        let record = after_backup(&Record::default(), 1);
        let passed = Verification::default().after_run(&record, restorable(), 10);

        for (sequence, started_s, expected) in [(3, 0, false), (4, 0, true), (2, DAY_S, true)] {
            let later = record.after_success(BackupName {
                sequence,
                started_s,
            });
            assert_eq!(passed.is_outdated(&later, 3, DAY_S), expected, "{sequence}");
        }
    }

    #[test]
    fn a_defect_voids_the_verified_moment_until_its_replacement_is_verified() {
        let record = after_backup(&Record::default(), 1);
        let passed = Verification::default().after_run(&record, restorable(), 10);

        let defective = record.after_defect("missing", true, 20, DAY_S);
        let replaced = after_backup(&defective, 2);
        assert!(!passed.is_due(&defective, DAY_S, 20) && passed.is_due(&replaced, DAY_S, 20));
        assert_eq!(passed.verified_ms(&replaced), None);

        let damaged = passed.after_run(&replaced, Verdict::Damaged("a".to_owned()), 30);
        assert!(!damaged.is_due(&replaced, DAY_S, 40));
        assert!(damaged.is_due(&after_backup(&replaced, 3), DAY_S, 40));
        assert!(damaged.needs_backup_for("b") && !damaged.needs_backup_for("a"));
    }
}
