//! The rules that depend on the log's version.
//!
//! The version rises once all members support it. Until then, and whenever older entries are
//! replayed, the state machine must behave like the release that wrote them.

use super::Scheduler;

/// The newest log version that this release supports.
pub(super) const VERSION: u32 = 5;
/// Log version from which the leader reports its wall clock and snapshots use the compact format.
pub(super) const CLOCK_MIN_VERSION: u32 = 2;
/// From this version on, entries carry a wall time, and the clock can be set back.
pub(super) const VERSION_3: u32 = 3;
/// From this version on, a run records that its executor has rejected it.
pub(super) const RECORDS_REJECTIONS_SINCE: u32 = 4;

impl Scheduler {
    /// All nodes can apply the commands that `Command` marks as needing log version 3.
    pub(crate) fn has_extended_commands(&self) -> bool {
        self.head.version >= 3
    }

    /// Child jobs do not depend on the shared history of runs.
    pub(super) fn tracks_firings(&self) -> bool {
        self.head.version >= 3
    }

    /// Request IDs do not depend on the shared history of runs.
    pub(super) fn stores_request_ids(&self) -> bool {
        self.head.version >= 3
    }

    /// The retries of a shard whose executor is unreachable try the other executors.
    pub(super) fn retries_shards_on_other_executors(&self) -> bool {
        self.head.version >= 3
    }

    /// An unchanged script keeps its time when its job changes.
    pub(super) fn keeps_script_times(&self) -> bool {
        self.head.version >= 3
    }

    /// Each job keeps a summary of its archived runs.
    pub(super) fn summarizes_archived_runs(&self) -> bool {
        self.head.version >= 3
    }

    /// A job can follow the rules of XXL-JOB for retries.
    pub(crate) fn has_xxl_job_rules(&self) -> bool {
        self.head.version >= 4
    }

    /// An import recognises a job by its ID in XXL-JOB, and keeps what was set in Diwan. A
    /// generated name avoids those that links use.
    pub(super) fn tracks_imported_identities(&self) -> bool {
        self.head.version >= 4
    }

    /// Deleting a job cancels its waiting runs and removes its links. Its other runs never affect a
    /// job that takes its ID or name.
    pub(super) fn isolates_deleted_jobs(&self) -> bool {
        self.head.version >= 4
    }

    /// A late result starts a retry, cancels one, or settles the step of a workflow.
    pub(super) fn acts_on_late_results(&self) -> bool {
        self.head.version >= 4
    }

    /// Catching up ignores the block strategy.
    pub(super) fn catches_up_despite_block_strategy(&self) -> bool {
        self.head.version >= 4
    }

    /// A withdrawn run is remembered from its start instead of its due time.
    pub(super) fn ages_withdrawn_runs_from_their_start(&self) -> bool {
        self.head.version >= 4
    }

    /// In a workflow, a failure excludes later joins, and conditions apply to each shard.
    pub(super) fn excludes_joins_after_failures(&self) -> bool {
        self.head.version >= 4
    }

    /// A step records its lost shards, its first error, and whether it was killed with its
    /// workflow.
    pub(super) fn records_step_details(&self) -> bool {
        self.head.version >= 4
    }

    /// An operator cannot skip an approval.
    pub(super) fn requires_approvals(&self) -> bool {
        self.head.version >= 4
    }

    /// The state has the executors that lanes and drains exclude.
    pub(crate) fn stores_exclusions(&self) -> bool {
        self.head.version >= 4
    }

    /// An application can have more than one group.
    pub(crate) fn has_several_groups_per_application(&self) -> bool {
        self.head.version >= 4
    }

    /// A killed run can be retried, as in XXL-JOB.
    pub(crate) fn kills_single_attempts(&self) -> bool {
        self.head.version >= 4
    }

    /// A login token can be limited to XXL-JOB's routes.
    pub(crate) fn accepts_scoped_tokens(&self) -> bool {
        self.head.version >= 4
    }

    /// The state has the cluster's time zone.
    pub(crate) fn stores_time_zone(&self) -> bool {
        self.head.version >= 5
    }

    /// The state has the tokens of applications.
    pub(crate) fn stores_application_tokens(&self) -> bool {
        self.head.version >= 5
    }

    /// A job counts each due time that it has missed.
    pub(super) fn counts_each_missed_time(&self) -> bool {
        self.head.version >= 5
    }

    /// Returns whether clients may depend on the behaviour of release cb9f411f, because this
    /// scheduler is or was in use with that release.
    pub fn has_served_version_3(&self) -> bool {
        self.head.version == VERSION_3 || self.head.had_jobs_in_version_3
    }
}
