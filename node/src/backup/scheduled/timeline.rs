//! Decides which uploads continue a backup up to a moment. It performs no I/O.

use diwan_core_cold::ColdSort as _;
use diwan_storage_backup::{Origin, Until, find_crossing};

use super::name::UploadName;

/// The reason why the uploads after a backup do not reach a moment.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Shortfall {
    #[error("it is before the oldest backup")]
    BeforeOldestBackup,
    #[error(
        "it is after the newest upload; an idle cluster uploads nothing, so `--until latest` may \
         have the same data"
    )]
    AfterNewestUpload,
    #[error("the upload logs/{chain:04}-{number:09}-* is missing")]
    MissingUpload { chain: u64, number: u64 },
    #[error("the cluster could not upload its entries at that time")]
    Gap,
}

/// The uploads that follow a backup without an interruption.
pub(super) struct Timeline {
    start_ms: u64,
    uploads: Vec<UploadName>,
    /// The reason why no later moment can be restored.
    end: Shortfall,
}

impl Timeline {
    /// `all_uploads` must be sorted.
    pub(super) fn new(origin: &Origin, all_uploads: &[UploadName]) -> Self {
        let mut timeline = Self {
            start_ms: origin.mark.ended_ms,
            uploads: Vec::new(),
            end: Shortfall::AfterNewestUpload,
        };
        let Some(first) = origin.first_upload else {
            return timeline;
        };

        let mut next_number = first.number;
        for upload in all_uploads.iter().filter(|upload| upload.id >= first) {
            if upload.id.chain != first.chain {
                timeline.end = Shortfall::Gap;
                break;
            }
            if upload.id.number > next_number {
                timeline.end = Shortfall::MissingUpload {
                    chain: first.chain,
                    number: next_number,
                };
                break;
            }

            next_number = upload.id.number.saturating_add(1);
            timeline.uploads.push(*upload);
        }
        timeline
    }

    /// Returns the first and the last time that can be restored, in milliseconds.
    pub(super) fn range_ms(&self) -> (u64, u64) {
        let last_ms = self.uploads.last().map_or(0, |upload| upload.until_ms);
        (self.start_ms, last_ms.max(self.start_ms))
    }

    /// Returns the uploads up to the first interruption, and the reason for their end.
    pub(super) fn all_uploads(&self) -> (&[UploadName], Shortfall) {
        (&self.uploads, self.end)
    }

    /// Returns the uploads that a restore must read, oldest first.
    pub(super) fn uploads_until(&self, until: Until) -> Result<&[UploadName], Shortfall> {
        match until {
            Until::Latest if self.end == Shortfall::AfterNewestUpload => Ok(&self.uploads),
            Until::Latest => Err(self.end),
            Until::Time(until_ms) if until_ms <= self.start_ms => Ok(&[]),
            Until::Time(until_ms) => {
                let ends_ms = self.uploads.iter().map(|upload| upload.until_ms);
                let last = find_crossing(self.start_ms, ends_ms, until_ms);
                Ok(&self.uploads[..=last.ok_or(self.end)?])
            }
        }
    }
}

/// Joins the ranges that overlap, and sorts them.
pub(super) fn merge_ranges(mut ranges: Vec<(u64, u64)>) -> Vec<(u64, u64)> {
    ranges.cold_sort();

    let mut merged: Vec<(u64, u64)> = Vec::new();
    for (start, end) in ranges {
        match merged.last_mut() {
            Some((_, last_end)) if start <= *last_end => *last_end = end.max(*last_end),
            _ => merged.push((start, end)),
        }
    }
    merged
}

#[cfg(test)]
mod tests {
    use diwan_storage_backup::{Mark, UploadId};

    use super::*;

    /// Returns the ends of the uploads that continue a backup from time 15, which starts at 1-2.
    fn select(uploads: &[(u64, u64, u64)], until: Until) -> Result<Vec<u64>, Shortfall> {
        let origin = Origin {
            cluster: String::new(),
            first_upload: Some(UploadId {
                chain: 1,
                number: 2,
            }),
            mark: Mark {
                ended_ms: 15,
                ..Mark::default()
            },
        };
        let uploads = uploads.iter().map(|&(chain, number, until_ms)| UploadName {
            id: UploadId { chain, number },
            until_ms,
        });

        let timeline = Timeline::new(&origin, &Vec::from_iter(uploads));
        let selected = timeline.uploads_until(until)?;
        Ok(selected.iter().map(|upload| upload.until_ms).collect())
    }

    #[test]
    fn a_time_needs_all_uploads_from_the_backup_to_the_first_one_after_it() {
        let complete = &[(1, 1, 10), (1, 2, 20), (1, 2, 25), (1, 3, 30)][..];
        let incomplete = &[(1, 2, 20), (1, 4, 40)][..];
        let interrupted = &[(1, 2, 20), (2, 1, 90)][..];
        let once_ahead = &[(1, 2, 900), (1, 3, 30), (1, 4, 40), (1, 5, 50)][..];
        let once_behind = &[(1, 2, 20), (1, 3, 25), (1, 4, 1), (1, 5, 35)][..];
        let missing = Shortfall::MissingUpload {
            chain: 1,
            number: 3,
        };

        for (uploads, until, expected) in [
            (complete, Until::Time(15), Ok(vec![])),
            (complete, Until::Time(20), Ok(vec![20])),
            (complete, Until::Time(26), Ok(vec![20, 25, 30])),
            (complete, Until::Latest, Ok(vec![20, 25, 30])),
            (complete, Until::Time(31), Err(Shortfall::AfterNewestUpload)),
            (incomplete, Until::Time(20), Ok(vec![20])),
            (incomplete, Until::Time(21), Err(missing)),
            (incomplete, Until::Latest, Err(missing)),
            (interrupted, Until::Time(50), Err(Shortfall::Gap)),
            (interrupted, Until::Latest, Err(Shortfall::Gap)),
            (once_ahead, Until::Time(35), Ok(vec![900, 30, 40])),
            (
                once_ahead,
                Until::Time(60),
                Err(Shortfall::AfterNewestUpload),
            ),
            (once_behind, Until::Time(22), Ok(vec![20, 25])),
            (&[], Until::Latest, Ok(vec![])),
        ] {
            assert_eq!(select(uploads, until), expected, "{uploads:?} {until:?}");
        }
    }

    #[test]
    fn overlapping_ranges_are_reported_as_one() {
        let ranges = vec![(50, 60), (20, 30), (10, 30), (30, 31)];
        assert_eq!(merge_ranges(ranges), [(10, 31), (50, 60)]);
    }
}
