//! Keeps the entries that have not been uploaded, for a limited time and within the free space.
//!
//! A log whose state refers to its entries asks the [`LogHold`] through its state machine. The
//! other logs are not compacted by their snapshots, but by the task in this module.

use std::sync::Arc;
use std::time::Duration;

use diwan_storage_backup::LogIndexes;
use parking_lot::Mutex;

use super::applied_indexes;
use crate::backup::scheduled::ScheduledBackups;
use crate::backup::scheduled::source::free_bytes;

const TICK: Duration = Duration::from_millis(500);
/// Maximum time for which an entry is held.
const HOLD_MS_MAX: u64 = 15 * 60_000;
/// The time that an upload may take in addition to its interval before it counts as late.
const UPLOAD_DURATION_MS_MAX: u64 = 15_000;

/// The last uploaded entry of each log, or `None` if no entries are held. Cloning is cheap.
#[derive(Clone, Default)]
pub(crate) struct LogHold(Arc<Mutex<Option<LogIndexes>>>);

impl LogHold {
    /// Holds all entries, which is right until the node has read the position of the uploads.
    pub(crate) fn all() -> Self {
        Self(Arc::new(Mutex::new(Some(LogIndexes::new()))))
    }

    /// Returns the index after which the entries of `log` must be kept, if any must.
    pub(crate) fn uploaded_index(&self, log: &str) -> Option<u64> {
        let indexes = self.0.lock();
        Some(indexes.as_ref()?.get(log).copied().unwrap_or(0))
    }
}

/// Decides whether the node can afford to hold its entries.
struct HoldLimit {
    /// The lag up to which the uploads are on time.
    usual_lag_ms: u64,
    /// The free space on the data disk when the uploads were last on time.
    usual_free_bytes: u64,
}

impl HoldLimit {
    /// Late uploads may cost a quarter of the free space.
    fn allows(&mut self, lag_ms: u64, free_bytes: u64) -> bool {
        if lag_ms <= self.usual_lag_ms {
            self.usual_free_bytes = free_bytes;
        }
        lag_ms <= HOLD_MS_MAX && free_bytes >= self.usual_free_bytes / 4 * 3
    }
}

/// Updates the hold and the age of the uploads, and compacts the logs, until the node stops.
pub(super) async fn maintain_hold(
    backups: Arc<ScheduledBackups>,
    hold: LogHold,
    keep_entries: u64,
) {
    let sources = &backups.sources;
    let records = &backups.records;
    let started_ms = sources.clock.now_ms();
    // The last time at which all of this node's entries were uploaded.
    let mut idle_ms = 0;
    let mut limit = HoldLimit {
        usual_lag_ms: backups.settings.upload_interval_s * 1_000 + UPLOAD_DURATION_MS_MAX,
        usual_free_bytes: 0,
    };

    while let Some(metrics) = sources.node.metrics().await {
        let now_ms = sources.clock.now_ms();
        let applied = applied_indexes(&metrics);
        let record = records.read_local().unwrap_or_default();
        let chain = records.read_local_chain(&record).unwrap_or_default();

        // A node that has just started or is cut off may not have applied the newest entries.
        let is_current = metrics.groups.iter().all(|group| {
            let status = &group.status;
            let uploaded_index = chain.indexes.get(&group.name).copied().unwrap_or(0);
            status.leader.is_some() && status.applied >= status.last.index.max(uploaded_index)
        });
        if is_current && !chain.is_behind(&applied, &records.group) {
            idle_ms = now_ms;
        }
        let uploaded_ms = chain.until_ms.max(idle_ms);
        let restorable_ms = if record.chain > 0 && chain.has_backup(&record) {
            uploaded_ms
        } else {
            chain.gap_ms
        };
        let age_s = now_ms.saturating_sub(restorable_ms) / 1_000;
        let is_restorable = restorable_ms > 0 && record.defect.is_none();
        *backups.uploads.age_s.lock() = is_restorable.then_some(age_s);

        // The time for which the node was stopped has added nothing to its disk.
        let lag_ms = now_ms.saturating_sub(uploaded_ms.max(started_ms));
        let is_affordable = limit.allows(lag_ms, free_bytes(&sources.data).unwrap_or(0));
        let is_holding = is_affordable && !backups.view.is_paused();
        *hold.0.lock() = is_holding.then_some(chain.indexes);

        for log in applied.keys() {
            let index_max = hold.uploaded_index(log).unwrap_or(u64::MAX);
            sources.node.compact_log(log, index_max, keep_entries);
        }
        tokio::time::sleep(TICK).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn late_uploads_hold_entries_for_15_minutes_or_a_quarter_of_the_free_space() {
        let mut limit = HoldLimit {
            usual_lag_ms: 30_000,
            usual_free_bytes: 0,
        };

        for (lag_s, free_bytes, is_allowed) in [
            (10, 4_000, true),
            (30, 1_000, true),
            (31, 750, true),
            (32, 749, false),
            (900, 1_000, true),
            (901, 1_000, false),
            (5, 100, true),
        ] {
            assert_eq!(
                limit.allows(lag_s * 1_000, free_bytes),
                is_allowed,
                "{lag_s}"
            );
        }
    }
}
