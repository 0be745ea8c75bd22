//! Validation of a batch against the current log. It runs before anything is written, so that an
//! invalid batch has no effect.

use std::collections::BTreeMap;

use crate::batch::Batch;
use crate::entry::{GroupId, LogPoint};
use crate::error::Error;
use crate::format::RecordTag;
use crate::index::LogIndex;

/// Bounds of a group's log after the earlier records of the batch.
#[derive(Clone, Copy)]
struct GroupBounds {
    base: LogPoint,
    last: u64,
    /// Lowest index that the batch has changed. Entries below it still match the index.
    changed_from: u64,
}

/// Checks that each record of `batch` fits its group's log, as the earlier records of the batch
/// leave it: no gap, no change of compacted entries, and no wrong term.
pub(crate) fn validate_batch<F>(index: &LogIndex<F>, batch: &Batch) -> Result<(), Error> {
    let mut bounds_by_group = BTreeMap::<GroupId, GroupBounds>::new();
    for (record, _, _) in batch.records() {
        let group = record.group;
        if record.tag == RecordTag::HardState {
            continue;
        }

        let bounds = bounds_by_group.entry(group).or_insert_with(|| {
            let stored = index.groups.get(&group);
            GroupBounds {
                base: stored.map_or(LogPoint::default(), |stored| stored.base),
                last: stored.map_or(0, |stored| stored.last_index()),
                changed_from: u64::MAX,
            }
        });

        let compacted_error = Error::Compacted {
            group,
            index: record.index,
            compacted: bounds.base.index,
        };
        let gap_error = Error::Gap {
            group,
            index: record.index,
            last: bounds.last,
        };

        match record.tag {
            RecordTag::Entry | RecordTag::Truncate => {
                if record.index <= bounds.base.index {
                    return Err(compacted_error);
                }
                // `u64::MAX` is rejected because the index after it would overflow.
                if record.index - 1 > bounds.last || record.index == u64::MAX {
                    return Err(gap_error);
                }
                bounds.changed_from = bounds.changed_from.min(record.index);
                // A truncation removes the entry at its index too.
                bounds.last = record.index - u64::from(record.tag == RecordTag::Truncate);
            }

            RecordTag::Compact => {
                if record.index > bounds.last {
                    return Err(gap_error);
                }

                // The term can be checked only at the base, or at an entry that the batch has not
                // changed.
                let stored_term = if record.index == bounds.base.index {
                    Some(bounds.base.term)
                } else if record.index > bounds.base.index && record.index < bounds.changed_from {
                    let stored = index.groups.get(&group);
                    stored.and_then(|stored| stored.term(record.index))
                } else {
                    None
                };

                if let Some(expected) = stored_term
                    && expected != record.term
                {
                    return Err(Error::Term {
                        group,
                        index: record.index,
                        expected,
                        found: record.term,
                    });
                }
                if record.index > bounds.base.index {
                    bounds.base = record.point();
                }
            }

            RecordTag::Reset | RecordTag::Remove => {
                if record.index == u64::MAX {
                    return Err(gap_error);
                }
                // Index 0 is the start of an empty log, which has term 0.
                if record.index == 0 && record.term != 0 {
                    return Err(Error::Term {
                        group,
                        index: 0,
                        expected: 0,
                        found: record.term,
                    });
                }

                bounds.base = record.point();
                bounds.last = record.index;
                // All stored entries are gone, so no later record can be checked against their
                // terms.
                bounds.changed_from = 0;
            }
            RecordTag::HardState | RecordTag::Moved => {}
        }
    }

    Ok(())
}
