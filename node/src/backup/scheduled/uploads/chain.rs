//! The replicated position of the uploads. It reads no clock and performs no I/O.

use diwan_storage_backup::{LogIndexes, Mark, UploadId, UploadLink};
use serde::{Deserialize, Serialize};

use crate::access::audit::Positions;
use crate::backup::scheduled::record::{EXTRA_BACKUPS_PER_INTERVAL_MAX, Record};

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(in crate::backup::scheduled) struct Chain {
    /// The name of the cluster's directory in the destination.
    pub(in crate::backup::scheduled) cluster: String,
    /// The destination of the uploads. A restore from another one could not use them.
    pub(in crate::backup::scheduled) destination: String,
    pub(in crate::backup::scheduled) next: UploadId,
    /// The entry of each log after which the next upload starts.
    pub(in crate::backup::scheduled) indexes: LogIndexes,
    /// The time of `indexes`, in milliseconds since the Unix epoch.
    pub(in crate::backup::scheduled) until_ms: u64,
    /// The newest time that can be restored until this chain has a backup, or 0 if none can.
    pub(in crate::backup::scheduled) gap_ms: u64,
    /// The time from which an extra backup is due until this chain has a backup, in seconds.
    pub(in crate::backup::scheduled) backup_due_s: u64,
    /// The newest upload of this chain. A leader of release 0.3.0 does not record it.
    pub(in crate::backup::scheduled) last: Option<UploadLink>,
    /// The end of the uploaded part of the audit log.
    pub(in crate::backup::scheduled) audit: Positions,
}

impl Chain {
    /// Starts the first chain, or the one after a gap, at `mark`.
    pub(in crate::backup::scheduled) fn start(
        previous: Option<&Self>,
        record: &Record,
        mark: &Mark,
        destination: String,
        backup_interval_s: u64,
    ) -> Self {
        let (gap_ms, backup_due_s) = match previous {
            None => (0, 0),
            Some(previous) if !previous.has_backup(record) => {
                (previous.gap_ms, previous.backup_due_s)
            }
            Some(previous) => {
                let spacing_s = backup_interval_s / EXTRA_BACKUPS_PER_INTERVAL_MAX;
                let earliest_s = previous.backup_due_s + spacing_s;
                (previous.until_ms, earliest_s.max(mark.ended_ms / 1_000))
            }
        };

        let is_same_destination = previous.is_some_and(|old| old.destination == destination);
        let previous_number = previous.map_or(record.chain, |previous| previous.next.chain);
        Self {
            cluster: record.cluster.clone(),
            destination,
            next: UploadId {
                chain: previous_number + 1,
                number: 1,
            },
            indexes: mark.indexes.clone(),
            until_ms: mark.ended_ms,
            gap_ms: if is_same_destination { gap_ms } else { 0 },
            backup_due_s,
            last: None,
            audit: Positions::new(),
        }
    }

    /// Returns the chain after an upload that ends at `mark`.
    pub(super) fn after_upload(&self, mark: &Mark, upload: UploadLink) -> Self {
        Self {
            next: UploadId {
                number: self.next.number + 1,
                ..self.next
            },
            indexes: mark.indexes.clone(),
            until_ms: mark.ended_ms,
            last: Some(upload),
            ..self.clone()
        }
    }

    /// Returns whether a backup exists that the uploads of this chain continue.
    pub(in crate::backup::scheduled) fn has_backup(&self, record: &Record) -> bool {
        record.chain == self.next.chain
    }

    /// Returns whether the logs that end at `indexes` have entries that need an upload.
    ///
    /// Storing the chain adds one entry to `own_log`. If it counted, each upload would cause the
    /// next one, and an idle cluster would never stop writing files.
    pub(super) fn is_behind(&self, indexes: &LogIndexes, own_log: &str) -> bool {
        indexes.iter().any(|(log, index)| {
            let uploaded_index = self.indexes.get(log).copied().unwrap_or(0);
            *index > uploaded_index + u64::from(log == own_log)
        })
    }

    /// Returns whether `mark` has the logs of this chain, and none of them ends before it.
    pub(super) fn precedes(&self, mark: &Mark) -> bool {
        let mut pairs = self.indexes.values().zip(mark.indexes.values());
        self.indexes.keys().eq(mark.indexes.keys()) && pairs.all(|(own, marked)| own <= marked)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn indexes(system: u64, tx: u64) -> LogIndexes {
        [("system".to_owned(), system), ("tx".to_owned(), tx)].into()
    }

    #[test]
    fn the_entry_that_stores_the_chain_causes_no_upload() {
        let chain = Chain {
            indexes: indexes(5, 9),
            ..Chain::default()
        };

        for (system, tx, is_behind) in [(5, 9, false), (6, 9, false), (7, 9, true), (6, 10, true)] {
            let result = chain.is_behind(&indexes(system, tx), "system");
            assert_eq!(result, is_behind, "{system} {tx}");
        }
    }
}
